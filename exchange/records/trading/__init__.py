"""Records of orders, trades and reference data."""
