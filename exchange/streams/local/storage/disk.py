"""The disk under a log: every file access of streams, its clock, and the thread that waits for it.

All of it goes through one object, so that the simulator can put a disk in its place that loses what was not synced.
"""

import fcntl
import os
import queue
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path


class Worker:
    """A thread that does jobs one after another, off the loop."""

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()

    def submit(self, job: Callable[[], None]) -> None:
        """Do `job` after those submitted before it."""
        self._jobs.put(job)

    def finish(self) -> None:
        """Return when every job submitted is done; none may follow."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()


class Disk:
    """The real one. Any method may raise OSError; descriptors are its own, from `append`, `create` or `lock`."""

    def worker(self) -> Worker:
        """What does jobs that wait for this disk off the loop."""
        return Worker()

    def now_ns(self) -> int:
        """A clock that never goes back, to tell how long the disk took."""
        return time.perf_counter_ns()

    def make_directory(self, path: Path) -> None:
        """The directory, with those above it, unless it is there."""
        path.mkdir(parents=True, exist_ok=True)

    def lock(self, path: Path) -> int:
        """Hold a lock file until `close` or the end of the process. BlockingIOError when another process holds it."""
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise
        return descriptor

    def append(self, path: Path) -> int:
        """Open a file to write behind what it holds."""
        return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)

    def create(self, path: Path) -> int:
        """Open a file to write from its beginning; what it held is gone."""
        return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_TRUNC, 0o600)

    def write(self, descriptor: int, pieces: Sequence[bytes]) -> int:
        """Write pieces, at most 512, one behind another; returns how many bytes were taken, which may not be all."""
        return os.writev(descriptor, pieces)

    def overwrite(self, path: Path, offset: int, data: bytes) -> None:
        """Write bytes into a file at a place where it has some already."""
        descriptor = os.open(path, os.O_WRONLY)
        try:
            while data:
                written = os.pwrite(descriptor, data, offset)
                offset, data = offset + written, data[written:]
        finally:
            os.close(descriptor)

    def sync(self, descriptor: int) -> None:
        """Return when what was written is durable."""
        os.fdatasync(descriptor)

    def close(self, descriptor: int) -> None:
        """Let go of a descriptor."""
        os.close(descriptor)

    def truncate(self, path: Path, size: int) -> None:
        """Cut a file to `size` bytes."""
        os.truncate(path, size)

    def rename(self, path: Path, name: Path) -> None:
        """Give a file another name, in place of whatever has that name."""
        path.replace(name)

    def remove(self, path: Path) -> None:
        """Take a file's name away, if there is one."""
        path.unlink(missing_ok=True)

    def sync_directory(self, path: Path) -> None:
        """Return when the names in a directory are durable."""
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def files(self, directory: Path, pattern: str) -> list[Path]:
        """The files of a directory whose names match, in the order of their names."""
        return sorted(directory.glob(pattern))

    def size(self, path: Path) -> int:
        """Bytes in a file."""
        return path.stat().st_size

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        """At most `size` bytes of a file from `offset` on; all the rest when it is negative."""
        with path.open("rb", buffering=0) as file:
            file.seek(offset)
            data = file.read(size)
        assert data is not None, "a file never has nothing to say yet"
        return data

    def free_bytes(self, directory: Path) -> int:
        """What can still be written where the directory lies."""
        disk = os.statvfs(directory)
        return disk.f_bavail * disk.f_frsize


DISK = Disk()
