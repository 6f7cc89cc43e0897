"""The JSON of the ledger API, which its server and its clients share."""
