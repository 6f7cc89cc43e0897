"""Copies the local engine's logs while their sequencers may be running, and verifies such copies (decision 85)."""

import hashlib
import io
import os
import shutil
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from typing import BinaryIO

from exchange.copying.free_space import LimitedFile
from exchange.hosting.local_storage import LOSS_MARKERS, find_log_directories, load_sequencer_mark
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.runtime.files import find_paths, path_exists
from exchange.runtime.remedies import format_command
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.api import HistoryRemovedError, LogError, Progress, ignore_progress
from exchange.streams.local.protocol.block import DamagedBlockError
from exchange.streams.local.replication.repair import (
    has_accepted_loss,
)
from exchange.streams.local.storage.catalog_keeper import CATALOG_FILE, is_catalog_misleading
from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import RESTORING_MARKER, VENUE_ID_FILE
from exchange.streams.local.storage.log_reader import (
    LoadedLog,
    LogReader,
    index_block,
    load_log,
    load_more,
)
from exchange.streams.local.storage.log_table import LogState, LogTable, SegmentIndex, TableError
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Segment,
    SegmentBytes,
    check_index_is_rebuildable,
    encode_index,
    list_segments,
    load_index,
    read_blocks,
)

_CHUNK_BYTES = 1024 * 1024
_Copy = Callable[[Path, Path], None]


def copy_logs(
    data_dir: Path,
    target: Path,
    wall_clock: Callable[[], UtcNs],
    progress: Progress = ignore_progress,
    reuse: _Copy | None = None,
) -> None:
    """Copy a prefix of every log in `data_dir` to the same relative path under `target`.

    If a record is copied, so is the record that caused it, even if that is in another log. The last records of the copy
    may not be durable in the venue yet.

    If `reuse` is given, it is called instead of `copy_file` for the files of the segments that are sealed at the start.
    Raises LogNotFoundError, another LogError, or OSError.
    """
    targets = {directory: target / directory.relative_to(data_dir) for directory in find_log_directories(data_dir)}
    copied: dict[Path, int] = {}
    # Copy the sealed segments first, and only then choose where the copy ends. During the copying, retention may remove
    # records that a new checkpoint has made obsolete. The copy then lacks those records, so it needs that checkpoint.
    # Choosing the end last ensures that the copy includes it.
    for directory, destination in targets.items():
        if path_exists(directory / RESTORING_MARKER):
            raise LogError(f"{directory}: is still being recovered from a committer; start the venue first")
        DISK.make_directory(destination)
        sealed = list_segments(DISK, directory)[:-1]
        markers = [*find_paths(directory, LOSS_MARKERS), *find_paths(directory, VENUE_ID_FILE)]
        for segment in sealed:
            _copy_sealed(segment, destination, reuse or copy_file)
            progress("copying", segment.number, len(sealed))
        for marker in markers:
            copy_file(marker, destination / marker.name)
        copied[directory] = len(sealed)
    # Check that no log has lost records: each must reach its `DurableMark`. Both keep advancing, so read the marks
    # first. A mark that was read after its log could be ahead of it, although nothing is lost.
    marks = {directory: load_sequencer_mark(data_dir, directory.parent) for directory in targets}
    logs = {directory: load_log(directory) for directory in targets}
    for directory, loaded in logs.items():
        mark, log_state = marks[directory], LogState(tuple(loaded.table.starts), loaded.end)
        if mark is not None and not mark.is_reached_by(log_state) and not has_accepted_loss(directory.parent):
            raise LogError(f"{directory}: has lost its end, or has been replaced; start the venue first")
    for directory, end in _find_cut(logs, wall_clock).items():
        segments = [segment for segment in logs[directory].segments[copied[directory] :] if segment.base <= end]
        for segment, following in pairwise(segments):
            _copy_prefix(segment, following.base, targets[directory])
            _copy_index(segment, targets[directory], copy_file)
        if segments:
            _copy_prefix(segments[-1], end, targets[directory])


def _find_cut(logs: dict[Path, LoadedLog], wall_clock: Callable[[], UtcNs]) -> dict[Path, int]:
    """Return the log offset at which each log's copy ends.

    A record in one log may have its cause in another. If the record is copied, its cause must be copied too. So several
    logs are all cut at the same sequencing time, the present. Their sequencers share this host's clock, and a cause is
    written before its effect is sequenced. The cause of every record up to that time is therefore already in a file.
    """
    ends = {directory: loaded.end for directory, loaded in logs.items()}
    if len(logs) == 1:
        return ends
    now = wall_clock()
    remedy = f"correct the clock or, if it is right, run: {format_command('admin', 'accept-clock --why TEXT')}"
    for directory, loaded in logs.items():
        if _find_last_time(loaded) > now:
            raise LogError(f"{directory}: has records that are later than this host's clock; {remedy}")
    for directory, loaded in logs.items():
        load_more(directory, loaded)
        if loaded.end > ends[directory] and _find_last_time(loaded) < now - MAX_CLOCK_STEP_NS:
            raise LogError(f"{directory}: is being written at a time far behind this host's clock; {remedy}")
        ends[directory] = next(_find_later_blocks(loaded, ends[directory], now), loaded.end)
    return ends


def _find_last_time(loaded: LoadedLog) -> LogTimeNs:
    return max((table.sequencing_time for table in loaded.table.partitions.values()), default=LogTimeNs(0))


def _find_later_blocks(loaded: LoadedLog, start: int, time_ns: UtcNs) -> Iterator[int]:
    """Yield the log offsets of the blocks from `start` on that were sequenced after `time_ns`."""
    for segment, stop in _list_extents(loaded):
        for offset, header, _ in read_blocks(DISK, segment, max(start, segment.base), stop):
            if header.sequencing_time > time_ns:
                yield offset


def _list_extents(loaded: LoadedLog) -> list[tuple[Segment, int]]:
    """Return each segment with the log offset at which it ends."""
    stops = [*(segment.base for segment in loaded.segments[1:]), loaded.end]
    return list(zip(loaded.segments, stops, strict=False))


def _copy_sealed(segment: Segment, destination: Path, copy: _Copy) -> None:
    try:
        copy(segment.path, destination / segment.path.name)
    except FileNotFoundError:  # retention deletes a segment only after archiving it, so copy the archive
        copy(segment.archive_path, destination / segment.archive_path.name)
    _copy_index(segment, destination, copy)


def _copy_index(segment: Segment, destination: Path, copy: _Copy) -> None:
    with suppress(FileNotFoundError):
        copy(segment.index_path, destination / segment.index_path.name)


def _copy_prefix(segment: Segment, end: int, destination: Path) -> None:
    """Copy a segment up to the log offset `end`. Earlier bytes are final, but later ones may still be changing."""
    source, offset, size = SegmentBytes(DISK, segment.path), 0, SEGMENT_HEADER_SIZE + end - segment.base
    with create_file(destination / segment.path.name) as file:
        while offset < size:
            try:
                chunk = source.read(offset, min(_CHUNK_BYTES, size - offset))
            except HistoryRemovedError:
                chunk = b""
            if not chunk:
                raise LogError(f"{segment.path}: was truncated or removed while it was being copied; try again")
            offset += file.write(chunk)


@contextmanager
def create_file(path: Path) -> Iterator[BinaryIO]:
    """Create a file with mode 0600, and sync it at the end of the `with` statement. Raises OSError.

    A write fails if it would leave less free space than `keep_free` requires.
    """
    with io.BufferedWriter(LimitedFile(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")) as file:
        yield file
        file.flush()
        DISK.sync(file.fileno())


def copy_file(source: Path, target: Path) -> None:
    """Copy a file. The copy is private and synced, as described in `create_file`."""
    with source.open("rb") as original, create_file(target) as file:
        shutil.copyfileobj(original, file, _CHUNK_BYTES)


def hash_file(path: Path) -> str:
    """Return a file's SHA-256 in hexadecimal. Raises OSError."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def sync_directories(root: Path) -> None:
    """Make the names of all files and directories below `root` durable. Raises OSError."""
    for directory, _, _ in os.walk(root, topdown=False):
        DISK.sync_directory(Path(directory))


def _is_among(segment: Segment, files: Container[Path]) -> bool:
    return segment.index_path in files and (segment.path in files or segment.archive_path in files)


def find_misleading_file(data_dir: Path, progress: Progress = ignore_progress, trusted: Container[Path] = ()) -> str:
    """Describe a file that would make readers get the wrong records, or return "". Raises LogError.

    This looks for a second log of the same partition, and for an index or a catalog that contradicts its log. Such
    files decide which records a reader gets, but a check of the records' digests does not cover them. A segment is
    skipped if both its file and its index are in `trusted`.
    """
    homes: dict[str, Path] = {}
    for directory in find_log_directories(data_dir):
        loaded = load_log(directory)
        for name in sorted(table.name for table in loaded.table.partitions.values()):
            if (home := homes.setdefault(name, directory)) != directory:
                return f"{directory}: has {name}, which {home} has too; move away the log that the venue does not use"
        table: LogTable | None = LogTable()
        skipped: Segment | None = None
        for segment, stop in _list_extents(loaded)[:-1]:
            progress("checking indexes", segment.number, len(loaded.segments) - 1)
            if _is_among(segment, trusted):
                skipped = segment
                continue
            if skipped is not None:
                before, skipped = load_index(DISK, skipped), None
                _, table = before or (None, None)
            stored = load_index(DISK, segment)
            index = None if table is None else _index_if_intact(segment, stop, table)
            if index is None or table is None:
                _, table = stored or (None, None)
            elif stored is not None and not _is_same_index(*stored, index, table):
                return (
                    f"{segment.index_path}: does not match its segment; use a backup, or delete it from a stopped venue"
                )
        if is_catalog_misleading(LogReader(loaded), directory / CATALOG_FILE):
            return f"{directory / CATALOG_FILE}: does not match the log; delete it from a stopped venue"
    return ""


def _index_if_intact(segment: Segment, stop: int, table: LogTable) -> SegmentIndex | None:
    """Index a sealed segment and apply its blocks to `table`. Return None if any block is damaged or removed."""
    index = SegmentIndex()
    try:
        for offset, header, block in read_blocks(DISK, segment, segment.base, stop):
            index_block(table, index, offset, header, block)
    except TableError as error:
        raise LogError(f"{segment.path}: {error}") from error
    except DamagedBlockError, LogError:
        return None
    return index


def _is_same_index(stored: SegmentIndex, stored_table: LogTable, rebuilt: SegmentIndex, table: LogTable) -> bool:
    for partition in table.partitions.values():
        for stream in partition.streams:
            if len(list(stored.stream_offsets(partition.number, stream, 0))) == 1:
                # The stored index has one entry for this stream, perhaps because retention has merged several. Merge
                # the rebuilt entries too, so that this does not count as a difference. Merging hides no block from a
                # reader.
                rebuilt.collapse_stream(partition.number, stream)
    return encode_index(stored, stored_table) == encode_index(rebuilt, table)


def verify_logs(
    data_dir: Path, progress: Progress = ignore_progress, trusted: Container[Path] = (), disk: Disk = DISK
) -> tuple[LogTimeNs, bool]:
    """Verify the checksum of every block. Raises LogError for damage that has not been accepted.

    Return the time of the last record, and whether the history is complete, with nothing removed or accepted as lost. A
    segment whose file and index are both in `trusted` is skipped, and counts as complete.
    """
    last_time, has_all_history = LogTimeNs(0), True
    for directory in find_log_directories(data_dir):
        loaded = load_log(directory, disk)
        last_time = max(last_time, _find_last_time(loaded))
        for segment, stop in _list_extents(loaded):
            progress("checking blocks", segment.number, len(loaded.segments))
            # Skip a trusted segment only if it is long enough to reach the start of the next segment. That start is
            # read from the next segment, which may not be trusted. If it is too high, blocks are missing between the
            # two segments, and the scan below must report that.
            size = SEGMENT_HEADER_SIZE + stop - segment.base
            if _is_among(segment, trusted) and SegmentBytes(DISK, segment.path).size >= size:
                continue
            if load_index(DISK, segment) is None:
                check_index_is_rebuildable(DISK, segment)
            if SegmentBytes(DISK, segment.path).is_removed:
                has_all_history = False
            for found in verify_segment(DISK, segment, segment.base, stop):
                if isinstance(found, Damage):
                    if not found.is_accepted(DISK):
                        raise LogError(str(found))
                    has_all_history = False
    return last_time, has_all_history


def compare_logs(backup: Path, previous: Path, progress: Progress, trusted: Container[Path]) -> list[Path]:
    """Compare a backup's blocks with those of a previous backup. Raises LogError at a difference.

    A segment is skipped if its file and index are both in `trusted`. Blocks are matched by log offset, not by segment,
    because a recovery from a committer changes where the segments begin.

    Return the segments of `backup` that could not be compared in full, because some of their blocks are removed or
    damaged in `previous`.
    """
    unverified: dict[Path, None] = {}
    for directory in find_log_directories(previous):
        old, new = load_log(directory), load_log(backup / directory.relative_to(previous))
        if new.end < old.end:
            raise LogError(f"{directory}: ends at log offset {old.end}, but the venue's log at {new.end}")
        old_extents = _list_extents(old)
        for segment, stop in _list_extents(new):
            progress("comparing", segment.number, len(new.segments))
            if _is_among(segment, trusted):
                continue
            for original, original_stop in old_extents:
                first, end = max(segment.base, original.base), min(stop, original_stop)
                if first < end and not _compare_blocks(segment, original, first, end):
                    unverified[segment.path] = None
                if (segment.base, stop) == (original.base, original_stop):
                    _compare_indexes(segment, original)
    return list(unverified)


def _compare_blocks(segment: Segment, original: Segment, first: int, end: int) -> bool:
    """Compare the blocks of two segments between two log offsets. Raises LogError if a block differs.

    Return whether every readable block of `segment` could be compared. A block cannot be compared if it is damaged or
    removed in `original`.
    """

    def read_intact(source: Segment) -> Iterator[tuple[int, bytes]]:
        for found in verify_segment(DISK, source, first, end):
            if not isinstance(found, Damage):
                offset, _, block = found
                yield offset, block

    expected, has_all = dict(read_intact(original)), True
    for offset, block in read_intact(segment):
        if offset not in expected:
            has_all = False
        elif block != expected[offset]:
            raise LogError(f"{original.path}: the venue's log has another block at log offset {offset}")
    return has_all


def _compare_indexes(segment: Segment, original: Segment) -> None:
    """Compare the indexes of two segments, if retention has removed blocks from `segment`.

    `find_misleading_file` checks an index by rebuilding it from the blocks, so it cannot check this one. Raises
    LogError if the indexes differ.
    """
    if SegmentBytes(DISK, segment.path).is_removed:
        stored, expected = load_index(DISK, segment), load_index(DISK, original)
        if stored is not None and expected is not None and not _is_same_index(*stored, *expected):
            raise LogError(f"{original.index_path}: the venue's log has another index")
