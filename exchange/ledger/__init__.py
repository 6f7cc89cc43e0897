"""The ledger: double-entry accounts, fed by submitted operations and by trades."""
