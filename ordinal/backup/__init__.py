"""Backup and restore of a venue on the local engine (docs/operators/backup.md)."""
