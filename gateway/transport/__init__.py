"""Accepts TCP and TLS connections, and provides their socket I/O, timers and flow control."""
