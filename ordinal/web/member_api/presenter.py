"""Converts the records of user streams to the JSON of the member API. Sans-I/O."""

from collections.abc import Callable, Mapping
from datetime import date
from decimal import Decimal
from functools import lru_cache
from typing import Any, Literal, cast

from exchange.record_text import time_text, to_datetime
from exchange.records.codec import decimal_text
from exchange.records.platform.epochs import RecordsLost
from exchange.records.trading import trade_tape as tape
from exchange.records.trading import user_stream
from exchange.records.trading.ids import format_exec_id, format_order_id, format_trade_id
from exchange.records.trading.news import NewsDelivered
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    OrdStatus,
    SelfTradeMode,
    Side,
    TimeInForce,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.runtime.times import MICROSECOND_NS
from gateway.messages.value_texts import UNIT_TEXTS, average_price
from ordinal.api.member_messages import EventKind, Fill, News, Order, OrderEvent, OrderStatus, Settlement
from ordinal.web.member_api.reject_texts import describe_reject, explain_scripted_reject

OrderState = tape.OrderReport | tape.OrderRejected
"""The records that have an order's whole state."""

ORDER_TYPES: Mapping[int, Any] = {each: each.name.lower() for each in OrderType}
TIMES_IN_FORCE: Mapping[int, Any] = {each: each.name.lower() for each in TimeInForce} | {
    TimeInForce.GOOD_TILL_CANCEL: "gtc",
    TimeInForce.IMMEDIATE_OR_CANCEL: "ioc",
    TimeInForce.FILL_OR_KILL: "fok",
    TimeInForce.GOOD_TILL_DATE: "gtd",
}
SELF_TRADE_MODES: Mapping[SelfTradeMode, Any] = {each: each.name.lower() for each in SelfTradeMode}
SELL_SIDES: Mapping[int, Any] = {Side.SELL: "no", Side.SELL_SHORT: "yes", Side.SELL_SHORT_EXEMPT: "exempt"}
"""The value of the JSON field `short_sale` for each kind of sell side."""
_STATUSES: Mapping[OrdStatus, Any] = {each: each.name.lower() for each in OrdStatus} | {
    OrdStatus.PARTLY_FILLED: "partially_filled"
}
_LIQUIDITY: Mapping[user_stream.Liquidity, Literal["maker", "taker", "auction"]] = {
    user_stream.Liquidity.ADDED: "maker",
    user_stream.Liquidity.REMOVED: "taker",
    user_stream.Liquidity.AUCTION: "auction",
}
_EVENTS: Mapping[type, EventKind] = {
    tape.OrderAccepted: "accepted",
    tape.OrderRejected: "rejected",
    tape.OrderReplaced: "replaced",
    tape.OrderCanceled: "canceled",
    tape.OrderExpired: "expired",
    tape.OrderRestated: "restated",
    tape.OrderTriggered: "triggered",
    tape.OrderReduced: "reduced",
    tape.OrderCapped: "reduced",
    tape.OrderRestricted: "reduced",
    tape.OrderRetreated: "reduced",
    tape.CancelRejected: "cancel_rejected",
    tape.ReplaceRejected: "replace_rejected",
    user_stream.Fill: "fill",
    user_stream.FillAmended: "correction",
}
"""The event name for each record type that is an order event. Other records answer status and mass requests."""
_REPORTS_WITH_STATUS = (tape.StatusReport, user_stream.FillAmended)
_BUY = Side.BUY  # looking up an enum member is slow
_NO_OPTIONS = OrderOptions()
as_number = cast(Callable[[str], Decimal], str)
"""Passes decimal text off as a Decimal for the type checker, without converting it.

The JSON is the same, except that a real Decimal would be written with an exponent if it is very small.
"""


_present_time = lru_cache(maxsize=16)(to_datetime)
"""`to_datetime` with a cache. All reports of one event, and the reply to its request, have the same time."""


def _present_date(number: int) -> date:
    """Convert the number YYYYMMDD."""
    return date(number // 10_000, number // 100 % 100, number % 100)


def derive_status(record: OrderState) -> OrderStatus:
    """Return the status that an order has after a record."""
    status: OrderStatus
    if type(record) is tape.OrderCanceled:
        status = "canceled"
    elif type(record) is tape.OrderExpired:
        status = "expired"
    elif isinstance(record, tape.OrderRejected):
        status = "rejected"
    elif isinstance(record, _REPORTS_WITH_STATUS):
        status = _STATUSES[record.ord_status]
    elif record.leaves_qty:
        status = "partially_filled" if record.cum_qty else "new"
    else:
        status = "filled"
    return status


def present_order(partition: str, record: OrderState) -> Order:
    """Return an order's state after a record of the symbol partition `partition`."""
    attributes, units = record.attributes, record.units
    if attributes is None or units is None:
        assert isinstance(record, tape.OrderRejected)
        return _present_unread_order(partition, record)
    texts, options, average = UNIT_TEXTS[units], attributes.options or _NO_OPTIONS, None
    if isinstance(record, tape.OrderRejected):
        filled, leaves, reason = 0, 0, record.reject_reason.name
    else:
        filled, leaves = record.cum_qty, record.leaves_qty
        reason = record.reason.name if type(record) is tape.OrderCanceled else ""
        if filled:
            average = as_number(average_price(record.notional, filled, units))
    order_id = format_order_id(partition, record.order_position)
    side: Literal["buy", "sell"] = "buy" if attributes.side == _BUY else "sell"
    order_type = ORDER_TYPES.get(attributes.order_type)
    time_in_force = TIMES_IN_FORCE.get(attributes.time_in_force)
    quantity = as_number(texts.quantities[attributes.quantity])
    price = None if attributes.price is None else as_number(texts.prices[attributes.price])
    stop_price = as_number(texts.prices[options.stop_price]) if options.stop_price else None
    status = derive_status(record)
    filled_quantity = as_number(texts.quantities[filled])
    open_quantity = as_number(texts.quantities[leaves])
    time = _present_time(record.transact_time)
    display_quantity = as_number(texts.quantities[options.max_floor]) if options.max_floor else None
    min_quantity = as_number(texts.quantities[options.min_qty]) if options.min_qty else None
    expire_time = _present_time(options.expire_time) if options.expire_time else None
    expire_date = _present_date(options.expire_date) if options.expire_date else None
    self_trade_prevention = None if options.self_trade_mode is None else SELF_TRADE_MODES[options.self_trade_mode]
    short_sale = SELL_SIDES.get(attributes.side, "no")
    # Positional, because CPython passes more than 15 keyword arguments through a temporary dict.
    return Order(
        order_id,
        record.cl_ord_id,
        attributes.symbol,
        side,
        order_type,
        time_in_force,
        quantity,
        price,
        stop_price,
        options.post_only,
        attributes.account,
        status,
        filled_quantity,
        open_quantity,
        average,
        reason or None,
        record.session,
        time,
        display_quantity,
        min_quantity,
        expire_time,
        expire_date,
        self_trade_prevention,
        options.self_trade_id,
        short_sale,
    )


def _present_unread_order(partition: str, record: tape.OrderRejected) -> Order:
    """Return a rejected order that was never converted to ticks and lots, using the FIX values in its reject."""
    fields = (field.partition("=") for field in record.amounts.decode("latin-1").split("\x01"))
    amounts = {tag: as_number(value) for tag, _, value in fields}
    return Order(
        order_id=format_order_id(partition, record.order_position),
        client_order_id=record.cl_ord_id,
        symbol=record.symbol,
        side="buy" if record.side == Side.BUY else "sell",
        type=None,
        time_in_force=None,
        quantity=amounts.get("38"),
        price=amounts.get("44"),
        stop_price=amounts.get("99"),
        post_only=False,
        account=record.account,
        status="rejected",
        filled_quantity=as_number("0"),
        open_quantity=as_number("0"),
        average_price=None,
        reason=record.reject_reason.name,
        session=record.session,
        time=_present_time(record.transact_time),
        short_sale=SELL_SIDES.get(record.side, "no"),
    )


def present_fill(partition: str, record: user_stream.Fill | user_stream.FillAmended) -> Fill:
    """Return a fill, a correction or a bust."""
    kind: Literal["fill", "correction", "bust"]
    if isinstance(record, user_stream.Fill):
        kind, trade_cause, quantity, price = "fill", record.cause, record.last_qty, record.last_px
    else:
        kind = "correction" if record.quantity else "bust"
        trade_cause, quantity, price = record.trade_cause, record.quantity, record.price
    texts, fee, amount = UNIT_TEXTS[record.units], record.fee, None
    if fee is not None:
        units = int(fee.amount) if quantity else 0  # the record of a bust has the fee that is reversed
        sign = "-" if units < 0 else ""
        amount = as_number(sign + decimal_text(abs(units), fee.decimals).decode())
    return Fill(
        kind=kind,
        exec_id=format_exec_id(partition, record.cause, record.ordinal),
        trade_id=format_trade_id(partition, trade_cause, record.trade_number),
        order_id=format_order_id(partition, record.order_position),
        client_order_id=record.cl_ord_id,
        symbol=record.attributes.symbol,
        side="buy" if record.attributes.side == _BUY else "sell",
        quantity=as_number(texts.quantities[quantity]),
        price=as_number(texts.prices[price]),
        liquidity=_LIQUIDITY[record.liquidity],
        fee=amount,
        fee_asset=None if fee is None else fee.asset,
        time=_present_time(record.transact_time),
    )


def explain_reject(record: tape.OrderRejected | tape.RequestRejected | tape.MassResponse) -> tuple[str, str]:
    """Return the code and the sentence of a reject."""
    assert record.reject_reason is not None
    if record.reject_reason is RejectReason.SCRIPTED:
        return explain_scripted_reject(record.detail)
    return record.reject_reason.name, describe_reject(record.reject_reason, record.detail)


def present_news(record: NewsDelivered) -> News:
    """Describe a news item."""
    return News(record.id, _present_time(record.time), record.headline, record.text, record.is_private)


def present_loss(loss: RecordsLost) -> News:
    """Describe a data loss as a news item, without the operator's reason.

    `loss.next_id` is a time in microseconds, so it serves as both the item's ID and its time.
    """
    return News(
        f"{loss.next_id:016x}",
        _present_time(loss.next_id * MICROSECOND_NS),
        "DATA_LOST",
        describe_loss(loss),
        private=False,
    )


def describe_loss(loss: RecordsLost) -> str:
    """Say what a member may have lost, and what it must do."""
    period = f" after {time_text(loss.intact_until)}" if loss.intact_until else ""
    return (
        f"The venue has lost its latest records, and has canceled all orders. Your fills and transfers{period} may be "
        "missing. Compare your fills and balances with your own records, and agree on any difference with the "
        "operator. A program must discard its cursor, and start again from GET /api/v1/orders and GET /api/v1/fills."
    )


def present_settlement(record: tape.PositionSettled) -> Settlement:
    """Return a position that was paid out."""
    position, price, payment = map(as_number, (record.position, record.price, record.payment))
    return Settlement(record.symbol, position, price, payment, record.quote)


def _present_settlement_event(partition: str, record: tape.PositionSettled, cursor: str) -> OrderEvent:
    settlement = present_settlement(record)
    exec_id, time = format_exec_id(partition, record.cause, record.ordinal), _present_time(record.transact_time)
    return OrderEvent(
        event="settlement",
        cursor=cursor,
        exec_id=exec_id,
        time=time,
        order_id=None,
        client_order_id="",
        order=None,
        fill=None,
        code=None,
        message=None,
        settlement=settlement,
    )


def present_event(partition: str, record: user_stream.UserStreamPayload, cursor: str) -> OrderEvent | None:
    """Return the event of a record, or None if it is not one."""
    if type(record) is tape.PositionSettled:
        return _present_settlement_event(partition, record, cursor)
    kind = _EVENTS.get(type(record))
    if kind is None:
        return None
    order = fill = code = message = None
    if isinstance(record, tape.RequestRejected):
        order_id = None if record.order_position is None else format_order_id(partition, record.order_position)
        time, (code, message) = _present_time(record.transact_time), explain_reject(record)
    else:
        assert isinstance(record, OrderState)
        order = present_order(partition, record)
        order_id, time = order.order_id, order.time
        if type(record) is tape.OrderRejected:
            code, message = explain_reject(record)
        elif type(record) is user_stream.Fill or type(record) is user_stream.FillAmended:
            fill = present_fill(partition, record)
            kind = fill.kind
    exec_id = format_exec_id(partition, record.cause, record.ordinal)
    return OrderEvent(kind, cursor, exec_id, time, order_id, record.cl_ord_id, order, fill, code, message)
