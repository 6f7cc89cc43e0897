"""Invariants that hold after every record: order state is rebuilt from the tape and compared with the book."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from exchange.records.trading.trade_tape import (
    CancelRejected,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderReplaced,
    OrderRestated,
    ReplaceRejected,
    StatusReport,
    Trade,
    TradeHalf,
)
from exchange.symbol_partition.matching.matcher import Matcher

ATTRIBUTES = ("account", "side", "order_type", "time_in_force", "quantity", "price")
FILLED, CANCELED, EXPIRED = 2, 4, 12


@dataclass
class ReportedOrder:
    """An order's state according to its reports so far."""

    symbol: str
    attributes: tuple[Any, ...]
    traded: int = 0
    notional: int = 0
    terminal_status: int | None = None
    cancel_id: str | None = None

    @property
    def quantity(self) -> int:
        return int(self.attributes[5])

    @property
    def leaves(self) -> int:
        return self.quantity - self.traded if self.terminal_status is None else 0

    @property
    def state(self) -> int:
        return self.terminal_status if self.terminal_status is not None else int(self.traded > 0)


class ReportChecker:
    """Checks each order's lifecycle: accepted, then fills and replaces, one terminal report, then only status."""

    def __init__(self) -> None:
        self.orders: dict[int, ReportedOrder] = {}

    def apply(self, tape: Sequence[Any]) -> None:
        """Apply the reports of one cause. Raises AssertionError at the first invalid transition."""
        ordinal = 0
        for record in tape:
            assert record.ordinal == ordinal, "each report has an ordinal of its own, without gaps"
            ordinal += 2 if isinstance(record, Trade) else 1
            match record:
                case OrderAccepted():
                    assert record.order_position == record.cause not in self.orders
                    assert record.attributes.quantity > 0
                    self.orders[record.order_position] = ReportedOrder(record.attributes.symbol, attributes_of(record))
                case Trade():
                    self.apply_trade(record)
                case OrderReplaced():
                    self.apply_replace(record)
                case OrderCanceled() | OrderExpired():
                    self.apply_terminal(record)
                case OrderRestated():
                    reported = self.live(record)
                    assert attributes_of(record) == reported.attributes
                    assert (record.cum_qty, int(record.notional)) == (reported.traded, reported.notional)
                    assert record.leaves_qty == reported.leaves
                case StatusReport():
                    reported = self.orders[record.order_position]
                    assert attributes_of(record) in (
                        reported.attributes,
                        (reported.cancel_id, *reported.attributes[1:]),
                    )
                    assert (record.cum_qty, int(record.notional)) == (reported.traded, reported.notional)
                    assert (record.leaves_qty, record.ord_status) == (reported.leaves, reported.state)
                case MassCanceled() | MassStatusReported():
                    assert record is tape[-1]
                    assert record.orders == len(tape) - 1
                case CancelRejected() | ReplaceRejected():
                    # A rejected request has no other effect.
                    assert len(tape) == 1
                    if record.order_position is not None:
                        assert record.ord_status == self.orders[record.order_position].state

    def apply_trade(self, trade: Trade) -> None:
        """Check that both halves agree with earlier reports and trade the same quantity at the maker's price."""
        assert trade.quantity > 0
        assert (trade.maker.attributes.side == 1) != (trade.taker.attributes.side == 1)
        assert trade.price == trade.maker.attributes.price
        if trade.taker.attributes.price is not None:
            assert (
                (trade.price <= trade.taker.attributes.price)
                if trade.taker.attributes.side == 1
                else (trade.price >= trade.taker.attributes.price)
            )
        for half in (trade.maker, trade.taker):
            reported = self.live(half)
            assert reported.symbol == trade.symbol
            reported.traded += trade.quantity
            reported.notional += trade.price * trade.quantity
            assert attributes_of(half) == reported.attributes
            assert (half.cum_qty, int(half.notional)) == (reported.traded, reported.notional)
            assert half.leaves_qty == half.attributes.quantity - half.cum_qty >= 0
            if not half.leaves_qty:
                reported.terminal_status = FILLED

    def apply_replace(self, record: OrderReplaced) -> None:
        """Apply a replace, the only report that changes ClOrdID and attributes. Fills must be preserved."""
        reported = self.live(record)
        assert record.orig_cl_ord_id == reported.attributes[0] != record.cl_ord_id
        assert record.attributes.account == reported.attributes[1]
        assert (record.cum_qty, int(record.notional)) == (reported.traded, reported.notional)
        assert record.attributes.quantity == record.cum_qty + record.leaves_qty > 0
        reported.attributes = attributes_of(record)
        if not record.leaves_qty:
            reported.terminal_status = FILLED

    def apply_terminal(self, record: OrderCanceled | OrderExpired) -> None:
        """Check that a canceled or expired order had open quantity and reports its fills correctly."""
        reported = self.live(record)
        assert record.leaves_qty == 0
        assert attributes_of(record) == reported.attributes
        assert (record.cum_qty, int(record.notional)) == (reported.traded, reported.notional)
        assert record.cum_qty < record.attributes.quantity
        if isinstance(record, OrderCanceled) and record.requester is not None:
            reported.cancel_id = record.requester.cl_ord_id
        reported.terminal_status = CANCELED if isinstance(record, OrderCanceled) else EXPIRED

    def live(self, record: OrderReplaced | OrderCanceled | OrderExpired | OrderRestated | TradeHalf) -> ReportedOrder:
        """Return the order that a report refers to, which must be live."""
        reported = self.orders[record.order_position]
        assert reported.terminal_status is None, "only status reports may follow a terminal report"
        return reported


def attributes_of(record: Any) -> tuple[Any, ...]:
    """Return the order attributes in a report, ClOrdID first."""
    return record.cl_ord_id, *(getattr(record.attributes, name) for name in ATTRIBUTES)


def check_book(matcher: Matcher, reports: ReportChecker) -> None:
    """Check that the book holds exactly the live orders, has correct level totals, and is not locked or crossed."""
    resting = {}
    for symbol, instrument in matcher.instruments.items():
        for side in (instrument.book.bids, instrument.book.asks):
            prices = []
            for level in side.levels():
                prices.append(side.sign * level.price)
                orders = [order for order in side.orders() if order.price == level.price]
                assert level.lots == sum(order.leaves for order in orders) > 0
            assert prices == sorted(set(prices), reverse=True)
            for order in side.orders():
                assert order.leaves > 0
                resting[order.position] = (symbol, attributes_of(order), order.leaves, order.notional, order.price)
        bid, ask = instrument.book.bids.best(), instrument.book.asks.best()
        assert bid is None or ask is None or bid < ask
    assert resting == {
        position: (reported.symbol, reported.attributes, reported.leaves, reported.notional, reported.attributes[6])
        for position, reported in reports.orders.items()
        if reported.terminal_status is None
    }
