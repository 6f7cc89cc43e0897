"""Pages of the trades and candles of a time range, from the newest to the oldest. Sans-I/O.

The feed keeps only recent trades and candles, because more would enlarge every checkpoint and every gateway. A page
comes from the feed if the feed certainly has all of it. Otherwise this module raises NotInFeedError with a query, which
`run_tape_query.py` answers from the log.

A page of candles can combine both sources, so that a chart needs only one request.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from exchange.market_data.state import InstrumentState
from exchange.market_data.summary import RECENT_TRADES
from exchange.record_text import time_text
from exchange.records.trading.entities import Units
from exchange.records.trading.market_data import PublicTrade
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.web.public_api.presenter import (
    INTERVALS,
    MarketPresenter,
    merge_candles,
    present_candle,
    present_trade,
)

_LONG_INTERVALS = ("4h", "1d")
"""The candle intervals whose charts go back further than the feed's hourly candles, and so need the log."""


class Place(NamedTuple):
    """The sort key for the trades of all partitions. A place with only a time precedes all trades of that time."""

    time: UtcNs
    partition: str = ""
    cause: int = 0
    number: int = 0

    @classmethod
    def of_trade(cls, partition: str, trade: PublicTrade) -> Place:
        """Return the place of a trade."""
        return cls(trade.time, partition, trade.cause, trade.number)

    @classmethod
    def parse(cls, cursor: str) -> Place:
        """Return the place of a cursor that matches `messages.Cursor`."""
        time, partition, cause, number = cursor.split(":")
        return cls(int(time), partition, int(cause), int(number))

    @property
    def cursor(self) -> str:
        """The cursor of the page that ends before this place."""
        return ":".join(map(str, self))


class PageQuery(msgspec.Struct, frozen=True):
    """Asks for the latest `limit` trades in the range from `start` to just before `before`.

    If `interval` is set, it asks for candles of that interval instead.
    """

    symbol: str
    interval: messages.Interval | None
    start: UtcNs
    before: Place
    limit: int


class TapeSource(msgspec.Struct, frozen=True):
    """A tape to read: the instrument's last trade in a partition, and how far the feed has read that partition."""

    last: Place
    position: int


class TapeQuery(msgspec.Struct, frozen=True):
    """Asks for a page from the trade tapes in the log.

    `units` have enough decimals for every trade of the instrument. `later_candles` are the newer candles that the feed
    has, and are appended to the result.
    """

    page: PageQuery
    sources: list[TapeSource]
    units: Units
    run_suffix: str = ""
    later_candles: list[messages.Candle] = []


class NotInFeedError(Exception):
    """The page is older than what the feed keeps."""

    def __init__(self, query: TapeQuery) -> None:
        super().__init__(query.page.symbol)
        self.query = query


def present_trade_page(market: MarketPresenter, page: PageQuery) -> messages.Trades:
    """Return a page of trades. Raises ApiError or NotInFeedError."""
    states = market.list_traded(page.symbol)
    kept: dict[Place, PublicTrade] = {}
    complete_from = first = Place(page.start)
    for state in states:
        trades = state.summary.trades
        if len(trades) >= RECENT_TRADES:
            trades = _skip_to_set_back(trades)
            complete_from = max(complete_from, Place.of_trade(state.partition, trades[0]))
        kept |= {Place.of_trade(state.partition, trade): trade for trade in trades}
    _require_current(market, page)
    if first < page.before <= complete_from:
        raise NotInFeedError(_build_query(market, states, page))
    places = sorted(place for place in kept if complete_from <= place < page.before)
    oldest = places[-page.limit] if len(places) > page.limit else complete_from
    presented = [present_trade(place.partition + market.run_suffix, kept[place]) for place in places[-page.limit :]]
    has_more = min(oldest, page.before) > first
    return messages.Trades(page.symbol, presented, has_more, oldest.cursor if has_more else None)


def present_candle_page(market: MarketPresenter, page: PageQuery) -> messages.Candles:
    """Return a page of candles. `page` must begin and end between candles. Raises ApiError or NotInFeedError."""
    states = market.list_traded(page.symbol)
    _require_current(market, page)
    return _require_full(market, states, page, _present_kept_candles(states, page))


def present_latest_candles(market: MarketPresenter, page: PageQuery) -> messages.Candles:
    """Return the first page of candles for a request without a range. Raises ApiError or NotInFeedError.

    Live charts repeat this request every second, which is too often to read the log. So for a short interval, the page
    has only the feed's candles, if there are any. While the feed is stale, the log may be unavailable, so only the
    feed's candles are returned for every interval.
    """
    states = market.list_traded(page.symbol)
    kept = _present_kept_candles(states, page)
    is_stale = market.instruments[page.symbol].partition in market.stale_partitions
    if is_stale or (kept.candles and page.interval not in _LONG_INTERVALS):
        return kept
    return _require_full(market, states, page, kept)


def _present_kept_candles(states: Sequence[InstrumentState], page: PageQuery) -> messages.Candles:
    """Return the newest part of a page, going back only as far as the feed's candles are all complete."""
    assert page.interval is not None
    seconds, stored_seconds = INTERVALS[page.interval]
    length_ns = seconds * SECOND_NS
    kept = [
        (candle, state.summary.units)
        for state in states
        for candle in merge_candles(state.summary, page.interval)
        if candle.start < page.before.time
    ]
    dropped = [state.summary.last_dropped.get(stored_seconds) for state in states]
    # If the instrument moved to another partition during a candle, both partitions have a part of it. Only the tapes
    # tell which part came first.
    divided = [start for start, parts in Counter(candle.start for candle, _ in kept).items() if parts > 1]
    missing = [time - time % length_ns for time in (*dropped, *divided) if time is not None]
    complete_from = max([page.start, *(start + length_ns for start in missing)])
    kept = sorted((each for each in kept if each[0].start >= complete_from), key=lambda each: each[0].start)
    oldest = kept[-page.limit][0].start if len(kept) > page.limit else min(complete_from, page.before.time)
    presented = [present_candle(candle, units) for candle, units in kept[-page.limit :]]
    has_more = oldest > page.start
    return messages.Candles(page.symbol, page.interval, presented, has_more, Place(oldest).cursor if has_more else None)


def _require_full(
    market: MarketPresenter, states: Sequence[InstrumentState], page: PageQuery, kept: messages.Candles
) -> messages.Candles:
    """Return the feed's candles if they are the whole page. Otherwise raise NotInFeedError for the rest."""
    if kept.next is None or len(kept.candles) == page.limit:
        return kept
    rest = replace(page, before=Place.parse(kept.next), limit=page.limit - len(kept.candles))
    raise NotInFeedError(replace(_build_query(market, states, rest), later_candles=kept.candles))


def _skip_to_set_back(trades: list[PublicTrade]) -> list[PublicTrade]:
    """Return the trades since venue time was last set back. Only a read of the tape can sort the earlier ones."""
    steps = (index for index, (earlier, later) in enumerate(pairwise(trades), 1) if later.time < earlier.time)
    return trades[max(steps, default=0) :]


def _require_current(market: MarketPresenter, page: PageQuery) -> None:
    """Raise ApiError if the feed may lack the page's latest trades."""
    partition = market.instruments[page.symbol].partition
    if partition in market.stale_partitions and page.before.time > (known := market.partitions[partition].time):
        problem = f"the market data of {page.symbol} is complete only up to {time_text(known)}"
        raise ApiError("not_ready", f"{problem}; retry later, or give an earlier end")


def _build_query(market: MarketPresenter, states: Sequence[InstrumentState], page: PageQuery) -> TapeQuery:
    sources = [
        TapeSource(Place.of_trade(it.partition, it.summary.trades[-1]), market.partitions[it.partition].position)
        for it in states
    ]
    price_decimals, quantity_decimals = (max(it.summary.units[index] for it in states) for index in (1, 3))
    return TapeQuery(page, sources, (1, price_decimals, 1, quantity_decimals), market.run_suffix)
