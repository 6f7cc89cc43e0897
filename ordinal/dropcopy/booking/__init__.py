"""Turns reports into fills and net positions, by the rules in docs/drop-copy/booking.md."""
