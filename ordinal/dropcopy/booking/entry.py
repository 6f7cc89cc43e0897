"""An entry of the fill journal, and the rules for comparing and ordering entries."""

import re
from collections.abc import Callable, Iterable
from decimal import ROUND_HALF_EVEN, Context, Decimal
from operator import attrgetter
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from exchange.runtime.times import DAY_NS, MICROSECOND_NS, MILLISECOND_NS, SECOND_NS, UtcNs
from ordinal.dropcopy.database.schema import Fees, format_fees
from ordinal.dropcopy.errors import IngestionError

ZERO, ONE = Decimal(0), Decimal(1)
EXACT = Context(prec=400, rounding=ROUND_HALF_EVEN)
"""The decimal context for booking. Its precision is so high that sums and products of valid amounts are exact."""

UNBOOKABLE_MESSAGE = "UNBOOKABLE_MESSAGE"
CONFLICTING_DUPLICATE = "CONFLICTING_DUPLICATE"
CONFLICTING_HALVES = "CONFLICTING_HALVES"
CONFLICTING_AMENDMENT = "CONFLICTING_AMENDMENT"
CONFLICTING_CONTRACT = "CONFLICTING_CONTRACT"
MULTIPLIER_CHANGED = "MULTIPLIER_CHANGED"

FILL_ID_REMEDY = "if FillExecID(1363) is not unique at this venue, set profile.fill_exec_ids = false"
NO_ORDER = (None, "NONE")
"""The values of OrderID(37) that name no order."""

Action = Literal["fill", "bust", "correction", "placeholder", "settlement", "status"]
Identity = tuple[str, int, str, str]
"""The key by which duplicates are detected: ExecID, trade generation, side and symbol.

The side is empty unless the profile sets `exec_ids_per_side`, and the symbol unless it sets `exec_ids_per_symbol`.
"""
Multileg = Literal["leg", "summary"]
_COMPARED = ("action", "account", "symbol", "side", "liquidity", "quantity", "price", "multileg")
_get_compared = attrgetter(*_COMPARED)
_NUMBER = re.compile(rb"([0-9]+)")


class BookingError(IngestionError):
    """A report cannot be booked. The caller must roll back its transaction."""

    def __init__(self, detail: str, code: str = UNBOOKABLE_MESSAGE) -> None:
        super().__init__(detail)
        self.code = code


class FillGroup(NamedTuple):
    """The FillsGrp(1362) of a report. The bookkeeper decides whether it adds anything to the report's LastQty(32)."""

    fills: list[JournalEntry]
    """The listed fills, without fees. For a correction, the corrected fill is left out."""
    is_itemized: bool
    """Whether the group only breaks down LastQty: its total quantity is LastQty, and its value LastQty * LastPx."""
    without_group: list[JournalEntry] | None
    """The entries that the message yields if its group is ignored.

    None if the message is invalid without the group, or if the report that holds this group is already that entry.
    """
    read_fees: Callable[[Decimal], Fees | None]
    """Returns the report's fees, or None if it has none. The argument is the quantity for a per-unit commission."""


class JournalEntry(Struct, eq=False, gc=False):
    """A fill, bust, correction, placeholder or settlement: one row of `fill_journal`.

    The fields up to `trader` are the table's columns, in order. The bookkeeper sets those from `id` to
    `trade_date`. The booking code uses these terms:

    - A *report* is an entry that was read from a message or a clearing record, and is not yet in the journal.
    - An *amendment* is a bust or a correction.
    - The *dependents* of a fill are its amendments and its placeholder.

    A settlement closes all positions in its symbol at its price. It has no account, side or quantity. A report with the
    action `status` gives only the CumQty of an order, and never enters the journal.
    """

    action: Action
    exec_id: str
    side: str
    """`buy` or `sell`."""
    liquidity: str
    """`add`, `remove`, or empty if not reported."""
    account: str
    """Empty if the report names no account. Booking then fills it in."""
    symbol: str
    quantity: Decimal = ZERO
    price: Decimal = ZERO
    transact_time: UtcNs = 0
    reported_fee: Fees | None = None
    order_id: str | None = None
    trade_id: str | None = None
    ref_exec_id: str | None = None
    """In an amendment, the ExecID of the fill or correction that it amends.

    In a fill from a FillsGrp(1362), the ExecID(17) of the report that first listed the fill.
    """
    ref_time: UtcNs | None = None
    """The TransactTime of the entry that `ref_exec_id` names. Only a clearing record can supply it."""
    cum_qty: Decimal | None = None
    multileg: Multileg | None = None
    is_time_estimated: bool = False
    """Whether `transact_time` is only an approximation of the event's time, such as the SendingTime."""
    log_position: int | None = None
    """The log position of the entry's message. None for a clearing record or a placeholder."""
    id: int = 0
    generation: int = 0
    """The start time of the trade generation, or 0 if ExecIDs never repeat."""
    status: Literal["booked", "summary", "replaced", "busted", "pending", "discarded"] = "pending"
    """The entry's state in the books. Only `booked` entries count toward net positions.

    A `pending` amendment waits for its fill, and becomes `discarded` if an operator drops it. A spread summary has the
    status `summary` in place of `booked`, because its legs make up the position.
    """
    fill_id: int | None = None
    """In an amendment or a placeholder, the `id` of its fill."""
    sort_key: bytes = b""
    """The key that sorts entries in execution order. Amendments and placeholders have the key of their fill."""
    multiplier: Decimal = ONE
    fee: Fees = ()
    pairing: Literal["waiting", "placeholder", "paired"] | None = None
    """Whether the other half of the trade has arrived.

    A lone half is `waiting`, and `placeholder` after its timeout. None if no other half has arrived or is expected.
    """
    waiting_since: UtcNs | None = None
    trade_date: str | None = None
    """The trade date of the time in `sort_key`, such as `2026-01-05`."""
    client_order_id: str | None = None
    """A fill's ClOrdID(11). It is only a label, like the client and the trader."""
    client: str | None = None
    trader: str | None = None

    # The remaining fields are not stored.
    identity: Identity | None = None
    """The result of `BookingRules.identify`, once it is known."""
    member: str = ""
    """The member whose trade it is, if reported. Booking then turns `account` into an account of that member."""
    contract: dict[bytes, str] | None = None
    """The values of `profile.contract_tags` by tag; None for a clearing record or a bust."""
    order_lifetime_ns: int | None = DAY_NS
    """The longest time that the order can have lived before this report, by its TimeInForce. None for GTC and GTD."""
    may_inherit_cum_qty: bool = False
    """Whether the report may give a replaced order a new OrderID, whose CumQty then includes the earlier fills."""
    cl_ord_id: str | None = None
    """ClOrdID(11), which is empty if not reported; None if the order has ended."""
    orig_cl_ord_id: str | None = None
    may_repeat_fill: bool = False
    """Whether this is a status report with a LastQty, which may repeat an earlier fill or be a new one."""
    is_unconfirmed: bool = False
    """Whether this reports a pending or rejected request. Its CumQty may then be out of date."""
    is_status_answer: bool = False
    """Whether it is an order status report, which a venue sends on request or after a Logon."""
    is_listed: bool = False
    """Whether it is a fill from a FillsGrp(1362)."""
    group: FillGroup | None = None
    legs: int = 2
    """In a spread summary, the minimum number of leg fills that the venue must also report."""

    @property
    def is_in_force(self) -> bool:
        """Whether this is the current version of a fill: neither busted nor superseded by a correction."""
        return self.status in ("booked", "summary") and self.action != "placeholder"


def unfold_groups(reports: Iterable[JournalEntry]) -> list[JournalEntry]:
    """Flatten reports that have a FillsGrp into plain entries.

    The listed fills are inserted before their report, unless the report is itself a fill or a correction.
    """
    entries = []
    for report in reports:
        if report.group and report.action == "status":
            entries += report.group.fills
        entries.append(replace(report, group=None) if report.group else report)
    return entries


def sum_fees(fees: Iterable[tuple[str, Decimal]]) -> Fees:
    """Add up amounts by currency."""
    totals: dict[str, Decimal] = {}
    for currency, amount in fees:
        totals[currency] = EXACT.add(totals.get(currency, ZERO), amount)
    return tuple(sorted((currency, amount) for currency, amount in totals.items() if amount))


def encode_time(time: UtcNs) -> bytes:
    """Encode a time as the prefix of a sort key."""
    return time.to_bytes(8)


def decode_time(sort_key: bytes) -> UtcNs:
    """Return the time that is encoded in a sort key's prefix."""
    return int.from_bytes(sort_key[:8])


def build_sort_key(entry: JournalEntry) -> bytes:
    """Order by TransactTime, then by ExecID with runs of digits compared as numbers, then buys first."""
    parts = _NUMBER.split(entry.exec_id.encode())
    for index in range(1, len(parts), 2):  # prefix each number with its length, so that 10 sorts after 9
        parts[index] = b"0%c%b" % (len(parts[index]), parts[index])
    return b"%b%b\0%d" % (encode_time(entry.transact_time), b"".join(parts), entry.side == "sell")


def infer_resolution_ns(time: UtcNs) -> int:
    """Return a timestamp's apparent resolution in nanoseconds: the largest unit that divides it.

    The number of digits in the message would mislead, because venues pad timestamps with zeros.
    """
    return next(unit for unit in (SECOND_NS, MILLISECOND_NS, MICROSECOND_NS, 1) if time % unit == 0)


def is_same_time(first: UtcNs, second: UtcNs) -> bool:
    """Return whether two times are equal at the resolution of the coarser one."""
    return first == second or abs(first - second) < max(infer_resolution_ns(first), infer_resolution_ns(second))


def list_differences(known: JournalEntry, report: JournalEntry) -> list[str]:
    """Describe how a report contradicts the entry with the same identity. Absent values are not compared."""
    differences = [
        f"{name} is {reported}, but the journal has {stored}"
        for name, stored, reported in zip(_COMPARED, _get_compared(known), _get_compared(report), strict=True)
        if stored != reported and stored not in (None, "") and reported not in (None, "")
    ]
    if report.action != "fill" and known.ref_exec_id not in (None, report.ref_exec_id) and report.ref_exec_id:
        differences.append(f"ref_exec_id is {report.ref_exec_id}, but the journal has {known.ref_exec_id}")
    fee, known_fee = report.reported_fee, known.reported_fee
    if fee is not None and known_fee is not None and not _is_same_fee(fee, known_fee):
        differences.append(f"reported_fee is {format_fees(fee)}, but the journal has {format_fees(known_fee)}")
    # Compare OrderIDs only between two FIX messages, because a clearing file may number orders differently.
    if known.log_position and report.log_position and report.order_id and known.order_id not in (None, report.order_id):
        differences.append(f"order_id is {report.order_id}, but the journal has {known.order_id}")
    is_comparable = not known.is_time_estimated and not report.is_time_estimated
    if is_comparable and not is_same_time(known.transact_time, report.transact_time):
        differences.append(f"transact_time is {report.transact_time}, but the journal has {known.transact_time}")
    return differences


def _is_same_fee(first: Fees, second: Fees) -> bool:
    if len(first) == len(second) == 1 and "" in (first[0][0], second[0][0]):  # one of them omits the currency
        return first[0][1] == second[0][1]
    return first == second
