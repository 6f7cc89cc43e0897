"""`ordinal book`: an instrument's order book, now or as of any position of its partition.

The present book of a running venue comes from its matchers. Any other book is rebuilt by replaying the partition from
the nearest checkpoint, as a matcher does at start-up.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from itertools import zip_longest
from pathlib import Path

import msgspec
from msgspec.structs import replace
from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.hosting.book_socket import BookView, PresentBook, PriceLevel, build_view
from exchange.hosting.engine import select_engine
from exchange.hosting.polling import PartitionPoller
from exchange.hosting.process_config import ProcessConfig
from exchange.matching.matcher import Matcher
from exchange.record_text import printable
from exchange.records.positions import End, Position
from exchange.streams.api import History
from ordinal.api.public_messages import Level
from ordinal.config.entity_checks import list_names
from ordinal.config.venue import Venue
from ordinal.errors import UsageError
from ordinal.history.audit.matcher_replay import replay_matcher
from ordinal.history.audit.workers import Progress
from ordinal.history.venue_log import VenueLayout, connect_status, find_partitions, observer_config, read_state

_DURABILITY_POLLS, _DURABILITY_POLL_S = 50, 0.02


def view_book(
    venue: VenueLayout,
    log: History,
    durable: Mapping[str, End],
    symbol: str,
    as_of: int | None,
    progress: Progress,
    partition: str | None = None,
    ask: Callable[[str, str, End], BookView | None] | None = None,
) -> BookView:
    """Return the book of `symbol` at the partition end `as_of`, by default the durable end (see `read_durable_log`).

    `partition` defaults to the one that listed the symbol last. The book is empty before the instrument was listed.
    The present book of a running venue comes from `ask`, such as `ask_matchers`, unless that returns None.
    Raises UsageError for a symbol that the partition never listed, or an end that it has not reached.
    """
    listed = find_partitions(venue, log)
    if symbol not in listed:
        raise UsageError(f"{venue.file}: no instrument {symbol}; allowed: {list_names(listed)}")
    if partition is None:
        partition = listed[symbol]
    else:
        homes = [name for name in venue.symbol_partitions if symbol in read_state(log, name).last_settings]
        if partition not in homes:
            raise UsageError(f"--partition: {partition} has never listed {symbol}; allowed: {', '.join(homes)}")
    end = durable.get(partition, log.partitions[partition].end)
    if as_of is not None and as_of > end:
        raise UsageError(f"--as-of: {as_of} is beyond the end of {partition}; allowed: 0 to {end}")
    position = end if as_of is None else End(as_of)
    if as_of is None and durable and ask is not None and (view := ask(partition, symbol, end)) is not None:
        return view
    return build_view(replay_matcher(log, partition, position, progress).instruments.get(symbol), symbol, position)


async def ask_matchers(
    venue: Venue, data_dir: Path, log: History, partition: str, symbol: str, end: End
) -> BookView | None:
    """Return a durable book of a running venue that is no older than `end`, or None if no replica has one."""
    config, reads = observer_config(venue, data_dir), Matcher(partition).reads
    hosts = {
        role.tag or "": process.name
        for process in venue.processes.values()
        for role in process.roles
        if (role.kind, role.partition) == (Matcher.kind, partition)
    }
    async with connect_status(config) as client:
        # Replica b comes first, because replica a may share its process with the gateway.
        for tag in sorted(hosts, reverse=True):
            try:
                await client.fetch(hosts[tag])  # a hung process is noticed sooner than by waiting for its book
                reply = await client.request_book(hosts[tag], partition, symbol)
                book = msgspec.json.decode(reply, type=PresentBook)
            except OSError, ValueError:
                continue
            position = book.view.position
            # A matcher's position does not advance over records that it does not read, such as its own output. So the
            # book is too old only if there is unread input below `end`.
            if position < end and next(log.runs(partition, Position(position), end, reads), None) is not None:
                continue
            if await _wait_until_durable(PartitionPoller(client, config), config, partition, book):
                return replace(book.view, position=max(position, end))
    return None


async def _wait_until_durable(
    poller: PartitionPoller, config: ProcessConfig, partition: str, book: PresentBook
) -> bool:
    """Wait until no crash can undo a book (architecture, rule 3). Return False on a timeout or a new epoch."""
    if select_engine(config).stores_only_durable:
        return True
    for _ in range(_DURABILITY_POLLS):
        status = next((row for row in await poller.poll() or () if row.name == partition), None)
        if status is None or status.epoch != book.epoch:
            return False
        if status.levels[f"committed:{config.settle_level}"] >= book.view.position:
            return True
        await asyncio.sleep(_DURABILITY_POLL_S)
    return False


def print_book(view: BookView, console: Console) -> None:
    """Print the book with bids on the left and asks on the right."""
    state = "" if view.status == "continuous" else f", {view.status.replace('_', ' ')}"
    console.print(build_book_table(f"{view.symbol} at position {view.position}{state}", view.bids, view.asks))
    if view.hidden_bids or view.hidden_asks:
        console.print(f"hidden quantity: {view.hidden_bids or 0} to buy, {view.hidden_asks or 0} to sell")
    if view.waiting:
        console.print(f"stops and other orders outside the book: {view.waiting}")


def build_book_table(title: str, bids: Iterable[PriceLevel | Level], asks: Iterable[PriceLevel | Level]) -> Table:
    """Return a table with bids on the left and asks on the right. Give both best first."""
    table = Table(title=Text(printable(title), "table.title"), title_justify="left", box=None, pad_edge=False)
    for heading, style in (("orders", "green"), ("quantity", "green"), ("bid", "bold green")):
        table.add_column(heading, style=style, justify="right")
    for heading, style in (("ask", "bold red"), ("quantity", "red"), ("orders", "red")):
        table.add_column(heading, style=style, justify="right")
    left = [(str(level.orders), level.quantity, level.price) for level in bids] or [("", "", "no bids")]
    right = [(level.price, level.quantity, str(level.orders)) for level in asks] or [("no asks", "", "")]
    for bid, ask in zip_longest(left, right, fillvalue=("", "", "")):
        table.add_row(*(Text(printable(cell)) for cell in bid + ask))
    return table
