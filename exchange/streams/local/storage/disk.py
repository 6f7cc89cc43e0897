"""File access, I/O timing and the I/O thread for the log.

All of them go through one object, so that the simulator can substitute a disk that loses unsynced data.
"""

import fcntl
import os
import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path

from exchange.runtime.files import list_directory, make_directory, sync_directory
from exchange.runtime.operating_system import sync_data


class Worker:
    """A thread that runs jobs sequentially, off the event loop."""

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()

    def submit(self, job: Callable[[], None]) -> None:
        """Queue a job."""
        self._jobs.put(job)

    def finish(self) -> None:
        """Wait for all queued jobs and stop the thread. No more may be submitted."""
        self._jobs.put(None)
        self._thread.join()

    def _run(self) -> None:
        while (job := self._jobs.get()) is not None:
            job()


class Disk:
    """The real file system. Any method may raise OSError. Descriptors must come from `append`, `create` or `lock`."""

    # These three are on the path of every order, so they are bound directly, without a wrapper method.
    now_ns = staticmethod(time.perf_counter_ns)
    """Return a monotonic time for measuring I/O."""
    write = staticmethod(os.writev)
    """Write up to 512 buffers to a descriptor, in order. Return the number of bytes written, which may be short."""
    sync = staticmethod(sync_data)
    """Block until the data written to a descriptor is durable."""

    def worker(self) -> Worker:
        """Start a worker for blocking I/O on this disk."""
        return Worker()

    def make_directory(self, path: Path) -> None:
        """Create a directory and its parents if they do not exist, and make the whole path durable."""
        make_directory(path)

    def lock(self, path: Path) -> int:
        """Lock a file until `close` or process exit. Raises BlockingIOError if another process holds the lock."""
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise
        return descriptor

    def append(self, path: Path) -> int:
        """Open a file for writing at its current end."""
        # Seek to the end instead of using O_APPEND. Writes must replace the preallocated zeros, and O_APPEND would put
        # them after the zeros.
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
        os.lseek(descriptor, 0, os.SEEK_END)
        return descriptor

    def create(self, path: Path) -> int:
        """Create or truncate a file and open it for writing."""
        return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_TRUNC, 0o600)

    def preallocate(self, descriptor: int, size: int) -> int:
        """Write `size` zero bytes at the file position, without moving it. Later writes overwrite them.

        Returns the number of bytes written, which may be below `size`.
        """
        return os.pwrite(descriptor, bytes(size), os.lseek(descriptor, 0, os.SEEK_CUR))

    def trim(self, descriptor: int) -> None:
        """Remove the preallocated space that has not been written."""
        os.ftruncate(descriptor, os.lseek(descriptor, 0, os.SEEK_CUR))

    def overwrite(self, path: Path, offset: int, data: bytes) -> None:
        """Overwrite existing bytes of a file at `offset`."""
        descriptor = os.open(path, os.O_WRONLY)
        try:
            while data:
                written = os.pwrite(descriptor, data, offset)
                offset, data = offset + written, data[written:]
        finally:
            os.close(descriptor)

    def is_open_at(self, descriptor: int, path: Path) -> bool:
        """Return whether `path` still names the file of a descriptor."""
        try:
            return os.path.samestat(os.fstat(descriptor), path.stat())
        except FileNotFoundError:
            return False

    def close(self, descriptor: int) -> None:
        """Close a descriptor."""
        os.close(descriptor)

    def truncate(self, path: Path, size: int) -> None:
        """Truncate a file to `size` bytes."""
        os.truncate(path, size)

    def rename(self, path: Path, name: Path) -> None:
        """Rename a file, replacing any existing target."""
        path.replace(name)

    def remove(self, path: Path) -> None:
        """Delete a file if it exists."""
        path.unlink(missing_ok=True)

    def sync_directory(self, path: Path) -> None:
        """Block until a directory's entries are durable."""
        sync_directory(path)

    def files(self, directory: Path, pattern: str) -> list[Path]:
        """List the files that match `pattern`, sorted by name."""
        return list_directory(directory, pattern)

    def size(self, path: Path) -> int:
        """Return a file's size in bytes."""
        return path.stat().st_size

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        """Read at most `size` bytes at `offset`, or to the end of the file if `size` is negative."""
        with path.open("rb", buffering=0) as file:
            file.seek(offset)
            data = file.read(size)
        assert data is not None, "a blocking read never returns None"
        return data

    def free_bytes(self, directory: Path) -> int:
        """Return the available space on the directory's file system."""
        disk = os.statvfs(directory)
        return disk.f_bavail * disk.f_frsize


DISK = Disk()
