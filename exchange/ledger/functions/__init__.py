"""WebAssembly functions of the ledger (docs/operators/ledger-functions.md)."""
