"""Verifies published records by replaying their input."""
