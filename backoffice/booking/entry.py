"""An entry of the fill journal, and the rules for comparing and ordering entries."""

import re
from decimal import ROUND_HALF_EVEN, Context, Decimal
from operator import attrgetter
from typing import Literal

from msgspec import Struct

from backoffice.config.calendar import SECOND

ZERO, ONE = Decimal(0), Decimal(1)
EXACT = Context(prec=400, rounding=ROUND_HALF_EVEN)
"""Wide enough that sums and products of accepted amounts are never rounded."""

UNBOOKABLE_MESSAGE = "UNBOOKABLE_MESSAGE"
CONFLICTING_DUPLICATE = "CONFLICTING_DUPLICATE"
CONFLICTING_HALVES = "CONFLICTING_HALVES"
CONFLICTING_AMENDMENT = "CONFLICTING_AMENDMENT"

Action = Literal["fill", "bust", "correction", "placeholder"]
_COMPARED = ("action", "ref_exec_id", "account", "symbol", "side", "liquidity", "quantity", "price", "reported_fee")
_get_compared = attrgetter(*_COMPARED)
_NUMBER = re.compile(rb"[0-9]+")


class BookingError(Exception):
    """A report cannot be booked. The caller must roll back its transaction."""

    def __init__(self, detail: str, code: str = UNBOOKABLE_MESSAGE) -> None:
        super().__init__(detail)
        self.code = code


class Entry(Struct, eq=False, gc=False):
    """A row of `fill_journal`, in column order. The bookkeeper sets the fields from `id` on.

    A report is an entry that was read from a message or a clearing record, and is not yet in the journal.
    Busts and corrections are amendments. The amendments and the placeholder of a fill are its dependents.
    """

    action: Action
    exec_id: str
    side: str
    """`buy` or `sell`."""
    liquidity: str
    """`add`, `remove`, or empty if not reported."""
    account: str
    """Empty if not reported, until the entry is booked."""
    symbol: str
    quantity: Decimal
    price: Decimal
    transact_time: int
    reported_fee: Decimal | None = None
    order_id: str | None = None
    trade_id: str | None = None
    ref_exec_id: str | None = None
    ref_time: int | None = None
    """The TransactTime of the entry that `ref_exec_id` names. Only a clearing record can supply it."""
    log_position: int | None = None
    """None for a clearing record or a placeholder."""
    id: int = 0
    generation: int = 0
    """The start time of the trade generation, or 0 if ExecIDs never repeat."""
    status: Literal["booked", "replaced", "busted", "pending", "discarded"] = "pending"
    """Only `booked` entries count toward net positions. A `pending` amendment waits for its fill, unless discarded."""
    fill_id: int | None = None
    """The `id` of the fill on which this entry depends."""
    sort_key: bytes = b""
    """The place in execution order. Dependents share that of their fill."""
    multiplier: Decimal = ONE
    fee: Decimal = ZERO
    pairing: Literal["waiting", "placeholder", "paired"] | None = None
    """`waiting` or `placeholder` for a lone half; None if no counterpart has arrived and none is required."""
    waiting_since: int | None = None


def encode_time(time: int) -> bytes:
    """Return the prefix of the sort keys at a time."""
    return time.to_bytes(8)


def build_sort_key(entry: Entry) -> bytes:
    """Order by TransactTime, then by ExecID with runs of digits compared as numbers, then buys first."""
    exec_id = _NUMBER.sub(lambda number: b"0%c%b" % (len(number[0]), number[0]), entry.exec_id.encode())
    return b"%b%b\0%d" % (encode_time(entry.transact_time), exec_id, entry.side == "sell")


def infer_resolution(time: int) -> int:
    """Return a timestamp's resolution in nanoseconds. Its length would mislead, because venues pad with zeros."""
    return next(unit for unit in (SECOND, 1_000_000, 1000, 1) if time % unit == 0)


def is_same_time(first: int, second: int) -> bool:
    """Return whether one time may be the other, truncated or rounded."""
    return first == second or abs(first - second) < max(infer_resolution(first), infer_resolution(second))


def list_differences(known: Entry, report: Entry) -> list[str]:
    """Describe how a report contradicts the entry with the same identity. An absent value contradicts nothing."""
    differences = [
        f"{name} is {reported}, but the journal has {stored}"
        for name, stored, reported in zip(_COMPARED, _get_compared(known), _get_compared(report), strict=True)
        if stored != reported and stored not in (None, "") and reported not in (None, "")
    ]
    if not is_same_time(known.transact_time, report.transact_time):
        differences.append(f"transact_time is {report.transact_time}, but the journal has {known.transact_time}")
    return differences
