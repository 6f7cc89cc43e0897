"""Checkpoints read from a log: tools start at the nearest one, as a copy that starts does at its latest."""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from heapq import merge
from itertools import islice
from typing import NamedTuple, TypeVar

from exchange.decoding.checkpoints.stored_snapshot import decompressed, read_contents, read_part
from exchange.decoding.cut import Cut, cut_of
from exchange.decoding.decoder import Decoder
from exchange.records.codec import decode
from exchange.records.partitions import COMMAND, STATE
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT, Checkpoint, checkpoint_stream, snapshot_stream
from exchange.records.positions import End, StreamPosition
from exchange.records.record import Record
from exchange.streams.local.storage.log_reader import RecordLog
from exchange.streams.log_error import LogError

Kind = TypeVar("Kind", bound=Decoder)


class LoggedCheckpoint(NamedTuple):
    """A record of a checkpoint stream, and what it says."""

    record: Record
    named: Checkpoint

    @property
    def end(self) -> End:
        """The end of the input that the checkpoint's state accounts for."""
        return cut_of(self.named).end


def restore_nearest(log: RecordLog, make: Callable[[], Kind], partition: str, end: End) -> tuple[Kind, Cut]:
    """A decoder at the last checkpoint at or below `end` of its input, whichever copy took it, and the cut there.

    A snapshot that does not verify, that this version cannot read or that was removed is passed over for the one before
    it; without one the decoder is as new.
    """
    copies = _copies(log, make().kind, partition)
    nearest = merge(*(_back_from(log, copy, end) for copy in copies), key=_end, reverse=True)
    for checkpoint in islice(nearest, len(copies) * CHECKPOINTS_KEPT):
        decoder = make()
        try:
            decoder.restore(_parts_of(log, checkpoint.named))
        except (ValueError, LogError):
            continue
        return decoder, cut_of(checkpoint.named)
    return make(), Cut(End(0), {})


def checkpoints_from(log: RecordLog, kind: str, partition: str, end: End) -> Iterator[LoggedCheckpoint]:
    """The checkpoints of all copies of a decoder at and above `end` of its input, in the order of their cuts."""
    return merge(*(_forward_from(log, copy, end) for copy in _copies(log, kind, partition)), key=_end)


def _copies(log: RecordLog, kind: str, partition: str) -> list[tuple[str, int]]:
    """Name and end of each copy's stream of checkpoints."""
    command = log.partitions.get(COMMAND)
    streams = () if command is None else command.streams.values()
    return [
        (stream.name, stream.end)
        for stream in streams
        if stream.name.startswith(checkpoint_stream(kind, partition, ""))
    ]


def _back_from(log: RecordLog, copy: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    name, _ = copy
    for place in reversed(range(_count_up_to(log, copy, end))):
        yield _checkpoint_at(log, name, place)


def _forward_from(log: RecordLog, copy: tuple[str, int], end: End) -> Iterator[LoggedCheckpoint]:
    first = StreamPosition(_count_up_to(log, copy, End(end - 1)))
    for record in log.stream_records(COMMAND, copy[0], first):
        yield LoggedCheckpoint(record, Checkpoint(*decode(record.payload)))


def _count_up_to(log: RecordLog, copy: tuple[str, int], end: End) -> int:
    """How many of a copy's checkpoints lie at or below `end`. Most ask for the latest: look back in growing steps."""
    name, count = copy
    reach = 1
    while reach < count and _checkpoint_at(log, name, count - reach).end > end:
        reach *= 2
    least = max(0, count - reach)
    return bisect_right(range(count), end, lo=least, key=lambda place: _checkpoint_at(log, name, place).end)


def _checkpoint_at(log: RecordLog, name: str, place: int) -> LoggedCheckpoint:
    record = next(log.stream_records(COMMAND, name, StreamPosition(place)))
    return LoggedCheckpoint(record, Checkpoint(*decode(record.payload)))


def _end(checkpoint: LoggedCheckpoint) -> End:
    return checkpoint.end


def _parts_of(log: RecordLog, named: Checkpoint) -> Mapping[str, bytes]:
    stream = snapshot_stream(named.decoder, named.partition, named.tag)

    def payloads(first: int, count: int) -> list[bytes]:
        return [record.payload for record in islice(log.stream_records(STATE, stream, StreamPosition(first)), count)]

    contents = read_contents(named, payloads(named.contents_at, named.contents_pieces))
    return decompressed({part.name: read_part(part, payloads(part.at, part.pieces)) for part in contents})
