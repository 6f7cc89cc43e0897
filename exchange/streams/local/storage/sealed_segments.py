"""Checks at start-up that each sealed segment belongs to this log, without reading the segments in full.

The first check is the file's size. It catches a partial or outdated copy, and nearly every segment of another log.

The second check is the time of each segment's first block. A segment of another log was written at another time, so it
is out of order with its neighbours. That alone is no proof, because an operator can set venue time back. A segment that
is out of order is therefore read in full, and compared with its index.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError
from exchange.streams.local.protocol.block import HEADER_SIZE, DamagedBlockError, parse_header
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, Segment, read_blocks, read_index_file

_REMEDY = "put the right file back (docs/venue/troubleshooting.md, A start that refuses its log)"


def check_sealed_segments(log: LogReader) -> None:
    """Raise LogError if a sealed segment has the wrong size, or belongs to another log. May also raise OSError.

    A wrong size is allowed if the operator has accepted damage in that segment.
    """
    disk = log.disk
    for segment, following in pairwise(log.segments):
        end = segment.base + segment.size(disk)
        if end != following.base and not disk.files(segment.path.parent, f"{segment.path.stem}.lost-*"):
            problem = f"ends at log offset {end}, but {following.path.name} begins at {following.base}"
            raise LogError(f"{segment.path}: {problem}; {_REMEDY}")
    for segment in _list_out_of_order(log):
        if not _matches_index(disk, segment):
            raise LogError(f"{segment.path}: does not match its index, so it is of another log; {_REMEDY}")


def _list_out_of_order(log: LogReader) -> Sequence[Segment]:
    """Return the segments whose time suggests that they belong to another log.

    If a segment begins earlier than the one before it, either could be foreign, so both are returned. Segment 1 is
    returned if its time is not that of the log's first sequencer start.
    """
    suspects: list[Segment] = []
    previous: Segment | None = None
    previous_time = LogTimeNs(0)
    for segment in log.segments:
        time = _read_first_time(log.disk, segment)
        if time is None:
            continue
        if segment.number == 1 and time != log.table.starts[0].time:
            suspects.append(segment)
        if previous is not None and time < previous_time:
            suspects += [previous, segment]
        previous, previous_time = segment, time
    return suspects


def _read_first_time(disk: Disk, segment: Segment) -> LogTimeNs | None:
    """Return the time of a segment's first block, or None if the segment is empty, damaged or archived.

    Archives are skipped because they are too slow to read.
    """
    with suppress(OSError, DamagedBlockError):
        return parse_header(disk.read(segment.path, SEGMENT_HEADER_SIZE, HEADER_SIZE)).sequencing_time
    return None


def _matches_index(disk: Disk, segment: Segment) -> bool:
    """Return whether the time of a segment's last block appears in its index file.

    Also returns True if the segment or the index file cannot be read.
    """
    file = read_index_file(disk, segment)
    if file is None:
        return True
    try:
        times = [header.sequencing_time for _, header, _ in read_blocks(disk, segment, segment.base)]
    except DamagedBlockError, LogError, OSError:
        return True  # damage does not prevent a start; the scrubber reports it
    table = file.decode_table()
    return times[-1] in (table.starts[-1].time, *(each.sequencing_time for each in table.partitions.values()))
