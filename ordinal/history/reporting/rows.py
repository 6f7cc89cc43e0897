"""The rows of the orders file, the trades file and a member's trade file (docs/venue/export.md).

A column's annotation selects its format: `Time` is in nanoseconds UTC, `DecimalText` is an exact decimal, and
`MemberText` comes from outside the venue, so CSV must escape it.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Annotated

import msgspec

from exchange.partitioners.user_partitioner import split_amendment, split_trade
from exchange.record_text import escape_cell, fee_text, find_fee_currency, price_text, quantity_text, value_text
from exchange.records.codec import decimal_text
from exchange.records.trading.entities import Units
from exchange.records.trading.ids import format_exec_id, format_order_id, format_trade_id
from exchange.records.trading.order_entry import OrderAttributes, OrderOptions, OrdStatus, Side
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    ContractSettled,
    Fee,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderExpired,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderTriggered,
    Report,
    RequestRejected,
    TapeRecord,
    Trade,
    TradeAmended,
)
from exchange.records.trading.user_stream import Fill, FillAmended, Liquidity
from exchange.runtime.times import UtcNs
from ordinal.history.reporting.merged_tape import TapeEvent

Time = Annotated[UtcNs, "time"]
OptionalTime = Annotated[UtcNs | None, "time"]
Flag = Annotated[bool | None, "flag"]
DecimalText = Annotated[str | None, "decimal"]
MemberText = Annotated[str | None, "member"]

_CACHED_TEXTS = 4_096
_format_price = lru_cache(_CACHED_TEXTS)(price_text)
_format_quantity = lru_cache(_CACHED_TEXTS)(quantity_text)
_format_enum = lru_cache(_CACHED_TEXTS)(value_text)
_MEMBER_LIQUIDITY = {Liquidity.ADDED: "add", Liquidity.REMOVED: "remove", Liquidity.AUCTION: None}
_ORDER_EVENTS: dict[type[Report], tuple[str, OrdStatus | None]] = {
    OrderAccepted: ("ACCEPTED", None),
    Fill: ("FILL", None),
    OrderReplaced: ("REPLACED", None),
    OrderRestated: ("RESTATED", None),
    OrderTriggered: ("TRIGGERED", None),
    OrderReduced: ("REDUCED", None),
    OrderCapped: ("REDUCED", None),
    OrderRestricted: ("REDUCED", None),
    OrderRetreated: ("REDUCED", None),
    OrderCanceled: ("CANCELED", OrdStatus.CANCELED),
    OrderExpired: ("EXPIRED", OrdStatus.EXPIRED),
}
"""For each type of report: the event name, and the order's new status, or None if the quantities determine it."""


class OrderEventRow(msgspec.Struct, gc=False):
    """One event of an order, with the order's state after it."""

    sequencing_time: Time
    partition: str
    position: int
    transact_time: Time
    event: str
    participant: MemberText
    session: MemberText
    order_id: str | None = None
    exec_id: str | None = None
    cl_ord_id: MemberText = None
    orig_cl_ord_id: MemberText = None
    account: MemberText = None
    symbol: MemberText = None
    side: str | None = None
    order_type: str | None = None
    time_in_force: str | None = None
    price: DecimalText = None
    quantity: DecimalText = None
    min_quantity: DecimalText = None
    status: str | None = None
    cum_quantity: DecimalText = None
    leaves_quantity: DecimalText = None
    trade_id: str | None = None
    last_price: DecimalText = None
    last_quantity: DecimalText = None
    liquidity: str | None = None
    requesting_session: MemberText = None
    reason: str | None = None
    detail: MemberText = None
    # New columns go last, for readers that select columns by number.
    stop_price: DecimalText = None
    display_quantity: DecimalText = None
    post_only: Flag = None
    expire_time: OptionalTime = None
    expire_date: str | None = None
    self_trade_prevention: str | None = None
    self_trade_id: MemberText = None


class TradeRow(msgspec.Struct, gc=False):
    """One trade, bust or correction, with both of its sides."""

    sequencing_time: Time
    partition: str
    position: int
    transact_time: Time
    trade_id: str
    symbol: MemberText
    price: DecimalText
    quantity: DecimalText
    aggressor: str | None
    buy_participant: MemberText
    buy_session: MemberText
    buy_account: MemberText
    buy_order_id: str
    buy_exec_id: str
    buy_cl_ord_id: MemberText
    sell_participant: MemberText
    sell_session: MemberText
    sell_account: MemberText
    sell_order_id: str
    sell_exec_id: str
    sell_cl_ord_id: MemberText
    sell_side: str
    event: str
    buy_fee: DecimalText
    sell_fee: DecimalText
    fee_asset: str | None


class MemberTradeRow(msgspec.Struct, gc=False):
    """One participant's side of a trade, bust or correction, or a settlement, as `dropcopy reconcile` reads it."""

    exec_id: str
    transact_time: Time
    account: MemberText
    symbol: str
    side: str | None = None
    quantity: DecimalText = None
    price: DecimalText = None
    liquidity: str | None = None
    fee: DecimalText = None
    fee_currency: str | None = None
    trade_id: str | None = None
    order_id: str | None = None
    action: str = "fill"
    ref_exec_id: str | None = None
    function_fee: DecimalText = None
    function_fee_base: DecimalText = None
    account_hex: str | None = None


def build_member_row(partition: str, fill: Fill | FillAmended) -> MemberTradeRow:
    """Build the row of a report, without the fees of ledger functions."""
    order = fill.attributes
    row = MemberTradeRow(
        exec_id=_format_exec_id(partition, fill),
        transact_time=fill.transact_time,
        account=order.account,
        symbol=order.symbol,
        side="buy" if order.side is Side.BUY else "sell",
        quantity=_format_quantity(fill.last_qty, fill.units),
        price=_format_price(fill.last_px if isinstance(fill, Fill) else fill.price, fill.units),
        liquidity=_MEMBER_LIQUIDITY[fill.liquidity],
        fee=_format_fee(fill.fee),
        fee_currency=None if fill.fee is None else find_fee_currency(fill.fee),
        trade_id=_format_trade_id(partition, fill),
        order_id=format_order_id(partition, fill.order_position),
    )
    if isinstance(fill, FillAmended):
        row.action = _name_amendment(fill).lower()
        row.ref_exec_id = format_exec_id(partition, fill.ref_cause, fill.ref_ordinal)
    if order.account and not _is_preserved_in_csv(order.account):
        row.account_hex = f"0x{order.account.encode('latin-1').hex()}"
    return row


def build_settlement_row(partition: str, record: ContractSettled) -> MemberTradeRow:
    """Build the row of a settlement, which applies to every account."""
    exec_id, price = _format_exec_id(partition, record), decimal_text(*record.price).decode()
    return MemberTradeRow(exec_id, record.transact_time, None, record.symbol, price=price, action="settlement")


def _is_preserved_in_csv(text: str) -> bool:
    """Return whether text survives a round trip through CSV unchanged, even if the reader strips spaces."""
    return text.isascii() and escape_cell(text).strip() == text


def _format_fee(fee: Fee | None) -> str | None:
    return None if fee is None else fee_text(fee)


def build_trade_row(event: TapeEvent, trade: Trade | TradeAmended) -> TradeRow:
    """Build the row of `trade`, which is the event's record."""
    partition, is_buy = event.partition, trade.taker.attributes.side is Side.BUY
    maker, taker = split_trade(trade) if isinstance(trade, Trade) else split_amendment(trade)
    aggressor = None
    if taker.liquidity is not Liquidity.AUCTION:
        aggressor = "BUY" if is_buy else "SELL"
    buy, sell = (taker, maker) if is_buy else (maker, taker)
    either_fee = buy.fee or sell.fee
    return TradeRow(
        sequencing_time=event.sequencing_time,
        partition=partition,
        position=event.position,
        transact_time=trade.transact_time,
        trade_id=_format_trade_id(partition, buy),
        symbol=trade.symbol,
        price=_format_price(trade.price, trade.units),
        quantity=_format_quantity(buy.last_qty, trade.units),
        aggressor=aggressor,
        buy_participant=buy.participant,
        buy_session=buy.session,
        buy_account=buy.attributes.account,
        buy_order_id=format_order_id(partition, buy.order_position),
        buy_exec_id=_format_exec_id(partition, buy),
        buy_cl_ord_id=buy.cl_ord_id,
        sell_participant=sell.participant,
        sell_session=sell.session,
        sell_account=sell.attributes.account,
        sell_order_id=format_order_id(partition, sell.order_position),
        sell_exec_id=_format_exec_id(partition, sell),
        sell_cl_ord_id=sell.cl_ord_id,
        sell_side=sell.attributes.side.name,
        event=_name_amendment(buy) if isinstance(buy, FillAmended) else "TRADE",
        buy_fee=_format_fee(buy.fee),
        sell_fee=_format_fee(sell.fee),
        fee_asset=None if either_fee is None else either_fee.asset,
    )


def build_order_rows(event: TapeEvent) -> Iterator[OrderEventRow]:
    """Yield the order events of a tape record: two for a trade, maker first, and none for a status report."""
    record = event.record
    if isinstance(record, Trade | TradeAmended):
        fills = split_trade(record) if isinstance(record, Trade) else split_amendment(record)
        for fill in fills:
            yield _build_order_event(event, fill)
    elif isinstance(record, OrderReport) and type(record) in _ORDER_EVENTS:
        yield _build_order_event(event, record)
    elif isinstance(record, OrderRejected):
        yield _build_order_reject(event, record)
    elif isinstance(record, RequestRejected):
        yield _build_request_reject(event, record)


def _build_order_event(event: TapeEvent, report: OrderReport) -> OrderEventRow:
    name, status = (
        (_name_amendment(report), report.ord_status) if type(report) is FillAmended else _ORDER_EVENTS[type(report)]
    )
    if status is None:
        live = OrdStatus.PARTLY_FILLED if report.cum_qty else OrdStatus.NEW
        status = live if report.leaves_qty else OrdStatus.FILLED
    row, units = _start_row(event, report, name), report.units
    row.order_id = format_order_id(event.partition, report.order_position)
    row.exec_id = _format_exec_id(event.partition, report)
    row.cl_ord_id, row.status = report.cl_ord_id, status.name
    row.cum_quantity = _format_quantity(report.cum_qty, units)
    row.leaves_quantity = _format_quantity(report.leaves_qty, units)
    _set_attributes(row, report.attributes, units)
    if isinstance(report, Fill | FillAmended):
        row.trade_id, row.liquidity = _format_trade_id(event.partition, report), report.liquidity.name
        row.last_price = _format_price(report.last_px if isinstance(report, Fill) else report.price, units)
        row.last_quantity = _format_quantity(report.last_qty, units)
    elif isinstance(report, OrderReplaced):
        row.orig_cl_ord_id, row.requesting_session = report.orig_cl_ord_id, report.requester.session
    elif isinstance(report, OrderCanceled):
        row.reason = report.reason.name
        if report.requester is not None:
            row.requesting_session = report.requester.session
            if report.reason is CancelReason.MASS_CANCEL:  # as on FIX, each order keeps its ClOrdID
                row.detail = report.requester.cl_ord_id
            else:
                row.cl_ord_id, row.orig_cl_ord_id = report.requester.cl_ord_id, report.cl_ord_id
    return row


def _name_amendment(report: FillAmended) -> str:
    return "CORRECTION" if report.quantity else "BUST"


def _build_order_reject(event: TapeEvent, reject: OrderRejected) -> OrderEventRow:
    row = _start_row(event, reject, "REJECTED")
    row.order_id = format_order_id(event.partition, reject.order_position)
    row.exec_id = _format_exec_id(event.partition, reject)
    row.cl_ord_id, row.account, row.symbol = reject.cl_ord_id, reject.account, reject.symbol
    row.side, row.status = _format_enum("side", reject.side), "REJECTED"
    row.reason, row.detail = reject.reject_reason.name, reject.detail or None
    if reject.attributes is not None and reject.units is not None:
        _set_attributes(row, reject.attributes, reject.units)
    return row


def _build_request_reject(event: TapeEvent, reject: RequestRejected) -> OrderEventRow:
    row = _start_row(event, reject, "CANCEL_REJECTED" if isinstance(reject, CancelRejected) else "REPLACE_REJECTED")
    row.order_id = None if reject.order_position is None else format_order_id(event.partition, reject.order_position)
    row.cl_ord_id, row.orig_cl_ord_id, row.account = reject.cl_ord_id, reject.orig_cl_ord_id or None, reject.account
    row.status = None if reject.ord_status is None else reject.ord_status.name
    row.reason, row.detail = reject.reject_reason.name, reject.detail or None
    return row


def _start_row(event: TapeEvent, report: Report, name: str) -> OrderEventRow:
    time, partition, position, _ = event
    return OrderEventRow(time, partition, position, report.transact_time, name, report.participant, report.session)


def _set_attributes(row: OrderEventRow, order: OrderAttributes, units: Units) -> None:
    row.account, row.symbol, row.side = order.account, order.symbol, order.side.name
    row.order_type = _format_enum("order_type", order.order_type)
    row.time_in_force = _format_enum("time_in_force", order.time_in_force)
    row.price = None if order.price is None else _format_price(order.price, units)
    row.quantity = _format_quantity(order.quantity, units)
    row.post_only = False
    if order.options is not None:
        _set_options(row, order.options, units)


def _set_options(row: OrderEventRow, options: OrderOptions, units: Units) -> None:
    row.min_quantity = _format_quantity(options.min_qty, units) if options.min_qty else None
    row.stop_price = _format_price(options.stop_price, units) if options.stop_price else None
    row.display_quantity = _format_quantity(options.max_floor, units) if options.max_floor else None
    row.post_only = options.post_only
    row.expire_time = options.expire_time or None
    if number := options.expire_date:
        row.expire_date = f"{number // 10_000:04d}-{number // 100 % 100:02d}-{number % 100:02d}"
    row.self_trade_prevention = None if options.self_trade_mode is None else options.self_trade_mode.name
    row.self_trade_id = options.self_trade_id


def _format_exec_id(partition: str, report: TapeRecord) -> str:
    return format_exec_id(partition, report.cause, report.ordinal)


def _format_trade_id(partition: str, fill: Fill | FillAmended) -> str:
    return format_trade_id(partition, fill.cause if isinstance(fill, Fill) else fill.trade_cause, fill.trade_number)
