"""The stream names of the clearing partition. It also has a `refdata` and a `clock` stream."""

OPERATIONS_PREFIX = "operations/"
TRADES_PREFIX = "trades/"
TRANSACTIONS = "transactions"
TRANSACTOR = "transactor"
"""The kind of the decoder that writes TRANSACTIONS, which is part of the names of its checkpoint streams."""


def operations_stream(process: str) -> str:
    """Return the stream to which a ledger service writes its submissions."""
    return OPERATIONS_PREFIX + process


def trades_stream(symbol_partition: str) -> str:
    """Return the stream to which a symbol partition's clearing partitioners write."""
    return TRADES_PREFIX + symbol_partition
