"""Writes decoder checkpoints and restores from them."""
