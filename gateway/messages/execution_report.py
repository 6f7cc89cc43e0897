"""Renders the records of user streams as ExecutionReport(8), OrderCancelReject(9) or BusinessMessageReject(j).

A body is everything after the header. It normally depends only on the record, so it is rendered once for all
recipients. The exception is when one session cancels or replaces another session's order. The requester then gets a
reply, and the order's own session gets a report that names the requester.

All values are valid in a stock FIX 4.4 dictionary, except those that a sandbox scripts. A body is built as text and
encoded as Latin-1, which restores the bytes that the member sent.
"""

from typing import Final

from exchange.records.trading.entities import CLOSE_OUT_SESSIONS
from exchange.records.trading.ids import format_exec_id, format_order_id, format_trade_id
from exchange.records.trading.order_entry import SIDE_CODES, OrderAttributes, OrderOptions
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS, RejectReason
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderExpired,
    OrderListed,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderStatus,
    OrderTriggered,
    ReplaceRejected,
    Report,
    RequestRejected,
    ScriptedMessage,
    StatusReport,
    StatusUnknown,
)
from exchange.records.trading.user_stream import Fill, FillAmended, Liquidity
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REJECT,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    Tag,
)
from gateway.fix.reject_reasons import OTHER
from gateway.messages.rejects import REJECT_MAPPINGS, UNKNOWN_ORDER, format_request_reject
from gateway.messages.value_texts import (
    TIME_TEXTS,
    UNIT_TEXTS,
    UTC_DATES,
    TradeDates,
    UnitTexts,
    average_price,
    format_fee,
    format_optional,
)

SCRIPTED_END_TEXT: Final = "SCRIPTED: a rule or a command of the sandbox ended the order"

# ExecRestatementReason(378) is 8, Market Option, if the venue decided to cancel. It is 99, Other, if the member's own
# instructions caused the cancel, as with an IOC remainder. FIX 4.4 (vol. 2) has no better value for that case.
_CANCEL_REASON_FIELDS: Final[dict[int, str]] = {
    CancelReason.IMMEDIATE_REMAINDER: "378=99\x0158=IMMEDIATE_REMAINDER: "
    "unfilled quantity of an immediate-or-cancel order\x01",
    CancelReason.MARKET_REMAINDER: "378=99\x0158=MARKET_REMAINDER: unfilled quantity of a market order\x01",
    CancelReason.FILL_OR_KILL: "378=99\x0158=FILL_OR_KILL: the whole quantity could not trade at once\x01",
    CancelReason.MIN_QTY_NOT_MET: "378=99\x0158=MIN_QTY_NOT_MET: the minimum quantity could not trade at once\x01",
    CancelReason.SELF_TRADE: "378=99\x0158=SELF_TRADE: the order would have traded with an order of its owner\x01",
    CancelReason.AUCTION_REMAINDER: "378=99\x0158=AUCTION_REMAINDER: unfilled quantity at the end of the auction\x01",
    CancelReason.STOP_OUTSIDE_BAND: "378=8\x0158=STOP_OUTSIDE_BAND: "
    "the limit price was outside the price band when the order was triggered\x01",
    CancelReason.AUCTION_NOT_STARTED: "378=8\x0158=AUCTION_NOT_STARTED: "
    "the order reaches beyond the price band, and may not cause a volatility auction\x01",
    CancelReason.THROUGH_BAND: "378=8\x0158=THROUGH_BAND: "
    "the order was met at a price outside the price band, and no volatility auction could start\x01",
    CancelReason.NOTIONAL_TOO_LARGE: "378=8\x0158=NOTIONAL_TOO_LARGE: "
    "at the present prices, the order would cost more than the participant's maximum\x01",
    CancelReason.REPLACE_REFUSED: "378=8\x0158=REPLACE_REFUSED: "
    "the order could have traded on terms that the refused replace does not allow\x01",
    CancelReason.INSUFFICIENT_CREDIT: "378=8\x0158=INSUFFICIENT_CREDIT: the funds do not cover the rest\x01",
    CancelReason.INSUFFICIENT_CREDIT_IN_PARTITION: "378=8\x0158=INSUFFICIENT_CREDIT_IN_PARTITION: "
    "the funds in this partition did not cover the rest; any others were in another partition or in the ledger, "
    "and the order could not wait for them\x01",
    CancelReason.BUDGETS_SUSPENDED: "378=8\x0158=BUDGETS_SUSPENDED: "
    "the venue must start the participant's credit budgets afresh\x01",
    CancelReason.CREDIT_CHECK_ENDED: "378=8\x0158=CREDIT_CHECK_ENDED: "
    "only credit-checked participants may trade this contract\x01",
    CancelReason.CONTRACT_CLOSED: "378=8\x0158=CONTRACT_CLOSED: the contract has closed\x01",
    CancelReason.THROTTLED: "378=8\x0158=THROTTLED: the participant has exceeded records_per_s\x01",
    CancelReason.INSTRUMENT_CHANGED: "378=8\x0158=INSTRUMENT_CHANGED: the tick size or lot size was changed\x01",
    CancelReason.DESCRIPTION_CHANGED: "378=8\x0158=DESCRIPTION_CHANGED: the contract has a new description\x01",
    CancelReason.DELISTED: "378=8\x0158=DELISTED: the instrument was delisted\x01",
    CancelReason.INSTRUMENT_MOVED: "378=8\x0158=INSTRUMENT_MOVED: the instrument was moved to another partition\x01",
    CancelReason.OPERATOR: "378=8\x0158=OPERATOR: canceled by the operator of the venue\x01",
    CancelReason.KILL_SWITCH: "378=8\x0158=KILL_SWITCH: the operator has blocked order entry\x01",
    CancelReason.CANCEL_ON_DISCONNECT: "378=99\x0158=CANCEL_ON_DISCONNECT: "
    "the session that entered the order was disconnected\x01",
    CancelReason.SCRIPTED: f"58={SCRIPTED_END_TEXT}\x01",
    CancelReason.TAKEN_OVER: "58=TAKEN_OVER: the sandbox continues the order outside the matcher\x01",
    CancelReason.DATA_LOST: "378=8\x0158=DATA_LOST: the venue lost its latest records; see the News(B) at Logon\x01",
}
"""Tags 378 and 58 for each kind of unsolicited cancel."""

# ExecRestatementReason(378): 1 is GT Renewal, without a corporate action. 5 is Partial Decline of OrderQty, and 99
# is Other. 3, Repricing of Order, would fail an engine that validates with our published dictionaries.
_RESTATEMENT_FIELDS: Final[dict[type[Report], str]] = {
    OrderRestated: "378=1\x01",
    OrderTriggered: "636=Y\x01378=99\x0158=TRIGGERED: a trade reached the stop price\x01",
    OrderReduced: "378=5\x0158=SELF_TRADE: decremented instead of trading with an order of its owner\x01",
    OrderCapped: "378=5\x0158=NOTIONAL_TOO_LARGE: lowered to the position that is left to close\x01",
    OrderRestricted: "378=5\x0158=REPLACE_REFUSED: lowered to the quantity of the refused replace\x01",
    OrderRetreated: "378=99\x0158=REPLACE_WAITS: took the stricter terms of a replace that waits for funds\x01",
}
"""ExecRestatementReason(378) and any further fields for each kind of restatement, which has ExecType(150)=D."""

_LIQUIDITY_FIELDS: Final = {
    Liquidity.ADDED: "851=1\x01",
    Liquidity.REMOVED: "851=2\x01",
    # FIX 4.4 lacks 851=4 (Auction), so Text(58) says it. The translation to other versions derives 851=4 from that.
    Liquidity.AUCTION: "58=LIQUIDITY_AUCTION\x01",
}

_CLOSE_OUT_TEXT: Final = "58=CLOSE_OUT: the venue has entered this order, because the account was overdrawn\x01"

_RequestReject = CancelRejected | OrderRejected | ReplaceRejected
_REQUEST_TYPES: Final[dict[type[Report], bytes]] = {
    OrderRejected: NEW_ORDER_SINGLE,
    CancelRejected: ORDER_CANCEL_REQUEST,
    ReplaceRejected: ORDER_CANCEL_REPLACE_REQUEST,
}
_RESTATEMENTS: Final = (OrderRestated, OrderTriggered, OrderReduced, OrderCapped, OrderRestricted, OrderRetreated)
_REPORTS_OF_LIVE_ORDERS: Final = (OrderAccepted, Fill, OrderReplaced, *_RESTATEMENTS)
_ORDER_REPORTS: Final = frozenset((*_REPORTS_OF_LIVE_ORDERS, OrderCanceled, OrderExpired, OrderStatus))
"""The report types whose fields a sandbox's step can override. A set lookup is faster than `isinstance`."""
VERBATIM_MESSAGE: Final = b"UV"
TRANSLATED_MESSAGE: Final = b"UT"
"""The private MsgTypes that wrap a ScriptedMessage in XmlData(213).

A sandbox's proxy unwraps the message for the client. It translates the content of a TRANSLATED_MESSAGE to the client's
FIX version, and sends that of a VERBATIM_MESSAGE as written.
"""
_MASS_CANCEL: Final = CancelReason.MASS_CANCEL
_DIGITS: Final = "0123456789ABCDEF"
"""The OrdStatus(39) character for each numeric value of an OrdStatus. Indexing is faster than formatting an enum."""


def render(report: Report, partition: str, session: str, routed: bool = True, dates: TradeDates = UTC_DATES) -> Message:
    """Render a report as (MsgType, body) for `session`. `partition` is the symbol partition that produced it.

    If `routed` is True and `session` is the report's own session, the body starts with any reply routing fields. Raises
    ValueError for a kind of record that has no message of its own.
    """
    msg_type = EXECUTION_REPORT
    # New-order acknowledgements and fills are the hot path, so they are formatted inline, without `_format_order`.
    if type(report) is OrderAccepted:
        order, texts = report.attributes, UNIT_TEXTS[report.units]
        shared = order.account, order.symbol, order.side, order.order_type, order.time_in_force, order.options
        order_id, quantity = f"{partition}-{report.order_position}", texts.quantities[order.quantity]
        text = (
            f"37={order_id}\x0117={partition}-{report.cause}-{report.ordinal}\x01150=0\x0139=0\x01"
            f"11={report.cl_ord_id}\x01{texts.attributes[shared]}38={quantity}\x01{texts.price_fields[order.price]}"
            f"151={quantity}\x0114=0\x016=0\x0160={TIME_TEXTS[report.transact_time]}\x01"
        )
    elif type(report) is Fill:
        order, texts = report.attributes, UNIT_TEXTS[report.units]
        shared = order.account, order.symbol, order.side, order.order_type, order.time_in_force, order.options
        cause, quantities = f"{partition}-{report.cause}", texts.quantities
        notional, cum_qty = report.notional, report.cum_qty
        if type(notional) is int and not notional % cum_qty:
            avg_px = texts.averages[notional // cum_qty]
        else:
            avg_px = average_price(notional, cum_qty, report.units)
        # The text is split into two f-strings for speed. CPython builds an f-string of more than 30 parts more slowly,
        # through a list.
        text = (
            f"37={partition}-{report.order_position}\x0117={cause}-{report.ordinal}\x01"
            f"527={cause}-T{report.trade_number}\x01150=F\x0139={'1' if report.leaves_qty else '2'}\x01"
            f"11={report.cl_ord_id}\x01{texts.attributes[shared]}38={quantities[order.quantity]}"
        )
        text = (
            f"{text}\x01{texts.price_fields[order.price]}32={quantities[report.last_qty]}\x01"
            f"31={texts.prices[report.last_px]}\x01{_LIQUIDITY_FIELDS[report.liquidity]}"
            f"151={quantities[report.leaves_qty]}\x0114={quantities[cum_qty]}\x016={avg_px}\x01"
            f"75={dates.format(report.transact_time)}\x0160={TIME_TEXTS[report.transact_time]}\x01"
        )
        if report.fee is not None:
            text += format_fee(report.fee)
    elif type(report) is OrderCanceled:
        text = _format_canceled(report, partition, session)
    elif type(report) is OrderReplaced:
        text = _format_replaced(report, partition, session)
    else:
        msg_type, text = _format_other(report, partition, dates)
    if type(report) in _ORDER_REPORTS and (options := report.attributes.options) is not None:  # type: ignore[attr-defined]
        text = _apply_options(text, report, options)
    if CLOSE_OUT_SESSIONS in report.session:
        text = _override_fields(text, _CLOSE_OUT_TEXT)
    body = text.encode("latin-1", "replace")
    # Add the routing fields only for the order's own session. They came from that session's request, and mean nothing
    # to another session that canceled or replaced the order.
    return msg_type, report.route + body if report.route and routed and session == report.session else body


def _format_other(report: Report, partition: str, dates: TradeDates) -> tuple[bytes, str]:
    """Return the MsgType and the body of a less frequent report. These are the same for every session."""
    if type(report) is OrderExpired:
        event = _format_event(report, partition, "C", "C", report.cl_ord_id)
        return EXECUTION_REPORT, _format_order(report, partition, event)
    if isinstance(report, _RESTATEMENTS):
        event = _format_event(report, partition, "D", derive_ord_status(report), report.cl_ord_id)
        return EXECUTION_REPORT, _format_order(report, partition, event) + _RESTATEMENT_FIELDS[type(report)]
    if type(report) is FillAmended:
        return EXECUTION_REPORT, _format_amended(report, partition, dates)
    if type(report) is OrderStatus or type(report) is OrderListed:
        return EXECUTION_REPORT, _format_status(report, partition)
    if type(report) is ScriptedMessage:
        return _format_scripted(report, partition)
    return _format_reject(report, partition)


def _apply_options(text: str, report: Report, options: OrderOptions) -> str:
    """Apply a sandbox's overrides to a report.

    `options.status` replaces OrdStatus(39), but only in the reports of _REPORTS_OF_LIVE_ORDERS. The fields of
    `options.overrides` apply to any report.
    """
    if options.status is not None and isinstance(report, _REPORTS_OF_LIVE_ORDERS):
        text = _override_fields(text, f"39={_DIGITS[options.status]}\x01")
    return _override_fields(text, options.overrides.decode("latin-1")) if options.overrides else text


def _override_fields(text: str, overrides: str) -> str:
    """Replace or add fields. A field of `overrides` that has no value removes its tag."""
    changes = {tag: value for tag, _, value in (field.partition("=") for field in overrides.split("\x01"))}
    fields = [(tag, value) for tag, _, value in (field.partition("=") for field in text.split("\x01"))]
    kept, present = [(tag, changes.get(tag, value)) for tag, value in fields], dict(fields)
    added = [(tag, value) for tag, value in changes.items() if tag not in present]
    return "".join(f"{tag}={value}\x01" for tag, value in kept + added if value)


def _format_attributes(order: OrderAttributes, texts: UnitTexts) -> str:
    shared = order.account, order.symbol, order.side, order.order_type, order.time_in_force, order.options
    return f"{texts.attributes[shared]}38={texts.quantities[order.quantity]}\x01{texts.price_fields[order.price]}"


def _format_order(report: OrderReport, partition: str, event: str, priority: str = "") -> str:
    """Format an ExecutionReport up to TransactTime(60).

    `event` holds the fields from ExecID(17) to the ClOrdIDs, and `priority` the PriorityIndicator(638) of a replace.
    """
    texts = UNIT_TEXTS[report.units]
    totals = "14=0\x016=0"
    if report.cum_qty:
        avg_px = average_price(report.notional, report.cum_qty, report.units)
        totals = f"14={texts.quantities[report.cum_qty]}\x016={avg_px}"
    order_id = format_order_id(partition, report.order_position)
    return (
        f"37={order_id}\x01{event}{_format_attributes(report.attributes, texts)}"
        f"151={texts.quantities[report.leaves_qty]}\x01{totals}\x01{priority}60={TIME_TEXTS[report.transact_time]}\x01"
    )


def _format_event(report: Report, partition: str, exec_type: str, ord_status: str, cl_ord_id: str) -> str:
    exec_id = format_exec_id(partition, report.cause, report.ordinal)
    return f"17={exec_id}\x01150={exec_type}\x0139={ord_status}\x0111={cl_ord_id}\x01"


def derive_ord_status(report: OrderReport) -> str:
    """Derive OrdStatus(39) from the order's quantities.

    The result is the first that applies of Filled, Partially filled and New, which is their precedence in FIX 4.4 vol.
    4.
    """
    if not report.leaves_qty:
        return "2"
    return "1" if report.cum_qty else "0"


def _format_canceled(report: OrderCanceled, partition: str, session: str) -> str:
    requester = report.requester
    # Only the reply to a session's own OrderCancelRequest(F) has OrigClOrdID(41). Every other cancel is reported as
    # unsolicited, and Text(58) gives the cause (order-state matrices, D).
    if requester is None:
        reason = _CANCEL_REASON_FIELDS[report.reason]
    elif report.reason is _MASS_CANCEL:
        # A mass cancel has one ClOrdID for many orders. So the report has the order's own ClOrdID in tag 11, and the
        # ClOrdID of the mass cancel in Text(58).
        reason = f"378=99\x0158=MASS_CANCEL {requester.cl_ord_id}\x01"
    elif requester.session != session:
        reason = f"378=99\x0158=REQUESTED: canceled by session {requester.session}\x01"
    else:
        event = _format_event(report, partition, "4", "4", requester.cl_ord_id)
        return _format_order(report, partition, f"{event}41={report.cl_ord_id}\x01")
    return _format_order(report, partition, _format_event(report, partition, "4", "4", report.cl_ord_id)) + reason


def _format_replaced(report: OrderReplaced, partition: str, session: str) -> str:
    event = _format_event(report, partition, "5", derive_ord_status(report), report.cl_ord_id)
    priority = "638=0\x01" if report.keeps_priority else "638=1\x01"
    # Send OrigClOrdID(41) even to a session that did not request the replace. The order's own session needs it to link
    # the new ClOrdID to the old one.
    text = _format_order(report, partition, f"{event}41={report.orig_cl_ord_id}\x01", priority)
    requester = report.requester.session
    return text if requester == session else f"{text}58=REQUESTED: replaced by session {requester}\x01"


def _format_amended(report: FillAmended, partition: str, dates: TradeDates) -> str:
    """Format the report of a trade correction or a bust. TradeDate(75) is the date of the original trade."""
    texts, exec_type = UNIT_TEXTS[report.units], "G" if report.quantity else "H"
    event = _format_event(report, partition, exec_type, _DIGITS[report.ord_status], report.cl_ord_id)
    ref_exec_id = format_exec_id(partition, report.ref_cause, report.ref_ordinal)
    trade_id = format_trade_id(partition, report.trade_cause, report.trade_number)
    return (
        f"{_format_order(report, partition, event)}19={ref_exec_id}\x01527={trade_id}\x01"
        f"32={texts.quantities[report.last_qty]}\x0131={texts.prices[report.price]}\x01"
        f"{_LIQUIDITY_FIELDS[report.liquidity]}75={dates.format(report.trade_time)}\x01{format_fee(report.fee)}"
    )


def _format_status(report: StatusReport, partition: str) -> str:
    request_id = format_optional(
        Tag.MASS_STATUS_REQ_ID if type(report) is OrderListed else Tag.ORD_STATUS_REQ_ID, report.request_id
    )
    # ExecID is 0 in a status report (FIX 4.4 vol. 4, ExecutionReport).
    event = f"17=0\x01150=I\x0139={_DIGITS[report.ord_status]}\x0111={report.cl_ord_id}\x01{request_id}"
    return _format_order(report, partition, event)


def _format_scripted(report: ScriptedMessage, partition: str) -> tuple[bytes, str]:
    data = (b"212=%d\x01213=%b\x01%b" % (len(report.message), report.message, report.overrides)).decode("latin-1")
    text = f"17={format_exec_id(partition, report.cause, report.ordinal)}\x01{data}"
    return VERBATIM_MESSAGE if report.is_verbatim else TRANSLATED_MESSAGE, text


def _format_reject(report: Report, partition: str) -> tuple[bytes, str]:
    if type(report) is StatusUnknown:
        return EXECUTION_REPORT, _format_status_unknown(report) + _format_reason(report.reject_reason, "")
    if not isinstance(report, _RequestReject):
        raise ValueError(f"records of kind {report.kind} are not reported")
    is_scripted = report.reject_reason is RejectReason.SCRIPTED
    reason = _format_reason(report.reject_reason, "" if is_scripted else report.detail)
    if report.reject_reason in ADMISSION_REJECTS:
        return BUSINESS_MESSAGE_REJECT, _format_admission_reject(report) + reason
    if isinstance(report, OrderRejected):
        msg_type, text = EXECUTION_REPORT, _format_order_rejected(report, partition) + reason
    else:
        msg_type, text = ORDER_CANCEL_REJECT, _format_request_rejected(report, partition) + reason
    return msg_type, _override_fields(text, report.detail) if is_scripted else text


def _format_status_unknown(report: StatusUnknown) -> str:
    return (
        f"37=NONE\x0117=0\x01150=I\x0139=8\x01103={UNKNOWN_ORDER}\x01"
        f"{format_optional(Tag.CL_ORD_ID, report.cl_ord_id or None)}"
        f"{format_optional(Tag.ORD_STATUS_REQ_ID, report.request_id)}{_format_symbol_and_side(report)}"
        f"151=0\x0114=0\x016=0\x0160={TIME_TEXTS[report.transact_time]}\x01"
    )


def _format_order_rejected(report: OrderRejected, partition: str) -> str:
    if report.attributes is None or report.units is None:
        attributes = format_optional(Tag.ACCOUNT, report.account) + _format_symbol_and_side(report)
        attributes += report.amounts.decode("latin-1")
    else:
        attributes = _format_attributes(report.attributes, UNIT_TEXTS[report.units])
    reason = REJECT_MAPPINGS[report.reject_reason].ord_rej_reason
    order_id, exec_id = (
        format_order_id(partition, report.order_position),
        format_exec_id(partition, report.cause, report.ordinal),
    )
    return (
        f"37={order_id}\x0117={exec_id}\x01150=8\x0139=8\x01"
        f"103={OTHER if reason is None else reason}\x0111={report.cl_ord_id}\x01{attributes}"
        f"151=0\x0114=0\x016=0\x0160={TIME_TEXTS[report.transact_time]}\x01"
    )


def _format_request_rejected(report: RequestRejected, partition: str) -> str:
    # An unknown order has OrderID NONE and OrdStatus 8 (FIX 4.4 vol. 4, OrderCancelReject). OrigClOrdID(41) is a
    # required field, so it is NONE if the request had only an OrderID.
    order_id = "NONE" if report.order_position is None else format_order_id(partition, report.order_position)
    ord_status = "8" if report.ord_status is None else _DIGITS[report.ord_status]
    reason = REJECT_MAPPINGS[report.reject_reason].cxl_rej_reason
    return (
        f"37={order_id}\x0111={report.cl_ord_id}\x0141={report.orig_cl_ord_id or 'NONE'}\x0139={ord_status}\x01"
        f"{format_optional(Tag.ACCOUNT, report.account)}434={'2' if type(report) is ReplaceRejected else '1'}\x01"
        f"102={OTHER if reason is None else reason}\x0160={TIME_TEXTS[report.transact_time]}\x01"
    )


def _format_admission_reject(report: _RequestReject) -> str:
    """Format a BusinessMessageReject(j) for a request that failed admission, for example because of the throttle.

    The member may use the request's ClOrdID again. BusinessRejectReason(380) is Other, because FIX 4.4 has no value for
    throttling.
    """
    ref_msg_type = _REQUEST_TYPES[type(report)].decode()
    return f"45={report.msg_seq_num}\x01372={ref_msg_type}\x01379={report.cl_ord_id}\x01380=0\x01"


def _format_symbol_and_side(report: OrderRejected | StatusUnknown) -> str:
    # The reject of a quarantined record repeats that record's side, which can be any number. Report an invalid side as
    # 7, Undisclosed.
    return f"55={report.symbol}\x0154={SIDE_CODES.get(report.side, b'7').decode()}\x01"


def _format_reason(reject_reason: int, detail: str) -> str:
    text = format_request_reject(reject_reason, detail).replace("\x01", " ")
    return f"58={text}\x01"
