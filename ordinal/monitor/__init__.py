"""Health checks, metrics and `ordinal status`, all derived from the status of every process."""
