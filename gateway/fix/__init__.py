"""A sans-I/O FIX engine. It takes received bytes and the current time, and returns events and bytes to send."""
