"""Copies a venue's log for a move while the venue trades, between any two engines (decision 275).

The copy is always a prefix of the source. It grows in rounds. Each round appends the records that the source has
gained, in batches. After each batch, the mover reads the copy back, and saves the end up to which it is **verified**.
An interruption therefore costs at most one batch.

A round first proves that the copy is still a prefix of the source. It compares only from the last verified record on,
so this check does not get slower as the log grows. Earlier records need no comparison, because a log is only appended
to. If a restore or another log has replaced any of them, the last verified record is missing or differs too. Records
do not match by chance, because each has a sequencing time in nanoseconds.

That comparison cannot see damage that the copy has suffered since. So `check_copy` reads all of it again. It relies on
the copy's own checksums, because the source may have lost its old records by then, to retention or to a failing disk.

The source's retention does not wait for the copy. A partition's *floor* is the point below which retention has removed
its records. If a floor passes the end of the copy, the copy is discarded, and begins again at the floors. Nothing of
value is lost: the records from the floors on are copied again, and the venue itself no longer keeps the older ones.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, groupby, zip_longest
from operator import attrgetter

from msgspec.structs import replace

from exchange.hosting.process_config import STARTUP_STREAMS
from exchange.records.partitions import COMMAND, SESSION
from exchange.records.positions import End, Position, Record, StreamPosition, skip_lost
from exchange.records.trading.order_entry import ORDER_STREAMS
from exchange.runtime.times import SECOND_NS, LogTimeNs, UtcNs
from exchange.streams.api import UNPLACED, History, HistoryRemovedError, LogError, Progress, ReadRun, StoredPartition
from exchange.streams.local.protocol.block import BINDING_STREAM, RECORD_OVERHEAD
from exchange.streams.moving import (
    DamagedCopyError,
    LogCopy,
    MovableHistory,
    MoveNote,
    PartitionRun,
    RemovedPart,
    blame_copy,
)
from exchange.streams.retention import find_journal_tail, matches_any
from exchange.streams.venue_time import VenueClock

_BATCH_RUNS, _BATCH_BYTES = 16_384, 8 * 1024 * 1024
"""The size of a batch, in runs and in bytes. A batch ends as soon as it reaches either limit."""
_RUN_RECORDS, _RUN_BYTES = 4096, 128 * 1024
"""The largest run, in records and in bytes. A larger run is split, so that each piece fits in one NATS message."""
_CHECK_LASTS_NS = 24 * 3600 * SECOND_NS
"""For how long a check of the whole copy spares the last run from repeating it, which would prolong the outage."""

AddedRecords = Mapping[tuple[str, str], Sequence[bytes]]
"""Payloads by partition and stream."""


class NotPrefixError(LogError):
    """The copy has a record that the source does not have."""


class LogMover:
    """Copies a source's records into `copy`, and saves its progress in the copy's `note`.

    `before_write` is called before each batch, and may raise to stop the move. The methods raise LogError or OSError.
    """

    def __init__(self, copy: LogCopy, note: MoveNote, progress: Progress, before_write: Callable[[], None]) -> None:
        self._copy = copy
        self._note = note
        self._progress = progress
        self._before_write = before_write

    def copy_round(self, source: MovableHistory, ends: Mapping[str, End], *, is_retired: bool = False) -> int:
        """Copy and verify each partition up to its end in `ends`, and return the number of records copied.

        Raises NotPrefixError if the copy has a record that the source lacks. Set `is_retired` if the source has been
        retired. The copy may then be longer than the source, because an interrupted `complete` may have added records.

        Raises HistoryRemovedError if retention removes records before they are copied. The caller can then repeat the
        round with a newly opened history.
        """
        floors = source.find_floors()
        if self._note.verified is not None:
            # Compare the copy with the source before `_begin` can delete the copy. It may turn out to be the copy of
            # another log, and must then be kept.
            self._prove_prefix(source, floors, is_retired)
        if self._note.verified is None or self._is_overtaken(source, floors):
            self._begin(source, floors)
            self._prove_prefix(source, floors, is_retired)
        starts = {name: stored.end for name, stored in self._copy.read().partitions.items()}
        total = sum(_count_records(source.partitions[name], starts[name], ends[name]) for name in starts)
        # Interleave the partitions by sequencing time, because they may share the segments of the copy. Retention
        # assumes that all records in a segment are about the same age.
        partitions = (read_runs(source, name, starts[name], ends[name]) for name in starts)
        done = 0
        for batch in _split_into_batches(heapq.merge(*partitions, key=lambda each: each[1].sequencing_time)):
            self._store(batch)
            done += sum(len(run.payloads) for _, run in batch)
            self._progress("copying", done, total)
        return done

    def check_copy(self, now: UtcNs) -> None:
        """Read the whole copy, and note that it is intact. Raises DamagedCopyError."""
        self._check_intact(None)
        self._save_note(replace(self._note, checked_at=now))

    def recheck_copy(self, now: UtcNs) -> None:
        """Check the copy before its source is retired. After a recent `check_copy`, read only what has changed."""
        checked_at = self._note.checked_at
        self._check_intact(checked_at if checked_at and 0 <= now - checked_at < _CHECK_LASTS_NS else None)

    def _check_intact(self, checked_at: UtcNs | None) -> None:
        try:
            with blame_copy():
                self._copy.check_intact(self._progress, checked_at)
        except DamagedCopyError:
            self._save_note(replace(self._note, checked_at=None))  # so that the last run relies on no earlier check
            raise

    def complete(self, source: History, added: AddedRecords, wall_clock: UtcNs) -> None:
        """Finish the copy of a retired source, so that a venue can start on the copy.

        This appends the `added` records, stores the fencing tokens, and marks the copy as complete. If it is
        interrupted and called again, the `added` records may be appended twice. The caller must choose records for
        which that is harmless.
        """
        copied = self._copy.read().partitions
        last_time = max(stored.last_time for stored in copied.values())
        # Give the added records the sequencing time that a sequencer would give them now.
        now = VenueClock(last_time, LogTimeNs(wall_clock)).advance(wall_clock)
        ends = {name: max(stored.end, source.partitions[name].end) for name, stored in copied.items()}
        runs: list[PartitionRun] = []
        for (name, stream), payloads in added.items():
            first = StreamPosition(copied[name].stream_ends.get(stream, 0))
            runs.append((name, ReadRun(stream, Position(ends[name]), first, now, now, list(payloads))))
            ends[name] = End(ends[name] + len(payloads))
        for batch in _split_into_batches(runs):
            self._copy.append(batch)
        self._copy.complete({name: _select_tokens(name, it) for name, it in source.partitions.items()}, now)

    def _is_overtaken(self, source: History, floors: Mapping[str, StoredPartition]) -> bool:
        """Return whether the copy must begin again: the source has a new partition, or has removed uncopied records."""
        copied = self._copy.read().partitions
        if source.partitions.keys() - copied.keys():
            return True
        return any(copied[name].end < floor.end for name, floor in floors.items())

    def _begin(self, source: MovableHistory, floors: Mapping[str, StoredPartition]) -> None:
        self._before_write()
        self._save_verified(None)
        removed = {name: RemovedPart(floor, _read_spared(source, name, floor)) for name, floor in floors.items()}
        self._copy.begin(list(source.partitions), removed, next(source.records(COMMAND)).sequencing_time)
        copied = self._copy.read()
        for name, floor in floors.items():
            for stream in _list_permanent_streams(floor):
                expected = _read_below(source, name, stream, floor)
                _compare(name, expected, copied.stream_records(name, stream), _explain_bad_copy)
        self._save_verified({name: floors[name].end if name in floors else End(0) for name in source.partitions})

    def _prove_prefix(self, source: History, floors: Mapping[str, StoredPartition], is_retired: bool) -> None:
        """Check that the copy is a prefix of the source. Raises NotPrefixError.

        Each partition is compared from its last verified record on, or from its floor if that is later. If `is_retired`
        is true, the copy may be longer than the source, and its extra records are not compared.
        """
        with blame_copy():
            copy, verified = self._copy.read(), self._note.verified or {}
        for name, stored in copy.partitions.items():
            if name not in source.partitions:
                raise NotPrefixError(f"the copy has the partition {name}, which the venue's log lacks")
            end = min(stored.end, source.partitions[name].end)
            if end < stored.end and not is_retired:
                raise NotPrefixError(f"the copy of {name} ends at {stored.end}, but the venue's log at {end}")
            first = Position(max(min(verified[name], end) - 1, floors[name].end if name in floors else 0))
            _compare(name, source.records(name, first, end), copy.records(name, first, end), _explain_divergence)

    def _store(self, batch: Sequence[PartitionRun]) -> None:
        """Append a batch, read it back, and note that it is verified."""
        self._before_write()
        self._copy.append(batch)
        copy, ends = self._copy.read(), dict[str, End]()
        for name in dict.fromkeys(name for name, _ in batch):
            runs = [run for partition, run in batch if partition == name]
            expected = chain.from_iterable(run.records() for run in runs)
            _compare(name, expected, copy.records(name, runs[0].position), _explain_bad_copy)
            ends[name] = copy.partitions[name].end
        self._save_verified((self._note.verified or {}) | ends)

    def _save_verified(self, verified: dict[str, End] | None) -> None:
        checked_at = None if verified is None else self._note.checked_at
        self._save_note(replace(self._note, verified=verified, checked_at=checked_at))

    def _save_note(self, note: MoveNote) -> None:
        self._note = note
        self._copy.save_note(note)


def _explain_divergence(place: str) -> LogError:
    return NotPrefixError(f"the copy has another record at {place} than the venue's log")


def _explain_bad_copy(place: str) -> LogError:
    return LogError(f"the copy of {place} does not read back as it was written; check the disks of the copy")


def _compare(
    partition: str, expected: Iterable[Record], found: Iterable[Record], explain: Callable[[str], LogError]
) -> None:
    for original, copied in zip_longest(expected, found):
        if original != copied:
            raise explain(f"{partition} position {(original or copied).position}")


def _count_records(stored: StoredPartition, first: End, end: End) -> int:
    lost = sum(max(0, min(end, stop) - max(first, start)) for start, stop in stored.lost_ranges)
    return max(0, end - first) - lost


def read_runs(source: History, partition: str, first: End, end: End) -> Iterator[PartitionRun]:
    """Yield the runs from `first` to `end`, skipping lost ranges.

    Raises HistoryRemovedError at any other gap (architecture, rule 13).
    """
    lost_ranges, position = source.partitions[partition].lost_ranges, int(first)
    for run in source.runs(partition, Position(first), end, lambda _: True):
        if run.position != skip_lost(lost_ranges, position):
            break
        position = run.position + len(run.payloads)
        yield from ((partition, part) for part in _split_run(run))
    if skip_lost(lost_ranges, position) < end:
        raise HistoryRemovedError(f"{partition}: the record at position {position} is missing")


def _measure(run: ReadRun) -> int:
    return sum(map(len, run.payloads)) + RECORD_OVERHEAD * len(run.payloads)


def _split_run(run: ReadRun) -> list[ReadRun]:
    count = len(run.payloads)
    if count == 1 or (count <= _RUN_RECORDS and _measure(run) <= _RUN_BYTES):
        return [run]
    return _split_run(run.slice(0, count // 2)) + _split_run(run.slice(count // 2))


def _split_into_batches(runs: Iterable[PartitionRun]) -> Iterator[list[PartitionRun]]:
    batch: list[PartitionRun] = []
    size = 0
    for partition, run in runs:
        batch.append((partition, run))
        size += _measure(run)
        if len(batch) >= _BATCH_RUNS or size >= _BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _list_permanent_streams(floor: StoredPartition) -> list[str]:
    return [stream for stream, end in floor.stream_ends.items() if end and matches_any(stream, STARTUP_STREAMS)]


def _read_below(source: History, partition: str, stream: str, floor: StoredPartition) -> Iterator[Record]:
    for record in source.stream_records(partition, stream):
        if record.position >= floor.end:
            return
        yield record


def _read_spared(source: MovableHistory, partition: str, floor: StoredPartition) -> Iterator[ReadRun]:
    """Yield the runs below the `floor` that retention has kept. It has removed all other records below that point.

    The permanent streams come first. The tail of each session journal follows, from its last full state record on.
    """
    streams = (_read_below(source, partition, stream, floor) for stream in _list_permanent_streams(floor))
    for _, records in groupby(heapq.merge(*streams, key=attrgetter("position")), key=_identify_run):
        head, *rest = records
        payloads = [record.payload for record in (head, *rest)]
        run = ReadRun(head.stream, head.position, head.stream_position, head.event_time, head.sequencing_time, payloads)
        yield from _split_run(run)
    if partition == SESSION:
        yield from _read_journal_tails(source, floor)


def _identify_run(record: Record) -> tuple[str, int, LogTimeNs, LogTimeNs]:
    """Return what the records of one run have in common."""
    return record.stream, record.position - record.stream_position, record.event_time, record.sequencing_time


def _read_journal_tails(source: MovableHistory, floor: StoredPartition) -> Iterator[ReadRun]:
    for stream, end in floor.stream_ends.items():
        first = find_journal_tail(source.partitions[SESSION].stream_ends.get(stream, 0))
        if first < end and stream != BINDING_STREAM and not matches_any(stream, STARTUP_STREAMS):
            payloads = source.read_payloads(SESSION, stream, first, end)
            tail = ReadRun(stream, UNPLACED, first, floor.last_time, floor.last_time, payloads)
            yield from (replace(part, position=UNPLACED) for part in _split_run(tail))


def _select_tokens(partition: str, stored: StoredPartition) -> dict[str, int]:
    """Return the fencing tokens to copy: only those of the session journals and the order streams.

    These tokens must keep counting from their present values, because the matchers remember them for cancel on
    disconnect.

    A cluster has tokens on other streams too, which must not be copied. The local engine writes to those streams
    without a token, so a copied token would lock their writers out.
    """
    tokens = stored.fencing_tokens.items()
    return {stream: token for stream, token in tokens if partition == SESSION or stream.startswith(ORDER_STREAMS)}
