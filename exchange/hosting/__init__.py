"""Runs roles as operating system processes: config, logging, status socket and signals."""
