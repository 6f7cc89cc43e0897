"""Turns steps into the records that carry them out, following the order state matrices of FIX 4.4.

A script is the steps of one rule for one request. For an order that the matcher has, a step becomes records such as
FillOrder, and the venue writes the reports. For a kept order, KeptScript writes them, and they are sent in envelopes.
"""

import re
import time
from collections.abc import Callable, Iterator, Mapping
from fractions import Fraction
from functools import partial

from msgspec.structs import replace

from ordinal.exchange.matching.order_types import OVERNIGHT
from ordinal.exchange.record_text import price_text, quantity_text
from ordinal.exchange.records.authors import Origin
from ordinal.exchange.records.codec import MAX_INT
from ordinal.exchange.records.trading.operator_commands import AmendTrade
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidOrder,
    MemberRequest,
    NewOrder,
    OrdStatus,
    PossDupRequest,
    ReplaceOrder,
    SessionRecord,
    Side,
    StatusRequest,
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
from ordinal.gateway.fix.codec.fields import Fields, timestamp_text
from ordinal.gateway.fix.dictionary.tags import (
    BUSINESS_ID_TAGS,
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    LIST_CANCEL_REQUEST,
    Tag,
)
from ordinal.gateway.fix.reject_reasons import SessionRejectReason
from ordinal.sandbox.envelope import MAX_MESSAGE_BYTES, Address, Envelope, apply_patch, build_carrier
from ordinal.sandbox.groups import MEMBERS, Field
from ordinal.sandbox.orders.kept import KeptOrder, format_number, is_answer
from ordinal.sandbox.orders.kept_script import KeptScript, Report, count_quantity
from ordinal.sandbox.orders.orders import IDENTIFIER_TAGS, ClientOrder, Order, as_kept, identify_trade, is_busted
from ordinal.sandbox.rules.requests import KINDS, Request
from ordinal.sandbox.rules.rules import ACCEPT, PRINTABLE, Settings, Step
from ordinal.sandbox.rules.steps import (
    ENDINGS,
    OrderEndedError,
    StepError,
    choose_reason,
    count_share,
    explain_fix_only,
    list_changes,
    select_fill,
)
from ordinal.sandbox.rules.templates import parse_template, substitute
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import (
    Frame,
    append_echo,
    encode_all,
    encode_echo,
    find_unreadable_tag,
    index_fields,
    to_fix_4_4,
    translate_report,
)
from ordinal.times import UtcNs

Records = Iterator[ScriptStep]
"""The records of one step. The consumer must have the outcome of each applied to the order before it takes the next."""

AUTHOR = Origin.SANDBOX.value
_ANSWERS = ("accept", "match", "reject")
_SINGLE_LEG = b"%d" % 2
_CHANGING_EXEC_TYPES = (b"F", b"G", b"H", *(b"%X" % status for status in ENDINGS.values()))
"""Fills, their corrections and busts, and the ends of an order."""
_MILLISECONDS = len("YYYYMMDD-HH:MM:SS.sss")


class Script:
    """The steps for one request or, if that is None, for an order that has no unanswered request.

    `order` is the order unless the sandbox keeps it from the start. Without either, messages go `to` an address.
    """

    def __init__(
        self,
        request: Request | None,
        order: Order | None,
        settings: Settings,
        find_quote: Callable[[Fields], Fraction | None],
        find_dialect: Callable[[str], str],
        to: Address | None,
    ) -> None:
        self.request = request
        self.order = order if isinstance(order, ClientOrder) else None
        if isinstance(order, KeptOrder):
            self._kept = [order]
        elif request:
            self._kept = request.kept
        else:
            self._kept = []
        self._settings = settings
        self._find_quote = find_quote
        self._find_dialect = find_dialect
        self._to = to
        self._ended_as: OrdStatus | None = None
        """The status with which this script has ended the order. Only then may a fill follow the order's end."""
        self._kept_scripts: dict[KeptOrder, KeptScript] = {}
        self._order_ids: dict[bytes, bytes] = {}
        """By ClOrdID, the value of {order_id} for an order that has no OrderID yet."""
        self._named_fill: int | None = None
        """The number of the fill whose ExecID(17) the request has. A correction gives that fill another ExecID."""

    @property
    def kept(self) -> list[KeptOrder]:
        """The orders of the script that the sandbox keeps."""
        return [self.order.kept] if self.order is not None and self.order.kept is not None else self._kept

    @property
    def _first_order(self) -> Order | None:
        return self.kept[0] if self.kept else self.order

    @property
    def _is_for_token(self) -> bool:
        """Whether the member API reports the outcome, so that the sandbox cannot keep the order or send a message."""
        return _is_for_token(self.request, self.order)

    def plan(self, step: Step) -> Records:
        """Yield the records of a step that is not a fault. Raises StepError."""
        if step.do == "silent":
            return
        if step.do in ("send", "pending") and self._is_for_token:
            raise StepError(explain_fix_only(step.do))
        if step.do == "send":
            for message in self.render(step):
                yield self.send(message)
        elif step.do == "reject" and self.request is not None and self.request.is_free:
            yield self.send(_build_business_reject(self.request, self.resolve(step, self.order)))
        elif self._lacks_cl_ord_id():
            raise StepError("the request has no ClOrdID(11)")
        elif self.kept:
            yield from self._plan_kept(step)
        else:
            yield from self._plan_for_matcher(self.resolve(step, self.order))

    def _plan_for_matcher(self, step: Step) -> Records:
        request = self._find_unanswered()
        if self.exceeds_matcher(step):
            yield from self._hand_over(step)
        elif request is not None and step.do in _ANSWERS:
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

    def resolve(self, step: Step, order: Order | None) -> Step:
        """Return a step with what it takes from its request and order: the values of placeholders, and its fill."""
        request = self.request
        if step.do in ("bust", "correct") and step.fill is None and order and request and Tag.EXEC_ID in request.fields:
            self._named_fill = self._named_fill or _find_fill(order, request.fields[Tag.EXEC_ID])
            step = replace(step, fill=self._named_fill)
        if not step.tags or not any("{" in str(value) for value in step.tags.values()):
            return step
        own = request.terms if request and (order is None or request is not order.entry) else ()
        fields = dict(reversed([*own, *(order.terms if order else ())]))
        tags: dict[str, str | int] = {}
        for tag, text in step.tags.items():
            tags[tag] = value = (substitute(str(text).encode("latin-1"), fields, self._look_up) or b"").decode(
                "latin-1"
            )
            if not re.fullmatch(PRINTABLE, value):
                raise StepError(f"tags: the value of {tag} is too long or not printable; use a send step")
        return replace(step, tags=tags)

    def choose_fallback(self, error: StepError) -> Step | None:
        """Return the step that answers the request of a rule that has failed, if it still needs an answer."""
        if self.request is not None and self.request.msg_type == LIST_CANCEL_REQUEST:
            return Step(do="reject", text=f"the list cannot be canceled: {error}")
        if self._lacks_cl_ord_id():
            return _reject_missing(Tag.CL_ORD_ID)
        return None if self._find_unanswered() is None else ACCEPT  # which may find that it is too late

    def _lacks_cl_ord_id(self) -> bool:
        return self.request is not None and self.request.is_free and self.request.msg_type in KINDS

    def _find_unanswered(self) -> Request | None:
        request = self.request
        return None if request is None or request.is_answered or request.is_free else request

    def _find_market_price(self, fields: Fields) -> Fraction:
        """Return the price at which an order with these fields is filled if it has no limit."""
        return self._find_quote(fields) or Fraction(self._settings.market_price)

    def release(self, request: Request, step: Step = ACCEPT, fields: Mapping[bytes, object] = {}) -> ReleaseRequest:
        """Return the record that executes or rejects a request. `fields` replace those of the report."""
        order, subject, settings = request.order, request.subject, self._settings
        is_rejected, overrides = step.do == "reject", _encode_overrides(step, fields)
        status = None if order is None else order.find_status(without=request)
        position = None if order is None else order.position
        if order is not None and request is not order.entry and not request.is_refused:
            subject = _aim_at(order, request, is_rejected)
        if isinstance(subject, NewOrder | ReplaceOrder):
            options = order.attributes.options if order is not None else None
            echo = encode_echo(request.terms, settings.omit_tags, settings.echo_tags, options.echo if options else b"")
            subject = set_options(subject, echo=echo)
        elif isinstance(subject, InvalidOrder):
            echo = encode_echo(request.terms, settings.omit_tags, settings.echo_tags)
            subject = replace(subject, amounts=append_echo(subject.amounts, echo))
        if isinstance(subject, NewOrder) and not is_rejected:
            subject = set_options(subject, is_scripted=step.do != "match", overrides=overrides, status=status)
        assert isinstance(subject, MemberRequest)
        record = replace(request.record, request=subject) if isinstance(request.record, PossDupRequest) else subject
        return ReleaseRequest(
            request.participant, position, overrides, status, request.session, request.position, record, is_rejected
        )

    # --- any message

    def render(self, step: Step) -> list[list[Field]]:
        """Return the messages of a `send` step. A tag that the request lacks is taken from its order."""
        order = self._first_order
        terms = list(self.request.terms) if self.request else []
        if order:
            terms += order.terms
        messages = parse_template(step.message or "").render(terms, self._look_up)
        if (size := max(map(len, map(encode_all, messages)), default=0)) > MAX_MESSAGE_BYTES:
            raise StepError(f"the message has {size} bytes; allowed: {MAX_MESSAGE_BYTES}")
        return messages

    def _look_up(self, name: str, fields: Fields) -> bytes:
        if name in ("now", "today"):
            return _format_now() if name == "now" else _format_now().partition(b"-")[0]
        if name in ("bid", "ask"):
            side = Side.SELL if name == "bid" else Side.BUY
            return format_number(self._find_market_price(fields | {Tag.SIDE: b"%d" % side}))
        if name == "id":
            return new_id()
        cl_ord_id = fields.get(Tag.CL_ORD_ID, b"")
        order = self._find_reported(cl_ord_id) or self._first_order
        return (order and order.order_id) or self._order_ids.setdefault(cl_ord_id, new_id())

    def _find_reported(self, cl_ord_id: bytes) -> Order | None:
        """Return the order of the script that has a ClOrdID, or an unanswered cancel or replace with it."""
        text = cl_ord_id.decode("latin-1")
        orders: list[Order] = [*self.kept] or [*filter(None, [self.order])]
        return next((it for it in orders if text in (it.cl_ord_id, *(each.cl_ord_id for each in it.changes))), None)

    def send(self, message: list[Field]) -> ScriptStep:
        """Return the record that sends a message. If that answers the request, no later step does."""
        report, request = index_fields(to_fix_4_4(message)), self._find_unanswered()
        is_event = report[Tag.MSG_TYPE] == EXECUTION_REPORT and report.get(Tag.EXEC_TYPE) != b"I"
        order = self._find_reported(report.get(Tag.CL_ORD_ID, b"")) if is_event else None
        answered = request if request is not None and is_answer(report, request, order is not None) else None
        if isinstance(order, ClientOrder) and order.entry.is_answered:
            is_change = answered is not None or report.get(Tag.EXEC_TYPE) in _CHANGING_EXEC_TYPES
            if not (is_change and order.is_scripted and order.is_open):
                order = None  # any other report leaves the venue's order as it is
        if answered is None and report.get(Tag.MULTI_LEG_REPORTING_TYPE) == _SINGLE_LEG:
            order = None  # its quantities and prices are not the order's
        return self._carry(Envelope(message), order, answered)

    def _carry(self, envelope: Envelope, order: Order | None, answered: Request | None) -> ScriptStep:
        """Return the record that sends an envelope. If it reports an order, the sandbox keeps that from then on."""
        if isinstance(order, ClientOrder) and order.entry.is_answered and order.is_open:
            return EndOrder(order.entry.participant, order.position, envelope.seal(), OrdStatus.CANCELED)
        source = answered or self.request or (self.order.entry if self.order else None)
        if isinstance(order, KeptOrder) or (source is None and self.kept):
            source = answered or (order or self.kept[0]).entry
        to = self._to if source is None else source.sender
        assert to is not None
        if isinstance(order, KeptOrder) and answered is None:
            to = to._replace(route=order.route)
        return build_carrier(to, envelope, answered.position if answered else None, order.key if order else "")

    # --- orders that the sandbox keeps

    def _plan_kept(self, step: Step) -> Records:
        request = self._find_unanswered()
        if request is not None and request.kind == "order" and step.do == "match":
            if not request.is_wrapped:
                yield self.release(request, step)  # the venue gives its own reason
                return
            if (tag := find_unreadable_tag(Frame(request.version, request.terms))) and tag not in request.fields:
                yield from self.plan(_reject_missing(tag))
                return
            step = Step(do="reject", text=getattr(request.subject, "detail", ""))
        orders = self.kept
        if len(orders) > 1 and step.do not in ("bust", "correct"):
            # If no order of a list is open, the first one gives the step its error.
            orders = [order for order in orders if order.is_open] or orders[:1]
        for order in orders:
            if order not in self._kept_scripts:
                self._kept_scripts[order] = self._open_kept_script(order)
            for report in self._kept_scripts[order].plan(self._find_change(), self.resolve(step, order)):
                yield self._carry_report(order, report)

    def report_status(self, fields: Mapping[bytes, object]) -> ScriptStep:
        """Return the record of a kept order's status report to the script's address, with further fields."""
        (order,) = self.kept
        assert self._to is not None
        message = self._open_kept_script(order).report_status(ACCEPT, fields).message
        return build_carrier(self._to, Envelope(self._translate(order, message)))

    def _translate(self, order: Order, report: list[Field]) -> list[Field]:
        return translate_report(order.entry.version, self._find_dialect(order.entry.session), report)

    def _open_kept_script(self, order: KeptOrder) -> KeptScript:
        market_price = partial(self._find_market_price, index_fields(order.terms))
        return KeptScript(order, self._settings, market_price, _format_now)

    def _find_change(self) -> Request | None:
        request = self._find_unanswered()
        return None if request is None or request.kind == "order" else request

    def _carry_report(self, order: Order, report: Report) -> ScriptStep:
        envelope = Envelope(self._translate(order, report.message), list_changes(report.step))
        answered = report.answered or (None if order.entry.is_answered else order.entry)
        return self._carry(envelope, order, answered)

    def exceeds_matcher(self, step: Step) -> bool:
        """Return whether a step gives a scripted order terms or a fill that the matcher cannot represent."""
        order, request = self.order, self._find_unanswered()
        if order is None or not order.is_scripted or self._is_for_token:
            return False
        if not order.is_open and not (step.do == "correct" and order.cum_qty == order.attributes.quantity):
            return False
        if step.do in ("accept", "match"):
            return request is not None and request.kind == "replace" and not order.fits(request)
        try:
            if step.price:
                self._count_ticks(order, step.price)
            if step.quantity:
                _count_lots(order, step.quantity)
        except StepError:
            return True
        return False

    def check_units(self, step: Step) -> None:
        """Raise StepError for a manual step that is off the tick or the lot. In a rule, the sandbox keeps the order."""
        if self.order is not None and not self.kept:
            if step.quantity:
                _count_lots(self.order, step.quantity)
            if step.price and self._measure_ticks(self.order, step.price) > 0:
                self._count_ticks(self.order, step.price)

    def _hand_over(self, step: Step) -> Records:
        """Yield the records of a step with which the matcher's order ends, and the sandbox's own continues."""
        order = self.order
        assert order is not None
        first = next(self._open_kept_script(order.convert()).plan(self._find_change(), step))
        yield self._carry_report(order, first)
        is_complete = first.answered is not None if step.do in _ANSWERS else first.step is step
        if not is_complete:  # it has only acknowledged the order
            yield from self.plan(step)

    # --- answers to the request

    def _answer(self, request: Request, step: Step) -> Records:
        order, fields = request.order, dict[bytes, object]()
        was_open = order is not None and order.is_open
        if order is not None and request is not order.entry and not order.entry.is_answered:
            if request.kind == "status":
                yield from self._mark_pending(order.entry, ACCEPT)
            else:
                yield self.release(order.entry)
        if step.do == "reject" and isinstance(request.subject, NewOrder | InvalidOrder):
            fields[Tag.ORD_REJ_REASON] = choose_reason(step, Tag.ORD_REJ_REASON)
        elif step.do == "reject":
            fields[Tag.CXL_REJ_REASON] = choose_reason(step, Tag.CXL_REJ_REASON)
            if order is not None:
                fields[Tag.ORIG_CL_ORD_ID] = order.cl_ord_id
        yield self.release(request, step, fields)
        if was_open and order is not None and not order.is_open:
            self._ended_as = OrdStatus.CANCELED

    def _mark_pending(self, request: Request, step: Step) -> Records:
        order = self._find_open_order()
        status, fields = OrdStatus.PENDING_NEW, dict[bytes, object]()
        if request.kind in ("cancel", "replace"):
            status = OrdStatus.PENDING_CANCEL if request.kind == "cancel" else OrdStatus.PENDING_REPLACE
            request.is_pending = True
            fields = {Tag.CL_ORD_ID: request.cl_ord_id, Tag.ORIG_CL_ORD_ID: order.cl_ord_id}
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
            and not self._is_for_token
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
        elif step.do == "done_for_day" and order.attributes.time_in_force in OVERNIGHT:
            yield _report(order, step, {Tag.EXEC_TYPE: f"{OrdStatus.DONE_FOR_DAY:X}"})
        else:
            yield _end(order, step)
            self._ended_as = ENDINGS[step.do]

    def _fill(self, order: ClientOrder, step: Step, fields: Mapping[bytes, object]) -> FillOrder:
        leaves = order.attributes.quantity - order.cum_qty
        if not leaves:
            raise OrderEndedError("the order is filled")
        quantity = min(leaves, _count_lots(order, step.quantity)) if step.quantity else leaves
        limit = order.attributes.price
        ticks = limit if limit and not step.price else self._count_ticks(order, step.price or "limit+0")
        return FillOrder(
            order.entry.participant,
            order.position,
            _encode_overrides(step, fields),
            order.find_status(),
            quantity,
            ticks,
            is_late=not order.is_open,
        )

    def _restate(self, order: ClientOrder, step: Step) -> RestateOrder:
        reason = choose_reason(step, Tag.EXEC_RESTATEMENT_REASON)
        return replace(
            _report(order, step, {Tag.EXEC_RESTATEMENT_REASON: reason}),
            quantity=step.quantity and _count_lots(order, step.quantity),
            price=step.price and self._count_ticks(order, step.price),
        )

    def _amend(self, step: Step) -> AmendFill:
        order = self.order
        fills = [] if order is None else order.fills
        index = select_fill([not is_busted(fill) for fill in fills], step)
        assert order is not None
        price = step.price and price_text(self._count_ticks(order, step.price), order.units)
        quantity = step.quantity and quantity_text(_count_lots(order, step.quantity), order.units)
        trade = identify_trade(fills[index])
        amendment = AmendTrade(*trade, price, "0" if step.do == "bust" else quantity, AUTHOR, "")
        return AmendFill(order.entry.participant, order.position, b"", order.find_status(), amendment)

    def _find_open_order(self) -> ClientOrder:
        if self.order is None or not self.order.is_open:
            raise OrderEndedError("the order is not open")
        return self.order

    def _measure_ticks(self, order: ClientOrder, text: str) -> Fraction:
        """Convert a step's price. The limit of an order without one is its stop price or the market price."""
        mantissa, decimals, _, _ = order.units
        tick, options = Fraction(mantissa, 10**decimals), order.attributes.options
        ticks = Fraction(text.removeprefix("limit").replace(" ", "")) / tick
        if text.startswith("limit"):
            own = order.attributes.price or (options and options.stop_price)
            ticks += own or self._find_market_price(order.entry.fields) / tick
        return ticks

    def _count_ticks(self, order: ClientOrder, text: str) -> int:
        ticks = self._measure_ticks(order, text)
        if ticks % 1 or not 0 < ticks <= MAX_INT:
            raise StepError(f"price {text}: not a multiple above 0 of the tick size {price_text(1, order.units)}")
        return int(ticks)


def _is_for_token(request: Request | None, order: ClientOrder | None) -> bool:
    return (request is not None and request.is_from_token) or (order is not None and order.entry.is_from_token)


def _aim_at(order: ClientOrder, request: Request, is_rejected: bool) -> SessionRecord:
    """Return the record of a cancel, replace or status request so that the matcher finds its order.

    Only an order in the real book needs a request that names it correctly.
    """
    subject, terms = request.subject, order.attributes
    assert isinstance(subject, ChangeRequest | StatusRequest)
    has_alias = bool(order.overridden_ids) and Tag.ORDER_ID in request.fields
    if not (order.is_scripted or request.is_wrapped or has_alias or is_rejected):
        return subject
    if isinstance(subject, StatusRequest):
        return replace(subject, order_position=order.position, symbol=terms.symbol, side=terms.side)
    ids = subject.cl_ord_id, subject.orig_cl_ord_id or order.cl_ord_id, order.position, terms.symbol
    head = subject.sequence_index, subject.msg_seq_num, subject.route, *ids
    if request.kind == "cancel":
        return CancelOrder(*head, terms.side)
    if order.is_scripted and not order.fits(request) and not _is_for_token(request, order):
        # It is rejected, or too late, so its terms do not matter.
        return ReplaceOrder(*head, None, terms.side, terms.order_type, None, None, None, order.units)
    return replace(subject, order_position=order.position, symbol=terms.symbol)


def _find_fill(order: Order, exec_id: bytes) -> int:
    """Return the number of the fill whose latest report has an ExecID(17). Raises StepError."""
    fills = as_kept(order).fills
    for number in range(len(fills), 0, -1):
        if fills[number - 1].exec_id == exec_id:
            return number
    raise StepError(
        f"no fill of the order has the ExecID(17) {exec_id.decode('latin-1')}; send that of its last report"
    )


def _build_business_reject(request: Request, step: Step) -> list[Field]:
    fields = {
        Tag.MSG_TYPE: BUSINESS_MESSAGE_REJECT,
        Tag.REF_SEQ_NUM: request.fields.get(Tag.MSG_SEQ_NUM, b""),
        Tag.REF_MSG_TYPE: request.msg_type,
        Tag.BUSINESS_REJECT_REF_ID: request.fields.get(BUSINESS_ID_TAGS.get(request.msg_type, b""), b""),
        Tag.BUSINESS_REJECT_REASON: b"%d" % choose_reason(step, Tag.BUSINESS_REJECT_REASON),
        Tag.TEXT: (step.text or "").encode("latin-1"),
    }
    return apply_patch([field for field in fields.items() if field[1]], list_changes(step))


def _reject_missing(tag: bytes) -> Step:
    """Return the step that answers a request with the Reject(3) of the venue for a missing tag."""
    code = SessionRejectReason.REQUIRED_TAG_MISSING
    message = f"35=3|45={{34}}|371={int(tag)}|372={{35}}|373={code.reason}|58={code.format().text}"
    return Step(do="send", message=message)


def _format_now() -> bytes:
    """Return the time with milliseconds, which every FIX version allows."""
    return timestamp_text(UtcNs(time.time_ns()))[:_MILLISECONDS]


def check_fill_quantity(order: Order, step: Step) -> None:
    """Raise StepError for a manual fill of more than an open order has left. In a rule, such a step fills the rest."""
    if step.do != "fill" or not step.quantity or not order.is_open:
        return
    kept = as_kept(order)
    if kept.quantity and count_quantity(kept, step.quantity) > (leaves := kept.quantity - kept.cum_qty):
        raise StepError(f"quantity {step.quantity}: only {format_number(leaves).decode()} is left")


def _count_lots(order: ClientOrder, text: str) -> int:
    """Convert a step's quantity. A share is rounded down, to a whole number if the order has one, but not to 0."""
    _, _, mantissa, decimals = order.units
    lot, total = Fraction(mantissa, 10**decimals), order.attributes.quantity
    if text.endswith("%"):
        lots_per_unit = 1 / lot
        unit = int(lots_per_unit) if not lots_per_unit % 1 and not total % lots_per_unit else 1
        lots = count_share(total, text, unit)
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
    status = ENDINGS[step.do]
    fields: dict[bytes, object] = {Tag.EXEC_TYPE: f"{status:X}", Tag.ORD_STATUS: f"{status:X}"}
    if status is OrdStatus.REJECTED:
        fields[Tag.ORD_REJ_REASON] = choose_reason(step, Tag.ORD_REJ_REASON)
    elif step.reason is not None:
        fields[Tag.EXEC_RESTATEMENT_REASON] = step.reason
    return EndOrder(order.entry.participant, order.position, _encode_overrides(step, fields), status)


def _encode_overrides(step: Step, fields: Mapping[bytes, object]) -> bytes:
    """Encode `fields`, and the step's own text and tags, which take precedence.

    Groups and IDs travel in an envelope, because the venue can replace only single fields, and needs its own IDs.
    """
    if not fields and step.text is None and not step.tags:
        return b""
    changes = list_changes(step)
    patch = [change for change in changes if _needs_envelope(change)]
    single_fields = dict(change[0] for change in changes if change not in patch)
    text = {} if step.text is None else {Tag.TEXT: step.text}
    values = {tag: str(value).encode("latin-1") for tag, value in {**fields, **text}.items()}
    return encode_all((values | single_fields).items()) + Envelope((), patch).seal()


def _needs_envelope(change: list[Field]) -> bool:
    tag, _ = change[0]
    return len(change) > 1 or tag in MEMBERS or tag in IDENTIFIER_TAGS
