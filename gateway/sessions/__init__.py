"""A FIX session in the venue, on any port: ownership, message store and resends."""
