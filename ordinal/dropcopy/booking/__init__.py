"""Turns reports into fills and net positions, by the rules in docs/reference/drop-copy-booking.md."""
