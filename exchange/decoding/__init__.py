"""Decoders, which are deterministic functions from one input partition to output records, and their runtime."""
