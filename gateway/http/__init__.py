"""What the HTTP servers share: the listener, limits, tokens, parameters and errors."""
