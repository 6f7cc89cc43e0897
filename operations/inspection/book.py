"""`ordinal book`: an instrument's order book, now or as of any position of its partition.

A matcher replays the partition from the nearest checkpoint, as it does at start-up. Its output is discarded.
"""

import gc
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import groupby

from msgspec import Struct
from rich.console import Console

from exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.quarantine import under_quarantine
from exchange.records.positions import End, Position
from exchange.records.trading.reference_data import Units
from exchange.records.trading.trade_tape import TradingPhase
from exchange.streams.api import History
from exchange.symbol_partition.book.order_book import BookSide, Order
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.telemetry.reasons import kind_and_reason
from operations.audit.workers import Progress
from operations.errors import CheckFailedError, UsageError
from operations.history.book_table import PriceLevel, build_book_table
from operations.history.record_text import price_text, quantity_text
from operations.history.venue_log import VenueLayout, listings

_REPORT_EVERY = 4_096
"""Blocks between progress updates."""


class BookView(Struct, frozen=True):
    """The book after all records below `position`, best prices first. This is the `--json` output."""

    symbol: str
    position: End
    bids: tuple[PriceLevel, ...]
    asks: tuple[PriceLevel, ...]
    halted: bool


def view_book(
    venue: VenueLayout, log: History, settled: Mapping[str, End], symbol: str, as_of: int | None, progress: Progress
) -> BookView:
    """Return the book of `symbol` at the partition end `as_of`, by default the settled end (see `read_settled_log`).

    The book is empty before the instrument was listed. Raises UsageError for an unknown symbol or an end that the
    partition has not reached.
    """
    listed = listings(venue, log)
    if symbol not in listed:
        raise UsageError(f"{venue.file}: no instrument {symbol}; allowed: {', '.join(listed) or 'none yet'}")
    partition, units = listed[symbol]
    end = settled.get(partition, log.partitions[partition].end)
    if as_of is not None and as_of > end:
        raise UsageError(f"--as-of: {as_of} is beyond the end of {partition}; allowed: 0 to {end}")
    position = end if as_of is None else End(as_of)
    instrument = replay_matcher(log, partition, position, progress).instruments.get(symbol)
    if instrument is None:
        return BookView(symbol, position, (), (), halted=False)
    bids, asks = (tuple(_levels(side, units)) for side in (instrument.book.bids, instrument.book.asks))
    return BookView(symbol, position, bids, asks, instrument.phase is TradingPhase.HALTED)


def replay_matcher(log: History, partition: str, end: End, progress: Progress) -> Matcher:
    """Return a matcher that has applied all records of the partition below `end`."""
    matcher, cut = restore_nearest(log, lambda: Matcher(partition), partition, end)
    apply = under_quarantine(matcher, logged_decisions(log, matcher.kind, partition).quarantined).apply
    runs = log.runs(partition, Position(cut.end), end, matcher.reads)
    with _gc_disabled():
        for count, run in enumerate(runs):
            name, first, event_time, sequencing_time = run.stream, run.position, run.event_time, run.sequencing_time
            if count % _REPORT_EVERY == 0:
                progress(partition, first, end)
            position, stream_offset = int(first), run.first - first
            try:
                for position, payload in enumerate(run.payloads, first):
                    apply(position, name, position + stream_offset, event_time, sequencing_time, payload)
            except Exception as error:
                reason = f"{partition} position {position} of {name} crashes matchers ({kind_and_reason(error)})"
                raise CheckFailedError(f"{reason}; --as-of {position} shows the book before it") from error
    progress(partition, end, end)
    return matcher


@contextmanager
def _gc_disabled() -> Iterator[None]:
    """Disable the cycle collector: a book leaves no cyclic garbage, and collections slow down as it grows."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def _levels(side: BookSide, units: Units) -> Iterator[PriceLevel]:
    for price, orders in groupby(side.orders(), key=_price):
        leaves = [order.leaves for order in orders]
        yield PriceLevel(price_text(price, units), quantity_text(sum(leaves), units), len(leaves))


def _price(order: Order) -> int:
    return order.price


def print_book(view: BookView, console: Console) -> None:
    """Print the book with bids on the left and asks on the right."""
    state = ", halted" if view.halted else ""
    console.print(build_book_table(f"{view.symbol} at position {view.position}{state}", view.bids, view.asks))
