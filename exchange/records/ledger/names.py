"""Names in the ledger: accounts, assets, holds, functions, and the streams of the clearing partition."""

import re
from typing import Annotated

import msgspec

from exchange.records.trading.entities import SYMBOL_PATTERN

EXTERNAL = "@external"
"""The other side of every deposit and withdrawal. Its balance is minus the net amount deposited."""

FEES = "@fees"
"""The account that receives trade fees."""

ROUNDING = "@rounding"
"""The account that balances a trade if, after rounding, one side pays more or less than the other receives."""

SETTLEMENT = "@settlement"
"""The account that takes the other side when a settled contract's positions are converted to cash.

It is opened on first use. Its balances return to 0 once all positions are converted.
"""

SYSTEM_ACCOUNTS = (EXTERNAL, FEES, ROUNDING)

RESERVED_ACCOUNTS = (EXTERNAL, ROUNDING, SETTLEMENT)
"""The accounts whose balances may be negative without limit. A submitter may therefore not use them in an operation."""

MAX_TEXT_LENGTH = 128

Text = Annotated[str, msgspec.Meta(max_length=MAX_TEXT_LENGTH)]
"""A name or reference in an input record."""

NAME_PATTERN = "[A-Za-z0-9][A-Za-z0-9_.:-]{0,63}"
"""The pattern of a name that a submitter may create. It does not apply to the names of participants and symbols."""

ASSET_PATTERN = f"{NAME_PATTERN}|{SYMBOL_PATTERN}"
"""The pattern of an asset name that a submitter may define.

Besides NAME_PATTERN it allows any symbol, so that an instrument's asset can be defined before the instrument is listed.
"""

UNIX_USERS = "user:"
"""The prefix of the name of a submitter that is a Unix user, as in `user:ana`.

All Unix users share one set of references. The deduplication window uses this prefix as the name of that set.
"""

OPERATIONS_PREFIX = "operations/"
TRADES_PREFIX = "trades/"
TRANSACTIONS = "transactions"
TRANSACTOR = "transactor"
"""The kind of the decoder that writes TRANSACTIONS. The names of its checkpoint streams contain this kind."""


def is_valid_name(name: str, pattern: str = NAME_PATTERN) -> bool:
    """Return whether a submitter may give this name to an account, asset, hold or function."""
    return re.fullmatch(pattern, name) is not None


def operations_stream(process: str) -> str:
    """Return the stream to which a ledger service writes its submissions."""
    return OPERATIONS_PREFIX + process


def trades_stream(symbol_partition: str) -> str:
    """Return the stream to which a symbol partition's clearing partitioners write."""
    return TRADES_PREFIX + symbol_partition
