"""The messages, tags and values that the venue accepts and sends, in each FIX version."""
