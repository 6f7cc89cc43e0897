"""Plays recorded order flow through FIX (docs/operators/order-flow.md)."""
