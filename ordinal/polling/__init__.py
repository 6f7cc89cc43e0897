"""Polls the status of a venue's processes, for the monitor and for commands."""
