"""The ledger service: submits operations and answers queries from committed transactions (decision 54)."""
