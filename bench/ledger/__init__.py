"""Benchmarks of the clearing ledger."""
