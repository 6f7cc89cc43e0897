"""Turns steps into the records that carry them out, following the order state matrices of FIX 4.4. Sans-I/O."""

from collections.abc import Iterator, Mapping
from fractions import Fraction

from msgspec.structs import replace

from ordinal.exchange.record_text import price_text, quantity_text
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.operator_commands import AmendTrade
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    InvalidOrder,
    MemberRequest,
    NewOrder,
    OrdStatus,
    PossDupRequest,
    ReplaceOrder,
    StatusRequest,
    TimeInForce,
    set_options,
)
from ordinal.exchange.records.trading.scripts import (
    AmendFill,
    EndOrder,
    FillOrder,
    ReleaseRequest,
    RestateOrder,
    ScriptStep,
)
from ordinal.gateway.fix.dictionary.tags import Tag
from ordinal.sandbox.orders import ClientOrder, Request, identify_trade
from ordinal.sandbox.rules import ACCEPT, Settings, Step
from ordinal.sandbox.wire import append_echo, encode_all, encode_echo, find_stand_ins

Records = Iterator[ScriptStep]
"""The records of one step. The consumer must have the outcome of each applied to the order before it takes the next."""

AUTHOR = "sandbox"
_ENDINGS = {
    "cancel": OrdStatus.CANCELED,
    "expire": OrdStatus.EXPIRED,
    "reject": OrdStatus.REJECTED,
    "done_for_day": OrdStatus.DONE_FOR_DAY,
}
_OVERNIGHT = (TimeInForce.GOOD_TILL_CANCEL, TimeInForce.GOOD_TILL_DATE)
_BROKER_OPTION_FOR_ORDER, _BROKER_OPTION_FOR_CANCEL, _BROKER_OPTION_FOR_RESTATEMENT = 0, 2, 4
"""The default values of tags 103, 102 and 378, which every FIX version has."""


class StepError(Exception):
    """A step cannot be carried out. The message gives the remedy."""


class OrderEndedError(StepError):
    """A step needs an open order, but that has ended or never existed."""


class Script:
    """The steps for one request or, if that is None, for an order that has no unanswered request."""

    def __init__(self, request: Request | None, order: ClientOrder | None, settings: Settings) -> None:
        self.request = request
        self.order = order
        self._settings = settings
        self._ended_as: OrdStatus | None = None
        """The status with which this script has ended the order. Only then may a fill follow the order's end."""

    def plan(self, step: Step) -> Records:
        """Yield the records of a step that is not a fault. Raises StepError."""
        request = self.request if self.request is not None and not self.request.is_answered else None
        if step.do == "silent":
            return
        if request is not None and step.do in ("accept", "match", "reject"):
            yield from self._answer(request, step)
        elif request is not None and step.do == "pending":
            yield from self._mark_pending(request, step)
        elif step.do == "accept":
            yield from self._acknowledge(self._find_open_order(), step)
        elif step.do in ("pending", "match"):
            raise StepError(f"{step.do} needs a request that is not answered yet; make it an earlier step")
        elif step.do in ("bust", "correct"):
            yield self._amend(step)
        else:
            yield from self._change(step)

    def release(self, request: Request, step: Step = ACCEPT, fields: Mapping[bytes, object] = {}) -> ReleaseRequest:
        """Return the record that executes or rejects a request. `fields` replace those of the report."""
        order, subject = request.order, request.subject
        is_rejected, overrides = step.do == "reject", _encode_overrides(step, fields)
        status = None if order is None else order.find_status(without=request)
        position = None if order is None else order.position
        if isinstance(subject, NewOrder | ReplaceOrder):
            options = order.attributes.options if order is not None else None
            echo = encode_echo(request.message, self._settings.omit_tags, options.echo if options else b"")
            subject = set_options(subject, echo=echo)
        elif isinstance(subject, InvalidOrder):
            echo = encode_echo(request.message, self._settings.omit_tags)
            subject = replace(subject, amounts=append_echo(subject.amounts, echo))
        if isinstance(subject, NewOrder) and not is_rejected:
            subject = set_options(subject, is_scripted=step.do != "match", overrides=overrides, status=status)
        elif isinstance(subject, CancelOrder | ReplaceOrder) and is_rejected and position is not None:
            subject = replace(subject, order_position=position)  # OrigClOrdID(41) may be that of a pending replace
        assert isinstance(subject, MemberRequest)
        record = replace(request.record, request=subject) if isinstance(request.record, PossDupRequest) else subject
        return ReleaseRequest(
            request.participant, position, overrides, status, request.session, request.position, record, is_rejected
        )

    # --- answers to the request

    def _answer(self, request: Request, step: Step) -> Records:
        order, fields = request.order, dict[bytes, object]()
        was_open = order is not None and order.is_open
        if order is not None and request is not order.entry and not order.entry.is_answered:
            if isinstance(request.subject, StatusRequest):
                yield from self._mark_pending(order.entry, ACCEPT)
            else:
                yield self.release(order.entry)
        if _enters_book(request, step) and (terms := find_stand_ins(request.message)):
            listed = b", ".join(map(b"=".join, terms)).decode()
            step = Step(do="reject", text=f"the real book does not support {listed}")
        if step.do == "reject" and isinstance(request.subject, NewOrder):
            fields[Tag.ORD_REJ_REASON] = _choose_reason(step, _BROKER_OPTION_FOR_ORDER)
        elif step.do == "reject":
            fields[Tag.CXL_REJ_REASON] = _choose_reason(step, _BROKER_OPTION_FOR_CANCEL)
            if order is not None:
                fields[Tag.ORIG_CL_ORD_ID] = order.cl_ord_id
        yield self.release(request, step, fields)
        if was_open and order is not None and not order.is_open:
            self._ended_as = OrdStatus.CANCELED

    def _mark_pending(self, request: Request, step: Step) -> Records:
        order, subject = self._find_open_order(), request.subject
        status, fields = OrdStatus.PENDING_NEW, dict[bytes, object]()
        if isinstance(subject, CancelOrder | ReplaceOrder):
            status = OrdStatus.PENDING_CANCEL if isinstance(subject, CancelOrder) else OrdStatus.PENDING_REPLACE
            request.is_pending = True
            fields = {Tag.CL_ORD_ID: subject.cl_ord_id, Tag.ORIG_CL_ORD_ID: order.cl_ord_id}
        fields[Tag.EXEC_TYPE] = f"{status:X}"
        if order.entry.is_answered:
            yield _report(order, step, fields)
        else:
            order.is_acknowledged = False
            yield self.release(order.entry, step, fields)

    def _acknowledge(self, order: ClientOrder, step: Step) -> Records:
        """Report an order as new, unless that has been done."""
        if not order.entry.is_answered:
            yield self.release(order.entry, step)
        elif not order.is_acknowledged:
            order.is_acknowledged = True
            yield _report(order, step, {Tag.EXEC_TYPE: f"{OrdStatus.NEW:X}"})

    # --- changes of the order

    def _change(self, step: Step) -> Records:
        order = self.order
        if (
            step.do == "fill"
            and self._ended_as is not None
            and order is not None
            and order.report
            and not order.is_open
        ):
            # An order that has ended keeps its status (FIX 4.4 vol. 4, matrix J.1.b).
            yield self._fill(order, step, {Tag.ORD_STATUS: f"{self._ended_as:X}"})
            return
        order = self._find_open_order()
        if step.do != "reject":
            yield from self._acknowledge(order, ACCEPT)
            self._find_open_order()  # the matcher may have rejected it
        order.is_done_for_day = step.do == "done_for_day"
        if step.do == "fill":
            yield self._fill(order, step, {})
        elif step.do == "restate":
            yield self._restate(order, step)
        elif step.do == "done_for_day" and order.attributes.time_in_force in _OVERNIGHT:
            yield _report(order, step, {Tag.EXEC_TYPE: f"{OrdStatus.DONE_FOR_DAY:X}"})
        else:
            yield _end(order, step)
            self._ended_as = _ENDINGS[step.do]

    def _fill(self, order: ClientOrder, step: Step, fields: Mapping[bytes, object]) -> FillOrder:
        leaves = order.attributes.quantity - order.cum_qty
        if not leaves:
            raise OrderEndedError("the order is filled")
        quantity = min(leaves, _count_lots(order, step.quantity or "100%"))
        return FillOrder(
            order.entry.participant,
            order.position,
            _encode_overrides(step, fields),
            order.find_status(),
            quantity,
            self._count_ticks(order, step.price or "limit+0"),
            is_late=not order.is_open,
        )

    def _restate(self, order: ClientOrder, step: Step) -> RestateOrder:
        reason = _choose_reason(step, _BROKER_OPTION_FOR_RESTATEMENT)
        return replace(
            _report(order, step, {Tag.EXEC_RESTATEMENT_REASON: reason}),
            quantity=step.quantity and _count_lots(order, step.quantity),
            price=step.price and self._count_ticks(order, step.price),
        )

    def _amend(self, step: Step) -> AmendFill:
        order = self.order
        fills = [] if order is None else order.fills
        standing = [fill for fill in fills if getattr(fill, "quantity", None) != 0]
        if order is None or not standing or (step.fill or 0) > len(fills):
            raise StepError(f"the order has {len(fills)} fills, of which {len(standing)} stand; fill it first")
        price = step.price and price_text(self._count_ticks(order, step.price), order.units)
        quantity = step.quantity and quantity_text(_count_lots(order, step.quantity), order.units)
        trade = identify_trade(standing[-1] if step.fill is None else fills[step.fill - 1])
        amendment = AmendTrade(*trade, price, "0" if step.do == "bust" else quantity, AUTHOR, "")
        return AmendFill(order.entry.participant, order.position, b"", order.find_status(), amendment)

    def _find_open_order(self) -> ClientOrder:
        if self.order is None or not self.order.is_open:
            raise OrderEndedError("the order is not open")
        return self.order

    def _count_ticks(self, order: ClientOrder, text: str) -> int:
        """Convert a step's price. The limit of an order without one is its stop price or the market price."""
        mantissa, decimals, _, _ = order.units
        tick, options = Fraction(mantissa, 10**decimals), order.attributes.options
        ticks = Fraction(text.removeprefix("limit").replace(" ", "")) / tick
        if text.startswith("limit"):
            own = order.attributes.price or (options and options.stop_price)
            ticks += own or Fraction(self._settings.market_price) / tick
        if ticks % 1 or not 0 < ticks <= MAX_INT:
            raise StepError(f"price {text}: not a multiple above 0 of the tick size {price_text(1, order.units)}")
        return int(ticks)


def _enters_book(request: Request, step: Step) -> bool:
    """Return whether a step would put the terms of an order or replace in the real book."""
    if isinstance(request.subject, ReplaceOrder) and request.order is not None and step.do != "reject":
        options = request.order.attributes.options
        return options is None or not options.is_scripted
    return isinstance(request.subject, NewOrder) and step.do == "match"


def check_fill_quantity(order: ClientOrder, step: Step) -> None:
    """Raise StepError for a manual fill of more than an open order has left. In a rule, such a step fills the rest."""
    leaves = order.attributes.quantity - order.cum_qty
    if step.do == "fill" and step.quantity and order.is_open and _count_lots(order, step.quantity) > leaves:
        raise StepError(f"quantity {step.quantity}: only {quantity_text(leaves, order.units)} is left")


def _count_lots(order: ClientOrder, text: str) -> int:
    """Convert a step's quantity. A share is rounded down, to a whole number if the order has one, but not to 0."""
    _, _, mantissa, decimals = order.units
    lot, total = Fraction(mantissa, 10**decimals), order.attributes.quantity
    if text.endswith("%"):
        lots_per_unit = 1 / lot
        unit = int(lots_per_unit) if not lots_per_unit % 1 and not total % lots_per_unit else 1
        lots = Fraction(max(1, total * Fraction(text[:-1]) // (100 * unit)) * unit)
    else:
        lots = Fraction(text) / lot
    if lots % 1 or lots > MAX_INT:
        raise StepError(
            f"quantity {text}: too large, or not a multiple of the lot size {quantity_text(1, order.units)}"
        )
    return int(lots)


def _report(order: ClientOrder, step: Step, fields: Mapping[bytes, object]) -> RestateOrder:
    """Return the record that reports an order's present state, with `fields` in place of a restatement's."""
    overrides = _encode_overrides(step, {Tag.EXEC_RESTATEMENT_REASON: "", **fields})
    return RestateOrder(order.entry.participant, order.position, overrides, order.find_status())


def _end(order: ClientOrder, step: Step) -> EndOrder:
    status = _ENDINGS[step.do]
    fields: dict[bytes, object] = {Tag.EXEC_TYPE: f"{status:X}", Tag.ORD_STATUS: f"{status:X}"}
    if status is OrdStatus.REJECTED:
        fields[Tag.ORD_REJ_REASON] = _choose_reason(step, _BROKER_OPTION_FOR_ORDER)
    elif step.reason is not None:
        fields[Tag.EXEC_RESTATEMENT_REASON] = step.reason
    return EndOrder(order.entry.participant, order.position, _encode_overrides(step, fields), status)


def _choose_reason(step: Step, default: int) -> int:
    return default if step.reason is None else step.reason


def _encode_overrides(step: Step, fields: Mapping[bytes, object]) -> bytes:
    """Encode `fields`, and the step's own text and tags, which take precedence."""
    own = {tag.encode(): value for tag, value in (step.tags or {}).items()}
    text = {} if step.text is None else {Tag.TEXT: step.text}
    return encode_all((tag, str(value).encode("latin-1")) for tag, value in {**fields, **text, **own}.items())
