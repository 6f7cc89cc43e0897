"""`ordinal book`: an instrument's order book, now or as of any position of its partition.

A matcher replays the partition from the nearest checkpoint, as it does at start-up. Its output is discarded.
"""

from collections.abc import Iterator, Mapping
from itertools import groupby

from msgspec import Struct
from rich.console import Console

from exchange.records.positions import End
from exchange.records.trading.reference_data import Units
from exchange.records.trading.trade_tape import TradingPhase
from exchange.streams.api import History
from exchange.symbol_partition.book.order_book import BookSide, Order
from operations.audit.matcher_replay import replay_matcher
from operations.audit.workers import Progress
from operations.errors import UsageError
from operations.history.book_table import PriceLevel, build_book_table
from operations.history.record_text import price_text, quantity_text
from operations.history.venue_log import VenueLayout, find_partitions, read_listings


class BookView(Struct, frozen=True, omit_defaults=True):
    """The book after all records below `position`, best prices first. This is the `--json` output."""

    symbol: str
    position: End
    bids: tuple[PriceLevel, ...]
    asks: tuple[PriceLevel, ...]
    halted: bool
    delisted: bool = False


def view_book(
    venue: VenueLayout,
    log: History,
    settled: Mapping[str, End],
    symbol: str,
    as_of: int | None,
    progress: Progress,
    partition: str | None = None,
) -> BookView:
    """Return the book of `symbol` at the partition end `as_of`, by default the settled end (see `read_settled_log`).

    `partition` defaults to the one that listed the symbol last. The book is empty before the instrument was listed.
    Raises UsageError for a symbol that the partition never listed, or an end that it has not reached.
    """
    listed = find_partitions(venue, log)
    if symbol not in listed:
        raise UsageError(f"{venue.file}: no instrument {symbol}; allowed: {', '.join(listed) or 'none yet'}")
    if partition is None:
        partition = listed[symbol]
    else:
        homes = [name for name in venue.symbol_partitions if symbol in read_listings(log, name).latest]
        if partition not in homes:
            raise UsageError(f"--partition: {partition} has never listed {symbol}; allowed: {', '.join(homes)}")
    end = settled.get(partition, log.partitions[partition].end)
    if as_of is not None and as_of > end:
        raise UsageError(f"--as-of: {as_of} is beyond the end of {partition}; allowed: 0 to {end}")
    position = end if as_of is None else End(as_of)
    instrument = replay_matcher(log, partition, position, progress).instruments.get(symbol)
    if instrument is None:
        return BookView(symbol, position, (), (), halted=False)
    bids, asks = (tuple(_levels(side, instrument.units)) for side in (instrument.book.bids, instrument.book.asks))
    phase = instrument.phase
    return BookView(symbol, position, bids, asks, phase is TradingPhase.HALTED, phase is TradingPhase.DELISTED)


def _levels(side: BookSide, units: Units) -> Iterator[PriceLevel]:
    for price, orders in groupby(side.orders(), key=_price):
        leaves = [order.leaves for order in orders]
        yield PriceLevel(price_text(price, units), quantity_text(sum(leaves), units), len(leaves))


def _price(order: Order) -> int:
    return order.price


def print_book(view: BookView, console: Console) -> None:
    """Print the book with bids on the left and asks on the right."""
    state = ", halted" if view.halted else ", delisted" if view.delisted else ""
    console.print(build_book_table(f"{view.symbol} at position {view.position}{state}", view.bids, view.asks))
