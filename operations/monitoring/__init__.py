"""Health checks, metrics and the console."""
