"""Benchmarks of the venue and of comparable implementations: `python -m bench`."""
