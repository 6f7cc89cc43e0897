"""The ledger process, its HTTP/JSON API and daily statements."""
