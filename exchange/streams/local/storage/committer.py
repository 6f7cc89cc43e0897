"""The committer: writes what it is given to the log and syncs it, group after group.

It has a worker: while a sync runs there, blocks gather, and the next sync takes all of them (group commit). A small
group on a quick disk is committed on the loop itself, since handing it over would take longer than the disk does.
The committer decides nothing: which file, which bytes and which index are decided on the loop, in order.
"""

from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from exchange.streams.local.storage.disk import Disk


class Write(NamedTuple):
    """Blocks to append to the active segment."""

    block: bytes


class Written(NamedTuple):
    """Blocks of so many bytes that `write_here` has appended: to be synced."""

    size: int


class Seal(NamedTuple):
    """Sync and close the active segment, write its index, begin the next one."""

    index_path: Path
    index_bytes: bytes
    next_path: Path
    next_header: bytes


class Committed(NamedTuple):
    """A group is on disk: how many bytes of blocks, and how long write and sync took."""

    size: int
    sync_ns: int


Job = Write | Written | Seal
Report = Callable[[Committed | OSError], object]
_WRITEV_MAX = 512


class Committer:
    """Owns the active segment's descriptor; `report` is called by the worker, and not again after an error."""

    def __init__(self, path: Path, report: Report, disk: Disk) -> None:
        self._disk = disk
        self._descriptor = disk.append(path)
        self._report = report
        self._submitted: deque[list[Job]] = deque()
        self._failed: OSError | None = None
        self._worker = disk.worker()

    def submit(self, jobs: list[Job]) -> None:
        """Queue jobs; they are done in order and synced together with whatever else waits."""
        self._submitted.append(jobs)
        self._worker.submit(self._work)

    def write_here(self, blocks: Sequence[bytes]) -> None:
        """Append blocks on the caller's thread, while no submitted Write or Seal is unreported. Raises OSError.

        That of the worker, too, when its last sync has failed and the caller has not heard of it yet.
        """
        if self._failed is not None:
            raise self._failed
        try:
            write_all(self._disk, self._descriptor, blocks)
        except OSError as error:
            self._failed = error
            raise

    def commit_here(self, jobs: Sequence[Job]) -> Committed | OSError:
        """Write and sync on the caller's thread: only while nothing submitted is unreported, never after an error."""
        assert self._failed is None, "nothing is written after an error"
        try:
            return self._commit(jobs)
        except OSError as error:
            # Nothing is retried on a descriptor whose write or sync has failed: what the kernel dropped
            # a second sync would call durable (architecture, streams).
            self._failed = error
            return error

    def stop(self) -> None:
        """Finish what is queued, sync and close."""
        self._worker.finish()
        self._disk.close(self._descriptor)

    def _work(self) -> None:
        jobs: list[Job] = []
        while self._submitted:
            jobs += self._submitted.popleft()
        if jobs and self._failed is None:
            self._report(self.commit_here(jobs))

    def _commit(self, jobs: Sequence[Job]) -> Committed:
        started = self._disk.now_ns()
        size = 0
        waiting: list[bytes] = []
        for job in jobs:
            if isinstance(job, Write):
                waiting.append(job.block)
                size += len(job.block)
            elif isinstance(job, Written):
                size += job.size
            else:
                write_all(self._disk, self._descriptor, waiting)
                waiting = []
                self._seal(job)
        write_all(self._disk, self._descriptor, waiting)
        self._disk.sync(self._descriptor)
        return Committed(size, self._disk.now_ns() - started)

    def _seal(self, job: Seal) -> None:
        self._disk.sync(self._descriptor)
        write_file(self._disk, job.index_path, job.index_bytes)
        # Whole or not there: nobody could start with a segment whose header a crash has left half on disk.
        write_file(self._disk, job.next_path, job.next_header)
        self._disk.sync_directory(job.next_path.parent)
        following = self._disk.append(job.next_path)
        self._disk.close(self._descriptor)
        self._descriptor = following


def write_all(disk: Disk, descriptor: int, pieces: Sequence[bytes]) -> None:
    """Write every byte of every piece; OSError when the disk takes no more."""
    for start in range(0, len(pieces), _WRITEV_MAX):
        group = pieces[start : start + _WRITEV_MAX]
        rest = sum(map(len, group)) - disk.write(descriptor, group)
        if rest:
            _write_rest(disk, descriptor, b"".join(group)[-rest:])


def _write_rest(disk: Disk, descriptor: int, rest: bytes) -> None:
    while rest:
        rest = rest[disk.write(descriptor, [rest]) :]


def write_file(disk: Disk, path: Path, data: bytes) -> None:
    """A whole file or none: written aside, synced, renamed."""
    aside = path.with_suffix(".writing")
    descriptor = disk.create(aside)
    try:
        write_all(disk, descriptor, [data])
        disk.sync(descriptor)
    finally:
        disk.close(descriptor)
    disk.rename(aside, path)
