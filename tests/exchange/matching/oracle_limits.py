"""The reference matcher's positions, its price bounds, and the limits of instruments and participants."""

from collections import defaultdict
from collections.abc import Iterator
from fractions import Fraction
from typing import Any

from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.moved_orders import PositionsMoved
from ordinal.exchange.records.trading.order_entry import SelfTradeMode
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.exchange.records.trading.trade_tape import Trade
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    BUY,
    FILL_OR_KILL,
    IMMEDIATE_OR_CANCEL,
    MARKET,
    STOP,
    STOP_LIMIT,
    Place,
    SlowBooks,
    SlowOrder,
    book_of,
    sign,
)

EXACT = 10**36


class SlowLimits(SlowBooks):
    """Adds the limits to the books."""

    def __init__(self) -> None:
        super().__init__()
        self.limits: dict[str, Any] = {}
        """The latest settings of each participant."""
        self.positions: defaultdict[tuple[str, str], dict[str, Fraction]] = defaultdict(dict)
        """By symbol and participant, the quantity bought less that sold in each partition. This one has no name."""

    def position_in(self, symbol: str, participant: str) -> Fraction:
        return sum(self.positions[symbol, participant].values(), Fraction())

    def add_to_position(self, order: SlowOrder, lots: int) -> None:
        parts = self.positions[order.symbol, order.participant]
        parts[""] = parts.get("", 0) - sign(order.side) * quantity_of(order.units, lots)

    def on_moved_positions(self, record: PositionsMoved) -> None:
        for participant in record.quantities.keys() & self.used.keys():
            self.positions[record.symbol, participant][record.source] = Fraction(
                int(record.quantities[participant]), EXACT
            )

    def fill(self, maker: SlowOrder, taker: SlowOrder, price: int, lots: int, is_auction: bool = False) -> Trade:
        for order in (maker, taker):
            self.add_to_position(order, lots)
        return super().fill(maker, taker, price, lots, is_auction)

    def open_orders(self, participant: str) -> list[SlowOrder]:
        """Return a participant's accepted orders that have yet to trade or end, except an incoming one, by OrderID."""
        own = [order for order in self.orders if order.participant == participant and order.leaves]
        return [order for order in own if order.place not in (Place.INCOMING, Place.PARKED)]

    def protect(self, order: SlowOrder, price: int) -> int | None:
        """Return the bound that price protection sets for an order that starts at a price."""
        instrument = self.instruments[order.symbol]
        if not (protection := instrument.options.protection_ticks):
            return None
        bound = max(1, price - sign(order.side) * protection)
        return min(bound, instrument.max_price or bound)

    def price_bound(self, order: SlowOrder) -> int | None:
        """Return the worst price at which an order without a limit price may trade."""
        makers = self.opposite(order)
        if order.terms.stop_price:
            return order.stop_bound
        return self.protect(order, makers[0].price) if makers else None

    def waits(self, order: SlowOrder) -> bool:
        """Return whether an order is not matched on entry."""
        is_continuous = self.instruments[order.symbol].phase == TradingPhase.CONTINUOUS
        return order.order_type in (STOP, STOP_LIMIT) or order.time_in_force == AT_THE_CLOSE or not is_continuous

    def validate_minimum(self, order: SlowOrder, added_lots: int) -> Iterator[RejectReason]:
        instrument = self.instruments[order.symbol]
        if instrument.max_price and largest_peak(order) == order.quantity and not self.reach(order, added_lots):
            return
        best = [maker.price for maker in self.opposite(order)[:1] if not self.waits(order)]
        prices = [order.price or (order.terms.stop_price if order.order_type == STOP else None)]
        if order.side == BUY or not prices[0]:
            prices += best
        price = min(filter(None, prices), default=instrument.reference_price)
        mantissa, decimals = instrument.options.min_value or (0, 0)
        if price and value(order.units, price, largest_peak(order)) * 10**decimals < mantissa:
            yield RejectReason.NOTIONAL_TOO_SMALL

    def prevention_of(self, order: SlowOrder) -> SelfTradeMode | None:
        name = self.limits[order.participant].self_trade_prevention
        if name is None and order.terms.self_trade_id is not None:
            name = "cancel_newest"
        return order.terms.self_trade_mode or (SelfTradeMode[name.upper()] if name else None)

    def is_own(self, taker: SlowOrder, maker: SlowOrder) -> bool:
        ignores_ids = self.limits[taker.participant].self_trade_prevention is not None
        has_same_id = ignores_ids or taker.terms.self_trade_id in (None, maker.terms.self_trade_id)
        return maker.participant == taker.participant and has_same_id

    def validate_limits(self, order: SlowOrder, is_new: bool) -> Iterator[RejectReason]:
        """Check a new order, one that has waited for funds, or the state that a replace would give to an order."""
        limits, instrument = self.limits.get(order.participant), self.instruments[order.symbol]
        if limits and limits.max_notional is not None:
            makers = self.opposite(order)
            price = order.price or order.terms.stop_price or (makers and makers[0].limit) or instrument.reference_price
            if makers and order.side != BUY:
                price = max(price, makers[0].limit)
            mantissa, decimals = limits.max_value
            if value(order.units, price or 0, order.quantity) * 10**decimals > mantissa:
                yield RejectReason.NOTIONAL_TOO_LARGE
        if limits and limits.max_open_orders is not None and is_new:
            is_immediate = order.order_type == MARKET or order.time_in_force in (IMMEDIATE_OR_CANCEL, FILL_OR_KILL)
            live = [each for each in self.orders if each.participant == order.participant and each.leaves]
            if (self.waits(order) or not is_immediate) and len(live) >= limits.max_open_orders:
                yield RejectReason.TOO_MANY_OPEN_ORDERS

    def validate_max_price(self, order: SlowOrder) -> Iterator[RejectReason]:
        highest = self.instruments[order.symbol].max_price
        if highest and max(order.price or 0, order.terms.stop_price) > highest:
            yield RejectReason.PRICE_ABOVE_MAXIMUM

    def validate_position(self, order: SlowOrder, added_lots: int) -> Iterator[RejectReason]:
        """Check that the position stays within its limit if all open orders on this side fill, and `added_lots` too."""
        limit = self.instruments[order.symbol].options.max_position
        if limit is not None and added_lots > 0 and self.reach(order, added_lots) > Fraction(limit):
            yield RejectReason.POSITION_LIMIT

    def reach(self, order: SlowOrder, added_lots: int) -> Fraction:
        """Return the position, in the direction of an order, if all open orders on its side and `added_lots` filled."""
        lots = sum(it.leaves for it in self.open_orders(order.participant) if book_of(it) == book_of(order))
        position = -sign(order.side) * self.position_in(order.symbol, order.participant)
        return position + quantity_of(order.units, lots + added_lots)


def quantity_of(units: Units, lots: int) -> Fraction:
    return Fraction(lots * units[2], 10 ** units[3])


def value(units: Units, price: int, lots: int) -> Fraction:
    return Fraction(price * units[0] * lots * units[2], 10 ** (units[1] + units[3]))


def largest_peak(order: SlowOrder) -> int:
    return min(order.quantity, order.terms.max_floor or order.quantity)
