"""Rebuilds the state of each order from the tape, and compares it with the book."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from exchange.matching.matcher import Matcher
from exchange.records.trading.order_entry import OrderType, TimeInForce
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.trade_tape import (
    AuctionIndicated,
    CancelReason,
    CancelRejected,
    InstrumentStateChanged,
    ListingChanged,
    MassCanceled,
    MassStatusReported,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderChange,
    OrderDisplayed,
    OrderExpired,
    OrderListed,
    OrderReduced,
    OrderReplaced,
    OrderReport,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderTriggered,
    ReplaceRejected,
    StatusReport,
    Trade,
    TradeAmended,
    TradeHalf,
)

ATTRIBUTES = ("account", "side", "order_type", "time_in_force", "quantity", "price", "options")
FILLED, CANCELED, PENDING_NEW, EXPIRED = 2, 4, 10, 12
TRIGGERED_TYPES = {OrderType.STOP: OrderType.MARKET, OrderType.STOP_LIMIT: OrderType.LIMIT}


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
        self.phases: dict[str, TradingPhase] = {}

    def apply(self, tape: Sequence[Any]) -> None:
        """Apply the reports of one cause. Raises AssertionError at the first invalid transition."""
        ordinal = 0
        for record in tape:
            if not isinstance(record, OrderDisplayed | AuctionIndicated):
                assert record.ordinal == ordinal, "each report has an ordinal of its own, without gaps"
                ordinal += 2 if isinstance(record, Trade | TradeAmended) else 1
            match record:
                case InstrumentStateChanged() | ListingChanged():
                    self.phases[record.symbol] = record.phase
                case OrderDisplayed():
                    assert record.symbol == self.live(record).symbol
                    self.check_display(record, (record.price, record.quantity))
                case OrderTriggered() | OrderReduced() | OrderCapped() | OrderRestricted():
                    self.apply_restatement(record)
                case TradeAmended():
                    self.apply_amendment(record)
                case OrderAccepted():
                    assert record.cause >= record.order_position not in self.orders
                    assert record.attributes.quantity > 0
                    self.orders[record.order_position] = ReportedOrder(record.attributes.symbol, attributes_of(record))
                case Trade():
                    self.apply_trade(record)
                case OrderReplaced():
                    self.apply_replace(record)
                case OrderCanceled() | OrderExpired():
                    self.apply_terminal(record)
                case OrderRetreated():
                    self.apply_retreat(record)
                case OrderRestated():
                    reported = self.live(record)
                    assert attributes_of(record) == reported.attributes
                    assert (record.cum_qty, int(record.notional)) == (reported.traded, reported.notional)
                    assert record.leaves_qty == reported.leaves
                case StatusReport() if record.ord_status == PENDING_NEW:
                    assert record.order_position not in self.orders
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
                    assert record.orders == sum(map(is_mass_report, tape))
                case CancelRejected() | ReplaceRejected():
                    if record.order_position is not None and record.ord_status != PENDING_NEW:
                        assert record.ord_status == self.orders[record.order_position].state
            if isinstance(record, OrderChange):
                self.check_display(record, record.display)
            elif isinstance(record, Trade):
                self.check_display(record.maker, record.maker_display)
                self.check_display(record.taker, record.taker_display)
        assert not tape or getattr(tape[-1], "ends_event", True), "no event outlasts its cause"
        self.check_minimums(tape)

    def check_minimums(self, tape: Sequence[Any]) -> None:
        """Check that an order with FOK or MinQty trades enough or nothing."""
        for record in tape:
            if isinstance(record, OrderCanceled) and record.cum_qty:
                order = record.attributes
                assert order.time_in_force != TimeInForce.FILL_OR_KILL
                assert record.cum_qty >= min(order.quantity, order.options.min_qty if order.options else 0)

    def check_display(self, record: OrderChange | OrderDisplayed | TradeHalf, display: tuple[int, int] | None) -> None:
        """Check that neither hidden quantity nor an untriggered stop is displayed."""
        if display is None:
            return
        reported, (displayed_price, quantity) = self.live(record), display
        _, _, _, order_type, _, _, price, options = reported.attributes
        assert order_type not in TRIGGERED_TYPES
        assert displayed_price == price or (price is None and not self.is_continuous(reported.symbol))
        assert 0 < quantity <= min(reported.leaves, (options and options.max_floor) or reported.leaves)

    def apply_restatement(self, record: OrderTriggered | OrderReduced | OrderCapped | OrderRestricted) -> None:
        """Apply a trigger, which changes only the order type, or a decrement, which lowers only the quantity."""
        reported = self.live(record)
        expected = list(reported.attributes)
        if isinstance(record, OrderTriggered):
            assert self.is_continuous(reported.symbol) or self.phases[reported.symbol].is_auction
            expected[3] = TRIGGERED_TYPES[expected[3]]
        else:
            assert reported.traded < record.attributes.quantity < reported.quantity
            expected[5] = record.attributes.quantity
        reported.attributes = attributes_of(record)
        assert reported.attributes == tuple(expected)
        assert (record.cum_qty, record.leaves_qty) == (reported.traded, reported.leaves)

    def apply_retreat(self, record: OrderRetreated) -> None:
        """Check that an order changes only its quantity and its limit, and gains no risk by either."""
        reported, new = self.live(record), record.attributes
        *identity, quantity, price, options = reported.attributes
        assert reported.attributes != attributes_of(record) == (*identity, new.quantity, new.price, options)
        assert reported.traded < new.quantity <= quantity
        assert new.price == price or (new.price < price) == (new.side == 1)
        reported.attributes = attributes_of(record)
        assert (record.cum_qty, record.leaves_qty) == (reported.traded, reported.leaves)

    def apply_amendment(self, record: TradeAmended) -> None:
        """Check that a bust or correction changes the fills of both orders, and revives neither."""
        assert 0 <= record.quantity <= record.old_quantity
        for half, status in ((record.maker, record.maker_status), (record.taker, record.taker_status)):
            reported = self.orders[half.order_position]
            leaves = reported.leaves
            reported.traded += record.quantity - record.old_quantity
            reported.notional += record.price * record.quantity - record.old_price * record.old_quantity
            reported.attributes = attributes_of(half)
            if reported.terminal_status == FILLED and record.quantity < record.old_quantity:
                reported.terminal_status = CANCELED
            assert (half.cum_qty, int(half.notional)) == (reported.traded, reported.notional)
            assert half.leaves_qty == reported.leaves == leaves
            if reported.terminal_status is not None and status == CANCELED:  # also an order that was forgotten
                reported.terminal_status = CANCELED
            assert status == reported.state

    def is_continuous(self, symbol: str) -> bool:
        return self.phases.get(symbol, TradingPhase.CONTINUOUS) is TradingPhase.CONTINUOUS

    def apply_trade(self, trade: Trade) -> None:
        """Check that both halves agree with earlier reports and trade the same quantity within their limits."""
        maker, taker = trade.maker.attributes, trade.taker.attributes
        assert trade.quantity > 0
        assert (maker.side == 1) != (taker.side == 1)
        assert self.is_continuous(trade.symbol) != trade.is_auction
        if trade.is_auction:
            assert maker.side == 1
        else:
            assert trade.price == maker.price
            assert not (taker.options and taker.options.post_only)
            if taker.options and taker.options.self_trade_mode and trade.maker.participant == trade.taker.participant:
                assert taker.options.self_trade_id not in (None, maker.options and maker.options.self_trade_id)
        for half in (trade.maker, trade.taker):
            order = half.attributes
            assert order.order_type not in TRIGGERED_TYPES
            assert not (order.options and 0 < order.options.expire_time <= trade.transact_time)
            if order.price is not None:
                assert trade.price <= order.price if order.side == 1 else trade.price >= order.price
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

    def live(self, record: OrderReport | OrderDisplayed | TradeHalf) -> ReportedOrder:
        """Return the order that a report refers to, which must be live."""
        reported = self.orders[record.order_position]
        assert reported.terminal_status is None, "only status reports may follow a terminal report"
        return reported


def is_mass_report(record: Any) -> bool:
    return isinstance(record, OrderListed) or getattr(record, "reason", None) is CancelReason.MASS_CANCEL


def attributes_of(record: Any) -> tuple[Any, ...]:
    """Return the order attributes in a report, ClOrdID first."""
    return record.cl_ord_id, *(getattr(record.attributes, name) for name in ATTRIBUTES)


def check_book(matcher: Matcher, reports: ReportChecker) -> None:
    """Check the matcher's invariants, and that its live orders and phases are those of the reports."""
    assert matcher.find_violation() is None
    live = {}
    for symbol, instrument in matcher.instruments.items():
        assert reports.is_continuous(symbol) == (instrument.phase is TradingPhase.CONTINUOUS)
        for order in set(instrument.orders()) - set(instrument.waiting.parked.orders()):
            live[order.position] = (symbol, attributes_of(order), order.leaves, order.notional)
    assert live == {
        position: (reported.symbol, reported.attributes, reported.leaves, reported.notional)
        for position, reported in reports.orders.items()
        if reported.terminal_status is None
    }
