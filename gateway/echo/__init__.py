"""The echo venue, for testing FIX engines."""
