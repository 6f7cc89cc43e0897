"""The routes that command the market, publish news or only read."""
