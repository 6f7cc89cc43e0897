"""Simulated members that make markets and trade (docs/bots/order-flow.md)."""
