"""Finds the edits of a venue's own config and credentials file, and applies them (decision 124)."""
