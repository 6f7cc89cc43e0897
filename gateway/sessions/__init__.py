"""The state of a FIX session in the venue: ownership, journal and credentials."""
