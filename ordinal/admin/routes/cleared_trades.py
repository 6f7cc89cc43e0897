"""The operator's list of trades with both participants. Docstrings appear in the OpenAPI document.

It reads the stream that the clearing partitioner writes for the ledger. That stream has only durable trades, and a
crash does not change their positions. A stream position can therefore serve as the cursor.

After a data loss, however, stream positions are used again. The cursor is then the position plus the `next_id` of the
loss, which is above every earlier cursor (decision 85).
"""

from decimal import Decimal
from typing import Annotated, Literal

from msgspec import Meta

from exchange.record_text import to_datetime
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import TRADES_PREFIX
from exchange.records.ledger.trades import (
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    decode_market_record,
)
from exchange.records.partitions import CLEARING
from exchange.records.platform.epochs import LOSS_STREAM, select_cursor_losses
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION
from exchange.records.trading.ids import format_trade_id
from exchange.records.trading.news import select_news_partition
from exchange.runtime.reasons import reason_of
from exchange.streams.api import HistoryRemovedError
from ordinal.admin.context import Context
from ordinal.api.admin_messages import ClearedTrade, ClearedTrades
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request

_PAGE_RECORDS = 1_000
_KINDS: dict[type, Literal["trade", "correction", "bust"]] = {
    TradeExecuted: "trade",
    TradeCorrected: "correction",
    TradeBusted: "bust",
}


class _TradesQuery(Request, frozen=True):
    partition: Annotated[str, Meta(max_length=32, description="A symbol partition.")] = DEFAULT_SYMBOL_PARTITION
    cursor: Annotated[int, Meta(ge=0, le=2**62, description="The `next` of the previous page.")] = 0


async def list_cleared_trades(context: Context, parameters: _TradesQuery) -> ClearedTrades:
    """List a partition's trades, corrections and busts with both participants, oldest first. It needs a ledger."""
    partition, venue = parameters.partition, context.venue
    if partition not in venue.symbol_partitions:
        raise ApiError("not_found", f"partition: no {partition!a}; allowed: {', '.join(venue.symbol_partitions)}")
    if not venue.has_ledger:
        raise ApiError("not_found", "the venue has no ledger, which this list needs; use `ordinal export`")
    offset = await _read_cursor_offset(context)
    if 0 < parameters.cursor < offset:
        problem = f"cursor: {parameters.cursor} is from before a data loss, so trades that you have read may be lost"
        remedy = "read the list again from cursor 0, and compare it by trade_id"
        raise ApiError("position_lost", f"{problem}; {remedy}. To skip its first N records, use cursor {offset} + N")
    first = max(0, parameters.cursor - offset)
    try:
        async with context.share_reader(CLEARING) as peer:
            batch = await peer.read_batch(CLEARING, TRADES_PREFIX + partition, first, _PAGE_RECORDS)
    except HistoryRemovedError as error:
        raise ApiError(
            "history_removed", f"cursor: {reason_of(error)}; use `ordinal export` for earlier trades"
        ) from error
    records = [decode_market_record(payload) for payload in batch.payloads[:_PAGE_RECORDS]]
    return ClearedTrades(
        trades=[_present_trade(partition, it) for it in records if isinstance(it, TradeExecuted)],
        settled={
            it.asset: _to_decimal(it.price, it.price_decimals) for it in records if isinstance(it, SettleContract)
        },
        next=offset + first + len(records),
        is_last=batch.is_last and len(records) == len(batch.payloads),
    )


async def _read_cursor_offset(context: Context) -> int:
    """Return the `next_id` of the latest data loss, or 0."""
    partition = select_news_partition(context.venue.user_partitions)
    async with context.share_reader(partition) as peer:
        losses = select_cursor_losses(await peer.read(partition, LOSS_STREAM))
    return losses[-1].next_id if losses else 0


def _present_trade(partition: str, trade: TradeExecuted) -> ClearedTrade:
    return ClearedTrade(
        kind=_KINDS[type(trade)],
        trade_id=format_trade_id(partition, trade.cause, trade.number),
        time=to_datetime(trade.transact_time),
        symbol=trade.symbol,
        price=_to_decimal(trade.price, trade.price_decimals),
        quantity=_to_decimal(trade.quantity, trade.quantity_decimals),
        buyer=trade.buyer,
        seller=trade.seller,
    )


def _to_decimal(mantissa: int | str, decimals: int) -> Decimal:
    return Decimal(decimal_text(int(mantissa), decimals).decode())
