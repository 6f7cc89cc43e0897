"""Builds the venue's FIX application messages."""
