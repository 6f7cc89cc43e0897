"""Damaged ranges of log segments: finding them, reading past them and accepting their loss.

A reader that needs a damaged block stops rather than skipping it. The file can often be restored, whereas skipping a
report cannot be undone.

Once the operator accepts the loss, the reader of an affected stream gets RecordsLostError, which says where to resume.
The acceptance is stored as a marker file beside the segment. If it were a record, the sequencer would have to read it
from the damaged log.
"""

import contextlib
import errno
import re
from collections.abc import Iterator
from dataclasses import dataclass

from exchange.runtime.reasons import reason_of
from exchange.streams.api import HistoryRemovedError, LogError
from exchange.streams.local.protocol.block import MAGIC, BlockHeader, DamagedBlockError
from exchange.streams.local.storage.committer import write_file
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Archive,
    Segment,
    SegmentBytes,
    read_blocks,
    segment_header,
)

_SEARCH_BYTES = 64 * 1024
_MARKER = re.compile(r"\.lost-(?P<offset>\d+)-(?P<end>\d+)")
_READ_ERRORS = (DamagedBlockError, LogError, OSError)
_TRANSIENT = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)

LoggedBlock = tuple[int, BlockHeader, bytes]
"""A block of the log: its log offset, its header and its bytes."""


@dataclass(frozen=True, slots=True)
class Damage:
    """An unreadable range [offset, end) of log offsets in a segment. For a damaged file header, the range is empty."""

    segment: Segment
    offset: int
    end: int
    reason: str

    def __str__(self) -> str:
        return f"{self.segment.path}: damaged at log offset {self.offset}: {self.reason}"

    def accept(self, disk: Disk) -> None:
        """Durably mark the range as lost, with an empty file beside the segment. Raises OSError."""
        write_file(disk, self.segment.path.with_suffix(f".lost-{self.offset}-{self.end}"), b"")
        disk.sync_directory(self.segment.path.parent)

    def is_accepted(self, disk: Disk) -> bool:
        """Return whether the operator has accepted the loss of the whole range. Always False for an empty range."""
        path = self.segment.path
        markers = (_MARKER.fullmatch(file.suffix) for file in disk.files(path.parent, f"{path.stem}.lost-*"))
        return any(
            marker and int(marker["offset"]) <= self.offset < self.end <= int(marker["end"]) for marker in markers
        )


def salvage_blocks(disk: Disk, segment: Segment, offset: int, stop: int) -> Iterator[LoggedBlock | Damage]:
    """Yield the intact blocks and the damaged ranges between two log offsets, in order.

    Raises HistoryRemovedError where retention has removed blocks, and OSError when out of descriptors or memory.
    """
    while offset < stop:
        reason = "the file is truncated"
        try:
            for start, header, block in read_blocks(disk, segment, offset, stop):
                yield start, header, block
                offset += len(block)
        except _READ_ERRORS as error:
            if not _is_damage(error):
                raise
            reason = reason_of(error)
        if offset < stop:
            damage = Damage(segment, offset, _find_next_block(disk, segment, offset, stop), reason)
            yield damage
            offset = damage.end


def verify_segment(disk: Disk, segment: Segment, offset: int, stop: int) -> Iterator[LoggedBlock | Damage]:
    """Like `salvage_blocks`, but also check the file's header, and skip ranges that retention has removed."""
    try:
        if SegmentBytes(disk, segment.path).read(0, SEGMENT_HEADER_SIZE) != segment_header(
            segment.number, segment.base
        ):
            yield Damage(segment, segment.base, segment.base, "the segment header is invalid")
    except _READ_ERRORS as error:
        if not _is_damage(error):
            raise
        yield Damage(segment, segment.base, segment.base, reason_of(error))
    while offset < stop:
        try:
            for found in salvage_blocks(disk, segment, offset, stop):
                yield found
                if isinstance(found, Damage):
                    offset = found.end
                else:
                    _, _, block = found
                    offset += len(block)
        except HistoryRemovedError:
            # Retention has removed the bytes here. Jump to the next range that it has kept, which always begins with a
            # block. Searching for the next intact block instead would miss damage at the start of that range.
            in_file = SEGMENT_HEADER_SIZE - segment.base
            offset = Archive(disk, segment.archive_path).advance(in_file + offset, 1) - in_file


def _is_damage(error: Exception) -> bool:
    return error.errno not in _TRANSIENT if isinstance(error, OSError) else not isinstance(error, HistoryRemovedError)


def _find_next_block(disk: Disk, segment: Segment, offset: int, stop: int) -> int:
    """Return the log offset of the first intact block after `offset`, or `stop` if there is none."""
    file, in_file = SegmentBytes(disk, segment.path), SEGMENT_HEADER_SIZE - segment.base
    start = offset
    while start < stop:
        try:
            window = file.read(in_file + start, _SEARCH_BYTES + len(MAGIC) - 1)
        except _READ_ERRORS:
            window = b""
        for match in re.finditer(re.escape(MAGIC), window):
            candidate = start + match.start()
            with contextlib.suppress(*_READ_ERRORS):
                if offset < candidate < stop and any(read_blocks(disk, segment, candidate, candidate + 1)):
                    return candidate
        start = file.advance(in_file + start, _SEARCH_BYTES) - in_file
    return stop
