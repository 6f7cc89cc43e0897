"""Formats and parses the IDs of orders, reports and trades. They derive from log positions, so they need no counter.

OrderID(37)                       sym-1-812       the symbol partition, and the position of the order
ExecID(17)                        sym-1-940-2     the position of the cause, and the report's ordinal
Trade ID (tags 527, 880 and 278)  sym-1-940-T1    the position of the cause, and the trade's number
"""

import re

from exchange.records.trading.order_entry import NO_ORDER

SANDBOX_NAME = "sandbox"
"""The start of a sandbox's venue name. A suffix follows, which identifies the run of the sandbox."""
_ORDER_POSITION = re.compile(r"0|[1-9][0-9]{0,17}")
_EXEC_ID = re.compile(r"(.+)-([0-9]{1,18})-([0-9]{1,18})", re.DOTALL)
_TRADE_ID = re.compile(r"(.+)-([0-9]{1,18})-T([0-9]{1,18})", re.DOTALL)


def format_order_id(partition: str, position: int) -> str:
    """Return the OrderID of the request at a position of a symbol partition."""
    return f"{partition}-{position}"


def format_exec_id(partition: str, cause: int, ordinal: int) -> str:
    """Return the ExecID of a report."""
    return f"{partition}-{cause}-{ordinal}"


def format_trade_id(partition: str, cause: int, number: int) -> str:
    """Return the ID of a trade. A bust or correction keeps it."""
    return f"{partition}-{cause}-T{number}"


def find_run_suffix(venue_name: str) -> str:
    """Return the suffix that identifies a sandbox's run, or "" if the venue is not a sandbox.

    In the IDs that a sandbox sends to its clients, this suffix follows the partition name.
    """
    return venue_name.removeprefix(SANDBOX_NAME) if venue_name.startswith(f"{SANDBOX_NAME}.") else ""


def remove_run_suffix(venue_name: str, identifier: str) -> str:
    """Convert an ID that a client has received to the form that it has in the log, without a sandbox's run suffix."""
    return identifier.replace(f"{find_run_suffix(venue_name)}-", "-", 1)


def split_order_id(order_id: str) -> tuple[str, int]:
    """Return the partition and the position in an OrderID. For a malformed OrderID, the position is NO_ORDER."""
    partition, _, position = order_id.rpartition("-")
    return partition, int(position) if _ORDER_POSITION.fullmatch(position) else NO_ORDER


def split_exec_id(exec_id: str) -> tuple[str, int, int] | None:
    """Return the partition, the cause and the `ordinal` of an ExecID. Return None if the ExecID is malformed."""
    if (match := _EXEC_ID.fullmatch(exec_id)) is None:
        return None
    partition, cause, ordinal = match.groups()
    return partition, int(cause), int(ordinal)


def split_trade_id(trade_id: str) -> tuple[str, int, int] | None:
    """Return the partition, the cause and the number of a trade ID. Return None if the ID is malformed."""
    if (match := _TRADE_ID.fullmatch(trade_id)) is None:
        return None
    partition, cause, number = match.groups()
    return partition, int(cause), int(number)
