"""The web console: its files, and the endpoints that it reads."""
