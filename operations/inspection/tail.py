"""`ordinal tail`: the records of a partition, decoded, from a running venue or a stopped one."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from exchange.hosting.process import stream_clients
from exchange.records.positions import End, Position, StreamEnd, StreamPosition
from exchange.records.record import Record
from exchange.streams.levels import SEQUENCED, level_name, parse_level
from exchange.streams.local.client import StreamClientError
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun
from exchange.streams.local.storage.log_reader import RecordLog
from operations.config.process_plan import OBSERVER, peer_config
from operations.config.venue import Venue
from operations.errors import CheckFailedError, UnreachableError, UsageError
from operations.history.venue_log import check_partition, level_end, read_log, sequencer_status

_PATIENCE_S = 10
"""How long a sequencer may be away: one that died is started again within 5 s."""
_FURTHER_BACK = 8


@dataclass(frozen=True, slots=True)
class Wanted:
    """Which records: positions from `first` up to the end `end` (None: what is there), of one stream or of all.

    With `last` no more than that many of them, the latest; with `follow` those to come follow these.
    """

    partition: str
    first: int = 0
    end: int | None = None
    stream: str | None = None
    level: str = "committed:1"
    follow: bool = False
    last: int | None = None


Show = Callable[[Record], None]


async def tail_partition(venue: Venue, data_dir: Path, wanted: Wanted, show: Show) -> None:
    """Show the wanted records in order; with `follow`, those to come too, until cancelled.

    Raises UsageError, UnreachableError when there is no venue or it stops meanwhile, CheckFailedError when its log
    is damaged.
    """
    check_partition(venue, wanted.partition)
    committers = 1 + len(venue.of_family("committer"))
    try:
        level = parse_level(wanted.level, committers)
    except ValueError as error:
        allowed = ", ".join(level_name(level) for level in range(committers + 1))
        raise UsageError(f"--level: {wanted.level} is not allowed; allowed: {allowed}") from error
    status = await sequencer_status(venue, data_dir)
    if status is None and wanted.follow:
        raise UnreachableError(f"{data_dir}: the venue does not run, so there is nothing to follow")
    stop = None if status is None else level_end(venue, status, wanted.partition, wanted.level)
    if wanted.last is not None and stop is not None:
        end = stop if wanted.end is None else min(stop, wanted.end)
        for record in await _last_of_running(venue, data_dir, wanted, wanted.last, level, End(end)):
            show(record)
        if not wanted.follow:
            return
        wanted = replace(wanted, first=end)
    elif wanted.last is not None:
        wanted = replace(wanted, first=_first_of_last(read_log(data_dir), wanted, wanted.last))
    if status is None:
        _show_written(data_dir, wanted, None, show)
    elif wanted.follow or level == SEQUENCED:
        # What is at the live edge may not be on disk yet: the sequencer must be asked.
        await _Follower(venue, data_dir, wanted, level, None if wanted.follow else stop, show).run()
    else:
        _show_written(data_dir, wanted, stop, show)


async def _last_of_running(
    venue: Venue, data_dir: Path, wanted: Wanted, last: int, level: int, end: End
) -> Sequence[Record]:
    """The last of the wanted records below `end`, from the sequencer, which knows where they lie.

    Whoever opens its log must first read the segment that is being written, from its beginning. Looks back as
    _first_of_last does.
    """
    reach = last
    while True:
        first = max(wanted.first, end - reach)
        found: deque[Record] = deque(maxlen=last)
        await _Follower(venue, data_dir, replace(wanted, first=first), level, end, found.append).run()
        if len(found) == last or first == wanted.first:
            return found
        reach *= _FURTHER_BACK


def _first_of_last(log: RecordLog, wanted: Wanted, last: int) -> int:
    """The position from which on `last` of the wanted records lie below the end; `wanted.first` when there are fewer.

    Looks back in steps that grow, so that the latest records of a busy stream are found without reading all history.
    """
    if wanted.partition not in log.partitions:
        return wanted.first
    end = min(end for end in (wanted.end, log.partitions[wanted.partition].end) if end is not None)
    reach = last
    while True:
        first = max(wanted.first, end - reach)
        records = log.records(wanted.partition, Position(first), End(end))
        found = [record.position for record in records if wanted.stream in (None, record.stream)]
        if len(found) >= last or first == wanted.first:
            return found[-last] if len(found) >= last else wanted.first
        reach *= _FURTHER_BACK


def _show_written(data_dir: Path, wanted: Wanted, stop: End | None, show: Show) -> None:
    log = read_log(data_dir)
    if wanted.partition not in log.partitions:
        return  # the config has it, and nothing has been sequenced in it yet
    _check_stream(wanted, [stream.name for stream in log.partitions[wanted.partition].streams.values()])
    ends = [end for end in (stop, wanted.end) if end is not None]
    end = End(min(ends)) if ends else None
    for record in log.records(wanted.partition, Position(wanted.first), end):
        if wanted.stream in (None, record.stream):
            show(record)


def _check_stream(wanted: Wanted, names: Iterable[str]) -> None:
    if wanted.stream is not None and wanted.stream not in names:
        allowed = ", ".join(sorted(names))
        raise UsageError(f"--stream: {wanted.stream} is no stream of {wanted.partition}; allowed: {allowed}")


class _Follower:
    """Reads a partition through the sequencer, as a peer that may read everything and write nothing."""

    def __init__(self, venue: Venue, data_dir: Path, wanted: Wanted, level: int, stop: End | None, show: Show) -> None:
        self.level = level
        self.streams: tuple[str, ...] | None = None
        self.block_reader = BlockReader(wanted.partition, Position(wanted.first))
        self._wanted = wanted
        ends = [end for end in (stop, wanted.end) if end is not None]
        self._stop = min(ends) if ends else None
        self._show = show
        self._data_dir = data_dir
        self._client = stream_clients(peer_config(venue, data_dir, OBSERVER))[wanted.partition]
        self._over = asyncio.Event()

    async def run(self) -> None:
        self._client.subscribe(self)
        self._client.start()
        if self._stop is not None and self._wanted.first >= self._stop:
            self._over.set()
        over = asyncio.ensure_future(self._over.wait())
        away_s = 0
        try:
            while not over.done() and not self._client.failed.done():
                await asyncio.wait((over, self._client.failed), timeout=1, return_when=asyncio.FIRST_COMPLETED)
                away_s = 0 if self._client.connected else away_s + 1
                if away_s > _PATIENCE_S:
                    raise UnreachableError(f"{self._data_dir}: the venue has stopped")
            if self._client.failed.done():
                self._client.failed.result()
        except StreamClientError as error:
            raise CheckFailedError(str(error)) from error
        finally:
            over.cancel()
            await self._client.close()

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Reading begins or goes on. Who follows may wait for a stream that is not there yet."""
        if not self._wanted.follow:
            _check_stream(self._wanted, ends)

    def cut(self, cut: Position) -> None:
        """What was shown from `cut` on did not survive its epoch; what took its place follows."""
        self.block_reader = BlockReader(self._wanted.partition, cut)

    def received(self, run: ReadRun) -> None:
        """Show the records that are wanted."""
        for record in _records(run):
            if self._over.is_set() or (self._stop is not None and record.position >= self._stop):
                return
            if self._wanted.stream in (None, record.stream):
                self._show(record)

    def level_passed(self, end: End) -> None:
        """The level stands at `end`, and everything below the reader's own end has been shown."""
        if self._stop is not None and self.block_reader.end >= self._stop:
            self._over.set()


def _records(run: ReadRun) -> Iterator[Record]:
    for offset, payload in enumerate(run.payloads):
        yield Record(
            Position(run.position + offset), run.stream, StreamPosition(run.first + offset), run.event_time,
            run.sequencing_time, payload,
        )  # fmt: skip
