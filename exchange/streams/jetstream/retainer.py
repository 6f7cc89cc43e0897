"""Applies `history = "remove"`: raises the floors of the logs, and later purges the messages below them.

JetStream's own retention limits cannot be used, because they would remove records that a checkpoint still needs.
Retention runs in periodic passes. One pass publishes a floor, and only the next pass purges up to it. By then every
server has the floor, so a reader that misses a purged message can always find out why.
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
"""The shortest and the longest interval between passes. Within these bounds, the interval is `history_s`."""
_PURGE_MESSAGES = 10_000
"""The minimum range of sequence numbers that one purge request covers.

A long purge is split into several requests, because a server stores no new message while it handles one.
"""
_STEPS = 16
"""Sets the smallest step by which a long log's floor rises: about 1/_STEPS of the messages that are kept.

Smaller steps would waste work. Even for a small purge, the server reads every file that contains the subject.
"""
INLINE_FLOOR_BYTES = 4096
"""The size above which a floor is stored in parts.

Readers check for a new floor after each batch. If the floor is in parts, that check fetches only its small head.
"""
_TIMEOUT_S = 10.0
_WRONG_LAST_SEQUENCE = (10071, 10164)
log = logger()


@dataclass(slots=True)
class _Needed:
    """What the checkpoints need of one partition: its records from `position`, and some streams from given positions.

    `position` is None if the partition is no decoder's input.
    """

    position: int | None = None
    streams: dict[str, int] = field(default_factory=dict)

    def is_after(self, fold: PartitionFold) -> bool:
        """Return whether every needed record comes after `fold`, so that the log up to `fold` may be removed."""
        if self.position is not None and fold.end > self.position:
            return False
        return all(fold.end_of(stream) <= first for stream, first in self.streams.items())


class NatsRetainer:
    """The retention task of one indexer. Several indexers can safely run theirs at the same time."""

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
                    # Bring paused folds up to date too. All partitions share one cutoff time, and the checkpoints of
                    # any partition can hold that time back.
                    if tailer.is_paused:
                        await tailer.skip_to_end()
                await self.apply(max((tailer.fold.clock.time for tailer in self._tailers.values()), default=0))
            except Exception as error:
                # Only log the error. If this task failed, it would fail the connection, and so stop the indexing too.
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
        # Find one cutoff time for all partitions, as if they shared one log. If a checkpoint needs one partition's
        # records from some time on, the other partitions keep their records from that time on too. An audit needs the
        # same period of every partition.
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
        # Publish the floor only if `current` is still the latest floor, which the server checks. Otherwise this floor
        # could replace a higher one that another indexer has just published.
        expected = {"Nats-Expected-Last-Subject-Sequence": str(current_at)}
        subject = self._connection.subjects.floor(reader.partition)
        error = decode_api_error(await self._connection.request(subject, data, _TIMEOUT_S, expected))
        if error is not None and error.err_code not in _WRONG_LAST_SEQUENCE:
            raise LogError(f"cannot store the floor of {reader.partition}: {error.description}")

    async def _purge(self, tailer: LogTailer, purged: Floor, floor: Floor) -> None:
        """Remove the messages below a floor. The message at the floor stays, for `NatsLogReader.verify` to read."""
        reader, size = tailer.log, _PURGE_MESSAGES + 2 * _measure_step(tailer, floor.fold)
        subjects, partition, base = self._connection.subjects, reader.partition, floor.fold.sequence
        ends = dict.fromkeys((subjects.index(partition), subjects.floor(partition)), base)
        if partition == SESSION:
            for name in floor.fold.streams:
                # Purge a journal only if its floor has moved since the last purge. That saves requests for all the
                # sessions that have been idle.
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
    """Return the smallest rise of the floor, in messages, that is worth a purge. `floor` is the proposed new floor."""
    return max(0, tailer.fold.sequence - floor.sequence - tailer.log.reach) // _STEPS


async def _complete_placements(reader: NatsLogReader, current: Floor, fold: PartitionFold) -> PartitionFold:
    """Return a copy of `fold` to store in the next floor. It has all placements of the log, and no excerpts."""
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
    """Return the venue time of an earlier fold, corrected so that it never decreases along the log.

    The binary search for the cutoff requires that order. Venue time goes back only when an operator accepts a clock
    step. So the fold's time is capped at the time of each step that was accepted after the fold.
    """
    return min([fold.clock.time, *(step.sequencing_time for step in steps if step.sequence > fold.sequence)])


async def _lower_cutoff(tailer: LogTailer, needed: _Needed, cutoff: UtcNs) -> UtcNs:
    """Return `cutoff`, or an earlier time if the checkpoints need records of this partition from before `cutoff`."""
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
    """Return, for a new floor at `fold`, the cursors from which session journals must be kept below that floor.

    A gateway that takes over a session reads the journal from its last full state record. If that record is below the
    new floor, the journal gets a cursor, and retention keeps the journal's messages after the cursor.
    """
    reader, tails = StreamReader(tailer.log), {}
    for name, state in fold.streams.items():
        first = find_journal_tail(tailer.fold.end_of(name))
        if first < current.fold.end_of(name):
            tails[name] = current.cursor_of(name)
        elif first < state.end:
            tails[name] = await reader.find_cursor(name, first)
    return tails
