"""`ordinal surveillance`: self-trades and order-to-trade ratios.

The ratios follow Commission Delegated Regulation (EU) 2017/566 (MiFID II RTS 9). docs/venue/export.md lists how
each event counts.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from fractions import Fraction

import msgspec
from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.partitioners.user_partitioner import split_amendment, split_trade
from exchange.record_text import printable, quantity_text, time_text
from exchange.records.codec import decimal_text
from exchange.records.trading.entities import Units
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.trade_tape import (
    CancelReason,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderExpired,
    OrderReduced,
    OrderReplaced,
    OrderReport,
    OrderRestricted,
    OrderRetreated,
    Trade,
    TradeAmended,
)
from exchange.records.trading.user_stream import Fill, FillAmended
from ordinal.history.reporting.merged_tape import TapeEvent
from ordinal.history.reporting.rows import TradeRow, build_trade_row

SELF_TRADES_SHOWN = 100
"""The maximum number of self-trades that are printed. `--json` lists all."""

_MEMBER_CANCELS = (CancelReason.REQUESTED, CancelReason.MASS_CANCEL)
_IMMEDIATE = (TimeInForce.IMMEDIATE_OR_CANCEL, TimeInForce.FILL_OR_KILL)


class OrderToTradeRatio(msgspec.Struct, frozen=True):
    """A participant's activity in one instrument. The positions are those of its first and last counted tape record.

    An instrument has a separate row for each partition, tick size and lot size that it had.

    `transactions` counts the orders with at least one fill. Volumes and ratios are decimal text. A ratio is orders
    divided by transactions, minus 1, rounded to two decimals; it is None if there is no transaction.
    """

    participant: str
    symbol: str
    orders: int
    transactions: int
    count_ratio: str | None
    order_volume: str
    traded_volume: str
    volume_ratio: str | None
    partition: str
    first_position: int
    last_position: int


class Findings(msgspec.Struct, frozen=True):
    """The self-trades in merge order, and the ratios by participant and symbol."""

    self_trades: list[TradeRow]
    order_to_trade_ratios: list[OrderToTradeRatio]


def analyze_events(events: Iterable[TapeEvent]) -> Findings:
    """Find the self-trades and compute the ratios. Memory grows with the live orders and the self-trades."""
    self_trades = []
    activities: dict[tuple[str, str, str, Units], _Activity] = {}
    for event in events:
        record = event.record
        reports: Sequence[OrderReport] = ()
        if isinstance(record, Trade | TradeAmended):
            reports = split_trade(record) if isinstance(record, Trade) else split_amendment(record)
            if record.maker.participant == record.taker.participant:
                self_trades.append(build_trade_row(event, record))
        elif isinstance(
            record,
            OrderAccepted
            | OrderReplaced
            | OrderReduced
            | OrderCapped
            | OrderRestricted
            | OrderRetreated
            | OrderCanceled
            | OrderExpired,
        ):
            reports = (record,)
        for report in reports:
            key = report.participant, report.attributes.symbol, event.partition, report.units
            if key not in activities:
                activities[key] = _Activity(event.partition, report.units)
            activities[key].apply(event.position, report)
    ratios = [
        activity.summarize(participant, symbol)
        for (participant, symbol, _, _), activity in activities.items()
        if activity.last_position
    ]
    return Findings(self_trades, sorted(ratios, key=lambda ratio: (ratio.participant, ratio.symbol)))


@dataclass(slots=True)
class _LiveOrder:
    leaves_qty: int
    has_traded: bool = False


class _Activity:
    """Counts one participant's orders and transactions in one instrument. Volumes are in lots."""

    def __init__(self, partition: str, units: Units) -> None:
        self._partition = partition
        self._units = units
        self._live: dict[int, _LiveOrder] = {}
        self._orders = self._order_volume = self._transactions = self._traded_volume = 0
        self._first_position = self.last_position = 0
        self._first_trade: tuple[int, int] | None = None

    def apply(self, position: int, report: OrderReport) -> None:
        order = self._live.pop(report.order_position, None) or _LiveOrder(report.leaves_qty)
        if isinstance(report, Fill):
            if not order.has_traded:
                self._transactions += 1
            self._traded_volume += report.last_qty
            order.has_traded = True
            self._first_trade = self._first_trade or (report.cause, report.trade_number)
            self._count(position, 0, 0)
        elif isinstance(report, FillAmended):
            # Adjust the totals only if the amended trade is in the analyzed range, and so was counted.
            if self._first_trade and (report.trade_cause, report.trade_number) >= self._first_trade:
                self._traded_volume -= report.old_quantity - report.quantity
                if not report.cum_qty:
                    self._transactions -= 1
                    order.has_traded = False
                self._count(position, 0, 0)
        elif isinstance(report, OrderAccepted):
            self._count(position, 1, report.leaves_qty)
        elif isinstance(report, OrderReplaced):  # a cancel and a new order
            self._count(position, 2, order.leaves_qty + report.leaves_qty)
        elif isinstance(report, OrderCanceled) and (
            report.reason in _MEMBER_CANCELS or report.attributes.time_in_force in _IMMEDIATE
        ):
            self._count(position, 1, report.attributes.quantity - report.cum_qty)
        if report.leaves_qty:
            order.leaves_qty = report.leaves_qty
            self._live[report.order_position] = order

    def summarize(self, participant: str, symbol: str) -> OrderToTradeRatio:
        return OrderToTradeRatio(
            participant=participant,
            symbol=symbol,
            orders=self._orders,
            transactions=self._transactions,
            count_ratio=_format_ratio(self._orders, self._transactions),
            order_volume=quantity_text(self._order_volume, self._units),
            traded_volume=quantity_text(self._traded_volume, self._units),
            volume_ratio=_format_ratio(self._order_volume, self._traded_volume),
            partition=self._partition,
            first_position=self._first_position,
            last_position=self.last_position,
        )

    def _count(self, position: int, orders: int, volume: int) -> None:
        self._orders += orders
        self._order_volume += volume
        self._first_position, self.last_position = self._first_position or position, position


def _format_ratio(ordered: int, traded: int) -> str | None:
    return decimal_text(round(Fraction(100 * (ordered - traded), traded)), 2).decode() if traded else None


def print_findings(findings: Findings, console: Console) -> None:
    """Print the self-trades, one line for each side, and the ratios."""
    count = len(findings.self_trades)
    amendments = sum(trade.event != "TRADE" for trade in findings.self_trades)
    amended = f", and {amendments} busts or corrections" if amendments else ""
    suffix = f" (showing the first {SELF_TRADES_SHOWN}; --json lists all)" if count > SELF_TRADES_SHOWN else ""
    console.print(Text(f"Self-trades: {count - amendments}{amended}{suffix}", "bold"))
    for trade in findings.self_trades[:SELF_TRADES_SHOWN]:
        lines = (
            f"{trade.buy_participant}  {trade.quantity} {trade.symbol} at {trade.price}  "
            f"{time_text(trade.transact_time)}  {trade.partition} position {trade.position}"
            + ("" if trade.event == "TRADE" else f"  {trade.event} of {trade.trade_id}"),
            f"  buy   order {trade.buy_order_id}  session {trade.buy_session}  account {trade.buy_account or '-'}",
            f"  sell  order {trade.sell_order_id}  session {trade.sell_session}  account {trade.sell_account or '-'}",
        )
        console.print(Text("\n".join(map(printable, lines))), soft_wrap=True)
    console.print(Text(f"\nOrder-to-trade ratios: {len(findings.order_to_trade_ratios)}", "bold"))
    table = Table(box=None, pad_edge=False)
    for heading in ("participant", "symbol"):
        table.add_column(heading, overflow="fold")
    for heading in ("orders", "orders\ntraded", "count\nratio", "order\nvolume", "traded\nvolume", "volume\nratio"):
        table.add_column(heading, justify="right", overflow="fold")
    table.add_column("positions", overflow="fold")
    for it in findings.order_to_trade_ratios:
        cells = (
            it.participant,
            it.symbol,
            it.orders,
            it.transactions,
            it.count_ratio or "-",
            it.order_volume,
            it.traded_volume,
            it.volume_ratio or "-",
            f"{it.partition} {it.first_position}..{it.last_position}",
        )
        table.add_row(*(Text(printable(str(cell))) for cell in cells))
    if table.row_count:
        console.print(table)
