"""`ordinal tail`: the records of a partition, decoded, from a running venue or a stopped one."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import takewhile
from pathlib import Path

from exchange.hosting.engine import select_engine
from exchange.records.positions import End, Position, Record, StreamEnd
from exchange.runtime.tasks import start_awaited
from exchange.streams.api import (
    SEQUENCED,
    History,
    HistoryRemovedError,
    ReadRun,
    StreamClientError,
    level_name,
    parse_level,
)
from exchange.streams.search import find_first, read_last, seek_stream
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, UnreachableError, UsageError
from ordinal.history.venue_log import (
    Notify,
    check_partition,
    explain_silence,
    fetch_partitions,
    level_end,
    name_venue,
    observer_config,
    read_log,
)

LOOKBACK_FACTOR = 8


@dataclass(frozen=True, slots=True)
class TailQuery:
    """Selects positions from `first` up to `end` (exclusive; None for the current end), of one stream or all.

    `last` keeps only that many of the latest records. `follow` continues with new records.
    """

    partition: str
    first: int = 0
    end: int | None = None
    stream: str | None = None
    level: str = "committed:1"
    follow: bool = False
    last: int | None = None


Show = Callable[[Record], None]


async def tail_partition(venue: Venue, data_dir: Path, query: TailQuery, show: Show, notify: Notify) -> None:
    """Show the selected records in order. With `follow`, continue until cancelled.

    Raises UsageError, UnreachableError if there is no venue or it stops, and CheckFailedError if its log is damaged.
    """
    check_partition(venue, query.partition)
    committers = 1 + len(venue.processes_running("committer"))
    try:
        level = parse_level(query.level, committers)
    except ValueError as error:
        allowed = ", ".join(level_name(level) for level in range(committers + 1))
        raise UsageError(f"--level: {query.level} is not allowed; allowed: {allowed}") from error
    observer = observer_config(venue, data_dir)
    needs_status = query.follow or not select_engine(observer).stores_only_durable
    status = await fetch_partitions(venue, data_dir) if needs_status else None
    if status is None and query.follow:
        raise UnreachableError(f"{await explain_silence(venue, data_dir)}, so there is nothing to follow")
    if status is None:
        _show_from_log(read_log(observer), query, None, show, notify)
        return
    stop = level_end(venue, status, query.partition, query.level)
    if query.last is not None:
        end = stop if query.end is None else min(stop, query.end)
        try:
            for record in await _fetch_last(venue, data_dir, query, query.last, level, End(end)):
                show(record)
        except CheckFailedError:  # the sequencer refuses to read across removed history
            _show_from_log(read_log(observer), query, stop, show, notify)
        if not query.follow:
            return
        query = replace(query, first=end, last=None)
    if query.follow or level == SEQUENCED:
        # Records at the live edge may not be on disk yet, so read them from the sequencer.
        await _Follower(venue, data_dir, query, level, None if query.follow else stop, show).run()
    else:
        _show_from_log(read_log(observer), query, stop, show, notify)


async def _fetch_last(
    venue: Venue, data_dir: Path, query: TailQuery, last: int, level: int, end: End
) -> Sequence[Record]:
    """Fetch the last selected records below `end` from the sequencer, which has them indexed.

    Opening the log directly would require a scan of the active segment. Searches backwards like `_read_last`.
    """
    lookback = last
    while True:
        first = max(query.first, end - lookback)
        found: deque[Record] = deque(maxlen=last)
        await _Follower(
            venue=venue, data_dir=data_dir, query=replace(query, first=first), level=level, stop=end, show=found.append
        ).run()
        if len(found) == last or first == query.first:
            return found
        lookback *= LOOKBACK_FACTOR


def _read_last(log: History, query: TailQuery, last: int, end: End, notify: Notify) -> Sequence[Record]:
    """Return the last selected records below `end`, or as many as retention has left.

    Searches backwards in growing steps, to find the latest records of a busy stream without reading all history.
    """
    lookback = last
    while True:
        window = replace(query, first=max(query.first, end - lookback))
        try:
            found = deque(_read_selected(log, window, end), maxlen=last)
        except HistoryRemovedError:
            found = deque(_read_remaining(log, query, last, end), maxlen=last)
            if len(found) < last:
                notify(describe_shortfall(len(found)))
            return found
        if len(found) == last or window.first == query.first:
            return found
        lookback *= LOOKBACK_FACTOR


def _read_remaining(log: History, query: TailQuery, last: int, end: End) -> Iterator[Record]:
    """Yield selected records that retention has left. They include at least the latest `last` below `end`."""
    if query.stream is not None:
        later = log.partitions[query.partition].end - end
        records = read_last(log, query.partition, query.stream, last + later)
        return (record for record in records if query.first <= record.position < end)

    def is_complete_from(position: int) -> bool:
        if position < max(query.first, end - last):
            return False
        deque(log.records(query.partition, Position(position), end), maxlen=0)  # raises at a gap
        return True

    return log.records(query.partition, Position(find_first(end, is_complete_from)), end)


def _show_from_log(log: History, query: TailQuery, stop: End | None, show: Show, notify: Notify) -> None:
    if query.partition not in log.partitions:
        return  # the partition is configured but still empty
    _check_stream(query, log)
    ends = (stop, query.end, log.partitions[query.partition].end)
    end = End(min(end for end in ends if end is not None))
    if query.last is not None:
        for record in _read_last(log, query, query.last, end, notify):
            show(record)
        return
    for record in _read_selected(log, query, end):
        show(record)
    for first, resumed in log.partitions[query.partition].lost_ranges:
        if first < end and resumed > query.first:
            notify(describe_loss(query.partition, first))


def describe_shortfall(count: int) -> str:
    """Return the notice that fewer records remain than `--last` asks for."""
    return f"only {count} records are left after retention; pass a backup to --data for older ones"


def describe_loss(partition: str, first: int) -> str:
    """Return the notice of a lost range."""
    return f"{partition}: the records from position {first} were lost in a restore or an accepted loss"


def _read_selected(log: History, query: TailQuery, end: End) -> Iterator[Record]:
    # Retention keeps some streams, such as `refdata`, while it removes the records around them.
    if query.stream is not None and not query.first:
        return takewhile(lambda record: record.position < end, log.stream_records(query.partition, query.stream))
    if query.stream is not None:
        # If the seek meets removed records, fall through: the requested range may still be complete.
        with suppress(HistoryRemovedError):
            return takewhile(lambda it: it.position < end, seek_stream(log, query.partition, query.stream, query.first))
    runs = log.runs(query.partition, Position(query.first), end, lambda name: query.stream in (None, name))
    return (record for run in runs for record in run.records())


def _check_stream(query: TailQuery, log: History) -> None:
    names = log.partitions[query.partition].stream_ends if query.partition in log.partitions else {}
    if query.stream is not None and query.stream not in names:
        allowed = ", ".join(sorted(names))
        raise UsageError(f"--stream: {query.stream} is not a stream of {query.partition}; allowed: {allowed}")


class _Follower:
    """Reads a partition through the sequencer as a read-only peer."""

    def __init__(
        self, venue: Venue, data_dir: Path, query: TailQuery, level: int, stop: End | None, show: Show
    ) -> None:
        self._query = query
        ends = [end for end in (stop, query.end) if end is not None]
        self._stop = min(ends) if ends else None
        self._show = show
        self._name = name_venue(venue, data_dir)
        self._observer = observer_config(venue, data_dir)
        self._is_stream_empty = False
        engine = select_engine(self._observer)
        self._client = engine.connect()[query.partition]
        self._outage_s = engine.failover_s
        self._finished = asyncio.Event()
        streams = None if query.stream is None else (query.stream,)
        self._subscription = self._client.subscribe(query.partition, self, level, Position(query.first), streams)

    async def run(self) -> None:
        self._client.start()
        if self._stop is not None and self._query.first >= self._stop:
            self._finished.set()
        finished = start_awaited(self._finished.wait())
        disconnected_s = 0
        try:
            while not finished.done() and not self._client.failed.done():
                await asyncio.wait((finished, self._client.failed), timeout=1, return_when=asyncio.FIRST_COMPLETED)
                disconnected_s = 0 if self._client.connected else disconnected_s + 1
                if disconnected_s > self._outage_s:
                    raise UnreachableError(f"{self._name}: the venue has stopped")
            if self._client.failed.done():
                self._client.failed.result()
        except StreamClientError as error:
            raise CheckFailedError(str(error)) from error
        finally:
            finished.cancel()
            await self._client.close()
        if self._is_stream_empty and not self._query.follow:  # a followed stream may be created later
            _check_stream(self._query, read_log(self._observer))

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Note whether the selected stream has no records, as when its name is mistyped."""
        self._is_stream_empty = self._query.stream is not None and not ends.get(self._query.stream)

    def on_truncated(self, cut: Position) -> Position:
        """Resume at the truncation point: the records shown from there on were lost when their epoch ended."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Show the selected records."""
        for record in run.records():
            if self._finished.is_set() or (self._stop is not None and record.position >= self._stop):
                return
            if self._query.stream in (None, record.stream):
                self._show(record)

    def on_level(self, end: End) -> None:
        """Finish once all records below the stop position have been shown."""
        if self._stop is not None and self._subscription.end >= self._stop:
            self._finished.set()
