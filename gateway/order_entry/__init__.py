"""Admits orders and converts them to records."""
