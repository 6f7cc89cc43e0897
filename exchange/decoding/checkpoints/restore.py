"""Restores state from checkpoints: from a `History` for tools, and through a `StreamClient` for processes."""

from bisect import bisect_right
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import suppress
from heapq import merge
from itertools import islice, pairwise
from typing import NamedTuple, Protocol

from exchange.decoding.checkpoints.compression import Compressed
from exchange.decoding.checkpoints.stored_snapshot import (
    OUTPUTS,
    StoredPart,
    UnusableSnapshotError,
    decompress_parts,
    read_contents,
    read_cut,
    read_part,
)
from exchange.decoding.runner import Cut
from exchange.records.codec import DECODE_ERRORS
from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import (
    CHECKPOINTS_KEPT,
    Checkpoint,
    checkpoint_stream,
    decode_checkpoint,
    snapshot_stream,
)
from exchange.records.positions import End, Record, StreamPosition
from exchange.runtime.reasons import reason_of
from exchange.streams.api import History, LogError, ReadGapError, StreamClient
from exchange.telemetry.log import Logger, logger

_MAX_READ_AHEAD = 1_024
"""The longest gap between two snapshots, in records, that `LoggedSnapshots` reads. It seeks past a longer gap."""


class Restorable(Protocol):
    """A decoder, or another reader of its snapshots."""

    @property
    def kind(self) -> str:
        """The kind of decoder that writes the snapshots."""

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Load a snapshot. Raises ValueError if it has another format."""


class LoggedCheckpoint(NamedTuple):
    """A record of a checkpoint stream and its decoded payload."""

    record: Record
    checkpoint_record: Checkpoint

    @property
    def end(self) -> End:
        """The input end that the checkpoint covers."""
        return End(self.checkpoint_record.input_end)

    @property
    def snapshot_stream(self) -> str:
        """The stream of the state partition that has the snapshot."""
        named = self.checkpoint_record
        return snapshot_stream(named.decoder, named.partition, named.tag)


def restore_nearest[DecoderT: Restorable](
    log: History, make: Callable[[], DecoderT], partition: str, end: End
) -> tuple[DecoderT, Cut]:
    """Restore a decoder from the latest checkpoint whose input end is at most `end`. Return the decoder and its cut.

    The checkpoint may be of any replica. If its snapshot is corrupt, removed or unreadable by this version, a few
    earlier ones are tried. If none is usable, the decoder is in its initial state.
    """
    decoder, cut, _ = restore_first_usable(log, make, list_nearest(log, make().kind, partition, end))
    return decoder, cut


def list_nearest(log: History, kind: str, partition: str, end: End) -> Iterator[LoggedCheckpoint]:
    """Yield the last few checkpoints of all replicas whose input end is at most `end`, the latest first."""
    replicas = _replicas(log, kind, partition)
    nearest = merge(*(_back_from(log, replica, end) for replica in replicas), key=_end, reverse=True)
    return islice(nearest, len(replicas) * CHECKPOINTS_KEPT)


def restore_first_usable[DecoderT: Restorable](
    log: History, make: Callable[[], DecoderT], checkpoints: Iterable[LoggedCheckpoint]
) -> tuple[DecoderT, Cut, LoggedCheckpoint | None]:
    """Restore a decoder from the first usable of `checkpoints`. Return the decoder, its cut and that checkpoint.

    If none is usable, the decoder is in its initial state, and the checkpoint is None.
    """
    for checkpoint in checkpoints:
        decoder = make()
        try:
            parts = LoggedSnapshots(log, checkpoint.snapshot_stream).read_changed(checkpoint.checkpoint_record)
            decoder.restore(decompress_parts(parts))
            return decoder, read_cut(checkpoint.checkpoint_record, parts), checkpoint
        except ValueError, LogError:
            continue
    return make(), Cut(End(0), {}), None


def checkpoints_added(log: History, earlier: History, kind: str, partition: str) -> Iterator[LoggedCheckpoint]:
    """Yield the checkpoints that are in `log` but not in an `earlier` copy of it, replica by replica."""
    known = dict(_replicas(earlier, kind, partition))
    for name, _ in _replicas(log, kind, partition):
        yield from map(_decode, log.stream_records(COMMAND, name, StreamPosition(known.get(name, 0))))


def checkpoints_from(log: History, kind: str, partition: str, end: End) -> Iterator[LoggedCheckpoint]:
    """Yield all replicas' checkpoints whose input end is at least `end`, ordered by input end.

    This assumes that each replica wrote its checkpoints in that order. `sort_checkpoints` does not.
    """
    return merge(*(_forward_from(log, replica, end) for replica in _replicas(log, kind, partition)), key=_end)


def sort_checkpoints(
    log: History, trusted: History | None, kind: str, partition: str, end: End
) -> Iterator[LoggedCheckpoint]:
    """Like `checkpoints_from`, but do not assume that each replica's checkpoints are in the order of their cuts.

    A replica writes checkpoints out of order if it finds its snapshot damaged: it resumes from an older snapshot, and
    repeats earlier cuts. A forger could also reorder checkpoints, to hide one from a binary search.

    So a binary search is used only on the checkpoints that a `trusted` copy of the log has too. The rest of each stream
    is read in full, and split into ascending sequences, which are then merged.
    """
    known = {} if trusted is None else dict(_replicas(trusted, kind, partition))
    runs = []
    for name, count in _replicas(log, kind, partition):
        first = _count_up_to(log, (name, known.get(name, 0)), End(end - 1))
        pairs = pairwise(_read_range(log, name, first, count))
        descents = [later.record.stream_position for earlier, later in pairs if later.end < earlier.end]
        runs += [_read_range(log, name, start, stop) for start, stop in pairwise([first, *descents, count])]
    return (checkpoint for checkpoint in merge(*runs, key=_end) if checkpoint.end >= end or end == 0)


def _read_range(log: History, name: str, first: int, end: int) -> Iterator[LoggedCheckpoint]:
    return map(_decode, islice(log.stream_records(COMMAND, name, StreamPosition(first)), end - first))


def _replicas(log: History, kind: str, partition: str) -> list[tuple[str, int]]:
    """Return the name and end of each replica's checkpoint stream."""
    stream_ends = log.partitions[COMMAND].stream_ends if COMMAND in log.partitions else {}
    prefix = checkpoint_stream(kind, partition, "")
    return [(name, end) for name, end in stream_ends.items() if name.startswith(prefix)]


def _back_from(log: History, replica: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    name, _ = replica
    for index in reversed(range(_count_up_to(log, replica, end))):
        yield read_checkpoint(log, name, index)


def _forward_from(log: History, replica: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    first = StreamPosition(_count_up_to(log, replica, End(end - 1)))
    yield from map(_decode, log.stream_records(COMMAND, replica[0], first))


def _count_up_to(log: History, replica: tuple[str, int], end: End) -> int:
    """Count a replica's checkpoints at or below `end`. Searches backwards, since most callers want the latest."""
    name, count = replica
    lookback = 1
    while lookback < count and read_checkpoint(log, name, count - lookback).end > end:
        lookback *= 2
    low = max(0, count - lookback)
    return bisect_right(range(count), end, lo=low, key=lambda index: read_checkpoint(log, name, index).end)


def read_checkpoint(log: History, name: str, index: int) -> LoggedCheckpoint:
    """Return the checkpoint at a position of a replica's stream. Raises LogError."""
    return _decode(next(log.stream_records(COMMAND, name, StreamPosition(index))))


def _decode(record: Record) -> LoggedCheckpoint:
    try:
        return LoggedCheckpoint(record, decode_checkpoint(record.payload))
    except DECODE_ERRORS as error:
        raise LogError(f"{COMMAND} {record.stream}[{record.stream_position}]: not a checkpoint") from error


def _end(checkpoint: LoggedCheckpoint) -> End:
    return checkpoint.end


class LoggedSnapshots:
    """Reads one replica's snapshots from a `History`.

    Consecutive snapshots are read in one pass over the stream, because seeking to a position in a cluster's log is
    slow.
    """

    def __init__(self, log: History, stream: str) -> None:
        self._log = log
        self._stream = stream
        self._records: Iterator[Record] = iter(())
        self._next_position: int | None = None
        self._last_end: int | None = None
        self._parts: Container[StoredPart] = ()
        self._payloads: dict[int, bytes] = {}
        """The payloads of the last snapshot that was read, by stream position. The next snapshot may share some."""

    def read_changed(self, checkpoint: Checkpoint) -> Mapping[str, Compressed]:
        """Return the parts of a checkpoint's snapshot that are new since the previous call, after verifying them.

        The first call returns all parts. A part that was stored again counts as new, even if its content is the same.
        The part OUTPUTS is always included if the snapshot has it. Raises UnusableSnapshotError or LogError.
        """
        at, last_end = checkpoint.contents_position, self._last_end
        self._last_end = at + checkpoint.contents_pieces
        if last_end is not None and at - last_end <= _MAX_READ_AHEAD:
            # Read the records since the previous snapshot in one pass, to avoid seeks. Ignore errors here: if the
            # snapshot needs a record that could not be read, it is read again below.
            with suppress(LogError):
                self._read(last_end, at - last_end)
        stored = read_contents(checkpoint, self._read(at, checkpoint.contents_pieces))
        changed = {
            it.name: read_part(it, self._read(it.at, it.pieces), self._read(it.changes_at, it.changes_pieces))
            for it in stored
            if it.name == OUTPUTS or it not in self._parts
        }
        self._parts = set(stored)
        ranges = [each for it in stored for each in ((it.at, it.pieces), (it.changes_at, it.changes_pieces))]
        self._payloads = {at: self._payloads[at] for first, count in ranges for at in range(first, first + count)}
        return changed

    def read_one(self, checkpoint: Checkpoint, name: str) -> bytes:
        """Return the content of the part `name`, which must exist. Raises UnusableSnapshotError or LogError."""
        stored = read_contents(checkpoint, self._read(checkpoint.contents_position, checkpoint.contents_pieces))
        (part,) = (it for it in stored if it.name == name)
        base, changes = self._read(part.at, part.pieces), self._read(part.changes_at, part.changes_pieces)
        return read_part(part, base, changes).decompress()

    def _read(self, first: int, count: int) -> list[bytes]:
        for position in range(first, first + count):
            if position in self._payloads:
                continue
            if position != self._next_position:
                self._records = self._log.stream_records(STATE, self._stream, StreamPosition(position))
            self._next_position = None  # if `next` raises, the iterator is finished, so the next read must seek
            if (record := next(self._records, None)) is None:
                raise UnusableSnapshotError(f"{STATE} {self._stream} has no position {position}")
            self._payloads[position], self._next_position = record.payload, position + 1
        return [self._payloads[position] for position in range(first, first + count)]


async def restore_latest_parts[State](
    clients: Mapping[str, StreamClient],
    kind: str,
    partition: str,
    names: Container[str],
    restore: Callable[[Mapping[str, bytes]], State],
) -> tuple[State | None, Cut]:
    """Call `restore` with some parts of a decoder's latest usable checkpoint. Return its result and the cut.

    `names` selects the parts. If the snapshot is unusable, or `restore` raises ValueError, the previous checkpoint of
    either replica is tried. If no checkpoint is usable, return None and the cut at position 0. Raises ConnectionError
    if a sequencer is unreachable.
    """
    log = logger()
    checkpoints: list[Checkpoint] = []
    for stream, end in (await clients[COMMAND].state(COMMAND)).stream_ends.items():
        if stream.startswith(checkpoint_stream(kind, partition, "")):
            checkpoints += await read_recent_checkpoints(clients[COMMAND], stream, end, CHECKPOINTS_KEPT, log)
    for checkpoint in sorted(checkpoints, key=lambda checkpoint: -checkpoint.input_end):
        reader = SnapshotReader(clients[STATE], snapshot_stream(kind, partition, checkpoint.tag))
        try:
            _, parts = await reader.read_parts(checkpoint, only=names)
            return restore(decompress_parts(parts)), read_cut(checkpoint, parts)
        except ValueError as error:
            log.warning("checkpoint rejected", position=checkpoint.input_end, reason=reason_of(error))
    return None, Cut(End(0), {})


async def read_recent_checkpoints(
    client: StreamClient, name: str, end: int, count: int, log: Logger
) -> list[Checkpoint]:
    """Return the last `count` checkpoints of a replica's stream, oldest first. Unreadable ones are left out."""
    found: list[Checkpoint] = []
    position = StreamPosition(max(0, end - count))
    while position < end:
        try:
            payloads, _ = await client.read_stream(COMMAND, name, position)
        except LogError as error:
            # The read has hit a corrupt record, at this position or near it. Skip one position and read on, because
            # later checkpoints may be intact.
            log.warning("checkpoint rejected", checkpoint=position, reason=reason_of(error))
            position = StreamPosition(position + 1)
            continue
        if not payloads:
            break
        found += [decode_checkpoint(payload) for payload in payloads]
        position = StreamPosition(position + len(payloads))
    return found


class SnapshotReader:
    """Reads a snapshot through a stream client. It buffers, because one read often returns several adjacent parts."""

    def __init__(self, client: StreamClient, stream: str) -> None:
        self._client = client
        self._stream = stream
        self._first = 0
        self._payloads: list[bytes] = []

    async def read_parts(
        self, checkpoint: Checkpoint, only: Container[str] | None = None
    ) -> tuple[list[StoredPart], Mapping[str, Compressed]]:
        """Return a checkpoint's table of contents and its parts, which are verified but still compressed.

        If `only` is given, read just the parts that it names, and the OUTPUTS part. Raises UnusableSnapshotError and
        the errors of `read_stream`.
        """
        contents = read_contents(
            checkpoint,
            await self._read_records(StreamPosition(checkpoint.contents_position), checkpoint.contents_pieces),
        )
        return contents, {
            part.name: read_part(
                part,
                await self._read_records(part.at, part.pieces),
                await self._read_records(part.changes_at, part.changes_pieces),
            )
            for part in contents
            if only is None or part.name in only or part.name == OUTPUTS
        }

    async def _read_records(self, at: StreamPosition, count: int) -> list[bytes]:
        if not count:
            return []
        if not self._first <= at < self._first + len(self._payloads):
            self._first, self._payloads = at, []
        while self._first + len(self._payloads) < at + count:
            next_position = StreamPosition(self._first + len(self._payloads))
            try:
                payloads, _ = await self._client.read_stream(STATE, self._stream, next_position)
            except (LogError, ReadGapError) as error:
                raise UnusableSnapshotError(str(error)) from error
            if not payloads:
                raise UnusableSnapshotError(f"{STATE} {self._stream} has no position {next_position}")
            self._payloads += payloads
        start = at - self._first
        return self._payloads[start : start + count]
