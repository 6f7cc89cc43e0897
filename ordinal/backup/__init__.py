"""Backups of a venue, their verification, and restores."""
