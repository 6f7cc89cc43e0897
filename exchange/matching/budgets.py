"""A credit-checked participant's budgets in one symbol partition (docs/members/rules.md, credit checks)."""

import msgspec

from ordinal.exchange.matching.instrument import TradedInstrument
from ordinal.exchange.records.ledger.amounts import charge, round_up, to_exact
from ordinal.exchange.records.trading.order_entry import Side


class Budget(msgspec.Struct, gc=False):
    """What a participant may still spend of one asset, in minor units. Resting orders need `reserved` of `amount`.

    `scale` is None until the first grant arrives. The tables hold exact amounts by symbol, and omit zeros.
    """

    asset: str
    scale: int | None = None
    amount: int = 0
    reserved: int = 0
    prepaid: dict[str, int] = {}
    """What fills were charged beyond their cost, which is less than a minor unit. The next fills use it first."""
    open_value: dict[str, int] = {}
    """The cost of the resting orders. `reserved` is the sum of what each instrument's would be charged."""


class LotCost(msgspec.Struct, frozen=True, gc=False):
    """One lot of an order in `symbol` costs the exact amount `value` of the budget's asset.

    `scale` is that of the amounts below: the asset's or, while that is unknown, one at which nothing is rounded.
    """

    budget: Budget
    symbol: str
    value: int
    scale: int

    def reservation(self, change: int = 0) -> int:
        """Return the most that the instrument's resting orders can be charged, if their cost rises by `change`."""
        cost = self.budget.open_value.get(self.symbol, 0) + change - self.budget.prepaid.get(self.symbol, 0)
        return round_up(cost, to_exact(1, self.scale))

    def reserve(self, lots: int) -> None:
        """Add resting lots, or remove them if `lots` is negative."""
        budget, change = self.budget, self.value * lots
        budget.reserved += self.reservation(change) - self.reservation()
        self._store(budget.open_value, budget.open_value.get(self.symbol, 0) + change)

    def spend(self, lots: int) -> None:
        """Charge a fill."""
        budget, reserved = self.budget, self.reservation()
        cost, prepaid = charge(self.value * lots, budget.prepaid.get(self.symbol, 0), to_exact(1, self.scale))
        self._store(budget.prepaid, prepaid)
        budget.amount -= cost
        budget.reserved += self.reservation() - reserved

    def _store(self, table: dict[str, int], exact: int) -> None:
        if exact:
            table[self.symbol] = exact
        else:
            table.pop(self.symbol, None)


class Budgets:
    """One participant's budgets. A buy spends the instrument's quote asset, and a sell its base asset."""

    __slots__ = ("by_asset",)

    def __init__(self) -> None:
        self.by_asset: dict[str, Budget] = {}

    def lot_cost(self, instrument: TradedInstrument, side: Side, price: int) -> LotCost:
        """Return the cost of one lot at `price` ticks."""
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
        asset, value, decimals = instrument.base_asset, lot_mantissa, lot_decimals
        if side is Side.BUY:
            asset, value, decimals = instrument.quote_asset, value * price * tick_mantissa, decimals + tick_decimals
        budget = self.by_asset[asset]
        scale = decimals if budget.scale is None else budget.scale
        return LotCost(budget, instrument.symbol, to_exact(value, decimals), scale)
