"""Plays recorded order flow through FIX (docs/bots/order-flow.md)."""
