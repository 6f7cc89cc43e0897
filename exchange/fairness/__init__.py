"""Keeps one peer of a FIX or HTTP port from delaying the others: turns, rates and limits per address."""
