"""Retention: what becomes of sealed history that nobody goes on from any more.

The free point is the log offset below which every committer has synced and every named checkpoint has passed. A sealed
segment that lies wholly below it, and is old enough, is archived; or archived without most of what it held. Offsets and
indexes stay as they were, and the default is to keep everything, since an audit needs the input.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from exchange.records.codec import decode
from exchange.records.partitions import COMMAND, SESSION, STATE
from exchange.records.platform.checkpoints import CHECKPOINTS_KEPT, STREAMS, Checkpoint, Place
from exchange.records.platform.session_journal import STATE_EVERY
from exchange.records.positions import Position, StreamPosition
from exchange.streams.local.protocol.block import BINDING_NUMBER
from exchange.streams.local.storage.archive import Range, write_archive
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, Segment, SegmentBytes, load_index

KEEP, ARCHIVE, REMOVE = "keep", "archive", "remove"


@dataclass(frozen=True, slots=True)
class Retention:
    """What is to become of history that is `age_s` old: KEEP, ARCHIVE or REMOVE.

    `checkpoints` names the checkpoint streams of all copies that run: one that has none yet needs its partition whole.
    `lasting` names the streams that stay readable for ever, in whatever partition they are; so do those of COMMAND.
    """

    history: str = KEEP
    age_s: int = 0
    checkpoints: tuple[str, ...] = ()
    lasting: tuple[str, ...] = ()


def free_point(reader: LogReader, checkpoints: tuple[str, ...], committed: int) -> int:
    """The log offset from which on everything is needed; `committed`: as far as every committer has synced."""
    return min([committed, *(offset for name in checkpoints for offset in _needed_by(reader, name))])


def _needed_by(reader: LogReader, name: str) -> Iterator[int]:
    """Where the things lie that the latest checkpoints of a copy name."""
    snapshots = name.removeprefix(STREAMS)
    source, command = reader.partitions.get(snapshots.split("/")[1]), reader.partitions.get(COMMAND)
    if source is None:
        return  # nothing has ever been sequenced there
    names = None if command is None else command.stream(name)
    first = -1 if names is None else names.end - CHECKPOINTS_KEPT
    if command is None or names is None or first < 0:
        yield reader.position_offset(source.number, Position(0))
        return
    state = reader.partitions[STATE]
    stream = state.stream(snapshots)
    assert stream is not None, "a checkpoint names a snapshot that is settled"
    records = reader.stream_records(COMMAND, name, StreamPosition(first))
    latest = [Checkpoint(*decode(record.payload)) for record in records]
    read_from = min(Place(*checkpoint.cut[0]).end for checkpoint in latest)
    yield reader.position_offset(source.number, Position(read_from))
    yield reader.stream_offset(state.number, stream.number, StreamPosition(min(each.parts_from for each in latest)))


def last_time(disk: Disk, segment: Segment) -> int | None:
    """When the youngest record of a sealed segment was sequenced; None when its index is lost."""
    loaded = load_index(disk, segment)
    return None if loaded is None else max(table.sequencing_time for table in loaded[1].partitions.values())


def journal_tails(reader: LogReader) -> dict[int, int]:
    """For each session's journal, by stream number, the first record that whoever takes the session over needs."""
    journals = reader.partitions.get(SESSION)
    streams = () if journals is None else tuple(journals.streams.values())
    return {stream.number: max(0, stream.end - 1) // STATE_EVERY * STATE_EVERY for stream in streams}


def retain(disk: Disk, segment: Segment, retention: Retention, journals: Mapping[int, int]) -> bool:
    """Put an archive in the place of a segment's file; False: that was done before. Raises LogError and OSError.

    `journals` are the `journal_tails`.
    """
    file = SegmentBytes(disk, segment.path)
    if not file.awaits(retention.history == REMOVE):
        return False
    whole = [(0, file.size)]
    kept = (
        whole
        if retention.history == ARCHIVE
        else [(0, SEGMENT_HEADER_SIZE), *_lasting(disk, segment, retention, journals)]
    )
    write_archive(disk, file, segment.archive_path, kept)
    disk.remove(segment.path)
    disk.sync_directory(segment.path.parent)
    return True


def _lasting(disk: Disk, segment: Segment, retention: Retention, journals: Mapping[int, int]) -> Iterator[Range]:
    """The bytes of a segment that hold lasting streams, by the grains of its index."""
    loaded = load_index(disk, segment)
    assert loaded is not None, "a segment without an index is not due"
    index, table = loaded
    for partition in table.partitions.values():
        for stream in partition.streams.values():
            first = journals.get(stream.number, 0) if partition.name == SESSION else 0
            lasts = partition.name == COMMAND or stream.number == BINDING_NUMBER or stream.name in retention.lasting
            if not lasts and (partition.name != SESSION or stream.end <= first):
                continue
            start = SEGMENT_HEADER_SIZE - segment.base
            for offset, end in index.stream_offsets(partition.number, stream.number, first):
                yield start + offset, start + end
