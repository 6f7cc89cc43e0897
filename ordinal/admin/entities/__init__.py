"""Requests that change members, sessions, tokens and instruments, and their checks."""
