"""The harnesses and FIX clients that tests and benchmarks share."""
