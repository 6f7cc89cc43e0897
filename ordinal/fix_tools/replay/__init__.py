"""Plays recorded order flow through FIX (docs/teaching/order-flow.md)."""
