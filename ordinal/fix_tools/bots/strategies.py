"""The bots' trading decisions. Sans-I/O: the same seed and the same reports give the same requests."""

import math
from collections.abc import Callable
from random import Random

from ordinal.fix_tools.bots.market_model import MarketModel
from ordinal.fix_tools.bots.trader import Trader
from ordinal.fix_tools.requests import FixSide, FixTimeInForce

Strategy = Callable[[Trader, MarketModel, Random, float], None]
"""Queues a bot's requests for one instrument. The last argument is the time since the previous call, in seconds."""

_QUOTES_PER_SIDE = 9
_REFRESHES_PER_S = 0.1
"""How often a maker cancels a random quote on each side, so that the deep levels change too."""
_TAKER_ORDERS_PER_S = 1.6
_TAKER_OPEN_ORDERS = 4


def make_market(trader: Trader, market: MarketModel, random: Random, elapsed_s: float) -> None:
    """Keep a ladder of Day orders on both sides of the fair value."""
    # All cancels precede the new orders, so that a bid never meets the same maker's old offer.
    for side in FixSide:
        _cancel_quotes(trader, market, side, random, elapsed_s)
    for side in FixSide:
        _add_quotes(trader, market, side, random)


def _best_price(market: MarketModel, side: FixSide) -> int:
    """Return the most aggressive price at which a maker quotes."""
    best_bid = math.floor(market.fair_value)
    return best_bid + 1 if side is FixSide.SELL else best_bid


def _cancel_quotes(trader: Trader, market: MarketModel, side: FixSide, random: Random, elapsed_s: float) -> None:
    best = _best_price(market, side)
    quotes = [order for order in trader.list_orders(market, side) if not order.is_canceling]
    quotes.sort(key=lambda order: -side.sign * order.price)
    refreshed = random.choice(quotes) if quotes and random.random() < _REFRESHES_PER_S * elapsed_s else None
    for rank, order in enumerate(quotes):
        distance = side.sign * (best - order.price)
        if not 0 <= distance < 2 * market.depth or rank > _QUOTES_PER_SIDE or order is refreshed:
            trader.cancel(order)


def _add_quotes(trader: Trader, market: MarketModel, side: FixSide, random: Random) -> None:
    orders = trader.list_orders(market, side)
    if len(orders) > 2 * _QUOTES_PER_SIDE:
        return  # the venue is not answering
    best, instrument = _best_price(market, side), market.instrument
    quoted = {side.sign * (best - order.price) for order in orders if not order.is_canceling}
    inside = range(market.depth // 5)
    added = [random.choice(inside)] if quoted.isdisjoint(inside) else []
    free = [distance for distance in range(market.depth) if distance not in quoted and distance not in added]
    added += random.sample(free, max(0, _QUOTES_PER_SIDE - len(quoted) - len(added)))
    # A maker that is long bids for less and offers more.
    skew = 1 - 0.8 * max(-1, side.sign * trader.positions[instrument.symbol] / instrument.position_limit)
    for distance in added:
        lots = _draw_size(random, instrument.size * skew * (1 + 2 * distance / market.depth), 0.5)
        trader.enter(market, side, best - side.sign * distance, lots, FixTimeInForce.DAY)


def take_liquidity(trader: Trader, market: MarketModel, random: Random, elapsed_s: float) -> None:
    """Send IOC orders at random times, limited to a few ticks beyond the fair value."""
    if random.random() >= _TAKER_ORDERS_PER_S * elapsed_s:
        return
    instrument = market.instrument
    # The bias closes a net position long before it reaches the limit.
    buy_probability = 0.5 - 5 * trader.positions[instrument.symbol] / instrument.position_limit
    side = FixSide.BUY if random.random() < buy_probability else FixSide.SELL
    if len(trader.list_orders(market, side)) < _TAKER_OPEN_ORDERS:
        price = _best_price(market, side.opposite) + side.sign * (market.depth // 3)
        price = min(max(price, 1), instrument.highest_price)
        trader.enter(market, side, price, _draw_size(random, instrument.size / 3, 1.1), FixTimeInForce.IOC)


def _draw_size(random: Random, median: float, sigma: float) -> int:
    """Draw a log-normal quantity in lots. Most are rounded to one significant digit, as traders' orders are."""
    lots = max(1, round(median * random.lognormvariate(0, sigma)))
    return round(lots, 1 - len(str(lots))) if random.random() < 0.7 else lots
