"""The reference matcher's participant limits and credit checks, for amounts that need no rounding."""

from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Any

from ordinal.exchange.records.trading.credit import BudgetInstruction, GrantBudget
from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.oracle_books import (
    ANY_TEXT,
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
    """Recomputes open orders and unused budgets from all grants, returns, fills and live orders."""

    def __init__(self) -> None:
        super().__init__()
        self.limits: dict[str, Any] = {}
        """The latest settings of each participant."""
        self.credit_checked: set[str] = set()
        self.received: dict[tuple[str, str], Fraction] = {}
        """What each participant was granted of each asset, less what it returned."""
        self.scales: dict[str, int] = {}
        self.shortfall = Fraction(), Fraction(), ""
        """The required and available amounts and the asset of the last credit reject."""

    def on_instruction(self, instruction: BudgetInstruction) -> None:
        """Apply a record of the `credit` stream."""
        key = instruction.account, instruction.asset
        if isinstance(instruction, GrantBudget):
            self.scales[instruction.asset] = instruction.scale
            change = int(instruction.amount)
        else:
            unused = int(self.unused(*key) * 10 ** self.scales.get(instruction.asset, 0))
            kept = max(0, unused - int(instruction.amount))
            change = kept - unused - (kept // 2 if instruction.share else 0)
        self.received[key] = self.received.get(key, 0) + Fraction(change, 10 ** self.scales.get(instruction.asset, 0))

    def unused(self, participant: str, asset: str) -> Fraction:
        """Return the part of a budget that is neither spent nor reserved."""
        reserved = [(order, self.credit_price(order), order.leaves) for order in self.orders if order.leaves]
        return self.received.get((participant, asset), 0) - sum(
            cost(order, price, lots)
            for order, price, lots in self.all_fills + reserved
            if order.participant == participant and self.spent_asset(order) == asset
        )

    def spent_asset(self, order: SlowOrder) -> str:
        options = self.instruments[order.symbol].options
        return (options.quote or "USD") if order.side == BUY else (options.base or order.symbol)

    def credit_price(self, order: SlowOrder) -> int | None:
        """Return the price at which an order is checked, or None if it has no bound."""
        if order.limit is not None:
            return order.limit
        if order.order_type == STOP:
            return order.stop_bound
        return None if self.waits(order) else self.price_bound(order)

    def price_bound(self, order: SlowOrder) -> int | None:
        """Return the worst price at which an order without a limit price may trade."""
        instrument, makers, bounds = self.instruments[order.symbol], self.opposite(order), []
        if order.terms.stop_price:
            return order.stop_bound
        if instrument.options.protection_ticks and makers:
            bounds.append(max(1, makers[0].price - sign(order.side) * instrument.options.protection_ticks))
        if order.participant in self.credit_checked and instrument.band:
            bounds.append(instrument.band[-1 if order.side == BUY else 0])
        return max(bounds, key=lambda bound: sign(order.side) * bound, default=None)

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
        if price and value(order.units, price, order.quantity) * 10**decimals < mantissa:
            yield RejectReason.NOTIONAL_TOO_SMALL

    def validate_limits(self, order: SlowOrder, replaced: SlowOrder | None = None) -> Iterator[RejectReason]:
        """Check a new order, or the state that a replace would give to the order `replaced`."""
        limits, instrument = self.limits.get(order.participant), self.instruments[order.symbol]
        if limits and limits.max_notional is not None:
            makers = self.opposite(order)
            price = order.price or order.terms.stop_price or (makers and makers[0].limit) or instrument.reference_price
            if makers and order.side != BUY:
                price = max(price, makers[0].limit)
            mantissa, decimals = limits.max_value
            if value(order.units, price or 0, order.quantity) * 10**decimals > mantissa:
                yield RejectReason.NOTIONAL_TOO_LARGE
        if limits and limits.max_open_orders is not None and replaced is None:
            is_immediate = order.order_type == MARKET or order.time_in_force in (IMMEDIATE_OR_CANCEL, FILL_OR_KILL)
            live = [each for each in self.orders if each.participant == order.participant and each.leaves]
            if (self.waits(order) or not is_immediate) and len(live) >= limits.max_open_orders:
                yield RejectReason.TOO_MANY_OPEN_ORDERS

    def validate_credit(self, order: SlowOrder, replaced: SlowOrder | None = None) -> Iterator[RejectReason]:
        if order.participant in self.credit_checked and order.leaves > 0:
            if self.credit_price(order) is None:
                yield RejectReason.PRICE_BOUND_REQUIRED
            available = self.unused(order.participant, self.spent_asset(order))
            if replaced is not None:
                available += cost(replaced, self.credit_price(replaced), replaced.leaves)
            required = cost(order, self.credit_price(order), order.leaves)
            if required > available:
                self.shortfall = required, available, self.spent_asset(order)
                yield RejectReason.INSUFFICIENT_CREDIT

    def describe_shortfall(self) -> str:
        *amounts, asset = self.shortfall
        if asset not in self.scales:
            return ANY_TEXT
        scale = self.scales[asset]
        required, available = (f"{Decimal(f'{int(amount * 10**scale)}e-{scale}'):f} {asset}" for amount in amounts)
        return f"required {required}, available {available}"


def value(units: Units, price: int, lots: int) -> Fraction:
    return Fraction(price * units[0] * lots * units[2], 10 ** (units[1] + units[3]))


def cost(order: SlowOrder, price: int, lots: int) -> Fraction:
    """Return the amount that an order spends on a fill."""
    return value(order.units, price, lots) if order.side == BUY else value((1, 0, *order.units[2:]), 1, lots)
