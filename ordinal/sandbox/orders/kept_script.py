"""Turns the steps for a kept order into its reports, following the order state matrices of FIX 4.4. Sans-I/O."""

from collections.abc import Callable, Iterator, Mapping
from copy import copy
from fractions import Fraction
from typing import NamedTuple

from ordinal.exchange.records.trading.order_entry import OrdStatus, TimeInForce
from ordinal.gateway.fix.dictionary.tags import EXECUTION_REPORT, ORDER_CANCEL_REJECT, Tag
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.kept import (
    OVERNIGHT_CODES,
    REPLACED,
    KeptOrder,
    format_number,
    merge_terms,
    parse_number,
    set_terms,
)
from ordinal.sandbox.rules.requests import Request
from ordinal.sandbox.rules.rules import ACCEPT, Settings, Step
from ordinal.sandbox.rules.steps import ENDINGS, OrderEndedError, StepError, choose_reason, count_share, select_fill
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import NO_SYMBOL, UNPRICED_TYPES, index_fields, list_echoed

_TERMS = (
    Tag.ACCOUNT, Tag.SYMBOL, Tag.SIDE, Tag.ORDER_QTY, Tag.ORD_TYPE, Tag.PRICE, Tag.STOP_PX, Tag.TIME_IN_FORCE,
    Tag.EXPIRE_DATE, Tag.EXPIRE_TIME, Tag.EXEC_INST, Tag.MIN_QTY, Tag.MAX_FLOOR,
)  # fmt: skip
"""The terms that the venue would report itself. The others are echoed."""
_UNDISCLOSED_SIDE = 7
_MULTILEG_SECURITY = 3
_TOO_LATE_TO_CANCEL = 0
_LOT = Fraction(1, 10**8)
"""The precision of a quantity that follows from a share or from a cash amount."""


class Report(NamedTuple):
    """A message in FIX 4.4, the step whose `tags` apply to it, and the request that it answers, if any."""

    message: list[Field]
    step: Step
    answered: Request | None = None


class KeptScript:
    """The steps of one rule for one order. The consumer must have each report applied before it takes the next.

    `market_price` is the fill price of an order without a limit, and `now` the time of the reports.
    """

    def __init__(
        self, order: KeptOrder, settings: Settings, market_price: Callable[[], Fraction], now: Callable[[], bytes]
    ) -> None:
        self.order = order
        self._settings = settings
        self._market_price = market_price
        self._now = now
        self._has_ended_order = False
        """Only the rule that has ended an order can still fill it."""

    def plan(self, request: Request | None, step: Step) -> Iterator[Report]:
        """Yield the reports of a step. `request` is any unanswered request about the order. Raises StepError."""
        order, was_open = self.order, self.order.is_open
        if request is not None and step.do in ("accept", "match", "reject"):
            yield from self._answer(request, step)
        elif step.do == "pending":
            yield self._mark_pending(request, step)
        elif step.do == "match":
            raise StepError("match needs a request that is not answered yet; make it an earlier step")
        elif step.do in ("bust", "correct"):
            yield self._amend(step)
        elif step.do == "fill" and self._has_ended_order and not order.is_open:
            yield self._fill(step)
        elif not order.is_open:
            raise OrderEndedError("the order is not open")
        else:
            if step.do != "reject" and not order.is_acknowledged:
                yield self._acknowledge(step if step.do == "accept" else ACCEPT)
            if step.do != "accept":
                yield self._change(step)
        self._has_ended_order |= was_open and not order.is_open

    def _answer(self, request: Request, step: Step) -> Iterator[Report]:
        order = self.order
        if request.kind == "status":
            request_id = {tag: request.fields.get(tag) for tag in (Tag.ORD_STATUS_REQ_ID, Tag.MASS_STATUS_REQ_ID)}
            yield self.report_status(step, request_id)._replace(answered=request)
            return
        if not order.identifiers and order.is_open:
            yield self._acknowledge(ACCEPT)
        ids: dict[bytes, object] = {Tag.CL_ORD_ID: request.cl_ord_id, Tag.ORIG_CL_ORD_ID: order.cl_ord_id}
        if step.do == "reject" or not order.is_open:
            yield self._reject_change(request, step, ids)
        elif request.kind == "cancel":
            yield self._report(self._end(OrdStatus.CANCELED), OrdStatus.CANCELED, step, ids, request)
        else:
            after = copy(order)
            after.terms, after.is_acknowledged = merge_terms(order.terms, request.terms), True
            after.is_done_for_day, after.is_for_cash = False, order.is_for_cash_after(request)
            self._convert_cash(after, self._find_price(after, "limit+0"))
            if after.quantity < after.cum_qty:  # fills cannot be undone
                _set_quantity(after, after.cum_qty)
            yield self._report(after, REPLACED, step, ids, request)

    def report_status(self, step: Step, fields: Mapping[bytes, object]) -> Report:
        """Return a status report with further fields."""
        return self._report(self.order, b"I", step, {Tag.EXEC_ID: 0, **fields})

    def _reject_change(self, request: Request, step: Step, ids: Mapping[bytes, object]) -> Report:
        is_late = step.do != "reject"
        fields = {
            Tag.MSG_TYPE: ORDER_CANCEL_REJECT,
            Tag.ORDER_ID: self.order.identifiers.get(Tag.ORDER_ID, b"NONE"),
            **ids,
            Tag.ORD_STATUS: self.order.describe_state(request)[Tag.ORD_STATUS],
            Tag.CXL_REJ_RESPONSE_TO: 1 if request.kind == "cancel" else 2,
            Tag.CXL_REJ_REASON: _TOO_LATE_TO_CANCEL if is_late else choose_reason(step, Tag.CXL_REJ_REASON),
            Tag.TRANSACT_TIME: self._now(),
            Tag.TEXT: "ORDER_ENDED: the order is no longer open" if is_late else step.text,
        }
        return Report(_list_fields(fields), step, request)

    def _mark_pending(self, request: Request | None, step: Step) -> Report:
        order = self.order
        if not order.is_open:
            raise OrderEndedError("the order is not open")
        if request is None and order.identifiers:
            raise StepError("pending needs a request that is not answered yet; make it an earlier step")
        if request is None:
            return self._report(order, OrdStatus.PENDING_NEW, step, {})
        status = OrdStatus.PENDING_CANCEL if request.kind == "cancel" else OrdStatus.PENDING_REPLACE
        ids = {Tag.CL_ORD_ID: request.cl_ord_id, Tag.ORIG_CL_ORD_ID: order.cl_ord_id}
        shown = OrdStatus.PENDING_CANCEL if order.find_status() is OrdStatus.PENDING_CANCEL else status
        return self._report(order, status, step, {**ids, Tag.ORD_STATUS: shown})

    def _acknowledge(self, step: Step) -> Report:
        after = copy(self.order)
        after.is_acknowledged = True
        self._convert_cash(after, self._find_price(after, "limit+0"))
        return self._report(after, OrdStatus.NEW, step, {})

    def _change(self, step: Step) -> Report:
        if step.do == "fill":
            return self._fill(step)
        if step.do == "restate":
            return self._restate(step)
        status = ENDINGS[step.do]
        after = self._end(status)
        if status is OrdStatus.DONE_FOR_DAY and after.find(Tag.TIME_IN_FORCE) in OVERNIGHT_CODES:
            after.ending, after.is_done_for_day = None, True
        if status is OrdStatus.REJECTED:
            return self._report(after, status, step, {Tag.ORD_REJ_REASON: choose_reason(step, Tag.ORD_REJ_REASON)})
        return self._report(after, status, step, {Tag.EXEC_RESTATEMENT_REASON: step.reason})

    def _end(self, status: OrdStatus) -> KeptOrder:
        after = copy(self.order)
        after.ending = status
        return after

    def _fill(self, step: Step) -> Report:
        after = copy(self.order)
        after.is_done_for_day = False
        price = self._find_price(after, step.price or "limit+0")
        self._convert_cash(after, price)
        quantity = count_quantity(after, step.quantity or "100%")
        if not quantity:
            raise StepError("the order has no OrderQty(38); give the step a quantity")
        if after.quantity:
            quantity = min(quantity, after.quantity - after.cum_qty)
        if quantity <= 0:
            raise OrderEndedError("the order is filled")
        after.cum_qty, after.notional = after.cum_qty + quantity, after.notional + quantity * price
        return self._report(after, b"F", step, self._describe_trade(quantity, price))

    def _restate(self, step: Step) -> Report:
        after = copy(self.order)
        after.is_done_for_day = False
        if step.quantity:
            _set_quantity(after, count_quantity(after, step.quantity))
            if after.quantity <= after.cum_qty:
                raise StepError(f"quantity {step.quantity}: the new quantity must exceed the filled quantity")
        if step.price:
            after.terms = set_terms(after.terms, {Tag.PRICE: format_number(self._find_price(after, step.price))})
        reason = choose_reason(step, Tag.EXEC_RESTATEMENT_REASON)
        return self._report(after, b"D", step, {Tag.EXEC_RESTATEMENT_REASON: reason})

    def _amend(self, step: Step) -> Report:
        after = copy(self.order)
        old = after.fills[select_fill([bool(fill.quantity) for fill in after.fills], step)]
        price = self._find_price(after, step.price) if step.price else old.price
        quantity = count_quantity(after, step.quantity) if step.quantity else old.quantity
        if not 0 < quantity <= old.quantity:
            raise StepError(f"the fill has the quantity {format_number(old.quantity).decode()}, which can only fall")
        remaining = quantity if step.do == "correct" else 0
        after.cum_qty += remaining - old.quantity
        after.notional += remaining * price - old.quantity * old.price
        fields = {Tag.EXEC_REF_ID: old.exec_id, **self._describe_trade(quantity, price)}
        return self._report(after, b"G" if remaining else b"H", step, fields)

    def _describe_trade(self, quantity: Fraction, price: Fraction) -> dict[bytes, object]:
        return {Tag.LAST_QTY: quantity, Tag.LAST_PX: price, Tag.TRADE_DATE: self._now().partition(b"-")[0]}

    def _find_price(self, order: KeptOrder, text: str) -> Fraction:
        """Convert a step's price. The limit of an order without one is its stop price or the market price."""
        price = Fraction(text.removeprefix("limit").replace(" ", ""))
        if not text.startswith("limit"):
            return price
        limit = None if order.find(Tag.ORD_TYPE) in UNPRICED_TYPES else parse_number(order.find(Tag.PRICE))
        if limit is None:
            limit = parse_number(order.find(Tag.STOP_PX)) or self._market_price()
        return limit + price

    def _convert_cash(self, order: KeptOrder, price: Fraction) -> None:
        """Give an order for a cash amount the quantity that this buys (FIX 4.4 vol. 4, matrix L.1.b)."""
        cash = parse_number(order.find(Tag.CASH_ORDER_QTY))
        if cash and price > 0 and order.is_for_cash:
            affordable_lots = max(0, (cash - order.notional) / price // _LOT)
            _set_quantity(order, order.cum_qty + affordable_lots * _LOT)

    def _report(
        self,
        after: KeptOrder,
        exec_type: bytes | OrdStatus,
        step: Step,
        own: Mapping[bytes, object],
        answered: Request | None = None,
    ) -> Report:
        """Return the ExecutionReport of an event, after which the order is as `after`."""
        terms, state = index_fields(after.terms), after.describe_state(answered)
        fields: dict[bytes, object] = {
            Tag.MSG_TYPE: EXECUTION_REPORT,
            **(after.identifiers or {Tag.ORDER_ID: b"NONE" if exec_type == b"I" else new_id()}),
            Tag.EXEC_ID: new_id(),
            Tag.EXEC_TYPE: exec_type,
            Tag.ORD_STATUS: state[Tag.ORD_STATUS],
            Tag.CL_ORD_ID: after.cl_ord_id,
            **{tag: terms.get(tag) for tag in _TERMS},
            Tag.SYMBOL: after.find(Tag.SYMBOL) or terms.get(Tag.SYMBOL, NO_SYMBOL),
            Tag.SIDE: terms.get(Tag.SIDE, _UNDISCLOSED_SIDE),
            Tag.TIME_IN_FORCE: terms.get(Tag.TIME_IN_FORCE, b"%d" % TimeInForce.DAY),
            **state,
            Tag.TRANSACT_TIME: self._now(),
            Tag.TEXT: step.text,
            **own,
        }
        if Tag.NO_LEGS in terms and Tag.MULTI_LEG_REPORTING_TYPE not in terms:
            fields[Tag.MULTI_LEG_REPORTING_TYPE] = _MULTILEG_SECURITY
        echo = list_echoed(after.terms, self._settings.omit_tags, self._settings.echo_tags)
        return Report([*_list_fields(fields), *echo], step, answered)


def count_quantity(order: KeptOrder, text: str) -> Fraction:
    """Convert a step's quantity, which may be a share of the order."""
    if not text.endswith("%"):
        return Fraction(text)
    return order.quantity and count_share(order.quantity, text, _LOT if order.quantity % 1 else Fraction(1))


def _set_quantity(order: KeptOrder, quantity: Fraction) -> None:
    order.terms = set_terms(order.terms, {Tag.ORDER_QTY: format_number(quantity)})


def _list_fields(values: Mapping[bytes, object]) -> list[Field]:
    return [(tag, _format(value)) for tag, value in values.items() if value is not None and value != ""]


def _format(value: object) -> bytes:
    if isinstance(value, OrdStatus):
        return b"%X" % value
    if isinstance(value, Fraction):
        return format_number(value)
    return value if isinstance(value, bytes) else str(value).encode("latin-1")
