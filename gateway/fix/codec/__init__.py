"""Parses, validates and encodes FIX messages."""
