"""Replication of the log to other disks, and recovery from them."""
