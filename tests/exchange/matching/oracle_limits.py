"""The reference matcher's price bounds, and the limits of instruments and participants."""

from collections.abc import Iterator
from fractions import Fraction
from typing import Any

from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.order_entry import SelfTradeMode
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.oracle_books import (
    AT_THE_CLOSE,
    BUY,
    FILL_OR_KILL,
    IMMEDIATE_OR_CANCEL,
    MARKET,
    STOP,
    STOP_LIMIT,
    SlowBooks,
    SlowOrder,
    sign,
)


class SlowLimits(SlowBooks):
    """Adds the limits to the books."""

    def __init__(self) -> None:
        super().__init__()
        self.limits: dict[str, Any] = {}
        """The latest settings of each participant."""

    def price_bound(self, order: SlowOrder) -> int | None:
        """Return the worst price at which an order without a limit price may trade."""
        protection, makers = self.instruments[order.symbol].options.protection_ticks, self.opposite(order)
        if order.terms.stop_price:
            return order.stop_bound
        return max(1, makers[0].price - sign(order.side) * protection) if protection and makers else None

    def waits(self, order: SlowOrder) -> bool:
        """Return whether an order is not matched on entry."""
        is_continuous = self.instruments[order.symbol].phase == TradingPhase.CONTINUOUS
        return order.order_type in (STOP, STOP_LIMIT) or order.time_in_force == AT_THE_CLOSE or not is_continuous

    def validate_minimum(self, order: SlowOrder) -> Iterator[RejectReason]:
        instrument = self.instruments[order.symbol]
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


def value(units: Units, price: int, lots: int) -> Fraction:
    return Fraction(price * units[0] * lots * units[2], 10 ** (units[1] + units[3]))


def largest_peak(order: SlowOrder) -> int:
    return min(order.quantity, order.terms.max_floor or order.quantity)
