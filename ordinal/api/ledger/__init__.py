"""The JSON of the ledger API, for its server, its clients and the commands that read a stored ledger."""
