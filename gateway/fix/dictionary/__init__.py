"""FIX versions, tags, messages and repeating groups."""
