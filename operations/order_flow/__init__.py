"""FIX clients that generate order flow: the bots and `ordinal replay`."""
