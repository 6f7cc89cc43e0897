"""Writes the FIX 4.4 reports of FIX-only orders, and wraps any message in the record that sends it. Sans-I/O."""

from collections.abc import Mapping, Sequence

from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.scripts import SendMessage
from gateway.fix.dictionary.tags import (
    BUSINESS_ID_TAGS,
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    ORDER_CANCEL_REJECT,
    Tag,
)
from gateway.messages.execution_report import SCRIPTED_END_TEXT
from gateway.messages.rejects import UNKNOWN_ORDER, format_request_reject
from ordinal.sandbox.groups import Field
from ordinal.sandbox.orders.amounts import format_amount
from ordinal.sandbox.orders.order import Order
from ordinal.sandbox.orders.state_machine import Event, ExecType, Stage
from ordinal.sandbox.patches import encode_patch
from ordinal.sandbox.rules.requests import Address, Request
from ordinal.sandbox.rules.rules import Settings, Step
from ordinal.sandbox.rules.steps import choose_reason, list_changes
from ordinal.sandbox.run_ids import new_id
from ordinal.sandbox.wire import NO_SYMBOL, encode_all, list_echoed, to_fix_4_4

_TERMS = (
    Tag.ACCOUNT,
    Tag.SYMBOL,
    Tag.SIDE,
    Tag.ORDER_QTY,
    Tag.ORD_TYPE,
    Tag.PRICE,
    Tag.STOP_PX,
    Tag.TIME_IN_FORCE,
    Tag.EXPIRE_DATE,
    Tag.EXPIRE_TIME,
    Tag.EXEC_INST,
    Tag.MIN_QTY,
    Tag.MAX_FLOOR,
)
"""The order fields that the venue's own reports have. An order's other fields are echoed by `list_echoed`."""
_MAX_FLOOR_TAGS = (Tag.MAX_FLOOR, Tag.DISPLAY_QTY)
"""Two tags for the displayed quantity. If an order has both, the tag from its latest replace comes first and wins."""
_UNDISCLOSED_SIDE = 7
_MULTILEG_SECURITY = 3
_UNKNOWN_STATUS: dict[bytes, object] = {
    Tag.ORDER_ID: b"NONE",
    Tag.ORD_REJ_REASON: UNKNOWN_ORDER,
    Tag.TEXT: format_request_reject(RejectReason.UNKNOWN_ORDER, ""),
}


def write_report(order: Order, event: Event, settings: Settings, now: bytes) -> list[Field]:
    """Return the ExecutionReport(8) or OrderCancelReject(9) of an event at the time `now`."""
    request, is_status = event.request, event.type is ExecType.STATUS
    ids: dict[bytes, object] = {Tag.CL_ORD_ID: event.after.cl_ord_id}
    if request is not None and is_status:
        ids |= {tag: request.fields.get(tag) for tag in (Tag.ORD_STATUS_REQ_ID, Tag.MASS_STATUS_REQ_ID)}
    elif request is not None:
        ids = {Tag.CL_ORD_ID: request.cl_ord_id, Tag.ORIG_CL_ORD_ID: event.before.cl_ord_id}
    if event.type is ExecType.CHANGE_REJECTED:
        return _write_change_reject(order, event, ids, now)
    terms = event.after.terms
    values = dict(reversed(terms))
    fields: dict[bytes, object] = {
        Tag.MSG_TYPE: EXECUTION_REPORT,
        **(order.identifiers or {Tag.ORDER_ID: b"NONE" if is_status else new_id()}),
        Tag.EXEC_ID: 0 if is_status else new_id(),
        Tag.EXEC_TYPE: event.type.value,
        Tag.ORD_STATUS: None,
        **ids,
        **{tag: values.get(tag) for tag in _TERMS},
        Tag.SYMBOL: values.get(Tag.SYMBOL) or values.get(Tag.SECURITY_ID, NO_SYMBOL),
        Tag.SIDE: values.get(Tag.SIDE, _UNDISCLOSED_SIDE),
        Tag.TIME_IN_FORCE: values.get(Tag.TIME_IN_FORCE, b"%d" % TimeInForce.DAY),
        Tag.MAX_FLOOR: next((value for tag, value in terms if tag in _MAX_FLOOR_TAGS), None),
        **event.after.describe(),
        Tag.TRANSACT_TIME: now,
        Tag.TEXT: _choose_text(event),
        **event.reason,
    }
    fields[Tag.ORD_STATUS] = b"%X" % event.status
    if is_status and event.before.is_unknown:
        fields |= _UNKNOWN_STATUS
    if event.type in (ExecType.BUST, ExecType.CORRECTION):
        fields[Tag.EXEC_REF_ID] = event.before.fills[event.fill_index].exec_id
    if event.execution is not None:
        fields[Tag.LAST_QTY], fields[Tag.LAST_PX] = map(format_amount, event.execution[:2])
        fields[Tag.TRADE_DATE] = now.partition(b"-")[0]
    if Tag.NO_LEGS in values and Tag.MULTI_LEG_REPORTING_TYPE not in values:
        fields[Tag.MULTI_LEG_REPORTING_TYPE] = _MULTILEG_SECURITY
    return [*_list_fields(fields), *list_echoed(terms, settings.omit_tags, settings.echo_tags)]


def _write_change_reject(order: Order, event: Event, ids: Mapping[bytes, object], now: bytes) -> list[Field]:
    assert event.request is not None
    obstacle = RejectReason.UNKNOWN_ORDER if event.before.is_unknown else RejectReason.ORDER_ENDED
    fields = {
        Tag.MSG_TYPE: ORDER_CANCEL_REJECT,
        Tag.ORDER_ID: b"NONE" if event.before.is_unknown else order.order_id or b"NONE",
        **ids,
        Tag.ORD_STATUS: b"%X" % event.status,
        Tag.CXL_REJ_RESPONSE_TO: 1 if event.request.kind == "cancel" else 2,
        **event.reason,
        Tag.TRANSACT_TIME: now,
        Tag.TEXT: _choose_text(event) if event.step.do == "reject" else format_request_reject(obstacle, ""),
    }
    return _list_fields(fields)


def _choose_text(event: Event) -> str | None:
    """Return the step's Text(58), or else the one that the matcher's report would have."""
    if event.step.text is not None:
        return event.step.text
    if event.step.do == "reject" and (event.request is not None or event.before.stage is Stage.RECEIVED):
        return format_request_reject(RejectReason.SCRIPTED, "")
    is_ended = event.step.do in ("cancel", "reject", "done_for_day") and event.after.ending is not None
    return SCRIPTED_END_TEXT if is_ended else None


def write_business_reject(request: Request, step: Step) -> list[Field]:
    """Return the BusinessMessageReject(j) of a request."""
    fields = {
        Tag.MSG_TYPE: BUSINESS_MESSAGE_REJECT,
        Tag.REF_SEQ_NUM: request.fields.get(Tag.MSG_SEQ_NUM),
        Tag.REF_MSG_TYPE: request.msg_type,
        Tag.BUSINESS_REJECT_REF_ID: request.fields.get(BUSINESS_ID_TAGS.get(request.msg_type, b"")),
        Tag.BUSINESS_REJECT_REASON: choose_reason(step, Tag.BUSINESS_REJECT_REASON),
        Tag.TEXT: step.text,
    }
    return _list_fields(fields)


def _list_fields(values: Mapping[bytes, object]) -> list[Field]:
    """Return the fields that have a value."""
    given = ((tag, value) for tag, value in values.items() if value not in (None, "", b""))
    return [(tag, value if isinstance(value, bytes) else str(value).encode("latin-1")) for tag, value in given]


def build_message_record(
    to: Address,
    message: Sequence[Field],
    step: Step | None,
    answered: Request | None = None,
    order: Order | None = None,
) -> SendMessage:
    """Return the record that sends a message. The message may answer the request `answered`, and may report `order`.

    The `tags` of `step` are applied to the message. For a template, `step` is None, and the message is sent verbatim.
    If `order` is open in the matcher, the record also takes it over, which makes it FIX-only.
    """
    fields, matched = dict(to_fix_4_4(message)), order and order.in_matcher
    is_report = fields[Tag.MSG_TYPE] in (EXECUTION_REPORT, ORDER_CANCEL_REJECT)
    return SendMessage(
        participant=to.participant,
        order_position=matched.position if order and matched and order.state.is_open else None,
        overrides=b"" if step is None else encode_patch(list_changes(step)),
        status=None,
        session=to.session,
        route=to.route,
        message=encode_all(message),
        is_verbatim=step is None,
        is_copied=is_report and fields.get(Tag.EXEC_TYPE) != ExecType.STATUS,
        held=None if answered is None else answered.position,
        order_key=None if order is None else order.key,
    )
