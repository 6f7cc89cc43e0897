"""What the orders of credit-checked participants reserve and spend (docs/reference/rules.md, credit checks)."""

from collections.abc import Mapping

from exchange.matching.budgets import Budget, Credit, find_lot_cost, find_spent_asset
from exchange.matching.collateral import Collateral
from exchange.matching.fee_rates import FeeRates
from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_book import Order
from exchange.matching.positions import Positions
from exchange.records.amounts import to_exact
from exchange.records.trading.fees import Fee
from exchange.records.trading.order_entry import OrderAttributes, Side

_BUY = Side.BUY  # looking up an enum member is slow


class Funds:
    """The budgets of a partition's credit-checked participants.

    In a collateralized contract, a participant's orders reserve funds together, so `find_cost` and `find_reservation`
    do not apply. Use `collateral` for such orders.
    """

    def __init__(self, instruments: Mapping[str, TradedInstrument], fees: FeeRates, positions: Positions) -> None:
        self._instruments = instruments
        self._fees = fees
        self.credit: dict[str, Credit] = {}
        """The state of each credit-checked participant, by name."""
        self.changed: dict[tuple[str, str], None] = {}
        """The budgets, as (participant, asset), whose changed reservations have yet to be reported to the ledger."""
        self.collateral = Collateral(instruments, fees, positions, self.credit, self.changed)

    def find_budget(self, participant: str, attributes: OrderAttributes) -> Budget:
        """Return the budget from which a credit-checked participant's order spends."""
        asset = find_spent_asset(self._instruments[attributes.symbol], attributes.side)
        return self.credit[participant].budgets[asset]

    def find_cost(self, participant: str, attributes: OrderAttributes, price: int, lots: int) -> int:
        """Return the most that `lots` of an order can spend at `price` ticks, as a maker or as a taker."""
        instrument = self._instruments[attributes.symbol]
        rate = self._fees.find_highest(participant, instrument) if attributes.side is _BUY else 0
        return lots * find_lot_cost(instrument, attributes.side, price, rate)

    def count_affordable(self, order: Order, price: int, wanted: int) -> int:
        """Return how many lots of an order its unused budget covers at `price` ticks, up to `wanted`.

        The order's participant must be credit-checked.
        """
        if self._instruments[order.attributes.symbol].max_price is not None:
            return self.collateral.count_affordable(order, price, wanted)
        unused = self.find_budget(order.participant, order.attributes).unused
        return min(wanted, max(0, unused) // self.find_cost(order.participant, order.attributes, price, 1))

    def find_reservation(self, order: Order) -> int:
        """Return what a credit-checked participant's live order reserves."""
        return self.credit[order.participant].reservations.get(order.position, 0)

    def reserve(self, order: Order, lots: int) -> None:
        """Set the reservation of a credit-checked participant's order to the current cost of `lots`.

        To change an order's quantity, call `LiveOrders.set_open_quantity` instead, which also updates the order.
        """
        credit, attributes, price = self.credit[order.participant], order.attributes, order.price
        instrument = self._instruments[attributes.symbol]
        if instrument.max_price is not None:
            self.collateral.reserve(order, lots)
            return
        asset = find_spent_asset(instrument, attributes.side)
        budget = credit.budgets[asset]
        budget.reserved -= credit.reservations.pop(order.position, 0)
        self.changed[order.participant, asset] = None
        if not lots:
            credit.estimates.pop(order.position, None)
            return
        if not price and attributes.side is _BUY:
            price = credit.estimates.setdefault(order.position, estimate_price(attributes, instrument))
        cost = credit.reservations[order.position] = self.find_cost(order.participant, attributes, price, lots)
        budget.reserved += cost

    def reprice(self, order: Order, estimate: int | None = None) -> None:
        """Recompute the reservation of a credit-checked participant's live order, at the current fee rates.

        A buy with neither a limit nor a price bound reserves funds at an estimated price. `estimate` is the new
        estimate, in ticks. If it is None, `estimate_price` provides one.
        """
        estimates = self.credit[order.participant].estimates
        estimates.pop(order.position, None)
        if estimate is not None:
            estimates[order.position] = estimate
        self.reserve(order, order.leaves)

    def find_increase(self, order: Order, price: int) -> int:
        """Return by how much a live order's cost at `price` ticks exceeds what it has reserved."""
        return self.find_cost(order.participant, order.attributes, price, order.leaves) - self.find_reservation(order)

    def spend(self, order: Order, price: int, lots: int, fee: Fee | None) -> None:
        """Deduct a fill and a buyer's fee from a credit-checked participant's budget.

        The participant's net position must already include the fill.

        Rebates and the proceeds of a sale are not added to the budget: the ledger must book and grant them first. The
        exception is a sale in a collateralized contract. Its proceeds are added at once, and its fee is deducted.
        """
        attributes = order.attributes
        instrument = self._instruments[attributes.symbol]
        exact_fee = 0
        if fee is not None and (attributes.side is _BUY or instrument.max_price is not None):
            charged = int(fee.amount)
            exact_fee = to_exact(charged, fee.decimals) if charged > 0 else 0
        if instrument.max_price is not None:
            self.collateral.spend(order, price, lots, exact_fee)
        else:
            budget = self.credit[order.participant].budgets[find_spent_asset(instrument, attributes.side)]
            budget.amount -= lots * find_lot_cost(instrument, attributes.side, price) + exact_fee


def estimate_price(attributes: OrderAttributes, instrument: TradedInstrument) -> int:
    """Return the likely price in ticks of a market buy that waits for a trigger or an auction, or 0 if unknown."""
    # Use a stop's stop price even after it has been triggered, so that the trigger does not raise its reservation.
    if attributes.options is not None and attributes.options.stop_price:
        return attributes.options.stop_price
    if instrument.auction is not None and instrument.auction.indicated is not None:
        return instrument.auction.indicated.price
    return instrument.reference.price or instrument.book.asks.best() or 0
