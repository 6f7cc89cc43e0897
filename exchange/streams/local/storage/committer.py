"""The committer: writes blocks to the log and syncs them in groups.

Blocks accumulate while the worker thread syncs, and the next sync covers them all (group commit). A small group on a
fast disk is committed on the event loop, because the thread handoff would take longer than the sync.

The committer makes no decisions. `Log` decides on the event loop what to write and when to seal a segment, and passes
that to the committer as a sequence of jobs.
"""

import errno
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from exchange.runtime.times import SECOND_NS
from exchange.streams.local.storage.disk import Disk


class Written(msgspec.Struct, frozen=True, gc=False):
    """A request to sync `size` bytes that `write_inline` has already appended."""

    size: int


class Seal(msgspec.Struct, frozen=True, gc=False):
    """A request to sync and close the active segment, create the next one, and write the closed segment's index."""

    index_path: Path
    index_bytes: bytes
    next_path: Path
    next_header: bytes


class Committed(msgspec.Struct, frozen=True, gc=False):
    """The result of a group commit: the bytes synced and the duration of the write and sync."""

    size: int
    sync_ns: int


Job = bytes | Written | Seal
"""A unit of work for the committer. A job of type bytes is a block to append to the active segment."""
Report = Callable[[Committed | OSError], object]
_WRITEV_MAX = 512
_PREALLOCATED_BYTES = 64 * 1024
"""How many zero bytes are preallocated after a small write. Most syncs then need not update the file's metadata."""
_PATH_CHECK_NS = SECOND_NS
"""The interval between checks that the active segment has not been deleted or moved.

Checking in every commit would delay every order.
"""


class Committer:
    """Writes and syncs the active segment.

    The worker thread calls `report` with the result of each group commit. After an error, nothing more is reported.
    """

    def __init__(self, path: Path, report: Report, disk: Disk) -> None:
        self._disk = disk
        self._path = path
        self._descriptor = disk.append(path)
        self._next_path_check_ns = 0
        self._preallocated = 0
        self._report = report
        self._submitted: deque[list[Job]] = deque()
        self._failed: OSError | None = None
        self._worker = disk.worker()

    def submit(self, jobs: list[Job]) -> None:
        """Queue jobs for the worker, which runs them in order and syncs all pending jobs together."""
        self._submitted.append(jobs)
        self._worker.submit(self._work)

    def write_inline(self, blocks: Sequence[bytes]) -> None:
        """Append blocks on the caller's thread, without syncing them.

        Call this only if the worker has finished every block and Seal that was submitted to it.

        Raises OSError if the write fails, or if an earlier write or sync has failed. The worker may not have reported
        that failure yet.
        """
        if self._failed is not None:
            raise self._failed
        try:
            self._append(blocks)
        except OSError as error:
            self._failed = error
            raise

    def commit_inline(self, jobs: Sequence[Job]) -> Committed | OSError:
        """Write and sync on the caller's thread.

        Not allowed while submitted jobs are outstanding, or after an error.
        """
        assert self._failed is None, "nothing is written after an error"
        try:
            return self._commit(jobs)
        except OSError as error:
            # Never retry after a failed write or sync: a second sync could report success for pages that the kernel has
            # dropped (architecture, streams).
            self._failed = error
            return error

    def stop(self) -> None:
        """Finish the queued jobs, remove the preallocated space and close the segment."""
        self._worker.finish()
        if self._failed is None:
            with suppress(OSError):  # if this fails, the next start removes the preallocated zeros
                self._trim()
        self._disk.close(self._descriptor)

    def _work(self) -> None:
        jobs: list[Job] = []
        while self._submitted:
            jobs += self._submitted.popleft()
        if jobs and self._failed is None:
            self._report(self.commit_inline(jobs))

    def _commit(self, jobs: Sequence[Job]) -> Committed:
        started = self._disk.now_ns()
        if started >= self._next_path_check_ns:
            self._check_path()
            self._next_path_check_ns = started + _PATH_CHECK_NS
        size = 0
        waiting: list[bytes] = []
        for job in jobs:
            if isinstance(job, bytes):
                waiting.append(job)
                size += len(job)
            elif isinstance(job, Written):
                size += job.size
            else:
                self._append(waiting)
                waiting = []
                self._seal(job)
        if waiting:
            self._append(waiting)
        self._disk.sync(self._descriptor)
        return Committed(size, self._disk.now_ns() - started)

    def _check_path(self) -> None:
        """Raise OSError if the active segment has been deleted, moved or replaced.

        Writes and syncs through the open descriptor would still succeed, but the next start would not find the data.
        """
        if not self._disk.is_open_at(self._descriptor, self._path):
            raise OSError(errno.ENOENT, "The open segment was deleted, moved or replaced", str(self._path))

    def _append(self, blocks: Sequence[bytes]) -> None:
        size = write_all(self._disk, self._descriptor, blocks)
        self._preallocated = max(0, self._preallocated - size)
        # Preallocate only after a small write. Large writes mean few syncs, so preallocation would save little.
        if not self._preallocated and size < _PREALLOCATED_BYTES // 4:
            self._preallocated = self._disk.preallocate(self._descriptor, _PREALLOCATED_BYTES)

    def _trim(self) -> None:
        self._disk.trim(self._descriptor)
        self._preallocated = 0

    def _seal(self, job: Seal) -> None:
        self._check_path()  # check before closing, because later checks cover only the next segment
        self._trim()
        self._disk.sync(self._descriptor)
        # Create the next segment atomically, because a torn segment header would prevent the next start.
        write_file(self._disk, job.next_path, job.next_header)
        self._disk.sync_directory(job.next_path.parent)
        # Write the closed segment's index only after the next segment exists. If start-up finds an index but not the
        # next segment, it can then be sure that a segment has been lost.
        write_file(self._disk, job.index_path, job.index_bytes)
        self._disk.sync_directory(job.next_path.parent)
        following = self._disk.append(job.next_path)
        self._disk.close(self._descriptor)
        self._path, self._descriptor = job.next_path, following


def write_all(disk: Disk, descriptor: int, pieces: Sequence[bytes]) -> int:
    """Write all of `pieces`, retrying short writes, and return their size. Raises OSError."""
    if len(pieces) > _WRITEV_MAX:
        pieces = [b"".join(pieces)]
    size = sum(map(len, pieces))
    if size and (written := disk.write(descriptor, pieces)) < size:
        _write_rest(disk, descriptor, b"".join(pieces)[written:])
    return size


def _write_rest(disk: Disk, descriptor: int, rest: bytes) -> None:
    while rest:
        rest = rest[disk.write(descriptor, [rest]) :]


def write_file(disk: Disk, path: Path, data: bytes) -> None:
    """Write a file atomically: write a temporary file, sync it and rename it."""
    temporary = path.with_suffix(".writing")
    descriptor = disk.create(temporary)
    try:
        write_all(disk, descriptor, [data])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    disk.rename(temporary, path)
