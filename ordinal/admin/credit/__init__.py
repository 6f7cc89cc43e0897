"""Overdraft checks and close-outs."""
