"""The proxy between a sandbox's FIX clients and its gateway."""
