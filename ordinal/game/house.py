"""The house bots, which trade through the member API like any player.

A bot knows only what every player knows, so nothing can be learned from its orders.

A **maker** quotes a bid and an ask, `spread` apart, around the mean result that the public news implies. Each `size`
contracts that it sells raise both by one spread, and each that it buys lower them. The price thus follows the players'
trades. Yet nobody gains by pushing it up and selling back, because the bid then is at most what the push has cost.
Neither quote is ever beyond the results that are still possible.

The distance from the mean to the maker's price is its *skew*: what the players' trades have told it. A public signal
tells some of that again, so adding the old skew to the new mean would count it twice. The maker therefore drops the
part of its skew that the signal has confirmed, and the rest shrinks with the square of the range of possible results.
A skew never grows at a signal, so trading against it afterwards earns at most what it has cost to build.

A **taker** buys or sells at random at the best price, if the bid and the ask are at most `spread` apart. It pays the
players who quote a tight market, and never takes a lone absurd price. It waits while either price is beyond the
possible results. It takes only a quantity that it could trade in either direction. Otherwise a player who knows the
direction could quote far too high for it: with a large ask and a token bid, or once the taker is at its position limit
and can only buy. At that limit, it therefore stops for the round.

A player could also choose the direction for it: with a high ask, and a bid just below that is canceled before the
taker's order arrives. Then only the taker's buys would trade. No look at the book can rule that out, but the missed
order shows it. For the rest of the round, the taker then trades only while the bid and the ask are both within `spread`
of the mean result. So the trick wins about one trade at a price that the public news does not support.
"""

import math
import secrets
from collections.abc import Mapping
from decimal import Decimal
from fractions import Fraction
from typing import NamedTuple

from ordinal.client.member import AsyncClient, RejectError
from ordinal.game.case import Bot, Contract
from ordinal.game.draws import Estimate

_PREFIX = "house-"


def name_bot(index: int) -> str:
    """Return the participant of the bot with this index in the case."""
    return f"{_PREFIX}{index + 1}"


def is_house(participant: str) -> bool:
    """Return whether a participant is a house bot."""
    return participant.startswith(_PREFIX)


class Market(NamedTuple):
    """A contract in the current round, and what the public news says about its result.

    `neutral_position` is the position at which the maker has no skew.
    """

    symbol: str
    contract: Contract
    estimate: Estimate
    neutral_position: int = 0


class Quote(NamedTuple):
    """The price and the quantity of one side."""

    price: Decimal
    quantity: int


def compute_quotes(bot: Bot, market: Market, position: int) -> Mapping[str, Quote]:
    """Return a maker's quotes by side. A side is missing at the position limit, or if it has no valid price."""
    contract, estimate = market.contract, market.estimate
    tick, half_spread = Fraction(contract.tick), Fraction(bot.spread) / 2
    middle = estimate.mean + _compute_skew(bot, market, position)
    bottom, top = math.floor(estimate.lowest / tick), math.ceil(estimate.highest / tick)
    bid = min(max(math.floor((middle - half_spread) / tick), bottom), top - 1)
    ask = max(min(math.ceil((middle + half_spread) / tick), top), bottom + 1)
    quotes = {
        "buy": Quote(bid * contract.tick, min(bot.size, contract.max_position - position)),
        "sell": Quote(ask * contract.tick, min(bot.size, contract.max_position + position)),
    }
    return {side: it for side, it in quotes.items() if it.quantity > 0 and it.price > 0 and _is_possible(market, it)}


def _compute_skew(bot: Bot, market: Market, position: int) -> Fraction:
    return Fraction(bot.spread) * (market.neutral_position - position) / bot.size


def _is_possible(market: Market, quote: Quote) -> bool:
    return market.estimate.lowest <= Fraction(quote.price) <= market.estimate.highest


def compute_neutral_position(bot: Bot, market: Market, position: int, new: Estimate) -> int:
    """Return a maker's neutral position after a public signal, which changes the market's estimate to `new`."""
    old = market.estimate
    if old.lowest == old.highest:
        return position
    price = _clamp(old.mean + _compute_skew(bot, market, position), old.lowest, old.highest)
    unconfirmed = _clamp(price - new.mean, Fraction(0), price - old.mean)
    skew = unconfirmed * ((new.highest - new.lowest) / (old.highest - old.lowest)) ** 2
    skew = _clamp(skew, new.lowest - new.mean, new.highest - new.mean)
    return position + math.trunc(skew * bot.size / Fraction(bot.spread))


def _clamp(value: Fraction, one_end: Fraction, other_end: Fraction) -> Fraction:
    return sorted((value, one_end, other_end))[1]


def compute_take(bot: Bot, market: Market, position: int, bid: Quote, ask: Quote) -> int:
    """Return the quantity that a taker buys or sells, given the best bid and ask. It is 0 if the taker must wait."""
    if ask.price - bid.price > bot.spread or not (_is_possible(market, bid) and _is_possible(market, ask)):
        return 0
    return min(bot.size, bid.quantity, ask.quantity, market.contract.max_position - abs(position))


def is_near_expected(bot: Bot, market: Market, price: Decimal) -> bool:
    """Return whether a price is at most the bot's `spread` away from the mean result."""
    return abs(Fraction(price) - market.estimate.mean) <= Fraction(bot.spread)


class HouseBot:
    """One bot. Its methods raise ApiError if the venue does not answer."""

    def __init__(self, bot: Bot, client: AsyncClient) -> None:
        self.settings = bot
        self._client = client
        self._missed_symbols: set[str] = set()
        """The contracts in which a taker's order was not filled in full. Each round has new symbols."""

    async def act(self, market: Market) -> None:
        """Take the bot's turn in one contract. After a reject, as for lack of cash, it tries again at its next turn."""
        try:
            if self.settings.kind == "maker":
                await self._quote(market)
            else:
                await self._take(market)
        except RejectError:
            return

    async def cancel_orders(self) -> None:
        """Cancel all of the bot's orders."""
        await self._client.cancel_all()

    async def read_position(self, market: Market) -> int:
        """Return the bot's position in a contract."""
        balance = (await self._client.get_balances()).get(market.symbol)
        return 0 if balance is None else int(balance.total)

    async def _quote(self, market: Market) -> None:
        """Change only the quotes that have a new price, so that the others keep their place and stay on the screens."""
        orders = await self._client.list_orders(market.symbol)
        position = await self.read_position(market)  # read last, so that it has the orders' fills
        missing = dict(compute_quotes(self.settings, market, position))
        for order in orders:
            if order.side in missing and missing[order.side].price == order.price:
                del missing[order.side]
            elif (await self._client.cancel(order.order_id)).filled_quantity != order.filled_quantity:
                return  # the position has changed meanwhile, and so have the right prices
        for side, quote in missing.items():
            enter = self._client.buy if side == "buy" else self._client.sell
            await enter(market.symbol, quote.quantity, quote.price)

    async def _take(self, market: Market) -> None:
        position = await self.read_position(market)
        book = await self._client.get_book(market.symbol)  # read last, so that the prices have little time to change
        if book.stale or not book.bids or not book.asks:
            return
        bid, ask = (Quote(level.price, int(level.quantity)) for level in (book.bids[0], book.asks[0]))
        quantity = compute_take(self.settings, market, position, bid, ask)
        is_near = all(is_near_expected(self.settings, market, quote.price) for quote in (bid, ask))
        if quantity == 0 or (market.symbol in self._missed_symbols and not is_near):
            return
        enter, price = secrets.choice([(self._client.buy, ask.price), (self._client.sell, bid.price)])
        order = await enter(market.symbol, quantity, price, time_in_force="ioc")
        if order.filled_quantity < quantity:
            self._missed_symbols.add(market.symbol)
