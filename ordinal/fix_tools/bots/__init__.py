"""Simulated members that make markets and trade (docs/teaching/order-flow.md)."""
