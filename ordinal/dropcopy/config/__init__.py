"""The drop-copy config, venue profiles and the reset calendar."""
