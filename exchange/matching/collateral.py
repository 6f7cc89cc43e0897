"""What orders in a collateralized contract need of their participant's cash (docs/internals/credit.md, decision 181).

One unit of such a contract pays between 0 and M, its `max_price`. Whoever is short must be able to pay M, so the
ledger locks M for each unit as **collateral**. Whoever is long owes nothing more. A participant's cash must also cover
the worst that its open orders can do, and there are two candidates:

    Only the buys fill, and the contract pays 0:    sum of (price + fee) x quantity
    Only the sells fill, and the contract pays M:   sum of (M - price + fee) x quantity, minus M x position

The larger sum is the **requirement**. It includes the collateral, which the ledger has locked already, so the orders
reserve only the rest. What one order adds to the two sums is its **claim**.
For example, with M = 1:

    Position   Open order          Requirement   Collateral   Reserved
           0   sell 100 at 0.40             60            0         60
        -100   none                        100          100          0
        -100   buy 100 at 0.70             100          100          0
         100   sell 300 at 0.40             80            0         80

A buy whose price plus fee exceeds M loses money even if the contract pays M, so that excess counts in both sums.

A fill lowers the requirement by at least as much as it lowers the cash, so the remaining orders stay covered. For that
to hold, the budget must rise and fall with the cash that is not locked as collateral. Unlike in other instruments, the
proceeds of a sale are therefore added to the budget at once, and so is released collateral.
"""

from bisect import bisect_left
from collections.abc import Mapping

from exchange.matching.budgets import Claim, Credit, Exposure
from exchange.matching.fee_rates import FeeRates
from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_book import ABOVE_ALL_PRICES, BELOW_ALL_PRICES, Order
from exchange.matching.positions import Positions
from exchange.records.trading.entities import RATE_DECIMALS
from exchange.records.trading.order_entry import OrderAttributes, Side

_WHOLE: int = 10**RATE_DECIMALS
_BUY = Side.BUY  # looking up an enum member is slow


class Collateral:
    """The part of `Funds` that handles collateralized contracts, which are those with a `max_price`.

    It computes what orders reserve, and applies their fills to the budgets. Prices are in ticks. Amounts are integers
    with EXACT_DECIMALS decimal places.
    """

    def __init__(
        self,
        instruments: Mapping[str, TradedInstrument],
        fees: FeeRates,
        positions: Positions,
        credit: Mapping[str, Credit],
        changed: dict[tuple[str, str], None],
    ) -> None:
        self._instruments = instruments
        self._fees = fees
        self._positions = positions
        self._credit = credit
        self._changed = changed

    def find_claim(self, participant: str, attributes: OrderAttributes, price: int | None, lots: int) -> Claim:
        """Return what `lots` of an order can lose if the contract pays 0, and if it pays its `max_price`.

        If `price` is None, assume the worst price for the order.
        """
        instrument, is_buy = self._instruments[attributes.symbol], attributes.side is _BUY
        assert instrument.max_price is not None
        worst_price = instrument.max_price if is_buy else 0
        tick_value = lots * instrument.tick_value
        value, payout = (worst_price if price is None else price) * tick_value, instrument.max_price * tick_value
        fee = value * self._fees.find_highest(participant, instrument) // _WHOLE
        if not is_buy:
            return Claim(0, payout - value + fee)
        cost = value + fee
        return Claim(cost, cost - payout if cost > payout else 0)

    def find_claim_at_limit(self, order: Order, lots: int) -> Claim:
        """Return the claim of `lots` of an accepted order.

        The order is valued at its limit or its price bound. If it has neither, it is valued at the worst price.
        """
        return self.find_claim(order.participant, order.attributes, order.price or None, lots)

    def find_need(self, participant: str, symbol: str, claim: Claim, replaced: Order | None = None) -> int:
        """Return how much `claim` adds to a participant's reservation, as if the order `replaced` were already gone."""
        exposure, payout = self._find_exposure(participant, symbol), self._find_payout(participant, symbol)
        return exposure.find_reservation(payout, replaced, claim) - exposure.find_reservation(payout, replaced)

    def find_share(self, order: Order) -> int:
        """Return how much of its participant's budget would be freed if a live order were canceled."""
        participant, symbol = order.participant, order.attributes.symbol
        exposure = self._find_exposure(participant, symbol)
        return exposure.reserved - exposure.find_reservation(self._find_payout(participant, symbol), order)

    def is_affordable(self, order: Order, price: int | None, lots: int) -> bool:
        """Return whether the unused budget covers `lots` of an incoming order at `price` (None: the worst price)."""
        participant, attributes = order.participant, order.attributes
        unused = self._credit[participant].budgets[self._instruments[attributes.symbol].quote_asset].unused
        claim = self.find_claim(participant, attributes, price, lots)
        return self.find_need(participant, attributes.symbol, claim) <= unused

    def count_affordable(self, order: Order, price: int, wanted: int) -> int:
        """Return how many lots of an incoming order the unused budget covers at `price`, up to `wanted`."""
        if self.is_affordable(order, price, wanted):
            return wanted
        return bisect_left(range(1, wanted), True, key=lambda lots: not self.is_affordable(order, price, lots))

    def find_affordable_limit(self, order: Order, limit: int | None, lots: int) -> int:
        """Return the worst price, within `limit`, at which the budget covers `lots` of an incoming order.

        If there is none, return a limit at which the order cannot trade.
        """
        highest = self._instruments[order.attributes.symbol].max_price
        assert highest is not None
        is_buy = order.attributes.side is _BUY
        if is_buy:
            worst_first = range(highest if limit is None else min(limit, highest), 0, -1)
        else:
            worst_first = range(1 if limit is None else limit, highest + 1)
        index = bisect_left(worst_first, True, key=lambda price: self.is_affordable(order, price, lots))
        if index < len(worst_first):
            return worst_first[index]
        return BELOW_ALL_PRICES if is_buy else ABOVE_ALL_PRICES

    def reserve(self, order: Order, lots: int) -> None:
        """Set a live order's claim to the current cost of `lots`, and update the participant's reservation."""
        participant, attributes = order.participant, order.attributes
        exposure = self._find_exposure(participant, attributes.symbol)
        self._credit[participant].exposures[attributes.symbol] = exposure
        exposure.set_claim(order, self.find_claim_at_limit(order, lots) if lots else None)
        self.follow_position(participant, attributes.symbol)

    def follow_position(self, participant: str, symbol: str) -> None:
        """Recompute what a participant's orders in a contract reserve, after a claim or the net position changed."""
        credit = self._credit[participant]
        if (exposure := credit.exposures.get(symbol)) is None:
            return
        asset = self._instruments[symbol].quote_asset
        reserved = exposure.find_reservation(self._find_payout(participant, symbol))
        credit.budgets[asset].reserved += reserved - exposure.reserved
        exposure.reserved = reserved
        self._changed[participant, asset] = None
        if exposure.is_empty:
            del credit.exposures[symbol]

    def spend(self, order: Order, price: int, lots: int, fee: int) -> None:
        """Apply a fill to the budget. The net position must already include the fill. `fee` must not be negative."""
        participant, instrument = order.participant, self._instruments[order.attributes.symbol]
        payout_after = self._find_payout(participant, instrument.symbol)
        change = _find_budget_change(instrument, order, price, lots, payout_after) - fee
        self._credit[participant].budgets[instrument.quote_asset].amount += change
        self.follow_position(participant, instrument.symbol)

    def find_spare(self, order: Order, price: int, lots: int, fee: int, rest: Claim) -> int:
        """Return how much of the budget would be unused after a fill.

        Call it before the fill changes the budget and the position. `rest` is what the order will claim afterwards.
        """
        participant, instrument = order.participant, self._instruments[order.attributes.symbol]
        exposure = self._find_exposure(participant, instrument.symbol)
        payout_after = self._find_payout(participant, instrument.symbol) + _find_payout_change(instrument, order, lots)
        freed = exposure.reserved - exposure.find_reservation(payout_after, order, rest)
        change = _find_budget_change(instrument, order, price, lots, payout_after) - fee
        return self._credit[participant].budgets[instrument.quote_asset].unused + change + freed

    def _find_exposure(self, participant: str, symbol: str) -> Exposure:
        return self._credit[participant].exposures.get(symbol) or Exposure()

    def _find_payout(self, participant: str, symbol: str) -> int:
        """Return M x position: what the participant would get at `max_price`. It is negative for a short position."""
        instrument = self._instruments[symbol]
        assert instrument.max_price is not None
        tick, tick_decimals, _, _ = instrument.units
        unit: int = 10**tick_decimals
        return self._positions.net[symbol].get(participant, 0) * instrument.max_price * tick // unit


def _find_payout_change(instrument: TradedInstrument, order: Order, lots: int) -> int:
    assert instrument.max_price is not None
    bought = lots if order.attributes.side is _BUY else -lots
    return bought * instrument.max_price * instrument.tick_value


def _find_budget_change(instrument: TradedInstrument, order: Order, price: int, lots: int, payout_after: int) -> int:
    """Return how a fill changes the cash that is not locked as collateral. The fee is not included."""
    sold = -lots if order.attributes.side is _BUY else lots
    payout_before = payout_after - _find_payout_change(instrument, order, lots)
    collateral_before = -payout_before if payout_before < 0 else 0
    collateral_after = -payout_after if payout_after < 0 else 0
    return sold * price * instrument.tick_value + collateral_before - collateral_after
