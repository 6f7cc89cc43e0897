"""The ledger process, its HTTP API and client, and statements."""
