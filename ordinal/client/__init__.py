"""Clients of the venue's HTTP APIs."""
