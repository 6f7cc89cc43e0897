"""Read-only access to the log of a venue."""
