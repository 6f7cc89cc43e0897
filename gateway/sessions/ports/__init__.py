"""A FIX port: authenticates Logons and connects their sessions to an application."""
