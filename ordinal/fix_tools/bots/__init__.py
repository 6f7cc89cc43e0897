"""Simulated members that make markets and trade (docs/operators/order-flow.md)."""
