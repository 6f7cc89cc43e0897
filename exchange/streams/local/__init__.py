"""The local stream engine: a sequencer process and its clients."""
