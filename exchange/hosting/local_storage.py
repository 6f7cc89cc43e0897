"""Operations on the local engine's files: finding logs, accepting lost or damaged ones, and copying them.

A backup copies the logs while their sequencers may be running (decision 85).
"""

import hashlib
import io
import os
import shutil
from collections.abc import Callable, Collection, Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import BinaryIO

from exchange.hosting.free_space import LimitedFile
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.runtime.files import find_paths, is_directory, list_directory, path_exists
from exchange.runtime.remedies import format_command
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.api import HistoryRemovedError, LogError, LogNotFoundError, Progress, ignore_progress
from exchange.streams.local.protocol.block import BINDING_STREAM as BINDING_STREAM
from exchange.streams.local.protocol.block import DamagedBlockError
from exchange.streams.local.replication.durable_mark import MARK_FILE, DurableMark, load_mark, save_empty_mark
from exchange.streams.local.replication.repair import (
    AcceptedLoss,
    ExpectedLog,
    has_accepted_loss,
    load_log_state,
    save_accepted_loss,
)
from exchange.streams.local.storage.catalog_keeper import CATALOG_FILE, is_catalog_misleading
from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import RESTORING_MARKER, VENUE_ID_FILE, load_venue_id
from exchange.streams.local.storage.log_reader import (
    LoadedLog,
    LogReader,
    index_block,
    load_log,
    load_more,
    log_directory,
)
from exchange.streams.local.storage.log_table import LogState, LogTable, SegmentIndex, TableError, is_same_venue
from exchange.streams.local.storage.move_markers import RETIRED_MARKER, explain_closed_log, load_move_marker
from exchange.streams.local.storage.scrubber import save_suspects
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    Segment,
    SegmentBytes,
    check_index_is_rebuildable,
    encode_index,
    list_segments,
    load_index,
    read_blocks,
    segment_path,
)
from exchange.streams.moving import MoveNote
from exchange.streams.venue_id import explain_other_venue

SEQUENCERS = "sequencers"
"""The subdirectory of the data directory for sequencers that do not host the command partition."""
LOSS_MARKERS = "segment-*.lost-*"
_CHUNK_BYTES = 1024 * 1024
_Copy = Callable[[Path, Path], None]


class NotApplicableError(Exception):
    """The files are not in a state that the command applies to. The message gives the remedy."""


def locate_sequencer(data_dir: Path, sequencer: str, command_home: str) -> Path:
    """Return a sequencer's data directory. The sequencer of the command partition uses `data_dir` itself."""
    return data_dir if sequencer == command_home else data_dir / SEQUENCERS / sequencer


def find_log_directories(data_dir: Path) -> list[Path]:
    """Return the sequencers' log directories. Raises LogNotFoundError if there is none, and OSError."""
    candidates = map(log_directory, [data_dir, *list_directory(data_dir / SEQUENCERS)])
    found = [directory for directory in candidates if is_directory(directory)]
    if not found:
        raise LogNotFoundError(f"{log_directory(data_dir).resolve()}: no venue log found")
    return found


def locate_mark(data_dir: Path, sequencer_dir: Path) -> Path:
    """Return the path of a sequencer's `DurableMark`, the file that says how far its log was durable.

    The marks of all sequencers are in `data_dir`, so that they survive the loss of a sequencer's own disk.
    """
    return data_dir / (MARK_FILE if sequencer_dir == data_dir else f"{MARK_FILE}-{sequencer_dir.name}")


def load_sequencer_mark(data_dir: Path, sequencer_dir: Path, disk: Disk = DISK) -> DurableMark | None:
    """Return a sequencer's `DurableMark`, or None. Raises OSError.

    If `data_dir` has no mark for the sequencer, look in `sequencer_dir`, where release 1.3 writes it.
    """
    return load_mark(disk, locate_mark(data_dir, sequencer_dir)) or load_mark(disk, sequencer_dir / MARK_FILE)


def note_log_has_existed(data_dir: Path, sequencer_dir: Path) -> None:
    """Record that a sequencer has had a log, so that it never starts with an empty one instead. Raises OSError."""
    DISK.make_directory(data_dir)
    save_empty_mark(DISK, locate_mark(data_dir, sequencer_dir))


def has_run(data_dir: Path) -> bool:
    """Return whether a venue has ever run in a data directory.

    A directory with an accepted loss counts too, because a venue is about to continue there. A start that was refused
    does not count. This only checks which files exist. Raises OSError.
    """
    return path_exists(data_dir / MARK_FILE) or has_accepted_loss(data_dir)


def load_retirement(directory: Path) -> MoveNote | None:
    """Return the note of the move that retired the log in a directory, or None. Raises LogError or OSError."""
    return load_move_marker(log_directory(directory) / RETIRED_MARKER)


def explain_move(directory: Path) -> str:
    """Return why a log cannot be used because of a move: it is retired, or an incomplete copy. Otherwise return "".

    Raises LogError or OSError.
    """
    return explain_closed_log(DISK, log_directory(directory))


def has_pending_loss(data_dir: Path) -> bool:
    """Return whether the next start will record a restore or an accepted loss. Raises OSError."""
    return any(map(has_accepted_loss, [data_dir, *list_directory(data_dir / SEQUENCERS)]))


def has_data(data_dir: Path, directory: Path) -> bool:
    """Return whether a sequencer has used its directory, or has a log there. Raises OSError."""
    return has_run(directory) or path_exists(locate_mark(data_dir, directory)) or has_log(directory)


def list_further_sequencers(data_dir: Path) -> set[str]:
    """Return the names of the sequencers that have run here, except the command partition's. Raises OSError."""
    marks = find_paths(data_dir, f"{MARK_FILE}-*")
    marked = {mark.name.removeprefix(f"{MARK_FILE}-") for mark in marks if not mark.suffix}
    return marked | {directory.name for directory in list_directory(data_dir / SEQUENCERS) if has_log(directory)}


def read_stored_id(data_dir: Path) -> str:
    """Return the venue ID that is stored with the command partition's log, or "". Raises OSError."""
    return load_venue_id(DISK, log_directory(data_dir))


def explain_other_log(data_dir: Path, venue_id: str) -> str:
    """Return an error message if the command partition's log is not that of the venue `venue_id`, or else "".

    This uses the venue ID that is stored with the log. The log itself is loaded only if no ID is stored yet. Damage is
    ignored here, because the sequencer reports it. Raises OSError.
    """
    directory = log_directory(data_dir)
    if stored := read_stored_id(data_dir):
        return explain_other_venue(str(directory), venue_id, stored)
    if not venue_id:
        return ""
    with suppress(LogError):
        return ExpectedLog(venue_id).explain_other_venue(str(directory), load_log_state(data_dir))
    return ""


def has_same_origin(one: Path, other: Path) -> bool:
    """Return whether two data directories have copies of the same log. Raises LogError or OSError.

    A move begins a new log, so the directories from before and after a move do not match.
    """
    return is_same_venue(load_log_state(one), load_log_state(other))


def list_lost_logs(data_dir: Path, sequencer_dirs: Sequence[Path]) -> list[Path]:
    """Return the directories of the sequencers whose log is missing, or is known to have lost its last records.

    Raises NotApplicableError if a log is damaged, retired by a move, or an incomplete copy. May also raise OSError.
    """
    lost = []
    for directory in sequencer_dirs:
        try:
            if reason := explain_move(directory):
                raise NotApplicableError(reason)
            existing = load_log_state(directory)
        except LogError as error:
            remedy = f"to accept its loss, move {log_directory(directory)} away first"
            raise NotApplicableError(f"{error}; {remedy}") from error
        if ExpectedLog(mark=load_sequencer_mark(data_dir, directory)).explain_loss(existing):
            lost.append(directory)
    return lost


def has_log(directory: Path) -> bool:
    """Return whether the directory of a sequencer or committer has a log, even a damaged one. Raises OSError.

    The empty log that a failed start leaves behind does not count: it is only the header of the first segment.
    """
    first = segment_path(directory, 1).name
    files = list_directory(log_directory(directory), "segment-*")
    return any(file.name != first or file.stat().st_size > SEGMENT_HEADER_SIZE for file in files)


def delete_log(directory: Path) -> None:
    """Delete the log in a sequencer's directory, if there is one. Raises OSError."""
    for file in list_directory(log_directory(directory)):
        file.unlink()


def save_accepted_losses(sequencer_dirs: Sequence[Path], at: LogTimeNs, who: str, why: str) -> None:
    """Leave a file for each sequencer, which tells its next start to accept that records are lost. Raises OSError."""
    for directory in sequencer_dirs:
        save_accepted_loss(directory, AcceptedLoss(at, who, why))


@dataclass(frozen=True, slots=True)
class DamagedSegment:
    """A sealed segment's path within the data directory, and its unreadable ranges of log offsets."""

    name: str
    ranges: list[Damage]

    def accept(self) -> None:
        """Durably mark the ranges as lost. Raises OSError."""
        for damage in self.ranges:
            damage.accept(DISK)


def find_unaccepted_damage(data_dir: Path, file: Path) -> DamagedSegment:
    """Scan a sealed segment of a sequencer's log, and return the damage that has not been accepted yet.

    Raises NotApplicableError if there is no such damage, or if it cannot be accepted. Raises LogError if a segment or
    its header is lost.
    """
    for directory in find_log_directories(data_dir):
        for segment, following in pairwise(list_segments(DISK, directory)):
            if file.resolve() not in (segment.path.resolve(), segment.archive_path.resolve()):
                continue
            scanned = verify_segment(DISK, segment, segment.base, following.base)
            ranges = [found for found in scanned if isinstance(found, Damage) and not found.is_accepted(DISK)]
            if not ranges:
                raise NotApplicableError(f"{file}: no unaccepted damage found; allowed: a file that health reports")
            if load_index(DISK, segment) is None:
                raise NotApplicableError(
                    f"{segment.index_path}: also unreadable; restore it or the segment from a copy"
                )
            return DamagedSegment(str(segment.path.relative_to(data_dir)), ranges)
    raise NotApplicableError(
        f"{file}: not a sealed segment of a sequencer in {data_dir}; other files can only be restored"
    )


def salvage_log_file(file: Path) -> bool:
    """Repair a damaged file of a log just enough for a venue to start. Return whether it is now intact.

    The log must not be in use.

    - If the file is an index, rebuild it, and return True.
    - If it is a sealed segment, return False: its damage has yet to be accepted. Unless the file is an archive, first
      truncate or pad it to its correct size.

    Raises LogError if the file cannot be repaired, or OSError.
    """
    for segment, following in pairwise(list_segments(DISK, file.parent)):
        if file == segment.index_path:
            file.unlink()
            LogReader(load_log(file.parent)).restore_index(segment.number - 1)
            return True
        if file in (segment.path, segment.archive_path):
            # Restore the expected size of an unarchived segment, because a start refuses any other size.
            if file == segment.path:
                os.truncate(file, SEGMENT_HEADER_SIZE + following.base - segment.base)
            if not any(isinstance(it, Damage) for it in verify_segment(DISK, segment, segment.base, following.base)):
                raise LogError(f"{file}: its blocks are valid, so it has been rewritten or is of another log")
            return False
    raise LogError(f"{file}: only damage in a finished segment of the local engine can be accepted")


def mark_damaged_segments(files: Collection[Path]) -> None:
    """Make the next start scan these segments first, so that health reports them. Raises LogError or OSError."""
    for directory in {file.parent for file in files}:
        segments = list_segments(DISK, directory)
        save_suspects(DISK, directory, [it.number for it in segments if it.path in files or it.archive_path in files])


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
    data_dir: Path, progress: Progress = ignore_progress, trusted: Container[Path] = ()
) -> tuple[LogTimeNs, bool]:
    """Verify the checksum of every block. Raises LogError for damage that has not been accepted.

    Return the time of the last record, and whether the history is complete, with nothing removed or accepted as lost. A
    segment whose file and index are both in `trusted` is skipped, and counts as complete.
    """
    last_time, has_all_history = LogTimeNs(0), True
    for directory in find_log_directories(data_dir):
        loaded = load_log(directory)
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
