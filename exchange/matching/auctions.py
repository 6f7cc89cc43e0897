"""The auction price, the uncross and the indicative price of one instrument (docs/reference/rules.md, auctions).

The auction price is the one with the most volume. Ties are broken by the least surplus, then by market pressure (the
side that has the surplus), and then by the distance from the reference price.

Through market pressure, one large order can set the price at its own limit, which may be mistyped. A price outside the
wide band is therefore moved towards the reference price, as far as the same volume still trades.
"""

from collections.abc import Mapping
from typing import NamedTuple

from exchange.matching.executor import Executor
from exchange.matching.instrument import AuctionPrice, TradedInstrument
from exchange.matching.live_orders import LiveOrders
from exchange.matching.market import Market
from exchange.matching.max_notional import list_too_large
from exchange.matching.order_book import BookSide, Order
from exchange.matching.order_types import AT_THE_CLOSE, AT_THE_OPENING, MARKET
from exchange.matching.tape_writer import TapeWriter
from exchange.matching.volatility import update_bars
from exchange.records.trading.trade_tape import CancelReason


class Interest(NamedTuple):
    """One side of an auction: the lots of its market orders, and the lots at each limit price in ticks."""

    market: int
    levels: Mapping[int, int]


def find_auction_price(buys: Interest, sells: Interest, reference: int | None) -> AuctionPrice | None:
    """Return the outcome of an uncross, or None if nothing would trade.

    The running time depends on the number of price levels, and not on the number of orders.
    """
    candidates = _find_best_candidates(buys, sells)
    price = _choose_price(candidates, reference) if candidates else reference
    return None if price is None else _find_outcome_at(price, buys, sells)


def _find_outcome_at(price: int, buys: Interest, sells: Interest) -> AuctionPrice | None:
    demand = buys.market + sum(lots for limit, lots in buys.levels.items() if limit >= price)
    supply = sells.market + sum(lots for limit, lots in sells.levels.items() if limit <= price)
    return AuctionPrice(price, min(demand, supply), demand - supply) if demand and supply else None


def _find_best_candidates(buys: Interest, sells: Interest) -> list[tuple[int, int]]:
    """Return (price, surplus) for each of the best limit prices, in ascending order of price.

    The surplus is demand minus supply. The best prices are those with the most volume and, among these, the surplus
    that is closest to 0.
    """
    demand, supply = buys.market + sum(buys.levels.values()), sells.market
    best = -1, 0
    candidates: list[tuple[int, int]] = []
    for price in sorted(buys.levels.keys() | sells.levels.keys()):
        supply += sells.levels.get(price, 0)
        rank = min(demand, supply), -abs(demand - supply)
        if rank > best:
            best, candidates = rank, []
        if rank == best:
            candidates.append((price, demand - supply))
        demand -= buys.levels.get(price, 0)
    return candidates


def _choose_price(candidates: list[tuple[int, int]], reference: int | None) -> int:
    prices = [price for price, _ in candidates]
    # Market pressure narrows the candidates to the range from `low` to `high`. If only the buyers have a surplus, that
    # range is just the highest candidate. If only the sellers have one, it is just the lowest.
    low = max((price for price, surplus in candidates if surplus > 0), default=min(prices))
    high = min((price for price, surplus in candidates if surplus < 0), default=max(prices))
    return (low + high) // 2 if reference is None else min(max(reference, low), high)


def _move_towards(reference: int, outcome: AuctionPrice, buys: Interest, sells: Interest) -> int:
    """Return the price that is nearest to `reference` and still trades the whole volume of `outcome`."""
    rises = outcome.price < reference
    losing_side = buys if rises else sells
    lots, last_limit = losing_side.market, reference
    for limit in sorted(losing_side.levels, reverse=rises):
        if lots >= outcome.volume:
            break
        lots, last_limit = lots + losing_side.levels[limit], limit
    return min(reference, last_limit) if rises else max(reference, last_limit)


def prepare_uncross(market: Market, instrument: TradedInstrument, live: LiveOrders) -> AuctionPrice | None:
    """Cancel the market buys that would cost too much at the auction price, and return the outcome without them.

    A buy costs too much if it exceeds its participant's `max_notional` or budget.
    """
    outcome = _find_outcome(instrument)
    # In a collateralized contract, a market buy has reserved funds for its worst price, so it cannot lack any.
    may_lack_funds = market.credit and instrument.max_price is None
    while outcome is not None and (
        _cancel_too_large(market, instrument, outcome.price, live)
        or (may_lack_funds and _cancel_unfunded(market, instrument, outcome.price, live))
    ):
        outcome = _find_outcome(instrument)
    return outcome


def uncross(
    market: Market, instrument: TradedInstrument, outcome: AuctionPrice | None, live: LiveOrders, executor: Executor
) -> None:
    """Execute the outcome of `prepare_uncross`, and cancel the orders that cannot rest."""
    book, waiting = instrument.book, instrument.waiting
    has_two_parties = False
    if outcome is not None:
        price, volume, _ = outcome
        while volume:
            buy = waiting.market_buys.first() or book.bids.first()
            sell = waiting.market_sells.first() or book.asks.first()
            assert buy is not None and sell is not None
            lots = min(buy.leaves, sell.leaves)
            executor.trade_in_auction(instrument, buy, sell, price, lots)
            has_two_parties |= buy.participant != sell.participant
            volume -= lots
    update_bars(market, instrument, has_two_parties)
    for order in _list_collected(instrument):
        live.cancel(order, CancelReason.AUCTION_REMAINDER)
    instrument.has_auction_orders = False
    # A check during the auction may have started a running count of the open lots. Counting slows down continuous
    # trading, so stop it now, unless the instrument needs the count in every phase.
    market.count_open_lots(instrument)


def is_crossed(instrument: TradedInstrument) -> bool:
    """Return whether an uncross would trade."""
    return _find_outcome(instrument) is not None


def is_price_outside_wide_band(instrument: TradedInstrument) -> bool:
    """Return whether the auction price, before any move towards the reference price, is outside the wide band."""
    outcome = find_auction_price(*_collect_interest(instrument), instrument.reference.price)
    return outcome is not None and not instrument.band.is_in_wide_limits(outcome.price)


def _cancel_too_large(market: Market, instrument: TradedInstrument, price: int, live: LiveOrders) -> bool:
    """Cancel the market buys that exceed their `max_notional` at `price`. Return whether there were any."""
    too_large = list_too_large(market, instrument.waiting.market_buys.orders(), price)
    for order in too_large:
        live.cancel(order, CancelReason.NOTIONAL_TOO_LARGE)
    return bool(too_large)


def _cancel_unfunded(market: Market, instrument: TradedInstrument, price: int, live: LiveOrders) -> bool:
    """Cancel the market buys that their participants cannot pay for at `price`. Return whether there were any.

    The remaining market buys of credit-checked participants now reserve their cost at `price`.
    """
    funds, unfunded = market.funds, []
    for order in instrument.waiting.market_buys.orders():
        if order.participant not in market.credit:
            continue
        if funds.find_increase(order, price) > funds.find_budget(order.participant, order.attributes).unused:
            unfunded.append(order)
        else:
            funds.reprice(order, price)
            # OpenLots caches a sum of the reservations, so update that sum. It is read again if the auction is
            # extended.
            market.recount(order)
    for order in unfunded:
        live.cancel(order, market.explain_unfunded(order))
    return bool(unfunded)


def cancel_collected(instrument: TradedInstrument, time_in_force: int, live: LiveOrders) -> None:
    """Cancel the at-the-opening or the at-the-close orders, because their auction has ended without an uncross."""
    for order in _list_collected(instrument):
        if order.attributes.time_in_force == time_in_force:
            live.cancel(order, CancelReason.AUCTION_REMAINDER)


def indicate(instrument: TradedInstrument, tape: TapeWriter) -> None:
    """Publish the indicative price of an instrument in an auction, if it has changed."""
    auction, waiting = instrument.auction, instrument.waiting
    sides = instrument.book.bids, instrument.book.asks, waiting.market_buys, waiting.market_sells
    if auction is None or not any(side.is_changed for side in sides):
        return
    for side in sides:
        side.is_changed = False
    if (outcome := _find_outcome(instrument)) != auction.indicated:
        auction.indicated = outcome
        tape.write_indicated(instrument.symbol, outcome)


def _find_outcome(instrument: TradedInstrument) -> AuctionPrice | None:
    buys, sells = _collect_interest(instrument)
    reference = instrument.reference.price
    outcome = find_auction_price(buys, sells, reference)
    if outcome is None or reference is None or instrument.band.is_in_wide_limits(outcome.price):
        return outcome
    return _find_outcome_at(_move_towards(reference, outcome, buys, sells), buys, sells)


def _collect_interest(instrument: TradedInstrument) -> tuple[Interest, Interest]:
    """Return the buys and the sells that could trade in an uncross."""
    book, waiting = instrument.book, instrument.waiting
    market_buys, market_sells = _count_lots(waiting.market_buys), _count_lots(waiting.market_sells)
    # A level that does not reach the best opposite price can trade only with market orders. Skip such levels if the
    # opposite side has no market orders.
    bids = _collect_levels(book.bids, book.asks.best(), market_sells > 0)
    asks = _collect_levels(book.asks, book.bids.best(), market_buys > 0)
    return Interest(market_buys, bids), Interest(market_sells, asks)


def _collect_levels(side: BookSide, best_opposite: int | None, takes_all: bool) -> dict[int, int]:
    """Return the lots at each price that reaches `best_opposite`. If `takes_all` is true, include every price."""
    levels = {}
    for level in side.levels():
        if not takes_all and (best_opposite is None or side.sign * level.price < side.sign * best_opposite):
            break
        levels[level.price] = level.lots
    return levels


def _count_lots(side: BookSide) -> int:
    return sum(level.lots for level in side.levels())


def _list_collected(instrument: TradedInstrument) -> list[Order]:
    """Return the orders that last only for the auction: those in the book, then the market orders outside it."""
    in_book = []
    if instrument.has_auction_orders:
        for order in instrument.book.orders():
            attributes = order.attributes
            if attributes.order_type == MARKET or attributes.time_in_force in (AT_THE_OPENING, AT_THE_CLOSE):
                in_book.append(order)
    outside = [*instrument.waiting.market_buys.orders(), *instrument.waiting.market_sells.orders()]
    return in_book + sorted(outside, key=lambda order: order.position)
