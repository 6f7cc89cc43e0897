"""The HTTP/JSON API of the ledger."""
