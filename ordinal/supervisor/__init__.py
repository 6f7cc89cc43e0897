"""Starts, restarts, reloads and stops the processes of a node."""
