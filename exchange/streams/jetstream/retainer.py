"""Applies `history = "remove"`: raises the floors of the logs, and later purges what is below them.

JetStream's own limits cannot be used, because they know nothing of checkpoints. The purge comes one pass after the
floor, so that every server has the floor by then.
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from msgspec.structs import replace

from exchange.records.partitions import COMMAND, SESSION, STATE
from exchange.records.platform import venue_time
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT
from exchange.records.positions import Position, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import SECOND_NS, UtcNs
from exchange.streams.api import HistoryRemovedError, LogError
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.excerpts import StartupReader
from exchange.streams.jetstream.fold import PartitionFold, Placement
from exchange.streams.jetstream.log_admin import call_api, fit_in_message
from exchange.streams.jetstream.log_info import decode_api_error
from exchange.streams.jetstream.log_reader import (
    Floor,
    NatsLogReader,
    StreamCursor,
    encode_floor,
)
from exchange.streams.jetstream.stream_reader import StreamReader
from exchange.streams.jetstream.subjects import is_permanent_stream
from exchange.streams.jetstream.tailer import LogTailer
from exchange.streams.retention import (
    REMOVE,
    Pin,
    Retention,
    find_journal_tail,
    find_pin,
    parse_checkpoint_stream,
)
from exchange.telemetry.failure_streak import FailureStreak
from exchange.telemetry.log import logger

_MIN_POLL_S, _MAX_POLL_S = 2, 60
"""The bounds of the interval between passes, which is otherwise `history_s`."""
_PURGE_MESSAGES = 10_000
"""The least range of sequence numbers in one purge request. A server stores no new message while it purges."""
_STEPS = 16
"""A long log's floor rises only by at least one part in this many.

However little a request purges, the server reads every file that has the subject, including those that it keeps.
"""
INLINE_FLOOR_BYTES = 4096
"""A larger floor is stored in parts. Readers check for a new floor after each batch, and then fetch only its head."""
_TIMEOUT_S = 10.0
_WRONG_LAST_SEQUENCE = (10071, 10164)
log = logger()


@dataclass(slots=True)
class _Needed:
    """The first needed position of a partition, if any, and the first needed stream position of some streams."""

    position: int | None = None
    streams: dict[str, int] = field(default_factory=dict)

    def is_after(self, fold: PartitionFold) -> bool:
        """Return whether every needed record comes after the state `fold`."""
        if self.position is not None and fold.end > self.position:
            return False
        return all(fold.end_of(stream) <= first for stream, first in self.streams.items())


class NatsRetainer:
    """The retention task of one indexer. Those of several indexers can run concurrently."""

    def __init__(self, connection: Connection, tailers: Mapping[str, LogTailer], retention: Retention) -> None:
        self.retention = retention
        self.failures = FailureStreak()
        self._connection = connection
        self._tailers = tailers
        self._seen: dict[str, Floor] = {}
        """The floors as of the previous pass."""
        self._purged: dict[str, Floor] = {}

    async def run(self) -> None:
        """Apply the policy until cancelled. A failure is logged, and the next pass retries."""
        while True:
            await asyncio.sleep(min(max(self.retention.age_s, _MIN_POLL_S), _MAX_POLL_S))
            if self.retention.history != REMOVE:
                continue
            try:
                for tailer in self._tailers.values():
                    if tailer.is_paused:  # a checkpoint of one partition also keeps records of the others
                        await tailer.skip_to_end()
                await self.apply(max((tailer.fold.clock.time for tailer in self._tailers.values()), default=0))
            except Exception as error:
                # A problem with old history must not stop the indexing.
                is_unexpected = not isinstance(error, LogError | ConnectionError)
                log.warning("history not removed", reason=reason_of(error), exc_info=is_unexpected)
                self.failures.add(reason_of(error))
            else:
                self.failures.clear()

    async def apply(self, now_ns: UtcNs) -> None:
        """Purge up to the floors of the previous pass, which every server has stored by now, and raise the floors.

        `now_ns` is venue time, so that a wrong system clock removes nothing early.
        """
        for name, floor in self._seen.items():
            purged = self._purged.get(name) or Floor(PartitionFold(name))
            if floor.fold.sequence > purged.fold.sequence:
                await self._purge(self._tailers[name], purged, floor)
                self._purged[name] = floor
                log.info("history removed", partition=name, end=floor.fold.end)
        tailers = dict(self._tailers)
        if not all(tailer.is_open for tailer in tailers.values()):
            return
        needed = await self._find_needed()
        # As in one shared log, a checkpoint also keeps the later records of other partitions, which an audit needs.
        cutoff = now_ns - self.retention.age_s * SECOND_NS
        for name in needed.keys() & tailers.keys():
            cutoff = await _lower_cutoff(tailers[name], needed[name], cutoff)
        for name in tailers.keys() - {COMMAND}:
            await self._raise_floor(tailers[name], needed[name], cutoff)
            self._seen[name] = await tailers[name].log.fetch_floor()

    async def _find_needed(self) -> defaultdict[str, _Needed]:
        """Return what the latest checkpoints of the replicas need, by partition."""
        command = self._tailers[COMMAND]
        reader, needed = StreamReader(command.log), defaultdict[str, _Needed](_Needed)
        for name in self.retention.checkpoints:
            first, pin = command.fold.end_of(name) - CHECKPOINTS_KEPT, Pin()
            if first >= 0:
                payloads: list[bytes] = []
                while len(payloads) < CHECKPOINTS_KEPT:
                    position = StreamPosition(first + len(payloads))
                    payloads += await reader.read(command.fold, name, position, CHECKPOINTS_KEPT)
                pin = find_pin(payloads)
            partition, snapshots = parse_checkpoint_stream(name)
            others = needed[partition].position
            needed[partition].position = pin.input if others is None else min(others, pin.input)
            needed[STATE].streams[snapshots] = pin.snapshot
        return needed

    async def _raise_floor(self, tailer: LogTailer, needed: _Needed, cutoff: UtcNs) -> None:
        reader = tailer.log
        current, current_at = await reader.fetch_floor(), reader.floor_sequence
        steps = await _list_clock_steps(tailer)
        try:
            fold = await reader.find_fold(lambda fold: _correct_time(fold, steps) < cutoff and needed.is_after(fold))
        except HistoryRemovedError:
            return
        if fold.sequence - current.fold.sequence <= _measure_step(tailer, fold):
            return
        tails = await _find_tails(tailer, current, fold) if reader.partition == SESSION else {}
        data = encode_floor(Floor(await _complete_placements(reader, current, fold), tails))
        data = await fit_in_message(self._connection, reader.partition, data, is_split=len(data) > INLINE_FLOOR_BYTES)
        # The server rejects the floor if another indexer has published one meanwhile, so a floor never falls.
        expected = {"Nats-Expected-Last-Subject-Sequence": str(current_at)}
        subject = self._connection.subjects.floor(reader.partition)
        error = decode_api_error(await self._connection.request(subject, data, _TIMEOUT_S, expected))
        if error is not None and error.err_code not in _WRONG_LAST_SEQUENCE:
            raise LogError(f"cannot store the floor of {reader.partition}: {error.description}")

    async def _purge(self, tailer: LogTailer, purged: Floor, floor: Floor) -> None:
        """Remove the messages below a floor. The one at the floor stays, because `NatsLogReader.verify` reads it."""
        reader, size = tailer.log, _PURGE_MESSAGES + 2 * _measure_step(tailer, floor.fold)
        subjects, partition, base = self._connection.subjects, reader.partition, floor.fold.sequence
        ends = dict.fromkeys((subjects.index(partition), subjects.floor(partition)), base)
        if partition == SESSION:
            for name in floor.fold.streams:
                if floor.cursor_of(name).state != purged.cursor_of(name).state:  # most sessions have been quiet
                    ends[reader.subject_of(name)] = min(base, floor.cursor_of(name).sequence + 1)
        else:
            ends[subjects.log(partition, "data.>")] = base
        for subject, end in ends.items():
            start = await reader.find_first(subject)
            while start is not None and start < end:
                start = min(end, start + size)
                request = {"filter": subject, "seq": start}
                if error := await call_api(self._connection, f"STREAM.PURGE.{reader.name}", request, _TIMEOUT_S):
                    raise LogError(f"cannot purge JetStream stream {reader.name}: {error.description}")


def _measure_step(tailer: LogTailer, floor: PartitionFold) -> int:
    """Return the number of messages that are not worth a purge, if the log is kept from `floor` on."""
    return max(0, tailer.fold.sequence - floor.sequence - tailer.log.reach) // _STEPS


async def _complete_placements(reader: NatsLogReader, current: Floor, fold: PartitionFold) -> PartitionFold:
    """Return a state above the `current` floor as the next floor needs it: with all placements, and no excerpts."""
    if fold.placed_from <= current.fold.end:
        added = [it for it in fold.placements if it.position >= current.fold.end]
    else:
        permanent = StartupReader(fold, [*filter(is_permanent_stream, fold.streams)], Position(current.fold.end))
        added = [it.placement for it in await permanent.read_all(reader)]
    return replace(fold, placements=current.fold.placements + added, placed_from=Position(0), excerpts=[])


async def _list_clock_steps(tailer: LogTailer) -> list[Placement]:
    """Return the placements of the records with which an operator has accepted the system clock."""
    return [it.placement for it in await StartupReader(tailer.fold, (venue_time.STREAM,)).read_all(tailer.log)]


def _correct_time(fold: PartitionFold, steps: Sequence[Placement]) -> UtcNs:
    """Return the venue time of an earlier state, but at most that of any later step of the clock.

    Time is set back only at such a step, so the result never decreases along the log.
    """
    return min([fold.clock.time, *(step.sequencing_time for step in steps if step.sequence > fold.sequence)])


async def _lower_cutoff(tailer: LogTailer, needed: _Needed, cutoff: UtcNs) -> UtcNs:
    """Return the time at which a partition's first needed record was stored, if that is before `cutoff`."""
    if needed.is_after(tailer.fold):
        return cutoff
    last, steps = tailer.fold.sequence, await _list_clock_steps(tailer)
    with suppress(HistoryRemovedError):
        fold = await tailer.log.find_fold(needed.is_after)
        while _correct_time(fold, steps) < cutoff:
            for entry in await tailer.log.fetch_next(fold.sequence, last):
                fold.apply(entry)
                if not needed.is_after(fold):
                    return min(cutoff, _correct_time(fold, steps))
        return cutoff
    return 0  # a replica needs records that are gone, so keep the rest


async def _find_tails(tailer: LogTailer, current: Floor, fold: PartitionFold) -> dict[str, StreamCursor]:
    """Return a cursor for each session stream of which a failover needs records that precede `fold`."""
    reader, tails = StreamReader(tailer.log), {}
    for name, state in fold.streams.items():
        first = find_journal_tail(tailer.fold.end_of(name))
        if first < current.fold.end_of(name):
            tails[name] = current.cursor_of(name)
        elif first < state.end:
            tails[name] = await reader.find_cursor(name, first)
    return tails
