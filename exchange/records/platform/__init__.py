"""Records of the platform: streams, epochs, checkpoints and session journals."""
