"""Appends every message of a drop-copy session to the log, and detects where messages may be missing."""
