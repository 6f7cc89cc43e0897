"""Names in the ledger: accounts, assets, holds, functions, and the streams of the clearing partition."""

import re
from typing import Annotated

import msgspec

from exchange.records.trading.entities import SYMBOL_PATTERN

EXTERNAL = "@external"
"""The other side of every deposit and withdrawal. Its balance is minus the net amount deposited."""

FEES = "@fees"
"""Receives trade fees."""

ROUNDING = "@rounding"
"""Takes the difference between what one side of a trade pays and the other receives, after rounding."""

SETTLEMENT = "@settlement"
"""The other side of each converted position while a contract is settled. It is opened on first use, and ends at 0."""

SYSTEM_ACCOUNTS = (EXTERNAL, FEES, ROUNDING)

RESERVED_ACCOUNTS = (EXTERNAL, ROUNDING, SETTLEMENT)
"""The accounts that may be negative, and that no submitter may therefore name."""

MAX_TEXT_LENGTH = 128

Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT_LENGTH)]
"""A name or reference in an input record."""

NAME_PATTERN = "[A-Za-z0-9][A-Za-z0-9_.:-]{0,63}"
"""The names that a submitter may create. Participants and symbols keep the names that they have in the market."""

ASSET_PATTERN = f"{NAME_PATTERN}|{SYMBOL_PATTERN}"
"""The assets that a submitter may define, which include those that an instrument will have."""

UNIX_USERS = "user:"
"""The prefix of a submitter that is a Unix user. It also names the shared set of references."""

OPERATIONS_PREFIX = "operations/"
TRADES_PREFIX = "trades/"
TRANSACTIONS = "transactions"
TRANSACTOR = "transactor"
"""The kind of the decoder that writes TRANSACTIONS, which is part of the names of its checkpoint streams."""


def is_valid_name(name: str, pattern: str = NAME_PATTERN) -> bool:
    """Return whether a submitter may give this name to an account, asset, hold or function."""
    return re.fullmatch(pattern, name) is not None


def operations_stream(process: str) -> str:
    """Return the stream to which a ledger service writes its submissions."""
    return OPERATIONS_PREFIX + process


def trades_stream(symbol_partition: str) -> str:
    """Return the stream to which a symbol partition's clearing partitioners write."""
    return TRADES_PREFIX + symbol_partition
