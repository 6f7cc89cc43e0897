"""The log on disk: segments, indexes, retention and damage detection."""
