"""Where a sandbox serves its HTTP API (docs/testing/sandbox.md)."""

PREFIX = "/api/v1/sandbox"
