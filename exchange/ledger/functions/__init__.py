"""WebAssembly functions of the ledger (docs/venue/ledger-functions.md)."""
