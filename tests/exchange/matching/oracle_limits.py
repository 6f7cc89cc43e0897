"""The reference matcher's positions, its price bounds, and the limits of instruments and participants."""

from collections import Counter, defaultdict
from collections.abc import Container, Iterator
from fractions import Fraction
from typing import Any

from msgspec import structs

from exchange.records.trading.entities import Units
from exchange.records.trading.moved_orders import PositionsMoved
from exchange.records.trading.order_entry import SelfTradeMode
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CancelReason, OrderCapped, Trade
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    BUY,
    FILL_OR_KILL,
    IMMEDIATE_OR_CANCEL,
    MARKET,
    STOP,
    STOP_LIMIT,
    UNSOLICITED,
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
        if (text := instrument.options.price_protection) is None:
            return None
        protection = instrument.options.protection_ticks
        if text.endswith("%"):
            protection = max(1, int(Fraction(text[:-1]) / 100 * (instrument.max_price or price)))
        bound = max(1, price - sign(order.side) * protection)
        return min(bound, instrument.max_price or 2**63 - 1)

    def price_bound(self, order: SlowOrder) -> int | None:
        """Return the worst price at which an order without a limit price may trade."""
        if order.terms.stop_price:
            return order.stop_bound
        instrument = self.instruments[order.symbol]
        starts = [] if self.waits(order) else [maker.price for maker in self.opposite(order)[:1]]
        if (instrument.options.price_protection or "").endswith("%"):
            starts.append(instrument.reference_price or (instrument.max_price or 0) // 2)
        bounds = [self.protect(order, price) for price in starts if price]
        return max(filter(None, bounds), key=lambda bound: sign(order.side) * bound, default=None)

    def find_first_price(self, order: SlowOrder) -> int | None:
        """Return the price at which an order without a limit price trades first, if it can."""
        prices = (maker.limit for maker in self.opposite(order)[:1])
        return next((price for price in prices if order.accepts_price(price, self.price_bound(order))), None)

    def waits(self, order: SlowOrder) -> bool:
        """Return whether an order is not matched on entry."""
        is_continuous = self.instruments[order.symbol].phase == TradingPhase.CONTINUOUS
        return order.order_type in (STOP, STOP_LIMIT) or order.time_in_force == AT_THE_CLOSE or not is_continuous

    def validate_minimum(self, order: SlowOrder, added_lots: int) -> Iterator[RejectReason]:
        instrument = self.instruments[order.symbol]
        if instrument.max_price and largest_peak(order) == order.quantity and not self.reach(order, added_lots):
            return
        if self.is_too_small(order):
            yield RejectReason.NOTIONAL_TOO_SMALL

    def is_too_small(self, order: SlowOrder) -> bool:
        instrument = self.instruments[order.symbol]
        best = [maker.price for maker in self.opposite(order)[:1] if not self.waits(order)]
        prices = [order.price or (order.terms.stop_price if order.order_type == STOP else None)]
        if order.side == BUY or not prices[0]:
            prices += best
        price = min(filter(None, prices), default=instrument.reference_price)
        mantissa, decimals = instrument.options.min_value or (0, 0)
        return bool(price) and value(order.units, price, largest_peak(order)) * 10**decimals < mantissa

    def mode_of(self, participant: str) -> str | None:
        name = self.limits[participant].self_trade_prevention
        return None if name == "off" else name

    def prevention_of(self, order: SlowOrder) -> SelfTradeMode | None:
        name = self.mode_of(order.participant)
        if name is None and order.terms.self_trade_id is not None:
            name = "cancel_newest"
        return order.terms.self_trade_mode or (SelfTradeMode[name.upper()] if name else None)

    def is_own(self, taker: SlowOrder, maker: SlowOrder) -> bool:
        ignores_ids = self.mode_of(taker.participant) is not None
        has_same_id = ignores_ids or taker.terms.self_trade_id in (None, maker.terms.self_trade_id)
        return maker.participant == taker.participant and has_same_id

    def validate_limits(self, order: SlowOrder, is_counted: bool) -> Iterator[RejectReason]:
        """Check a new order, one that has waited for funds, or the state that a replace would give to an order."""
        limits = self.limits.get(order.participant)
        if limits and limits.max_notional is not None and self.is_too_large(order):
            yield RejectReason.NOTIONAL_TOO_LARGE
        if limits and limits.max_open_orders is not None and is_counted:
            is_immediate = order.order_type == MARKET or order.time_in_force in (IMMEDIATE_OR_CANCEL, FILL_OR_KILL)
            live = [each for each in self.orders if each.participant == order.participant and each.leaves]
            if (self.waits(order) or not is_immediate) and len(live) >= limits.max_open_orders:
                yield RejectReason.TOO_MANY_OPEN_ORDERS

    def exceeds(self, order: SlowOrder, price: int, lots: int) -> bool:
        """Return whether `lots` at a price are worth more than the `max_notional` of an order's participant."""
        limit = self.limits[order.participant].max_notional
        return limit is not None and value(order.units, price, lots) > Fraction(limit)

    def is_too_large(self, order: SlowOrder) -> bool:
        """Check `max_notional` for a new order, or for the state that a replace would give to an order."""
        instrument, makers = self.instruments[order.symbol], self.opposite(order)
        likely = order.price or order.terms.stop_price * (order.order_type == STOP) or (makers and makers[0].limit)
        likely = likely or instrument.reference_price or 0
        if makers and order.side != BUY:
            likely = max(likely, makers[0].limit)
        if order.side != BUY and not instrument.max_price:
            is_stop = order.order_type in (STOP, STOP_LIMIT)
            likely = max(likely, instrument.reference_price or 0, order.terms.stop_price * is_stop)
        is_live = any(it.position == order.position for it in self.open_orders(order.participant))
        sweeps = order.order_type == MARKET and not self.waits(order) and not is_live
        if (sweeps and not self.find_first_price(order)) or (order.side != BUY and not instrument.max_price):
            return self.exceeds(order, likely, order.quantity)
        if sweeps:
            worst = self.find_reach(order, self.price_bound(order))
        elif order.order_type == STOP:
            worst = self.protect(order, order.terms.stop_price)
        else:
            worst = order.limit or order.stop_bound
        cost = max(self.lot_cost(order, worst), 0 if instrument.max_price else likely)
        if not self.exceeds(order, cost, order.quantity):
            return False
        is_closing = not self.exceeds(order, cost, self.count_opening(order))
        return self.exceeds(order, likely, order.quantity) or not is_closing

    def lot_cost(self, order: SlowOrder, price: int | None) -> int:
        highest = self.instruments[order.symbol].max_price
        return (price or highest or 0) if order.side == BUY else highest - (price or 0)

    def find_reach(self, order: SlowOrder, bound: int | None) -> int | None:
        """Return the worst price at which a market order can trade now."""
        instrument, needed, prices = self.instruments[order.symbol], order.quantity, []
        if self.prevention_of(order) == SelfTradeMode.CANCEL_OLDEST:
            own = [it for it in self.open_orders(order.participant) if it.symbol == order.symbol]
            needed += sum(it.leaves for it in own if book_of(it) != book_of(order))
        for maker in self.opposite(order):
            if needed > 0 and order.accepts_price(maker.price, bound):
                needed -= maker.leaves
                prices.append(maker.price)
        band = instrument.band if instrument.options.volatility_auction_s else None
        if band and any(price not in band for price in prices):
            return bound or (None if instrument.max_price else band[-1])
        return prices[-1] if prices else None

    def count_opening(self, order: SlowOrder, claimed: int = 0, places: Container[Place] = tuple(Place)) -> int:
        """Return the lots of an order that open a position, after the open orders that are too large have closed it."""
        for other in self.open_orders(order.participant):
            if book_of(other) == book_of(order) and other.position != order.position and other.place in places:
                cost = self.lot_cost(other, other.limit or other.stop_bound)
                claimed += other.leaves * self.exceeds(other, cost, other.quantity)
        held = sign(order.side) * self.position_in(order.symbol, order.participant) // quantity_of(order.units, 1)
        return max(0, order.leaves - held + claimed) if held > claimed else order.quantity

    def cap(self, order: SlowOrder) -> list[Any]:
        """Check a stop or an at-the-close order again as it enters the book. Lower or cancel one that is too large."""
        instrument, worst = self.instruments[order.symbol], order.limit or order.stop_bound
        if not instrument.max_price and order.side != BUY:
            return []
        if not instrument.max_price and instrument.phase == TradingPhase.CONTINUOUS:
            worst = worst or self.find_reach(order, None)
        opening = self.count_opening(order, places=(Place.BOOK, Place.AUCTION_QUEUE))
        if not self.exceeds(order, self.lot_cost(order, worst), opening):
            return []
        if opening == order.quantity:
            canceled = self.mark_canceled(order, UNSOLICITED, CancelReason.NOTIONAL_TOO_LARGE)
            return [structs.replace(canceled, ends_event=True)]
        order.quantity -= opening
        return [OrderCapped(*self.report(order), ends_event=True)]

    def list_too_large(self, market_buys: list[SlowOrder], price: int) -> list[SlowOrder]:
        """Check the market buys of an auction that had no worst price."""
        too_large, claimed = [], Counter[str]()
        for order in market_buys:
            if self.instruments[order.symbol].max_price:
                continue
            if self.exceeds(order, price, self.count_opening(order, claimed[order.participant])):
                too_large.append(order)
            elif self.exceeds(order, price, order.quantity):
                claimed[order.participant] += order.leaves
        return too_large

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
