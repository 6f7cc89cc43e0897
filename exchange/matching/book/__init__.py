"""The order book, with price-time priority."""
