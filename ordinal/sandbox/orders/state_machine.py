"""What each step means for an order, following the order state matrices of FIX 4.4 (volume 4). Sans-I/O.

An order's state is a value. `plan` takes a state and a step, and returns the events of that step, each with the state
that it leaves. One event is one report to the client. Nothing here depends on who writes that report: the matcher
(`matcher_records`), or the sandbox itself (`messages`).

An order passes these stages, and can end in any of them:

    RECEIVED ──▶ PENDING ──▶ LIVE ◀──▶ DONE_FOR_DAY
        └─────────────────────▲

It ends with a status such as CANCELED, or when it is filled. Only a filled order can open again, by a bust.

- A step that changes an unacknowledged order acknowledges it first. To answer a cancel, replace or status request, any
  earlier report of the order is enough, even Pending New.
- A late fill, after the order's end, is possible only in the rule that ended the order, and never after a reject.
- OrdStatus is the first of these that applies: Pending Cancel, Pending Replace, the status of the stage (Pending New or
  Done for Day), and the status that the filled quantity implies.

A `send` step can also send a report from a template, which bypasses `plan`. The client believes that report, so
`apply_report` sets the order's state to what it says. After a restart, the same function rebuilds the FIX-only orders
from their reports in the log.
"""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from exchange.matching.order_types import OVERNIGHT
from exchange.records.amounts import to_exact
from exchange.records.trading.order_entry import OrdStatus
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import Tag
from ordinal.sandbox.groups import Field, add_members
from ordinal.sandbox.orders.amounts import ONE, format_amount, parse_amount, to_amount
from ordinal.sandbox.rules.requests import Request, parse_message
from ordinal.sandbox.rules.rules import ACCEPT, Step
from ordinal.sandbox.rules.steps import OrderEndedError, StepError, choose_reason
from ordinal.sandbox.wire import UNPRICED_TYPES, encode_all

ANSWERS = ("accept", "match", "reject")
"""The steps that answer a request."""
ENDINGS = {
    "cancel": OrdStatus.CANCELED,
    "expire": OrdStatus.EXPIRED,
    "reject": OrdStatus.REJECTED,
    "done_for_day": OrdStatus.DONE_FOR_DAY,
}
_FINEST_LOT = to_exact(1, 8)
_OVERNIGHT_CODES = tuple(b"%d" % time_in_force for time_in_force in OVERNIGHT)
_AMOUNT_TAGS = (Tag.ORDER_QTY, Tag.CASH_ORDER_QTY)
_STATUSES = {b"%X" % status: status for status in OrdStatus}
_TOO_LATE_TO_CANCEL, _UNKNOWN_ORDER = 0, 1


class Stage(Enum):
    """How far an order has come. It is RECEIVED until its first report, and PENDING until it is acknowledged."""

    RECEIVED = auto()
    PENDING = auto()
    LIVE = auto()
    DONE_FOR_DAY = auto()


class ExecType(bytes, Enum):
    """The kinds of event, with their ExecType(150) in FIX 4.4. CHANGE_REJECTED is an OrderCancelReject(9)."""

    NEW = b"0"
    DONE_FOR_DAY = b"3"
    CANCELED = b"4"
    REPLACED = b"5"
    PENDING_CANCEL = b"6"
    REJECTED = b"8"
    PENDING_NEW = b"A"
    EXPIRED = b"C"
    RESTATED = b"D"
    PENDING_REPLACE = b"E"
    FILL = b"F"
    CORRECTION = b"G"
    BUST = b"H"
    STATUS = b"I"
    CHANGE_REJECTED = b""


PENDING_TYPES = (ExecType.PENDING_NEW, ExecType.PENDING_CANCEL, ExecType.PENDING_REPLACE)
"""The events that report a request as pending, and so do not answer it."""


class Execution(NamedTuple):
    """A fill after any corrections. A busted fill has quantity 0. `exec_id` is from its latest report, once known."""

    quantity: int
    price: int
    exec_id: bytes = b""


class OrderState(Struct, frozen=True):
    """An order's state between two events.

    All numbers are exact amounts (see `amounts`). `notional` is the sum of quantity * price over the fills. `message`
    has the fields that the client sent, but steps may have changed `quantity` and `price` since. `quantity` is 0 if the
    order has none, and `price` is None if it has no limit. A percentage of the order is rounded down to a whole `lot`.
    """

    cl_ord_id: str
    message: bytes
    quantity: int
    price: int | None
    lot: int = _FINEST_LOT
    is_for_cash: bool = False
    """Whether the quantity follows from CashOrderQty(152) and the price."""
    stage: Stage = Stage.RECEIVED
    ending: OrdStatus | None = None
    pending: tuple[Request, ...] = ()
    """The cancels and replaces that have been reported as pending."""
    fills: tuple[Execution, ...] = ()
    cum_qty: int = 0
    notional: int = 0

    def find(self, tag: bytes) -> bytes:
        """Return the value that the client has sent for a tag, or nothing."""
        return parse_message(self.message)[1].get(tag, b"")

    @property
    def terms(self) -> list[Field]:
        """The fields of the order's latest version."""
        amounts = {Tag.ORDER_QTY: self.quantity or None, Tag.PRICE: self.price}
        current = {tag: format_amount(amount) for tag, amount in amounts.items() if amount is not None}
        return [*current.items(), *(field for field in parse_message(self.message)[0] if field[0] not in current)]

    @property
    def is_open(self) -> bool:
        """Whether the order awaits its first answer, or is live."""
        return self.ending is None and not 0 < self.quantity <= self.cum_qty

    @property
    def is_unknown(self) -> bool:
        """Whether the order was rejected on entry. Requests about it are answered as for an unknown order."""
        return self.stage is Stage.RECEIVED and self.ending is not None

    @property
    def is_overnight(self) -> bool:
        """Whether its TimeInForce(59) outlasts the trading day."""
        return self.find(Tag.TIME_IN_FORCE) in _OVERNIGHT_CODES

    @property
    def interim_status(self) -> OrdStatus | None:
        """The pending or done-for-day status of an open order, or None if it is simply new or partly filled."""
        if self.pending:
            has_cancel = any(request.kind == "cancel" for request in self.pending)
            return OrdStatus.PENDING_CANCEL if has_cancel else OrdStatus.PENDING_REPLACE
        if self.stage is Stage.LIVE:
            return None
        return OrdStatus.DONE_FOR_DAY if self.stage is Stage.DONE_FOR_DAY else OrdStatus.PENDING_NEW

    @property
    def status(self) -> OrdStatus:
        """OrdStatus(39)."""
        if not self.is_open:
            return self.ending or OrdStatus.FILLED
        return self.interim_status or (OrdStatus.PARTLY_FILLED if self.cum_qty else OrdStatus.NEW)

    def describe(self) -> Fields:
        """Return the fields of a report that give the order's status and totals."""
        return {
            Tag.ORD_STATUS: b"%X" % self.status,
            Tag.LEAVES_QTY: format_amount(max(0, self.quantity - self.cum_qty) if self.is_open else 0),
            Tag.CUM_QTY: format_amount(self.cum_qty),
            Tag.AVG_PX: format_amount(self.cum_qty and self.notional // self.cum_qty),
        }

    def without(self, answered: Request) -> OrderState:
        """Return the state once a request is no longer pending."""
        return replace(self, pending=tuple(request for request in self.pending if request is not answered))


class Event(NamedTuple):
    """One report to the client. `step` supplies its text and tags.

    `request` is the cancel, replace or status request that the report is about, if any. `reason` has the report's
    reason field, if any. A fill, correction or bust has its amounts in `execution`. A correction or bust also has the
    index of the amended fill in `fill_index`.
    """

    type: ExecType
    before: OrderState
    after: OrderState
    step: Step
    request: Request | None = None
    reason: Mapping[bytes, int] = {}
    execution: Execution | None = None
    fill_index: int = -1

    @property
    def answered(self) -> Request | None:
        """The cancel, replace or status request that the event answers."""
        return None if self.type in PENDING_TYPES else self.request

    @property
    def status(self) -> OrdStatus:
        """OrdStatus(39) of the report. A final fill still shows a pending cancel or replace (matrix B.1.c)."""
        is_filling = self.type in (ExecType.FILL, ExecType.REPLACED) and self.after.ending is None
        return (self.after.interim_status if is_filling else None) or self.after.status


class Context(NamedTuple):
    """What a step depends on besides its order.

    `request` is the rule's cancel, replace or status request, until that has its answer. `has_ended_order` is whether
    an earlier step of the rule has ended the order. `find_market_price` prices an order without a limit.
    """

    request: Request | None
    has_ended_order: bool
    find_market_price: Callable[[OrderState], int]


def read_order(cl_ord_id: str, terms: Sequence[Field]) -> OrderState:
    """Return the state of a new order with any terms."""
    fields = dict(reversed(terms))
    quantity = max(0, parse_amount(fields.get(Tag.ORDER_QTY, b"")) or 0)
    price = None if fields.get(Tag.ORD_TYPE) in UNPRICED_TYPES else parse_amount(fields.get(Tag.PRICE, b""))
    return OrderState(cl_ord_id, encode_all(terms), quantity, price, is_for_cash=not quantity)


def plan(order: OrderState, step: Step, context: Context) -> list[Event]:
    """Return the events of a step that is about an order. Raises StepError if the step is impossible."""
    request = context.request
    if request is not None and step.do in ANSWERS:
        if order.stage is not Stage.RECEIVED or not order.is_open:
            return [_answer(order, step, request, context)]
        first = _mark_pending(order, ACCEPT, None) if request.kind == "status" else _acknowledge(order, ACCEPT, context)
        return [first, _answer(first.after, step, request, context)]
    if step.do in ("bust", "correct"):
        return [_amend(order, step, context)]
    if step.do == "fill" and context.has_ended_order and order.ending not in (None, OrdStatus.REJECTED):
        return [_fill(order, step, context)]  # a broker's late fill (matrix J.1.b)
    if not order.is_open:
        raise OrderEndedError("the order is not open")
    if step.do == "pending":
        return [_mark_pending(order, step, request)]
    if step.do == "match" and order.stage is not Stage.RECEIVED:
        raise _build_too_late(step)
    is_acknowledged = order.stage in (Stage.LIVE, Stage.DONE_FOR_DAY)
    if step.do in ("accept", "match"):
        return [] if is_acknowledged else [_acknowledge(order, step, context)]
    if is_acknowledged or step.do == "reject":
        return [_change(order, step, context)]
    first = _acknowledge(order, ACCEPT, context)
    return [first, _change(first.after, step, context)]


# --- answers


def _acknowledge(order: OrderState, step: Step, context: Context) -> Event:
    return Event(ExecType.NEW, order, _convert_cash(replace(order, stage=Stage.LIVE), None, context), step)


def _mark_pending(order: OrderState, step: Step, request: Request | None) -> Event:
    after = replace(order, stage=Stage.PENDING) if order.stage is Stage.RECEIVED else order
    if request is None and order.stage is Stage.RECEIVED:
        return Event(ExecType.PENDING_NEW, order, after, step)
    if request is None or request.kind == "status":
        raise _build_too_late(step)
    exec_type = ExecType.PENDING_CANCEL if request.kind == "cancel" else ExecType.PENDING_REPLACE
    return Event(exec_type, order, replace(after, pending=(*order.pending, request)), step, request)


def _build_too_late(step: Step) -> StepError:
    return StepError(f"{step.do} needs a request that is not answered yet; make it an earlier step")


def _answer(order: OrderState, step: Step, request: Request, context: Context) -> Event:
    after = order.without(request)
    if request.kind == "status":
        return Event(ExecType.STATUS, order, after, step, request)
    if step.do == "reject" or not order.is_open:
        if step.do == "reject":
            reason = choose_reason(step, Tag.CXL_REJ_REASON)
        else:
            reason = _UNKNOWN_ORDER if order.is_unknown else _TOO_LATE_TO_CANCEL
            step = ACCEPT  # drop the step's text and tags, which were meant for a successful request
        return Event(
            type=ExecType.CHANGE_REJECTED,
            before=order,
            after=after,
            step=step,
            request=request,
            reason={Tag.CXL_REJ_REASON: reason},
        )
    if request.kind == "cancel":
        return Event(ExecType.CANCELED, order, replace(after, ending=OrdStatus.CANCELED), step, request)
    after = _convert_cash(apply_replace(after, request), None, context)
    if after.quantity < after.cum_qty:  # fills cannot be undone (matrix C.3.c)
        after = replace(after, quantity=after.cum_qty)
    return Event(ExecType.REPLACED, order, after, step, request)


def apply_replace(order: OrderState, request: Request) -> OrderState:
    """Return an order with the terms of a replace. Fields that the replace omits are kept, unless now obsolete."""
    replaced = add_members(tag for tag, _ in request.terms) | {Tag.EXEC_INST}
    if request.fields.get(Tag.ORD_TYPE) not in (None, order.find(Tag.ORD_TYPE)):
        replaced |= {Tag.PRICE, Tag.STOP_PX}
    has_amount = not replaced.isdisjoint(_AMOUNT_TAGS)
    if has_amount:
        replaced.update(_AMOUNT_TAGS)
    new = read_order(request.cl_ord_id, [*request.terms, *(it for it in order.terms if it[0] not in replaced)])
    terms = {"cl_ord_id": new.cl_ord_id, "message": new.message, "quantity": new.quantity, "price": new.price}
    return replace(order, **terms, is_for_cash=new.is_for_cash if has_amount else order.is_for_cash, stage=Stage.LIVE)


# --- changes that no request asks for


def _change(order: OrderState, step: Step, context: Context) -> Event:
    if step.do == "fill":
        return _fill(order, step, context)
    if step.do == "restate":
        return _restate(order, step, context)
    if step.do == "done_for_day" and order.is_overnight:
        return Event(ExecType.DONE_FOR_DAY, order, replace(order, stage=Stage.DONE_FOR_DAY), step)
    ending = ENDINGS[step.do]
    if ending is OrdStatus.REJECTED:
        reason = {Tag.ORD_REJ_REASON: choose_reason(step, Tag.ORD_REJ_REASON)}
    else:
        reason = {} if step.reason is None else {Tag.EXEC_RESTATEMENT_REASON: step.reason}
    return Event(ExecType[ending.name], order, replace(order, ending=ending), step, reason=reason)


def _fill(order: OrderState, step: Step, context: Context) -> Event:
    price = _find_price(order, step.price, context)
    after = _convert_cash(order, price, context)
    quantity = count_quantity(after, step.quantity) if step.quantity else after.quantity
    if not quantity:
        raise StepError("the order has no OrderQty(38); give the step a quantity")
    if after.quantity and (quantity := min(quantity, after.quantity - after.cum_qty)) <= 0:
        raise OrderEndedError("the order is filled")
    execution = Execution(quantity, price)
    after = replace(_set_fill(after, len(order.fills), execution), stage=Stage.LIVE)
    return Event(ExecType.FILL, order, after, step, execution=execution)


def _restate(order: OrderState, step: Step, context: Context) -> Event:
    quantity = count_quantity(order, step.quantity) if step.quantity else order.quantity
    if step.quantity and quantity <= order.cum_qty:
        raise StepError(f"quantity {step.quantity}: the new quantity must exceed the filled quantity")
    price = _find_price(order, step.price, context) if step.price else order.price
    after = replace(order, quantity=quantity, price=price, stage=Stage.LIVE)
    reason = {Tag.EXEC_RESTATEMENT_REASON: choose_reason(step, Tag.EXEC_RESTATEMENT_REASON)}
    return Event(ExecType.RESTATED, order, after, step, reason=reason)


def _amend(order: OrderState, step: Step, context: Context) -> Event:
    standing = [index for index, fill in enumerate(order.fills) if fill.quantity]
    if not standing or (step.fill or 0) > len(order.fills):
        raise StepError(f"the order has {len(order.fills)} fills, of which {len(standing)} stand; fill it first")
    index = standing[-1] if step.fill is None else step.fill - 1
    old = order.fills[index]
    quantity = count_quantity(order, step.quantity) if step.quantity else old.quantity
    price = _find_price(order, step.price, context) if step.price else old.price
    if not 0 < quantity <= old.quantity:
        raise StepError(f"the fill has the quantity {format_amount(old.quantity).decode()}, which can only fall")
    if step.do == "correct" and (quantity, price) == (old.quantity, old.price):
        raise StepError("the fill has this price and quantity already")
    exec_type, remaining = (ExecType.BUST, 0) if step.do == "bust" else (ExecType.CORRECTION, quantity)
    after = _set_fill(order, index, Execution(remaining, price))
    return Event(exec_type, order, after, step, execution=Execution(quantity, price), fill_index=index)


def _set_fill(order: OrderState, index: int, new: Execution) -> OrderState:
    """Return the order with its fill at `index` replaced by `new`. An index past the end appends the fill."""
    old = order.fills[index] if index < len(order.fills) else Execution(0, 0)
    return replace(
        order,
        fills=(*order.fills[:index], new, *order.fills[index + 1 :]),
        cum_qty=order.cum_qty + new.quantity - old.quantity,
        notional=order.notional + new.quantity * new.price - old.quantity * old.price,
    )


# --- quantities and prices


def count_quantity(order: OrderState, text: str) -> int:
    """Convert a step's quantity, such as `30` or `50%`.

    A percentage is rounded down to whole units if the order's quantity is whole, and otherwise to lots. It is never
    rounded down to 0.
    """
    if not text.endswith("%"):
        return to_amount(text)
    unit = order.lot if order.quantity % ONE or ONE % order.lot else ONE
    return order.quantity and max(1, order.quantity * to_amount(text[:-1]) // (100 * ONE * unit)) * unit


def _find_price(order: OrderState, text: str | None, context: Context) -> int:
    """Convert a step's price, which defaults to the limit. Without a limit, the stop or market price stands in."""
    if text and not text.startswith("limit"):
        return to_amount(text)
    limit = order.price
    if limit is None:
        limit = parse_amount(order.find(Tag.STOP_PX)) or context.find_market_price(order)
    return limit + to_amount(text.removeprefix("limit").replace(" ", "")) if text else limit


def _convert_cash(order: OrderState, price: int | None, context: Context) -> OrderState:
    """Set a cash order's quantity to what its cash buys at `price`, by default the order's own (matrix L.1.b)."""
    if not order.is_for_cash or not (cash := parse_amount(order.find(Tag.CASH_ORDER_QTY))):
        return order
    if (price := _find_price(order, None, context) if price is None else price) <= 0:
        return order
    affordable_lots = max(0, (cash * ONE - order.notional) // (price * order.lot))
    return replace(order, quantity=order.cum_qty + affordable_lots * order.lot)


# --- reports from templates and from the log


def apply_report(order: OrderState, report: Fields, request: Request | None) -> OrderState:
    """Return an order's state after a FIX 4.4 ExecutionReport. `request` is the request that it is about, if any."""
    exec_type, status = report.get(Tag.EXEC_TYPE), _STATUSES.get(report.get(Tag.ORD_STATUS, b""))
    if exec_type in PENDING_TYPES:
        is_change = request is not None and request.kind in ("cancel", "replace")
        pending = (*order.pending, request) if is_change else order.pending
        return replace(order, stage=Stage.PENDING if order.stage is Stage.RECEIVED else order.stage, pending=pending)
    if request is not None and request.kind == "replace" and exec_type == ExecType.REPLACED:
        order = apply_replace(order, request)
    if quantity := parse_amount(report.get(Tag.ORDER_QTY, b"")):
        order = replace(order, quantity=max(0, quantity))
    is_priced = order.find(Tag.ORD_TYPE) not in UNPRICED_TYPES or exec_type == ExecType.RESTATED
    if is_priced and (price := parse_amount(report.get(Tag.PRICE, b""))) is not None:
        order = replace(order, price=price)
    order = _count_fills(order, report)
    if status is OrdStatus.DONE_FOR_DAY and parse_amount(report.get(Tag.LEAVES_QTY, b"")):
        return replace(order, stage=Stage.DONE_FOR_DAY)
    if exec_type not in (ExecType.REJECTED, ExecType.BUST, ExecType.CORRECTION):
        order = replace(order, stage=Stage.LIVE)
    is_filled_early = status is OrdStatus.FILLED and order.is_open  # a template may omit the quantities
    return replace(order, ending=status) if status in ENDINGS.values() or is_filled_early else order


def _count_fills(order: OrderState, report: Fields) -> OrderState:
    exec_type, reference = report.get(Tag.EXEC_TYPE), report.get(Tag.EXEC_REF_ID)
    quantity, price = (parse_amount(report.get(tag, b"")) or 0 for tag in (Tag.LAST_QTY, Tag.LAST_PX))
    new = Execution(0 if exec_type == ExecType.BUST else quantity, price, report.get(Tag.EXEC_ID, b""))
    if exec_type == ExecType.FILL:
        order = _set_fill(order, len(order.fills), new)
    elif exec_type in (ExecType.BUST, ExecType.CORRECTION) and (number := find_fill(order, reference)):
        order = _set_fill(order, number - 1, new)
    cum_qty = parse_amount(report.get(Tag.CUM_QTY, b""))
    if cum_qty is None or cum_qty == order.cum_qty:
        return order
    return replace(order, cum_qty=cum_qty, notional=cum_qty * (parse_amount(report.get(Tag.AVG_PX, b"")) or 0))


def find_fill(order: OrderState, exec_id: bytes | None) -> int | None:
    """Return the number, from 1, of the last fill whose latest report has this ExecID(17)."""
    return max((number for number, fill in enumerate(order.fills, 1) if fill.exec_id == exec_id), default=None)
