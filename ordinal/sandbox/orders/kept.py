"""The orders that the matcher cannot represent, and which the sandbox therefore keeps itself (decision 194). Sans-I/O.

The state of such an order is what its reports have said, whether a step has built them or a template.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from functools import lru_cache
from typing import NamedTuple

from ordinal.exchange.matching.order_types import OVERNIGHT
from ordinal.exchange.records.trading.order_entry import OrdStatus, TimeInForce
from ordinal.gateway.fix.codec.fields import Fields, parse_timestamp
from ordinal.gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    NEW_ORDER_CROSS,
    NEW_ORDER_LIST,
    ORDER_CANCEL_REJECT,
    REJECT,
    Tag,
)
from ordinal.sandbox.groups import Field, add_members, split_group
from ordinal.sandbox.rules.requests import Request, find_pending_status

_NUMBER = re.compile(rb"-?(\d{1,30}\.?\d{0,30}|\.\d{1,30})")
_DECIMALS = 12
_STATUSES = {b"%X" % status: status for status in OrdStatus}
_ENDINGS = (OrdStatus.CANCELED, OrdStatus.EXPIRED, OrdStatus.REJECTED, OrdStatus.DONE_FOR_DAY)
_PENDING = (OrdStatus.PENDING_NEW, OrdStatus.PENDING_CANCEL, OrdStatus.PENDING_REPLACE)
_AMOUNT_TAGS = (Tag.ORDER_QTY, Tag.CASH_ORDER_QTY)
REPLACED = b"5"
"""The ExecType(150) of an accepted replace."""
OVERNIGHT_CODES = tuple(b"%d" % time_in_force for time_in_force in OVERNIGHT)
"""The values of TimeInForce(59) that outlast the trading day."""


class KeptFill(NamedTuple):
    """A trade, with the ExecID(17) of its latest report. A busted one has the quantity 0."""

    exec_id: bytes
    quantity: Fraction
    price: Fraction


@dataclass(slots=True, eq=False)
class KeptOrder:
    """An order with any terms. `key` identifies it from the start, and `terms` has the fields of its latest version."""

    key: str
    entry: Request
    terms: Sequence[Field]
    cl_ord_id: str
    route: bytes
    identifiers: dict[bytes, bytes] = field(default_factory=dict)
    """Its OrderID(37), and any SecondaryOrderID(198). Empty until it has had a report."""
    changes: list[Request] = field(default_factory=list)
    """The unanswered cancels and replaces, oldest first."""
    fills: list[KeptFill] = field(default_factory=list)
    cum_qty: Fraction = Fraction()
    notional: Fraction = Fraction()
    ending: OrdStatus | None = None
    is_acknowledged: bool = False
    is_done_for_day: bool = False
    is_for_cash: bool = False
    """Whether its quantity follows from CashOrderQty(152) and the price."""
    scheduled_expiry: int = -1
    """The `expire_time` for which the sandbox waits."""

    def find(self, tag: bytes) -> bytes:
        """Return the value of one of its terms, or nothing."""
        return next((value for each, value in self.terms if each == tag), b"")

    @property
    def order_id(self) -> bytes:
        """OrderID(37), or nothing before its first report."""
        return self.identifiers.get(Tag.ORDER_ID, b"")

    @property
    def quantity(self) -> Fraction:
        """OrderQty(38), or 0 if it has none."""
        return max(parse_number(self.find(Tag.ORDER_QTY)) or Fraction(), Fraction())

    @property
    def is_open(self) -> bool:
        """Whether the order awaits its first answer, or is live."""
        return self.ending is None and not 0 < self.quantity <= self.cum_qty

    @property
    def expire_time(self) -> int:
        """ExpireTime(126) in nanoseconds if the order is good till then, and otherwise -1."""
        is_dated = self.find(Tag.TIME_IN_FORCE) == b"%d" % TimeInForce.GOOD_TILL_DATE
        return parse_timestamp(self.find(Tag.EXPIRE_TIME)) if is_dated else -1

    def is_for_cash_after(self, request: Request) -> bool:
        """Return `is_for_cash` as a replace leaves it."""
        has_cash = Tag.CASH_ORDER_QTY in request.fields or self.is_for_cash
        return has_cash and not parse_number(request.fields.get(Tag.ORDER_QTY, b""))

    def find_status(self, without: Request | None = None) -> OrdStatus | None:
        """Return any status that takes precedence over the quantities, once the request `without` is answered."""
        if self.ending is not None:
            return self.ending
        if (pending := find_pending_status(self.changes, without)) is not None:
            return pending
        if self.is_done_for_day:
            return OrdStatus.DONE_FOR_DAY
        return None if self.is_acknowledged else OrdStatus.PENDING_NEW

    def describe_state(self, answered: Request | None = None) -> dict[bytes, bytes]:
        """Return the fields of a report that give its status and totals, once a request is `answered`."""
        if not self.is_open:
            implied = OrdStatus.FILLED
        elif self.cum_qty:
            implied = OrdStatus.PARTLY_FILLED
        else:
            implied = OrdStatus.NEW
        return {
            Tag.ORD_STATUS: b"%X" % (self.find_status(answered) or implied),
            Tag.LEAVES_QTY: format_number(max(Fraction(), self.quantity - self.cum_qty)) if self.is_open else b"0",
            Tag.CUM_QTY: format_number(self.cum_qty),
            Tag.AVG_PX: format_number(self.cum_qty and self.notional / self.cum_qty),
        }

    def on_report(self, report: Fields, answered: Request | None) -> None:
        """Apply an ExecutionReport in FIX 4.4, which may be the answer to a request."""
        exec_type, status = report.get(Tag.EXEC_TYPE, b""), _STATUSES.get(report.get(Tag.ORD_STATUS, b""))
        self.identifiers |= {tag: report[tag] for tag in (Tag.ORDER_ID, Tag.SECONDARY_ORDER_ID) if report.get(tag)}
        self.identifiers.setdefault(Tag.ORDER_ID, b"NONE")
        if _is_pending(report):
            for change in self.changes:
                change.is_pending |= change.cl_ord_id == report.get(Tag.CL_ORD_ID, b"").decode("latin-1")
            return
        if answered is not None and answered.kind == "replace" and exec_type == REPLACED:
            self.terms, self.cl_ord_id = merge_terms(self.terms, answered.terms), answered.cl_ord_id
            self.is_for_cash = self.is_for_cash_after(answered)
        self.terms = set_terms(self.terms, {tag: report[tag] for tag in (Tag.ORDER_QTY, Tag.PRICE) if tag in report})
        self.route = self.route if answered is None else answered.route
        self.is_acknowledged, self.is_done_for_day = True, status is OrdStatus.DONE_FOR_DAY
        self._count_fills(report, exec_type)
        is_overnight = self.is_done_for_day and parse_number(report.get(Tag.LEAVES_QTY, b""))
        is_filled_early = status is OrdStatus.FILLED and self.is_open  # a template need not have every quantity
        if (status in _ENDINGS and not is_overnight) or is_filled_early:
            self.ending = status

    def _count_fills(self, report: Fields, exec_type: bytes) -> None:
        quantity, price = (parse_number(report.get(tag, b"")) or Fraction() for tag in (Tag.LAST_QTY, Tag.LAST_PX))
        new = KeptFill(report.get(Tag.EXEC_ID, b""), Fraction() if exec_type == b"H" else quantity, price)
        exec_ids, old = [fill.exec_id for fill in self.fills], KeptFill(b"", Fraction(), Fraction())
        if exec_type == b"F":
            self.fills.append(new)
        elif exec_type in (b"G", b"H") and (reference := report.get(Tag.EXEC_REF_ID, b"")) in exec_ids:
            index = len(exec_ids) - 1 - exec_ids[::-1].index(reference)
            old, self.fills[index] = self.fills[index], new
        else:
            new = old
        self.cum_qty += new.quantity - old.quantity
        self.notional += new.quantity * new.price - old.quantity * old.price
        reported = parse_number(report.get(Tag.CUM_QTY, b""))
        if reported is not None and reported != self.cum_qty:
            self.cum_qty, self.notional = reported, reported * (parse_number(report.get(Tag.AVG_PX, b"")) or 0)


def _is_pending(report: Fields) -> bool:
    """Return whether an ExecutionReport announces an answer instead of giving one."""
    return _STATUSES.get(report.get(Tag.EXEC_TYPE, b"")) in _PENDING


def is_answer(message: Fields, request: Request, is_reported: bool) -> bool:
    """Return whether a message in FIX 4.4 answers a request. `is_reported` is whether it reports its order."""
    msg_type, exec_type = message[Tag.MSG_TYPE], message.get(Tag.EXEC_TYPE)
    if msg_type in (REJECT, BUSINESS_MESSAGE_REJECT):
        return True
    if request.kind == "status":
        return msg_type == EXECUTION_REPORT
    if request.kind == "order":
        return is_reported
    if msg_type != EXECUTION_REPORT or _is_pending(message):
        return msg_type == ORDER_CANCEL_REJECT
    is_change = exec_type == (REPLACED if request.kind == "replace" else b"%X" % OrdStatus.CANCELED)
    return message.get(Tag.CL_ORD_ID) == request.fields.get(Tag.CL_ORD_ID) or (is_change and is_reported)


def list_orders(request: Request) -> Iterator[KeptOrder]:
    """Yield the orders of a request: one for each entry of a list or side of a cross, and otherwise one."""
    count = {NEW_ORDER_LIST: Tag.NO_ORDERS, NEW_ORDER_CROSS: Tag.NO_SIDES}.get(request.msg_type)
    entries, shared = split_group(request.terms, count, count == Tag.NO_ORDERS) if count else ([[]], [*request.terms])
    for number, entry in enumerate(entries, 1):
        own = dict(entry)
        terms = [*entry, *(field for field in shared if field[0] not in own)]
        if cl_ord_id := dict(reversed(terms)).get(Tag.CL_ORD_ID):
            key = f"{request.key}-{number}" if count else request.key
            order = KeptOrder(key, request, terms, cl_ord_id.decode("latin-1"), request.route)
            order.is_for_cash = not order.quantity
            yield order


def merge_terms(old: Sequence[Field], new: Sequence[Field]) -> list[Field]:
    """Return an order's terms after a replace. It keeps those that the replace neither has nor makes obsolete."""
    before, after = dict(old), dict(new)
    replaced = add_members(after) | {Tag.EXEC_INST}
    if after.get(Tag.ORD_TYPE) not in (None, before.get(Tag.ORD_TYPE)):
        replaced |= {Tag.PRICE, Tag.STOP_PX}
    if not replaced.isdisjoint(_AMOUNT_TAGS):
        replaced.update(_AMOUNT_TAGS)
    return [*new, *(field for field in old if field[0] not in replaced)]


def set_terms(terms: Sequence[Field], values: Mapping[bytes, bytes]) -> list[Field]:
    """Return terms with new values for some tags outside groups."""
    return [*values.items(), *(field for field in terms if field[0] not in values)]


@lru_cache(maxsize=1_024)
def parse_number(text: bytes) -> Fraction | None:
    """Return the value of a price or quantity, or None if it is absent or malformed."""
    return Fraction(text.decode()) if _NUMBER.fullmatch(text) else None


def format_number(value: Fraction) -> bytes:
    """Format a price or quantity, rounded to 12 decimals."""
    scaled = round(value * 10**_DECIMALS)
    whole, rest = divmod(abs(scaled), 10**_DECIMALS)
    sign = b"-" if scaled < 0 else b""
    return (b"%b%d.%0*d" % (sign, whole, _DECIMALS, rest)).rstrip(b"0").rstrip(b".")
