"""Readers of the drop-copy log, each with its own watermark."""
