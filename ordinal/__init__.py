"""Ordinal, a FIX exchange. pytest loads this module in every run, so it imports nothing."""
