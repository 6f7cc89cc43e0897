"""What must hold after every record, whatever the program: followed from the tape alone, then held against the book."""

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
    OrderStatus,
    ReplaceRejected,
    Trade,
    TradeHalf,
)
from exchange.symbol_partition.matching.matcher import Matcher

TERMS = ("cl_ord_id", "account", "side", "order_type", "time_in_force", "quantity", "price")
FILLED, CANCELED, EXPIRED = 2, 4, 12


@dataclass
class Told:
    """What the reports on one order have said so far."""

    symbol: str
    terms: tuple[Any, ...]
    traded: int = 0
    notional: int = 0
    ended_as: int | None = None
    cancel_id: str | None = None

    @property
    def quantity(self) -> int:
        return int(self.terms[5])

    @property
    def leaves(self) -> int:
        return self.quantity - self.traded if self.ended_as is None else 0

    @property
    def state(self) -> int:
        return self.ended_as if self.ended_as is not None else int(self.traded > 0)


class Reports:
    """Every order's chain of reports: accepted, then fills and replacements, then one end and only status answers."""

    def __init__(self) -> None:
        self.orders: dict[int, Told] = {}

    def follow(self, tape: Sequence[Any]) -> None:
        """Take what one cause said. AssertionError at the first report that its order's chain does not allow."""
        ordinal = 0
        for record in tape:
            assert record.ordinal == ordinal, "each report has an ordinal of its own, without gaps"
            ordinal += 2 if isinstance(record, Trade) else 1
            match record:
                case OrderAccepted():
                    assert record.order_position == record.cause not in self.orders
                    assert record.quantity > 0
                    self.orders[record.order_position] = Told(record.symbol, terms_of(record))
                case Trade():
                    self.follow_trade(record)
                case OrderReplaced():
                    self.follow_replacement(record)
                case OrderCanceled() | OrderExpired():
                    self.follow_end(record)
                case OrderRestated():
                    told = self.live(record)
                    assert terms_of(record) == told.terms
                    assert (record.cumulative, int(record.notional)) == (told.traded, told.notional)
                    assert record.leaves == told.leaves
                case OrderStatus():
                    told = self.orders[record.order_position]
                    assert terms_of(record) in (told.terms, (told.cancel_id, *told.terms[1:]))
                    assert (record.cumulative, int(record.notional)) == (told.traded, told.notional)
                    assert (record.leaves, record.ord_status) == (told.leaves, told.state)
                case MassCanceled() | MassStatusReported():
                    assert record is tape[-1]
                    assert record.orders == len(tape) - 1
                case CancelRejected() | ReplaceRejected():
                    # Judged before anything else happens, and nothing else does.
                    assert len(tape) == 1
                    if record.order_position is not None:
                        assert record.ord_status == self.orders[record.order_position].state

    def follow_trade(self, trade: Trade) -> None:
        """Both halves say what the chain says, for the same quantity at the maker's price."""
        assert trade.quantity > 0
        assert (trade.maker.side == 1) != (trade.taker.side == 1)
        assert trade.price == trade.maker.price
        if trade.taker.price is not None:
            assert (trade.price <= trade.taker.price) if trade.taker.side == 1 else (trade.price >= trade.taker.price)
        for half in (trade.maker, trade.taker):
            told = self.live(half)
            assert told.symbol == trade.symbol
            told.traded += trade.quantity
            told.notional += trade.price * trade.quantity
            assert terms_of(half) == told.terms
            assert (half.cumulative, int(half.notional)) == (told.traded, told.notional)
            assert half.leaves == half.quantity - half.cumulative >= 0
            if not half.leaves:
                told.ended_as = FILLED

    def follow_replacement(self, record: OrderReplaced) -> None:
        """Ids and terms move here and nowhere else; what has traded stays."""
        told = self.live(record)
        assert record.orig_cl_ord_id == told.terms[0] != record.cl_ord_id
        assert record.account == told.terms[1]
        assert (record.cumulative, int(record.notional)) == (told.traded, told.notional)
        assert record.quantity == record.cumulative + record.leaves > 0
        told.terms = terms_of(record)
        if not record.leaves:
            told.ended_as = FILLED

    def follow_end(self, record: OrderCanceled | OrderExpired) -> None:
        """An order that ends unfilled had something left, and says what it traded."""
        told = self.live(record)
        id_of_the_order = record.order_cl_ord_id if isinstance(record, OrderCanceled) else record.cl_ord_id
        assert (id_of_the_order, *terms_of(record)[1:]) == told.terms
        assert (record.cumulative, int(record.notional)) == (told.traded, told.notional)
        assert record.cumulative < record.quantity
        told.cancel_id = record.cl_ord_id
        told.ended_as = CANCELED if isinstance(record, OrderCanceled) else EXPIRED

    def live(self, record: OrderReplaced | OrderCanceled | OrderExpired | OrderRestated | TradeHalf) -> Told:
        """The order of a report that only a live order has."""
        told = self.orders[record.order_position]
        assert told.ended_as is None, "nothing but a status follows the end of an order"
        return told


def terms_of(record: Any) -> tuple[Any, ...]:
    """The terms in a report, the order's ClOrdID first."""
    return tuple(getattr(record, name) for name in TERMS)


def check_book(matcher: Matcher, reports: Reports) -> None:
    """What rests is what the reports say lives; levels count it; no price is on both sides and none crossed."""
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
                resting[order.terms[2]] = (symbol, order.terms[3:], order.leaves, order.notional, order.price)
        bid, ask = instrument.book.bids.best(), instrument.book.asks.best()
        assert bid is None or ask is None or bid < ask
    assert resting == {
        position: (told.symbol, told.terms, told.leaves, told.notional, told.terms[6])
        for position, told in reports.orders.items()
        if told.ended_as is None
    }
