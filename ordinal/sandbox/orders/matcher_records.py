"""Turns an order's events into script records, for an order that the matcher has. Sans-I/O.

The matcher executes each record, and writes the report.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from exchange.matching.order_types import RESTING
from exchange.record_text import price_text, quantity_text
from exchange.records.authors import Origin
from exchange.records.codec import MAX_INT
from exchange.records.trading.operator_commands import AmendTrade
from exchange.records.trading.order_entry import (
    BOOK_SIDES,
    CancelOrder,
    ChangeRequest,
    InvalidCancel,
    InvalidOrder,
    InvalidReplace,
    MemberRequest,
    NewOrder,
    PossDupRequest,
    ReplaceOrder,
    SessionRecord,
    Side,
    StatusRequest,
    TimeInForce,
    set_options,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.scripts import (
    LATEST_ORDER,
    AmendFill,
    EndOrder,
    FillOrder,
    ReleaseRequest,
    RestateOrder,
    ScriptStep,
)
from gateway.fix.dictionary.tags import ORDER_STATUS_REQUEST, Tag
from ordinal.sandbox.groups import MEMBERS
from ordinal.sandbox.orders.amounts import format_amount, measure_units
from ordinal.sandbox.orders.order import IDENTIFIER_TAGS, MatcherOrder, Order, identify_trade
from ordinal.sandbox.orders.state_machine import Event, ExecType, Stage
from ordinal.sandbox.patches import encode_patch
from ordinal.sandbox.rules.requests import Request
from ordinal.sandbox.rules.rules import Settings, Step
from ordinal.sandbox.rules.steps import DEFAULT_REASONS, choose_reason, list_changes
from ordinal.sandbox.wire import append_echo, encode_all, encode_echo

_Overrides = Mapping[bytes, object]
_AUCTION_ONLY = (TimeInForce.AT_THE_OPENING, TimeInForce.AT_THE_CLOSE)
_PATCHED_TAGS = frozenset((*MEMBERS, *IDENTIFIER_TAGS, *DEFAULT_REASONS))
"""The tags that the proxy sets in a report, instead of the gateway.

They are groups, IDs and reason codes. A reason code that the gateway set would be adapted to the FIX version.
"""
_REPEATED_IN_REJECT = (Tag.ORDER_QTY, Tag.ORD_TYPE, Tag.PRICE, Tag.STOP_PX, Tag.TIME_IN_FORCE)


def find_obstacle(matched: MatcherOrder, event: Event) -> str:
    """Return why the matcher cannot represent an event, or an empty string if it can."""
    step, price, quantity = event.step, None, None
    if event.type is ExecType.REPLACED:
        assert event.request is not None
        return "" if _fits(matched, event.request) else "the matcher cannot give the order these terms"
    if event.execution is not None:
        quantity, price, _ = event.execution
    elif event.type is ExecType.RESTATED:
        if step.price and event.before.price is None:
            return f"price {step.price}: the order has no price to change"
        quantity, price = event.after.quantity, event.after.price
    tick, lot = measure_units(matched.units)
    if price is not None and (price % tick or not 0 < price // tick <= MAX_INT):
        shown = step.price or format_amount(price).decode()
        return f"price {shown}: not a multiple above 0 of the tick size {price_text(1, matched.units)}"
    if quantity is not None and (quantity % lot or quantity // lot > MAX_INT):
        size = quantity_text(1, matched.units)
        return f"quantity {step.quantity}: too large, or not a multiple of the lot size {size}"
    return ""


def _fits(matched: MatcherOrder, request: Request) -> bool:
    """Return whether the matcher can give an order the terms of a replace."""
    new, old = request.subject, matched.attributes
    if not isinstance(new, ReplaceOrder) or request.exceeds_limits:
        return False
    may_change_validity = new.time_in_force in RESTING and old.time_in_force not in _AUCTION_ONLY
    return (
        (new.order_type, new.units, BOOK_SIDES[new.side]) == (old.order_type, matched.units, BOOK_SIDES[old.side])
        and new.account in (None, old.account)
        and (new.time_in_force in (None, old.time_in_force) or may_change_validity)
    )


def build_record(order: Order, event: Event, settings: Settings, is_latest: bool) -> ScriptStep:
    """Return the script record for an event.

    An order has no position until its entry is read back from the log. Until then, a record can refer to it only as
    LATEST_ORDER, which requires that it `is_latest`: the last order that was entered.
    """
    matched, step, after = order.in_matcher, event.step, event.after
    assert matched is not None
    position = LATEST_ORDER if matched.position is None and is_latest else matched.position
    participant, status, fields = order.entry.participant, after.interim_status, _list_overrides(event)
    if (request := event.answered) is not None:
        release = _release(request, _point_at_order(request, order, event), step, fields, settings, matched)
        return replace(release, order_position=position, status=status)
    if event.before.stage is Stage.RECEIVED:
        return _release(order.entry, order.entry.subject, step, fields, settings, None, event)
    tick, lot = measure_units(matched.units)
    if event.type is ExecType.FILL:
        assert event.execution is not None
        lots, ticks = event.execution.quantity // lot, event.execution.price // tick
        return FillOrder(
            participant=participant,
            order_position=position,
            overrides=_encode(step, fields),
            status=status,
            quantity=lots,
            price=ticks,
            is_late=after.ending is not None,
        )
    if event.execution is not None:
        new = after.fills[event.fill_index]
        price = step.price and price_text(new.price // tick, matched.units)
        quantity = quantity_text(new.quantity // lot, matched.units)
        cause, number = identify_trade(matched.fills[event.fill_index])
        amendment = AmendTrade(cause, number, price, quantity, Origin.SANDBOX.value, "")
        return AmendFill(participant, position, b"", status, amendment)
    if after.ending is not None:
        return EndOrder(participant, position, _encode(step, fields), after.ending)
    # The matcher has no record for the remaining events. Send a restatement, and override its fields so that the report
    # shows the real event.
    record = RestateOrder(participant, position, _encode(step, {Tag.EXEC_RESTATEMENT_REASON: "", **fields}), status)
    new_price = after.price // tick if step.price and after.price else None
    return replace(record, quantity=after.quantity // lot if step.quantity else None, price=new_price)


def _list_overrides(event: Event) -> _Overrides:
    """Return the fields in which an event's report differs from the one that the matcher would write."""
    fields: dict[bytes, object] = {**event.reason}
    if event.type is ExecType.CHANGE_REJECTED:
        return fields | {Tag.ORIG_CL_ORD_ID: event.before.cl_ord_id} if event.step.do == "reject" else {}
    if event.answered is not None or (event.type is ExecType.NEW and event.before.stage is Stage.RECEIVED):
        return fields
    if event.type is not ExecType.FILL:
        fields[Tag.EXEC_TYPE] = event.type.value.decode()
    if event.after.ending is not None:
        fields[Tag.ORD_STATUS] = f"{event.after.ending:X}"
    if event.request is not None:
        fields |= {Tag.CL_ORD_ID: event.request.cl_ord_id, Tag.ORIG_CL_ORD_ID: event.before.cl_ord_id}
    return fields


def forward_request(request: Request, step: Step, settings: Settings) -> ReleaseRequest:
    """Return the record that releases or rejects a request for which the matcher has no order."""
    tag = Tag.ORD_REJ_REASON if request.kind == "order" else Tag.CXL_REJ_REASON
    fields = {tag: choose_reason(step, tag)} if step.do == "reject" else {}
    subject = request.subject
    if isinstance(subject, InvalidReplace) and not (request.is_refused or request.is_from_token):
        # A sandbox allows any terms, so reject this replace for its unknown order, and not for its terms.
        subject = replace(subject, reject_reason=RejectReason.UNKNOWN_ORDER, detail="")
    return _release(request, subject, step, fields, settings, None)


def _release(
    request: Request,
    subject: SessionRecord,
    step: Step,
    fields: _Overrides,
    settings: Settings,
    changed: MatcherOrder | None,
    entered: Event | None = None,
) -> ReleaseRequest:
    """Return the record that has the matcher execute or reject a request. The matcher sees `subject` as the request.

    `changed` is the order that a cancel or replace refers to. `entered` is the first event of a new order.
    """
    if request.is_duplicate:
        subject = _mark_duplicate(request, subject)
    is_rejected, overrides = step.do == "reject" and not request.is_duplicate, _encode(step, fields)
    status = None if entered is None or is_rejected else entered.after.interim_status
    if isinstance(subject, NewOrder | ReplaceOrder | InvalidOrder):
        options = None if changed is None else changed.attributes.options
        echo = encode_echo(request.terms, settings.omit_tags, settings.echo_tags, options.echo if options else b"")
        if isinstance(subject, InvalidOrder):
            subject = replace(subject, amounts=append_echo(subject.amounts, echo))
        elif isinstance(subject, NewOrder) and not is_rejected:
            subject = set_options(
                subject, echo=echo, is_scripted=step.do != "match", overrides=overrides, status=status
            )
        else:
            subject = set_options(subject, echo=echo)
    assert isinstance(subject, MemberRequest)
    record = replace(request.record, request=subject) if isinstance(request.record, PossDupRequest) else subject
    return ReleaseRequest(
        participant=request.participant,
        order_position=None,
        overrides=overrides,
        status=status,
        session=request.session,
        held=request.position,
        request=record,
        is_rejected=is_rejected,
    )


def _mark_duplicate(request: Request, subject: SessionRecord) -> SessionRecord:
    """Rewrite a request so that the matcher rejects it as a duplicate.

    The matcher cannot always detect the duplicate itself, because the first request with the ClOrdID may still be held.
    """
    reason = RejectReason.DUPLICATE_CL_ORD_ID
    if isinstance(subject, NewOrder):
        terms = subject.attributes
        amounts = encode_all((tag, request.fields[tag]) for tag in _REPEATED_IN_REJECT if tag in request.fields)
        return InvalidOrder(
            sequence_index=subject.sequence_index,
            msg_seq_num=subject.msg_seq_num,
            route=request.route,
            cl_ord_id=request.cl_ord_id,
            account=terms.account,
            symbol=terms.symbol,
            side=terms.side,
            reject_reason=reason,
            detail="",
            amounts=amounts,
        )
    if isinstance(subject, ChangeRequest):
        schema = InvalidCancel if request.kind == "cancel" else InvalidReplace
        return schema(
            subject.sequence_index,
            subject.msg_seq_num,
            request.route,
            request.cl_ord_id,
            subject.orig_cl_ord_id,
            subject.order_position,
            subject.symbol,
            Side.BUY,
            reason,
            "",
        )
    return subject


def _point_at_order(request: Request, order: Order, event: Event) -> SessionRecord:
    """Rewrite a cancel, replace or status request so that the matcher finds its order.

    The rewritten request has the order's own position, ClOrdID and symbol. A request about an order in the real book
    normally passes unchanged instead, so that the venue checks its symbol and side.
    """
    subject, matched, cl_ord_id = request.subject, order.in_matcher, event.before.cl_ord_id
    assert matched is not None and isinstance(subject, ChangeRequest | StatusRequest)
    terms, position = matched.attributes, matched.position
    has_alias = bool(matched.overridden_ids) and Tag.ORDER_ID in request.fields
    is_resent_order = request.kind == "status" and request.msg_type != ORDER_STATUS_REQUEST
    if matched.is_in_book and not (request.is_unreadable or is_resent_order or has_alias or event.step.do == "reject"):
        return subject
    if isinstance(subject, StatusRequest):
        return replace(subject, cl_ord_id=cl_ord_id, order_position=position, symbol=terms.symbol, side=terms.side)
    if request.kind == "cancel":
        return CancelOrder(
            subject.sequence_index,
            subject.msg_seq_num,
            subject.route,
            subject.cl_ord_id,
            cl_ord_id,
            position,
            terms.symbol,
            terms.side,
        )
    is_for_token = request.is_from_token or order.entry.is_from_token
    # The replace will be rejected, so its new terms can be left out.
    if event.type is ExecType.CHANGE_REJECTED and not (matched.is_in_book or is_for_token):
        return ReplaceOrder(
            sequence_index=subject.sequence_index,
            msg_seq_num=subject.msg_seq_num,
            route=subject.route,
            cl_ord_id=subject.cl_ord_id,
            orig_cl_ord_id=cl_ord_id,
            order_position=position,
            symbol=terms.symbol,
            account=None,
            side=terms.side,
            order_type=terms.order_type,
            time_in_force=None,
            quantity=None,
            price=None,
            units=matched.units,
        )
    return replace(subject, orig_cl_ord_id=cl_ord_id, order_position=position, symbol=terms.symbol)


def _encode(step: Step, fields: _Overrides) -> bytes:
    """Encode `fields`, and the step's own text and tags, which take precedence."""
    if not fields and step.text is None and not step.tags:
        return b""
    changes = list_changes(step)
    patch = [it for it in changes if len(it) > 1 or it[0][0] in _PATCHED_TAGS]
    single_fields = dict(change[0] for change in changes if change not in patch)
    text = {} if step.text is None else {Tag.TEXT: step.text}
    values = {tag: str(value).encode("latin-1") for tag, value in {**fields, **text}.items()}
    return encode_all((values | single_fields).items()) + encode_patch(patch)
