"""Copies a venue's logs on either engine, for backups, restores and moves."""
