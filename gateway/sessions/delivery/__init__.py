"""Delivers reports from user partitions to sessions, live or by replay."""
