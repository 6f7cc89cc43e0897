"""Retention of sealed segments that recovery no longer needs.

The free point is the log offset that every committer has synced and every named checkpoint has passed. A sealed segment
that is entirely below it and old enough is archived, either in full or with most of its data removed. Offsets and
indexes do not change. The default is to keep everything, because an audit needs the input.
"""

from collections.abc import Iterator, Mapping

from ordinal.exchange.records.partitions import COMMAND, SESSION, STATE
from ordinal.exchange.records.platform.checkpoints import CHECKPOINTS_KEPT
from ordinal.exchange.records.positions import Position, StreamPosition
from ordinal.exchange.streams.local.protocol.block import BINDING_NUMBER
from ordinal.exchange.streams.local.storage.archive import Range, write_archive
from ordinal.exchange.streams.local.storage.disk import Disk
from ordinal.exchange.streams.local.storage.log_reader import LogReader
from ordinal.exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, Segment, SegmentBytes, load_index
from ordinal.exchange.streams.retention import (
    ARCHIVE,
    REMOVE,
    Retention,
    find_journal_tail,
    find_pin,
    parse_checkpoint_stream,
)


def free_point(reader: LogReader, checkpoints: tuple[str, ...], committed: int) -> int:
    """Return the lowest log offset that is still needed. `committed` is the offset that every committer has synced."""
    return min([committed, *(offset for name in checkpoints for offset in _pinned_offsets(reader, name))])


def _pinned_offsets(reader: LogReader, name: str) -> Iterator[int]:
    """Yield the log offsets of the input and snapshots that a replica's latest checkpoints refer to."""
    partition, snapshots = parse_checkpoint_stream(name)
    source, command = reader.partitions.get(partition), reader.partitions.get(COMMAND)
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
    pin = find_pin(record.payload for record in reader.stream_records(COMMAND, name, StreamPosition(first)))
    yield reader.position_offset(source.number, pin.input)
    yield reader.stream_offset(state.number, stream.number, pin.snapshot)


def last_time(disk: Disk, segment: Segment) -> int | None:
    """Return the sequencing time of a sealed segment's newest record, or None if its index is missing."""
    loaded = load_index(disk, segment)
    return None if loaded is None else max(table.sequencing_time for table in loaded[1].partitions.values())


def journal_tails(reader: LogReader) -> dict[int, int]:
    """Return, by stream number, the first position of each session journal that a failover needs."""
    journals = reader.partitions.get(SESSION)
    streams = () if journals is None else tuple(journals.streams.values())
    return {stream.number: find_journal_tail(stream.end) for stream in streams}


def retain(disk: Disk, segment: Segment, retention: Retention, journals: Mapping[int, int]) -> bool:
    """Replace a segment file with an archive. Return False if that was already done.

    `journals` is the result of `journal_tails`. Raises LogError or OSError.
    """
    file = SegmentBytes(disk, segment.path)
    if not file.needs_archiving(retention.history == REMOVE):
        return False
    entire_file = [(0, file.size)]
    kept = (
        entire_file
        if retention.history == ARCHIVE
        else [(0, SEGMENT_HEADER_SIZE), *_permanent_ranges(disk, segment, retention, journals)]
    )
    write_archive(disk, file, segment.archive_path, kept)
    disk.remove(segment.path)
    disk.sync_directory(segment.path.parent)
    return True


def _permanent_ranges(
    disk: Disk, segment: Segment, retention: Retention, journals: Mapping[int, int]
) -> Iterator[Range]:
    """Yield the byte ranges of a segment that must be kept, at the granularity of its index."""
    loaded = load_index(disk, segment)
    assert loaded is not None, "retention requires the segment's index"
    index, table = loaded
    for partition in table.partitions.values():
        for stream in partition.streams.values():
            first = journals.get(stream.number, 0) if partition.name == SESSION else 0
            is_permanent = (
                partition.name == COMMAND or stream.number == BINDING_NUMBER or stream.name in retention.permanent
            )
            if not is_permanent and (partition.name != SESSION or stream.end <= first):
                continue
            start = SEGMENT_HEADER_SIZE - segment.base
            for offset, end in index.stream_offsets(partition.number, stream.number, first):
                yield start + offset, start + end
