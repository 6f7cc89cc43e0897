"""Checks that an instrument is halted before a command cancels all of its orders."""

import asyncio
import shlex
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from ordinal.admin.operator_peer import TIMEOUT_S, OperatorPeer
from ordinal.config.process_plan import default_data_dir
from ordinal.config.venue import Venue
from ordinal.errors import UnreachableError
from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.records.trading import operator_commands
from ordinal.exchange.records.trading.phases import TradingPhase
from ordinal.history.audit.matcher_replay import replay_matcher
from ordinal.history.venue_log import observer_config, read_log

_POLL_S = 0.05


class BookState(NamedTuple):
    """Whether an instrument is halted, and the number of its resting orders."""

    halted: bool
    resting: int


async def lock_books(
    venue: Venue, data_dir: Path, peer: OperatorPeer, partitions: Collection[str]
) -> dict[str, dict[str, BookState]]:
    """Return the state of each instrument of `partitions`. No command can resume one until the peer closes.

    Raises UnreachableError if the earlier commands do not settle.
    """
    books = {}
    for partition in (name for name in venue.symbol_partitions if name in partitions):
        await peer.open(partition, operator_commands.STREAM)
        books[partition] = _describe_books(await replay_sequenced(venue, data_dir, peer, partition))
    return books


async def replay_sequenced(venue: Venue, data_dir: Path, peer: OperatorPeer, partition: str) -> Matcher:
    """Return a matcher that has applied every sequenced record. Raise UnreachableError if they do not settle."""
    # A resume whose command timed out may be sequenced but not settled yet.
    sequenced = await peer.partition_end(partition)
    config, deadline = observer_config(venue, data_dir), time.monotonic() + TIMEOUT_S
    while (log := await asyncio.to_thread(read_log, config)).partitions[partition].end < sequenced:
        if time.monotonic() > deadline:
            raise UnreachableError(f"{partition}: not settled after {TIMEOUT_S:g} s; nothing was published")
        await asyncio.sleep(_POLL_S)
    return await asyncio.to_thread(replay_matcher, log, partition, sequenced, lambda *_: None)


def _describe_books(matcher: Matcher) -> dict[str, BookState]:
    return {
        symbol: BookState(instrument.phase is TradingPhase.HALTED, sum(1 for _ in instrument.orders()))
        for symbol, instrument in matcher.instruments.items()
    }


def format_resting(count: int) -> str:
    """Return `1 resting order` or `2 resting orders`."""
    return f"{count} resting order{'' if count == 1 else 's'}"


def explain_halt(venue: Venue, data_dir: Path, symbol: str, book: BookState) -> str:
    """Return the end of the error for an action that needs a halt, with the command to run."""
    command = ["ordinal", "admin", str(venue.file), "instrument", "halt", symbol]
    if data_dir != default_data_dir(venue.file):
        command += ["--data", str(data_dir)]
    return f"needs a halt and cancels {format_resting(book.resting)}; first run: {shlex.join(command)}"
