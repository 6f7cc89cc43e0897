"""What the HTTP APIs share: typed routes, the listener, limits, tokens, errors and the OpenAPI generator."""
