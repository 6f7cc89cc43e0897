"""The transactor: the decoder that executes ledger operations (docs/internals/ledger.md)."""
