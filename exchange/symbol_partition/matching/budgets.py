"""A credit-checked participant's budgets in one symbol partition (docs/members/rules.md, credit checks)."""

import msgspec

from exchange.records.clearing.amounts import rescale
from exchange.records.trading.order_entry import Side
from exchange.symbol_partition.book.instrument import Instrument


class Budget(msgspec.Struct, gc=False):
    """What a participant may still spend of one asset, in minor units. Resting orders need `reserved` of `amount`.

    `scale` is None until the first grant arrives.
    """

    asset: str
    scale: int | None = None
    amount: int = 0
    reserved: int = 0


class LotCost(msgspec.Struct, frozen=True, gc=False):
    """One lot of an order costs exactly `value / 10**decimals` of the budget's asset."""

    budget: Budget
    value: int
    decimals: int

    @property
    def scale(self) -> int:
        """The scale of the amounts below. They are exact while the asset's scale is unknown."""
        return self.decimals if self.budget.scale is None else self.budget.scale

    def fill_amount(self, lots: int) -> int:
        """Return the amount that the ledger books for one fill."""
        return rescale(self.value * lots, self.decimals, self.scale)

    def reservation(self, lots: int) -> int:
        """Return an upper bound on the cost of `lots`, in any number of fills at this price or a lower one.

        Each fill is rounded separately. That costs no more than rounding up every lot, and at most doubles a value. The
        second bound is the lower one if a lot costs less than half a minor unit.
        """
        numerator: int = self.value * 10**self.scale
        denominator: int = 10**self.decimals
        return min(lots * _divide_up(numerator, denominator), _divide_up(2 * lots * numerator, denominator))


class Budgets:
    """One participant's budgets. A buy spends the instrument's quote asset, and a sell its base asset."""

    __slots__ = ("by_asset",)

    def __init__(self) -> None:
        self.by_asset: dict[str, Budget] = {}

    def lot_cost(self, instrument: Instrument, side: Side, price: int) -> LotCost:
        """Return the cost of one lot at `price` ticks."""
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = instrument.units
        if side is not Side.BUY:
            return LotCost(self.by_asset[instrument.base_asset], lot_mantissa, lot_decimals)
        value = price * tick_mantissa * lot_mantissa
        return LotCost(self.by_asset[instrument.quote_asset], value, tick_decimals + lot_decimals)


def _divide_up(numerator: int, denominator: int) -> int:
    return -(-numerator // denominator)
