"""Loads and validates the venue configuration."""
