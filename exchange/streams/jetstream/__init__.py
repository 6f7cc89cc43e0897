"""The JetStream engine: each partition is a replicated NATS JetStream stream (docs/internals/jetstream.md)."""
