"""What the operator service reads from the log and the ledger."""
