"""Turns the steps of one rule into records. Sans-I/O.

The state machine turns each step into events. If the matcher has the order and can represent an event, the event
becomes a record for the matcher. Otherwise it becomes a message that the sandbox writes itself.

Steps are pipelined, because a burst is fast only if its records reach the matcher in batches. A step normally does not
wait for the outcome of earlier steps. That is safe because the matcher ignores a record for an order that has ended. A
step does wait in these cases:

- The matcher decides the order's state: the order is in the real book, or a replace or cancel is in flight.
- The step needs something that only the log has, such as the ID of a trade.
- The step sends its own message about an order that the matcher has. A wrong message could not be taken back.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from exchange.matching.order_types import ACCEPTED
from exchange.records.trading.order_entry import Side
from exchange.records.trading.scripts import ScriptStep, SendMessage
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    LIST_CANCEL_REQUEST,
    ORDER_CANCEL_REJECT,
    REJECT,
    Tag,
)
from gateway.fix.reject_reasons import SessionRejectReason
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.amounts import format_amount, to_amount
from ordinal.sandbox.orders.matcher_records import build_record, find_obstacle, forward_request
from ordinal.sandbox.orders.messages import build_message_record, write_business_reject, write_report
from ordinal.sandbox.orders.order import Order
from ordinal.sandbox.orders.orders import ClientOrders
from ordinal.sandbox.orders.state_machine import (
    ANSWERS,
    PENDING_TYPES,
    Context,
    Event,
    ExecType,
    OrderState,
    Stage,
    count_quantity,
    find_fill,
    plan,
)
from ordinal.sandbox.rules.requests import Address, Request
from ordinal.sandbox.rules.rules import ACCEPT, KINDS, Settings, Step
from ordinal.sandbox.rules.steps import OrderEndedError, StepError, explain_fix_only, fill_in_tags, has_placeholders
from ordinal.sandbox.rules.templates import format_now, parse_template
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import Frame, decode_text, encode_all, find_unreadable_tag, index_fields, to_fix_4_4

MAX_MESSAGE_BYTES = 60_000
"""Maximum size of a message that a step sends."""
_SINGLE_LEG = b"2"
"""MultiLegReportingType(442) of a report about one leg."""
_CHANGING_TYPES = (
    ExecType.FILL,
    ExecType.CORRECTION,
    ExecType.BUST,
    ExecType.CANCELED,
    ExecType.EXPIRED,
    ExecType.REJECTED,
    ExecType.DONE_FOR_DAY,
)


class Publication(NamedTuple):
    """A record to publish, and the order that it is about, if the matcher has that order."""

    record: ScriptStep
    order: Order | None = None


WAIT: Final = None
Actions = Iterator[Publication | None]
"""The actions of a step, in order: a record to publish, or WAIT for the reports of all records published so far."""


class RuleRun:
    """One execution of a rule, for a request (if any) and the orders that it is about.

    Messages that belong to no order go to the address `to`. `error` is set if the rule has ended early. That can happen
    after the failing step has returned, when the matcher rejects its record.
    """

    def __init__(
        self,
        known: ClientOrders,
        settings: Settings,
        to: Address,
        request: Request | None,
        orders: Sequence[Order],
        is_manual: bool = False,
    ) -> None:
        self.to, self.is_manual = to, is_manual
        self.error: StepError | None = None
        self._known, self._settings, self.request, self.orders = known, settings, request, orders
        self._ended: list[Order] = []
        self._order_ids: dict[bytes, bytes] = {}
        """By ClOrdID, the value of {order_id} for an order that has no OrderID yet."""
        self._named_fill: int | None = None
        """The number of the fill that the request names by ExecID(17). Cached, because a correction changes that ID."""

    @property
    def _unanswered(self) -> Request | None:
        request = self.request
        return None if request is None or request.is_answered or request.kind == "other" else request

    @property
    def _is_for_token(self) -> bool:
        """Whether the request or order came from the member API, which sees only the matcher's reports."""
        return any(it.is_from_token for it in (self.request, *(order.entry for order in self.orders[:1])) if it)

    def run(self, step: Step) -> Actions:
        """Yield the actions of a step that is not a fault. Raises StepError."""
        request, orders = self.request, self.orders
        if step.do == "silent":
            return
        if step.do in ("send", "pending") and self._is_for_token:
            raise StepError(explain_fix_only(step.do))
        if step.do == "send":
            yield from self._wait_for_orders()
            for message in self.render(step):
                yield from self.send(message)
        elif step.do == "reject" and request is not None and request.kind == "other" and request.is_unreadable:
            yield from self._wait_for_orders()
            step = self.resolve(step, orders[0] if orders else None)
            yield Publication(build_message_record(self.to, write_business_reject(request, step), step))
        elif self._lacks_cl_ord_id():
            raise StepError("the request has no ClOrdID(11)")
        elif step.do == "match" and orders and orders[0].in_matcher is None and orders[0].entry is self._unanswered:
            yield from self._refuse_match(orders[0].entry, step)
        elif orders:
            if len(orders) > 1 and step.do not in ("bust", "correct"):
                # If no order of a list is open, run the step on the first order, so that it raises the usual error.
                orders = [order for order in orders if order.state.is_open] or orders[:1]
            for order in orders:
                yield from self._run_for_order(order, step)
        elif step.do in ANSWERS and request is not None and request.needs_answer:
            yield Publication(forward_request(request, self.resolve(step, None), self._settings))
        else:
            raise OrderEndedError("the order is not open")

    def choose_fallback(self, error: StepError) -> Step | None:
        """Return the step with which to answer a request after its rule has failed, or None if it needs no answer."""
        if self.request is not None and self.request.msg_type == LIST_CANCEL_REQUEST:
            return Step(do="reject", text=f"the list cannot be canceled: {error}")
        if self._lacks_cl_ord_id():
            return _reject_missing(Tag.CL_ORD_ID)
        # if the order has ended, this gives a too-late reject
        return ACCEPT if self.request is not None and self.request.needs_answer else None

    def _lacks_cl_ord_id(self) -> bool:
        request = self.request
        return request is not None and request.kind == "other" and request.is_unreadable and request.msg_type in KINDS

    def _refuse_match(self, entry: Request, step: Step) -> Actions:
        """Reject a FIX-only order as a real venue would."""
        if not entry.is_unreadable:
            yield Publication(forward_request(entry, step, self._settings))
            yield WAIT  # the order ends only when that record is read
        elif (tag := find_unreadable_tag(Frame(entry.version, entry.terms))) and tag not in entry.fields:
            yield from self.run(_reject_missing(tag))
        else:
            yield from self.run(Step(do="reject", text=getattr(entry.subject, "detail", "")))

    # --- events

    def _run_for_order(self, order: Order, step: Step) -> Actions:
        if self._depends_on_log(order, step):
            yield from self._wait_for_orders()
        events = self._plan(order, step)
        if self._needs_messages(order, events) and order.steps_under_way:
            yield from self._wait_for_orders()
            events = self._plan(order, step)
        needs_messages = self._needs_messages(order, events)
        for event in events:
            if event.type is ExecType.FILL:
                self._check_phase(order)
            if event.before.is_open and not event.after.is_open:
                self._ended.append(order)
            if needs_messages:
                yield from self._send_report(order, event)
            else:
                record = build_record(order, event, self._settings, self._known.latest_entered is order)
                order.state = event.after
                order.awaits_decision |= event.answered is not None and event.type is not ExecType.STATUS
                yield Publication(record, order)

    def _depends_on_log(self, order: Order, step: Step) -> bool:
        if (matched := order.in_matcher) is None:
            return False
        request = self._unanswered
        if step == ACCEPT and request is not None and request.kind == "cancel" and order.state.interim_status is None:
            return False  # the matcher needs nothing but the request
        is_replace = request is not None and request.kind == "replace"
        if matched.is_in_book or order.awaits_decision or is_replace:
            return True
        if step.do in ("bust", "correct") or has_placeholders(step):
            return True
        return order.steps_under_way > 0 and matched.position is None and self._known.latest_entered is not order

    def _wait_for_orders(self) -> Actions:
        """Wait until none of the rule's orders has a step in flight. Another session may add steps during the wait."""
        if any(order.in_matcher is not None for order in self.orders):
            yield WAIT
            while any(order.steps_under_way for order in self.orders):
                yield WAIT

    def _plan(self, order: Order, step: Step) -> list[Event]:
        state, request = order.state, self._unanswered
        if self.is_manual and step.do == "fill" and step.quantity and state.is_open and state.quantity:
            leaves = state.quantity - state.cum_qty
            if count_quantity(state, step.quantity) > leaves:  # in a rule, such a step fills the rest
                raise StepError(f"quantity {step.quantity}: only {format_amount(leaves).decode()} is left")
        change = None if request is None or request.kind == "order" else request
        has_ended_order = order in self._ended and not self._is_for_token
        return plan(state, self.resolve(step, order), Context(change, has_ended_order, self._find_market_price))

    def _needs_messages(self, order: Order, events: list[Event]) -> bool:
        """Return whether the sandbox must write the reports itself, because the order is or becomes FIX-only.

        Raises StepError if the events need a takeover, but the order must stay in the matcher.
        """
        if (matched := order.in_matcher) is None:
            return True
        if not events or not (obstacle := find_obstacle(matched, events[-1])):
            return False
        last = events[-1]
        must_stay = matched.is_in_book or self._is_for_token
        if last.type is ExecType.REPLACED:
            return not must_stay  # if the order must stay, the matcher rejects the replace itself
        price = last.after.price if last.execution is None else last.execution.price
        is_typing_error = self.is_manual and (price is None or price > 0)
        if must_stay or is_typing_error:
            raise StepError(obstacle)
        return True

    def _send_report(self, order: Order, event: Event) -> Actions:
        answered = event.answered or (None if order.entry.is_answered else order.entry)
        to = order.entry.sender._replace(route=order.route) if answered is None else answered.sender
        message = write_report(order, event, self._settings, format_now())
        is_event = event.type not in (ExecType.STATUS, ExecType.CHANGE_REJECTED)
        yield from _publish_message(
            build_message_record(to, message, event.step, answered, order if is_event else None)
        )

    def report_status(self, order: Order) -> Publication:
        """Return the status report of an order that the rule's mass status request selects."""
        event = Event(ExecType.STATUS, order.state, order.state, ACCEPT, self.request)
        return Publication(
            build_message_record(self.to, write_report(order, event, self._settings, format_now()), ACCEPT)
        )

    def _check_phase(self, order: Order) -> None:
        if (phase := self._known.get_phase(order.entry.symbol)) not in ACCEPTED:
            raise StepError(f"the instrument is {phase.name.lower()}; it can be filled only while it trades")

    def _find_market_price(self, state: OrderState) -> int:
        return self._find_price(index_fields(state.terms))

    def _find_price(self, fields: Fields) -> int:
        """Return the price at which an order with these fields is filled if it has no limit."""
        return self._known.find_quote(fields) or to_amount(self._settings.market_price)

    # --- templates

    def resolve(self, step: Step, order: Order | None) -> Step:
        """Return a step with its placeholders filled in, or with the number of the fill that the request names."""
        request = self.request
        if step.do in ("bust", "correct") and step.fill is None and order and request and Tag.EXEC_ID in request.fields:
            exec_id = request.fields[Tag.EXEC_ID]
            self._named_fill = self._named_fill or find_fill(order.state, exec_id)
            if self._named_fill is None:
                shown = decode_text(exec_id)
                raise StepError(f"no fill of the order has the ExecID(17) {shown}; send that of its last report")
            return replace(step, fill=self._named_fill)
        if not has_placeholders(step):
            return step
        own = request.terms if request and (order is None or request is not order.entry) else ()
        fields = dict(reversed([*own, *(order.state.terms if order else ())]))
        return fill_in_tags(step, fields, lambda name, values: self._look_up(name, values, order))

    def render(self, step: Step) -> list[list[Field]]:
        """Return the messages of a `send` step. A tag that the request lacks is taken from its order."""
        terms = [*(self.request.terms if self.request else ()), *(self.orders[0].state.terms if self.orders else ())]
        messages = parse_template(step.message or "").render(terms, self._look_up)
        if (size := max(map(len, map(encode_all, messages)), default=0)) > MAX_MESSAGE_BYTES:
            raise StepError(f"the message has {size} bytes; allowed: {MAX_MESSAGE_BYTES}")
        return messages

    def _look_up(self, name: bytes, fields: Fields, order: Order | None = None) -> bytes | None:
        """See LookUp."""
        if name in (b"bid", b"ask"):
            side = Side.SELL if name == b"bid" else Side.BUY
            return format_amount(self._find_price(fields | {Tag.SIDE: b"%d" % side}))
        cl_ord_id = fields.get(Tag.CL_ORD_ID, b"")
        order = order or self._find_reported(cl_ord_id) or next(iter(self.orders), None)
        if name == b"order_id":
            return (order and order.order_id) or self._order_ids.setdefault(cl_ord_id, new_id())
        if order is None:
            return None
        values = order.identifiers | order.state.describe()
        if last := next((fill for fill in reversed(order.state.fills) if fill.quantity), None):
            values[Tag.EXEC_ID] = last.exec_id
            values[Tag.LAST_QTY], values[Tag.LAST_PX] = format_amount(last.quantity), format_amount(last.price)
        return values.get(name) or None

    def _find_reported(self, cl_ord_id: bytes) -> Order | None:
        """Return the rule's order with this ClOrdID, which may also be that of an unanswered cancel or replace."""
        text = cl_ord_id.decode("latin-1")
        named = (it for it in self.orders if text in (it.state.cl_ord_id, *(each.cl_ord_id for each in it.changes)))
        return next(named, None)

    def send(self, message: list[Field]) -> Actions:
        """Yield the actions that send a template's message. If it answers the request, later steps will not."""
        report, request = index_fields(to_fix_4_4(message)), self._unanswered
        exec_type = report.get(Tag.EXEC_TYPE)
        is_event = report[Tag.MSG_TYPE] == EXECUTION_REPORT and exec_type != ExecType.STATUS
        order = self._find_reported(report.get(Tag.CL_ORD_ID, b"")) if is_event else None
        answered = request if request is not None and _is_answer(report, request, order is not None) else None
        if order is not None and order.in_matcher is not None and order.state.stage is not Stage.RECEIVED:
            is_change = answered is not None or exec_type in _CHANGING_TYPES
            if not is_change or order.in_matcher.is_in_book or not order.state.is_open:
                order = None  # any other report leaves the matcher's order as it is
        if answered is None and report.get(Tag.MULTI_LEG_REPORTING_TYPE) == _SINGLE_LEG:
            order = None  # its quantities and prices are not the order's
        to = self.to if order is None or answered else order.entry.sender._replace(route=order.route)
        yield from _publish_message(build_message_record(to, message, None, answered, order))


def _publish_message(record: SendMessage) -> Actions:
    yield Publication(record)
    if record.order_position is not None:
        yield WAIT  # wait for the takeover, which fails if the order has just ended


def _is_answer(message: Fields, request: Request, is_reported: bool) -> bool:
    """Return whether a FIX 4.4 message answers a request. `is_reported` says that it reports the request's order."""
    msg_type, exec_type = message[Tag.MSG_TYPE], message.get(Tag.EXEC_TYPE)
    if msg_type in (REJECT, BUSINESS_MESSAGE_REJECT):
        return True
    if request.kind == "status":
        return msg_type == EXECUTION_REPORT
    if request.kind == "order":
        return is_reported
    if msg_type != EXECUTION_REPORT or exec_type in PENDING_TYPES:
        return msg_type == ORDER_CANCEL_REJECT
    is_change = exec_type == (ExecType.REPLACED if request.kind == "replace" else ExecType.CANCELED)
    return message.get(Tag.CL_ORD_ID) == request.fields.get(Tag.CL_ORD_ID) or (is_change and is_reported)


def _reject_missing(tag: bytes) -> Step:
    """Return a step that sends the same Reject(3) as the venue does for a missing tag."""
    code = SessionRejectReason.REQUIRED_TAG_MISSING
    message = f"35=3|45={{34}}|371={int(tag)}|372={{35}}|373={code.reason}|58={code.format().text}"
    return Step(do="send", message=message)
