"""The JetStream engine on three nodes."""
