"""The limit `max_notional`, which bounds the most that one order can cost (docs/reference/rules.md).

The check uses two values for one lot of an order:

- The **likely price** is the order's limit price. For an order without one, it is the first price that the order would
  meet.
- The **worst cost** is what the lot costs at the worst price that the order can reach. For a buy, it is that price. For
  a sale of a collateralized contract, it is `max_price` minus that price.

An order passes if its whole quantity, valued at the worst cost, is within `max_notional`.

That rule alone could keep a member from closing a position. With a `max_price` of 1, selling 1,000 at 0.01 would count
as 990, even if it only closes a long position. So an order also passes if both of these are within `max_notional`:

- All its lots, valued at the likely price.
- The lots that open a position, valued at the worst cost.

A position can be closed only once. An open order that needed this exemption therefore **claims** its part of the
position, and later orders get only the rest.

While a stop or an at-the-close order waits, another order can close the position. So the waiting order is checked again
when it enters the book. If it fails then, it is **capped**: reduced to the position that is left. An order that is
already in the book needs no second check. Another order may trade ahead of it and close the position. But that other
order has passed the check as if it opened a position, and at a cost per lot that is at least as high.

For an instrument that is not a collateralized contract, there are two more cases:

- A buy with neither a limit price nor a price bound has no worst price while it waits for a trigger or an auction. It
  is checked again when its price is known: at its trigger, or at the uncross.
- A sale is checked only on entry and in a cancel/replace. There may be no bid then to show what it is worth. So it is
  valued at the reference price or at its stop price, if either is higher than the likely price. Otherwise a sale whose
  price and quantity were swapped by mistake would pass while there is no bid.
"""

from collections import Counter
from collections.abc import Iterable

from exchange.matching.instrument import TradedInstrument, find_market_limit, find_price_bound
from exchange.matching.market import Market
from exchange.matching.open_lots import Pair
from exchange.matching.order_book import Order
from exchange.matching.order_types import AT_THE_CLOSE, LIMIT, MARKET, STOP_TYPES
from exchange.matching.order_validation import describe_amounts, find_likely_price, find_value
from exchange.matching.quotas import VISITS_PER_RECORD, Work
from exchange.matching.self_trade import find_prevention
from exchange.records.amounts import EXACT_UNITS, to_exact
from exchange.records.trading.order_entry import OrderAttributes, SelfTradeMode, Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import Reject, RejectReason
from exchange.runtime.times import UtcNs

MAX_LEVELS = 100
"""The most price levels that are read to find a market order's worst price.

An order that needs more levels is assumed to reach its price bound. Without a bound, it is assumed to reach the worst
price in the book, or any price in a collateralized contract.
"""
_BUY = Side.BUY  # looking up an enum member is slow


def check_max_notional(
    market: Market, participant: str, attributes: OrderAttributes, now: UtcNs, replaced: Order | None = None
) -> Reject | None:
    """Return a reject if an order with these attributes exceeds `max_notional`, otherwise None.

    For a cancel/replace, `replaced` is the live order that it changes.
    """
    if (limit := market.limits[participant].max_notional) is None:
        return None
    instrument, lots = market.instruments[attributes.symbol], attributes.quantity
    if attributes.order_type == LIMIT and attributes.side is _BUY and attributes.price:
        likely = worst = attributes.price  # a limit buy is always valued at its limit price
    else:
        likely = worst = _find_likely_value(market, attributes, instrument)
        if market.rules.max_notional_bounds_worst_cost:
            worst = _find_worst_cost(market, participant, attributes, replaced, likely)
            if attributes.order_type == MARKET and _passes_own_orders(market, participant, attributes):
                _charge_open_orders(market, participant, now)
    if _is_within(limit, instrument, worst, lots):
        return None
    subject, price = "value", likely
    if worst != likely:  # the order may still pass if it closes a position
        _charge_open_orders(market, participant, now)
        closable = _count_closable(market, participant, attributes, replaced, limit)
        opening = _count_opening(attributes, replaced, closable)
        if not _is_within(limit, instrument, worst, opening):
            subject, price, lots = "can cost", worst, opening
        elif _is_within(limit, instrument, likely, lots):
            return None
    amounts = describe_amounts(instrument, find_value(instrument, price, lots), limit)
    return Reject(RejectReason.NOTIONAL_TOO_LARGE, f"{subject} {amounts}")


def count_excess(market: Market, order: Order) -> int:
    """Check a stop or an at-the-close order against `max_notional` again, just before it enters the book.

    Return 0 if it passes. Otherwise return the lots to take off it: all its open lots, except those that close a
    position.
    """
    participant, attributes = order.participant, order.attributes
    instrument = market.instruments[attributes.symbol]
    if (limit := _find_limit(market, participant)) is None:
        return 0
    if instrument.max_price is not None:
        cost = _find_cost(instrument, attributes.side, order.price)
    elif attributes.side is _BUY and (order.price or instrument.auction is None):
        cost = order.price or _find_reach(market, participant, attributes, None) or 0
    else:
        # A sale needs no second check, because it delivers the same quantity at any price. A buy without a price that
        # joins an auction is checked at the uncross.
        return 0
    if _is_within(limit, instrument, cost, attributes.quantity):
        return 0
    closable = _count_closable(market, participant, attributes, order, limit, precedes_waiting=True)
    if _is_within(limit, instrument, cost, _count_opening(attributes, order, closable)):
        return 0
    return order.leaves - max(0, closable)


def list_too_large(market: Market, market_buys: Iterable[Order], price: int) -> list[Order]:
    """Return the market buys of an auction that fail the `max_notional` check at the auction price.

    They could not be checked fully on entry, because they had no worst price then. Lots that close a position do not
    count. Buys of a collateralized contract are not checked again.
    """
    if not market.limits:
        return []
    too_large, claimed = [], Counter[str]()
    for order in market_buys:
        participant, attributes = order.participant, order.attributes
        limit, instrument = _find_limit(market, participant), market.instruments[attributes.symbol]
        if limit is None or instrument.max_price or _is_within(limit, instrument, price, attributes.quantity):
            continue
        closable = _count_closable(market, participant, attributes, order, limit) - claimed[participant]
        if _is_within(limit, instrument, price, _count_opening(attributes, order, closable)):
            claimed[participant] += order.leaves
        else:
            too_large.append(order)
    return too_large


def _find_limit(market: Market, participant: str) -> tuple[int, int] | None:
    """Return the `max_notional` against which an accepted order is checked again, if any."""
    limits = market.limits.get(participant)
    return None if limits is None or not market.rules.max_notional_bounds_worst_cost else limits.max_notional


def _charge_open_orders(market: Market, participant: str, now: UtcNs) -> None:
    """Charge a participant's quota for a check that depends on all its open orders.

    The charge is for reading every open order. Most checks read far fewer, because OpenLots caches its sums.
    """
    records = len(market.participants[participant].live_positions) // VISITS_PER_RECORD
    market.quotas.charge(participant, Work.ORDERS, records, now)


def _is_within(limit: tuple[int, int], instrument: TradedInstrument, price: int, lots: int) -> bool:
    amount, decimals = limit
    return price * lots * instrument.tick_value <= amount * EXACT_UNITS[decimals]


def _find_likely_value(market: Market, attributes: OrderAttributes, instrument: TradedInstrument) -> int:
    """Return the likely price in ticks.

    For a sale, raise it to the best bid. Unless the instrument is a collateralized contract, also raise it to the stop
    price and the reference price. Without the rule `every_sale_valued_at_reference`, that second step applies only to
    some sales, or to none.
    """
    _, opposite = instrument.sides[attributes.side]
    best = opposite.best()
    likely = find_likely_price(attributes, instrument, best)
    if attributes.side is _BUY:
        return likely
    if best and best > likely:  # a sell that is priced below the best bid would trade at that bid
        likely = best
    if instrument.max_price is not None:
        return likely
    if not market.rules.every_sale_valued_at_reference:
        is_estimated = market.rules.waiting_sale_has_minimum_value
        return max(likely, _estimate_later_bid(attributes, instrument, likely)) if is_estimated else likely
    if attributes.order_type in STOP_TYPES and attributes.options is not None:
        likely = max(likely, attributes.options.stop_price)
    reference = instrument.reference.price
    return reference if reference and reference > likely else likely


def _estimate_later_bid(attributes: OrderAttributes, instrument: TradedInstrument, likely: int) -> int:
    """Return a lower bound in ticks for the value of a sale, under the rule `waiting_sale_has_minimum_value`.

    That is the stop price of a stop, the reference price for a sale that waits for an auction, and otherwise 0.
    """
    if attributes.order_type in STOP_TYPES and attributes.options is not None:
        return attributes.options.stop_price
    needs_volatility_auction = instrument.volatility_auction_s and likely < instrument.band.lowest
    if _is_for_continuous_trading(attributes, instrument) and not needs_volatility_auction:
        return 0
    return instrument.reference.price or 0


def _is_for_continuous_trading(attributes: OrderAttributes, instrument: TradedInstrument) -> bool:
    return instrument.phase is TradingPhase.CONTINUOUS and attributes.time_in_force != AT_THE_CLOSE


def _find_worst_cost(
    market: Market, participant: str, attributes: OrderAttributes, replaced: Order | None, likely: int
) -> int:
    """Return the most that one lot can cost, in ticks.

    If the order has no worst price, return `max_price` for a collateralized contract, and otherwise the likely price.
    """
    instrument = market.instruments[attributes.symbol]
    if attributes.side is not _BUY and instrument.max_price is None:
        return likely  # a sale delivers the same quantity at any price, so a worse price costs no more
    kept_bound = 0 if replaced is None else replaced.market_bound
    price = attributes.price or kept_bound or find_price_bound(attributes, instrument)
    if attributes.order_type == MARKET and _is_for_continuous_trading(attributes, instrument) and replaced is None:
        if find_market_limit(attributes, instrument) is None:
            return likely  # the order finds nothing to trade with, and will be canceled
        price = _find_reach(market, participant, attributes, price)
    cost = _find_cost(instrument, attributes.side, price or 0)
    return max(cost, likely) if instrument.max_price is None else cost


def _find_cost(instrument: TradedInstrument, side: Side, price: int) -> int:
    """Return the cost in ticks of one lot at `price`.

    A price of 0 means that the order can trade at any price. The cost is then `max_price` for a collateralized
    contract, and 0 for any other instrument.
    """
    if instrument.max_price is None:
        return price
    return (price or instrument.max_price) if side is _BUY else instrument.max_price - price


def _find_reach(market: Market, participant: str, attributes: OrderAttributes, bound: int | None) -> int | None:
    """Return the worst price in ticks at which a market order can trade if it meets the book now.

    `bound` is the order's price bound, if any. Return None if the order could reach any price, or if it finds nothing
    to trade with.
    """
    instrument, is_buy = market.instruments[attributes.symbol], attributes.side is _BUY
    _, opposite = instrument.sides[attributes.side]
    lots, price = attributes.quantity, None
    if _passes_own_orders(market, participant, attributes):
        lots += market.find_open_lots(instrument).count(participant, Side.SELL if is_buy else _BUY)
    for number, level in enumerate(opposite.levels()):
        if lots <= 0 or not opposite.is_within(level.price, bound):
            break
        if instrument.volatility_auction_s and not instrument.band.lowest <= level.price <= instrument.band.highest:
            # This level is outside the band, so the order may start a volatility auction. There it can trade at any
            # price up to its price bound. If it has no bound:
            # - In a collateralized contract, assume any price, because the order is not checked again.
            # - Otherwise the order is a buy, and is checked again at the uncross. For now, use the top of the band.
            return bound or (instrument.band.highest if instrument.max_price is None else None)
        if number == MAX_LEVELS:
            return bound or (opposite.worst() if instrument.max_price is None else None)
        lots, price = lots - level.lots, level.price
    return price


def _passes_own_orders(market: Market, participant: str, attributes: OrderAttributes) -> bool:
    """Return whether self-trade prevention lets an order reach worse prices than the book suggests.

    With CANCEL_OLDEST, the order cancels its participant's own resting orders instead of trading with them.
    """
    prevention = find_prevention(participant, attributes, market.self_trade_modes)
    return prevention is not None and prevention.mode is SelfTradeMode.CANCEL_OLDEST


def _count_closable(
    market: Market,
    participant: str,
    attributes: OrderAttributes,
    order: Order | None,
    limit: tuple[int, int],
    precedes_waiting: bool = False,
) -> int:
    """Return how many lots of the participant's position are left for an order to close.

    The lots that the participant's other orders claim are subtracted, so the result can be negative.

    `order` is None for a new order. If `precedes_waiting` is true, the order goes ahead of the stops and at-the-close
    orders that are still outside the book, so their claims are ignored.
    """
    instrument, is_buy = market.instruments[attributes.symbol], attributes.side is _BUY
    position = market.positions.net[instrument.symbol].get(participant, 0)
    closable = (-position if is_buy else position) // instrument.lot_quantity
    if closable <= 0:
        return 0
    # Another order claims part of the position only if its own worst cost exceeds `max_notional`. Convert that limit to
    # ticks times lots once, so that each order is quick to test.
    most = to_exact(*limit) // instrument.tick_value

    def measure_claim(other: Order) -> Pair | None:
        if _find_cost(instrument, attributes.side, other.price) * other.attributes.quantity <= most:
            return None
        waits = other.attributes.order_type in STOP_TYPES or other.level.side is instrument.waiting.at_the_close
        return (0, other.leaves) if waits else (other.leaves, 0)

    own = market.find_open_lots(instrument).sides.get((participant, is_buy))
    entered, waiting = (0, 0) if own is None else own.add_up("claims", measure_claim, most, without=order)
    return closable - entered - (0 if precedes_waiting else waiting)


def _count_opening(attributes: OrderAttributes, order: Order | None, closable: int) -> int:
    """Return how many lots of an order open a position, if `closable` lots of an existing position are left.

    If some of the position is left, the order's earlier fills only reduced it. They therefore do not count as opening.
    """
    if closable <= 0:
        return attributes.quantity
    return max(0, attributes.quantity - (0 if order is None else order.cum_qty) - closable)
