"""`ordinal book`: an instrument's order book, now or as it stood at any position of its partition.

A matcher reads the partition from the nearest checkpoint on, as one that starts does; what it emits is dropped.
"""

import gc
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import groupby, zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from rich.console import Console
from rich.table import Table

from exchange.decoding.checkpoints.logged_checkpoints import restore_nearest
from exchange.decoding.decisions import logged_decisions
from exchange.decoding.quarantine import under_quarantine
from exchange.records.positions import End, Position
from exchange.records.trading.reference_data import Units
from exchange.streams.local.protocol.block import HEADER_SIZE, parse_runs
from exchange.symbol_partition.book.order_book import BookSide, Order
from exchange.symbol_partition.matching.matcher import Matcher
from exchange.telemetry.reasons import kind_and_reason
from operations.audit.replay import Progress
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UsageError
from operations.history.record_text import price_text, quantity_text
from operations.history.venue_log import VenueLog, listings, read_log

_REPORT_EVERY = 4_096
"""Blocks."""


class PriceLevel(NamedTuple):
    """What rests at one price: decimal texts, and how many orders."""

    price: str
    quantity: str
    orders: int


@dataclass(frozen=True, slots=True)
class BookView:
    """The book after all records below `position`, best prices first."""

    symbol: str
    position: End
    bids: tuple[PriceLevel, ...]
    asks: tuple[PriceLevel, ...]
    halted: bool

    def to_json(self) -> dict[str, Any]:
        """What `--json` prints."""
        sides = {"bids": self.bids, "asks": self.asks}
        levels = {name: [level._asdict() for level in side] for name, side in sides.items()}
        return {"symbol": self.symbol, "position": self.position, "halted": self.halted} | levels


def view_book(
    venue: Venue, data_dir: Path, settled: Mapping[str, End], symbol: str, as_of: int | None, progress: Progress
) -> BookView:
    """The book of `symbol` as of an end of its partition; None: as of its settled end, for which see `settled_ends`.

    Before its instrument was listed a book is empty. Raises UsageError for an unknown symbol and for an end that
    the partition has not reached, and as `read_log` does.
    """
    log = read_log(data_dir)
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
    return BookView(symbol, position, bids, asks, instrument.halted)


def replay_matcher(log: VenueLog, partition: str, end: End, progress: Progress) -> Matcher:
    """The matcher of a partition after all records below `end`."""
    matcher, cut = restore_nearest(log, lambda: Matcher(partition), partition, end)
    outputs = under_quarantine(matcher, logged_decisions(log, matcher.kind, partition).quarantined).outputs
    table = log.partitions[partition]
    read = {number: stream.name for number, stream in table.streams.items() if matcher.reads(stream.name)}
    with _no_cycles_collected():
        for count, (header, block) in enumerate(log.reader_of(partition).blocks(table.number, Position(cut.end))):
            if header.first >= end:
                break
            if count % _REPORT_EVERY == 0:
                progress(partition, header.first, end)
            for run in parse_runs(block, HEADER_SIZE):
                name, first = read.get(run.stream), header.first + run.offset
                if name is None or first >= end:
                    continue
                ahead, passed = run.first - first, max(0, cut.end - first)
                position = first
                try:
                    for position, payload in enumerate(run.payloads()[passed : end - first], first + passed):
                        outputs(position, name, position + ahead, run.event_time, header.sequencing_time, payload)
                except Exception as error:
                    why = f"{partition} position {position} of {name} crashes matchers ({kind_and_reason(error)})"
                    raise CheckFailedError(f"{why}; --as-of {position} shows the book before it") from error
    progress(partition, end, end)
    return matcher


@contextmanager
def _no_cycles_collected() -> Iterator[None]:
    """A book makes no cycles, and looking for them takes longer the more orders rest."""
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
    """The book for a human: bids on the left, asks on the right."""
    state = ", halted" if view.halted else ""
    table = Table(
        title=f"{view.symbol} at position {view.position}{state}", title_justify="left", box=None, pad_edge=False
    )
    for heading, style in (("orders", "green"), ("quantity", "green"), ("bid", "bold green")):
        table.add_column(heading, style=style, justify="right")
    for heading, style in (("ask", "bold red"), ("quantity", "red"), ("orders", "red")):
        table.add_column(heading, style=style, justify="right")
    bids = [(str(level.orders), level.quantity, level.price) for level in view.bids] or [("", "", "no bids")]
    asks = [(level.price, level.quantity, str(level.orders)) for level in view.asks] or [("no asks", "", "")]
    for row in _side_by_side(bids, asks):
        table.add_row(*row)
    console.print(table)


def _side_by_side(bids: Iterable[tuple[str, ...]], asks: Iterable[tuple[str, ...]]) -> Iterator[tuple[str, ...]]:
    for bid, ask in zip_longest(bids, asks, fillvalue=("", "", "")):
        yield bid + ask
