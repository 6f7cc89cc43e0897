"""Health, metrics and the order gate, all derived from the database."""
