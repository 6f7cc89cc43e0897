"""Removes old messages from the JetStream logs, if the config has `history = "remove"`.

JetStream's own retention limits cannot be used, because they would remove records that a checkpoint still needs.

Retention runs in periodic passes. One pass publishes a *floor*, the point in a log below which messages will be
removed. Only the next pass purges those messages. By then every server has stored the floor, so a reader that finds a
message missing can always tell whether retention removed it.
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
"""The minimum and maximum seconds between two retention passes. Within these bounds, the interval is `history_s`."""
_PURGE_MESSAGES = 10_000
"""The base size of one purge request, in sequence numbers. `_purge` uses larger requests on a long log.

A server cannot store new messages while it handles a purge request. So a large purge is split into several requests.
"""
_STEPS = 16
"""The divisor that sets the minimum size of a purge: about 1/_STEPS of the messages that a long log keeps.

Smaller, more frequent purges would waste work. Even for a small purge, the server reads every file that has messages on
the purged subject.
"""
INLINE_FLOOR_BYTES = 4096
"""The maximum size, in bytes, of a retention floor that is stored as a single message.

Readers fetch the latest floor message after each batch, to see whether it has changed. To keep that cheap, a larger
floor is stored in parts, and its floor message only lists the parts.
"""
_TIMEOUT_S = 10.0
_WRONG_LAST_SEQUENCE = (10071, 10164)
log = logger()


@dataclass(slots=True)
class _Needed:
    """The records of one partition that must be kept, so that decoders can restart from their checkpoints.

    `position` is the first partition position that a decoder would read as input, or None if no decoder reads the
    partition. `streams` maps each stream of snapshots to its first needed position.
    """

    position: int | None = None
    streams: dict[str, int] = field(default_factory=dict)

    def is_after(self, fold: PartitionFold) -> bool:
        """Return whether all needed records come after `fold`. If so, the log may be removed up to `fold`."""
        if self.position is not None and fold.end > self.position:
            return False
        return all(fold.end_of(stream) <= first for stream, first in self.streams.items())


class NatsRetainer:
    """Periodically removes old messages from every log except the command partition's.

    Every indexer runs one retainer. Several can safely work at the same time.
    """

    def __init__(self, connection: Connection, tailers: Mapping[str, LogTailer], retention: Retention) -> None:
        self.retention = retention
        self.failures = FailureStreak()
        self._connection = connection
        self._tailers = tailers
        self._seen: dict[str, Floor] = {}
        """Each partition's floor after the previous retention pass. The next pass purges the messages below it."""
        self._purged: dict[str, Floor] = {}

    async def run(self) -> None:
        """Run a retention pass at intervals, until cancelled. A failure is logged, and the next pass retries."""
        while True:
            await asyncio.sleep(min(max(self.retention.age_s, _MIN_POLL_S), _MAX_POLL_S))
            if self.retention.history != REMOVE:
                continue
            try:
                for tailer in self._tailers.values():
                    # A tailer is paused while other indexers read its partition, so its state is stale. Refresh that
                    # state first. Retention uses one cutoff time for all partitions, and computing that time needs the
                    # current state of each.
                    if tailer.is_paused:
                        await tailer.skip_to_end()
                await self.apply(max((tailer.fold.clock.time for tailer in self._tailers.values()), default=0))
            except Exception as error:
                # Log the error instead of raising it. An exception from this task would fail the indexer's connection,
                # which would stop the indexing too.
                is_unexpected = not isinstance(error, LogError | ConnectionError)
                log.warning("history not removed", reason=reason_of(error), exc_info=is_unexpected)
                self.failures.add(reason_of(error))
            else:
                self.failures.clear()

    async def apply(self, now_ns: UtcNs) -> None:
        """Run one retention pass: purge the messages below the previous pass's floors, and then publish higher floors.

        A floor announces the point below which a log will be purged. The purge waits for the next pass, so that every
        server has stored the announcement by then. `now_ns` is venue time, so that a wrong system clock removes nothing
        early.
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
        # Find the cutoff, the time before which records may be removed. It is the same for all partitions, because an
        # audit needs the same period of each. So if a checkpoint needs older records of one partition, the cutoff moves
        # back for all of them.
        cutoff = now_ns - self.retention.age_s * SECOND_NS
        for name in needed.keys() & tailers.keys():
            cutoff = await _lower_cutoff(tailers[name], needed[name], cutoff)
        for name in tailers.keys() - {COMMAND}:
            await self._raise_floor(tailers[name], needed[name], cutoff)
            self._seen[name] = await tailers[name].log.fetch_floor()

    async def _find_needed(self) -> defaultdict[str, _Needed]:
        """Return what each partition must keep, so that decoders can restart from their latest checkpoints."""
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
        # Have the server store the new floor only if `current` is still the latest floor (a compare-and-set). Otherwise
        # the new floor could replace a higher one that another indexer has just published.
        expected = {"Nats-Expected-Last-Subject-Sequence": str(current_at)}
        subject = self._connection.subjects.floor(reader.partition)
        error = decode_api_error(await self._connection.request(subject, data, _TIMEOUT_S, expected))
        if error is not None and error.err_code not in _WRONG_LAST_SEQUENCE:
            raise LogError(f"cannot store the floor of {reader.partition}: {error.description}")

    async def _purge(self, tailer: LogTailer, purged: Floor, floor: Floor) -> None:
        """Remove the messages below `floor`. `purged` is the floor of the previous purge.

        The permanent streams stay, and so do the latest records of each session journal (`Floor.tails`). The message at
        the floor itself also stays, because readers fetch it to check that the log has not been replaced.
        """
        reader, size = tailer.log, _PURGE_MESSAGES + 2 * _measure_step(tailer, floor.fold)
        subjects, partition, base = self._connection.subjects, reader.partition, floor.fold.sequence
        ends = dict.fromkeys((subjects.index(partition), subjects.floor(partition)), base)
        if partition == SESSION:
            for name in floor.fold.streams:
                # Purge a session's journal only if its first kept record has changed since the last purge. This saves
                # requests for each session that has been idle.
                if floor.cursor_of(name).state != purged.cursor_of(name).state:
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
    """Return the minimum number of messages that a purge must remove to be worth its cost.

    The minimum grows with the number of messages that would be kept above `floor`. It is 0 for a short log.
    """
    return max(0, tailer.fold.sequence - floor.sequence - tailer.log.reach) // _STEPS


async def _complete_placements(reader: NatsLogReader, current: Floor, fold: PartitionFold) -> PartitionFold:
    """Return a copy of `fold` that is fit to be stored in a new floor.

    A fold's placements locate the records that are never removed, such as reference data. `fold` may have only the
    recent placements, and the purge removes the index entries that have the older ones. So the copy gets all
    placements. Its list of excerpts is empty, because the purge removes those messages too.
    """
    if fold.placed_from <= current.fold.end:
        added = [it for it in fold.placements if it.position >= current.fold.end]
    else:
        permanent = StartupReader(fold, [*filter(is_permanent_stream, fold.streams)], Position(current.fold.end))
        added = [it.placement for it in await permanent.read_all(reader)]
    return replace(fold, placements=current.fold.placements + added, placed_from=Position(0), excerpts=[])


async def _list_clock_steps(tailer: LogTailer) -> list[Placement]:
    """Return the sequence number and time of each record with which an operator has accepted a step of the clock."""
    return [it.placement for it in await StartupReader(tailer.fold, (venue_time.STREAM,)).read_all(tailer.log)]


def _correct_time(fold: PartitionFold, steps: Sequence[Placement]) -> UtcNs:
    """Return the venue time at `fold`, adjusted so that the result never decreases from one fold to a later one.

    Retention finds its cutoff time in the log by binary search, which needs sorted times. But venue time goes back if
    an operator accepts a backward step of the clock. `steps` lists the accepted steps. For example, suppose that `fold`
    is from 11:30, and that the clock was later set back from 12:00 to 11:00. The result is then 11:00.
    """
    return min([fold.clock.time, *(step.sequencing_time for step in steps if step.sequence > fold.sequence)])


async def _lower_cutoff(tailer: LogTailer, needed: _Needed, cutoff: UtcNs) -> UtcNs:
    """Return the time before which this partition's records may be removed.

    This is `cutoff`, or the time of the oldest record that a checkpoint needs, whichever is earlier. If retention
    has already removed a needed record, the result is 0, so that nothing more is removed.
    """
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
    # Retention has already removed records that a replica needs. Return a cutoff that removes nothing more.
    return 0


async def _find_tails(tailer: LogTailer, current: Floor, fold: PartitionFold) -> dict[str, StreamCursor]:
    """Find the session journals that must keep some records below a new floor at `fold`. Return where each must start.

    A gateway that takes over a session reads the journal from the last record with the session's full state. So
    retention must keep the journal from that record on, even if the record is below the floor.
    """
    reader, tails = StreamReader(tailer.log), {}
    for name, state in fold.streams.items():
        first = find_journal_tail(tailer.fold.end_of(name))
        if first < current.fold.end_of(name):
            tails[name] = current.cursor_of(name)
        elif first < state.end:
            tails[name] = await reader.find_cursor(name, first)
    return tails
