"""A temporary venue with scripted faults, for testing FIX clients (docs/members/test-exchange.md)."""
