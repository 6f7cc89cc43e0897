"""The HTTP APIs and the console. The ledger role serves `ledger_api`, and the monitor role serves the others."""
