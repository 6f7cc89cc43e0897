"""`ordinal sandbox`: a counterparty for tests that answers as its rules dictate (docs/testing/sandbox.md)."""
