"""A simulated in-memory disk that loses unsynced data when its machine crashes.

Any prefix of a file's unsynced tail may survive, possibly with flipped bits or followed by zeros. A prefix of the
unsynced directory changes survives too. A disk can also be slow, stuck or full, or fail a sync. Bytes covered by a
failed sync stay readable but are lost in a crash unless they are rewritten.
"""

import errno
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from random import Random

from exchange.streams.local.storage.disk import Disk, Worker
from tests.simulation.world import MILLISECOND, KilledError, SimulatedProcess

AMPLE_BYTES = 1 << 40
SYNC_RANGE_NS = (50_000, 400_000)
"""Range of sync latencies of a healthy disk."""


@dataclass(slots=True, eq=False)
class File:
    """File contents, of which the first `synced` bytes are durable.

    `before` holds the contents that a crash may restore after an unsynced truncation. `dropped` is the byte range of a
    failed sync: the kernel marks those pages clean and never writes them out. `zeros` preallocated bytes follow `data`.
    """

    data: bytearray = field(default_factory=bytearray)
    synced: int = 0
    before: bytes | None = None
    dropped: tuple[int, int] | None = None
    zeros: int = 0

    def write(self, data: bytes) -> None:
        self.data += data
        self.zeros = max(0, self.zeros - len(data))

    def seek_end(self) -> None:
        """Make the preallocated zeros part of the contents."""
        self.write(bytes(self.zeros))

    def sync(self) -> None:
        self.synced = len(self.data)
        self.before = None

    def fail_sync(self) -> None:
        first = self.synced if self.dropped is None else min(self.synced, self.dropped[0])
        self.dropped = first, len(self.data)

    def overwrite(self, offset: int, data: bytes) -> None:
        """Rewrite bytes, which marks them dirty again. Only the end of a file may change."""
        if self.data[offset : offset + len(data)] != data:
            assert offset + len(data) == len(self.data)
            self.cut(offset)
            self.write(data)
        if self.dropped is not None and offset <= self.dropped[0] and self.dropped[1] <= offset + len(data):
            self.dropped = None

    def cut(self, size: int) -> None:
        self.seek_end()
        if size < self.synced:
            self.before = bytes(self.data[: self.synced])
            self.synced = size
        del self.data[size:]
        if self.dropped is not None:
            self.dropped = None if self.dropped[0] >= size else (self.dropped[0], min(self.dropped[1], size))

    def crash(self, rng: Random) -> str | None:
        """Lose some or all of the unsynced data. Return the kind of loss, if any."""
        if self.dropped is not None:
            first, last = self.dropped
            self.data[first:last] = bytes(last - first)
            self.dropped = None
        if self.before is not None and rng.random() < 0.5:
            self.data, self.zeros = bytearray(self.before), 0
            self.sync()
            return None
        tail, size = len(self.data) - self.synced, len(self.data) + self.zeros
        if not tail:
            return None
        loss = rng.choice(("lost", "torn", "flipped", "zeroed"))
        kept = 0 if loss == "lost" else rng.randrange(1, tail + 1)
        del self.data[self.synced + kept :]
        if loss == "flipped":
            for _ in range(rng.randrange(1, 4)):
                self.data[self.synced + rng.randrange(kept)] ^= 1 << rng.randrange(8)
        if loss == "zeroed":
            self.data += bytes(tail - kept)
        if self.zeros:
            self.zeros = rng.choice((0, size - len(self.data)))
        self.sync()
        return loss


class Storage:
    """The disk of one machine. It outlives the machine's processes."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self.names: dict[Path, File] = {}
        self._synced_names: dict[Path, File] = {}
        self._directory_changes: list[tuple[Path | None, Path | None, File]] = []
        """Unsynced directory changes as (old name, new name, file)."""
        self.room = AMPLE_BYTES
        """Bytes that can still be written."""
        self.sync_range_ns = SYNC_RANGE_NS
        self.failing_syncs = 0
        self.scheduled_fault: tuple[int, Callable[[], None]] | None = None
        """A scheduled fault: (operations to let pass, callback to run during the next one)."""
        self.losses: Counter[str] = Counter()

    def name(self, former: Path | None, name: Path | None, file: File) -> None:
        if former is not None:
            del self.names[former]
        if name is not None:
            self.names[name] = file
        self._directory_changes.append((former, name, file))

    def sync_names(self) -> None:
        self._synced_names = dict(self.names)
        self._directory_changes = []

    def crash(self) -> None:
        """Simulate a power failure."""
        survivors = self._rng.randrange(len(self._directory_changes) + 1)
        for former, name, file in self._directory_changes[:survivors]:
            if former is not None:
                self._synced_names.pop(former, None)
            if name is not None:
                self._synced_names[name] = file
        self.names = dict(self._synced_names)
        self._directory_changes = []
        for file in self.names.values():
            loss = file.crash(self._rng)
            if loss is not None:
                self.losses[loss] += 1

    def put(self, path: Path, data: bytes) -> None:
        """Create a durable file."""
        self.names[path] = self._synced_names[path] = File(bytearray(data), len(data))

    def take_snapshot(self) -> dict[Path, bytes]:
        """Return what is durable now, as a snapshot of the volume would."""
        return {path: file.before or bytes(file.data[: file.synced]) for path, file in self._synced_names.items()}

    def replace(self, snapshot: Mapping[Path, bytes] = {}) -> None:
        """Replace the disk with an empty one, or with a snapshot."""
        self.names, self._synced_names, self._directory_changes = {}, {}, []
        for path, data in snapshot.items():
            self.put(path, data)

    def sync_takes_ns(self) -> int:
        return self._rng.randrange(*self.sync_range_ns)

    def pop_due_fault(self) -> Callable[[], None] | None:
        """Count one operation and return the scheduled fault if it is due."""
        if self.scheduled_fault is None:
            return None
        operations, inject = self.scheduled_fault
        if operations:
            self.scheduled_fault = operations - 1, inject
            return None
        self.scheduled_fault = None
        return inject


@dataclass(slots=True, eq=False)
class _Descriptor:
    path: Path
    file: File


class SimulatedDisk(Disk):
    """One process's view of its machine's disk."""

    def __init__(self, storage: Storage, process: SimulatedProcess, locks: dict[Path, SimulatedProcess]) -> None:
        self._storage = storage
        self._process = process
        self._locks = locks
        self._descriptors: dict[int, _Descriptor] = {}
        self._opened = 0
        self._waited_ns = 0
        self.active_worker: SimulatedWorker | None = None

    def worker(self) -> SimulatedWorker:  # type: ignore[override]
        return SimulatedWorker(self, self._process)

    def now_ns(self) -> int:
        return self._process.world.now + self._waited_ns

    def _wait(self, duration_ns: int) -> None:
        """Block the calling thread, which is either the event loop or the worker."""
        self._waited_ns += duration_ns
        if self.active_worker is None:
            self._process.block_for(duration_ns)
        else:
            self.active_worker.ahead_ns += duration_ns
            self._process.loop.thread_ahead_ns = self.active_worker.ahead_ns

    def _operate(self) -> None:
        if not self._process.alive:
            raise KilledError
        inject = self._storage.pop_due_fault()
        if inject is not None:
            inject()
            if not self._process.alive:
                raise KilledError

    def _open(self, path: Path, file: File) -> int:
        self._opened += 1
        self._descriptors[self._opened] = _Descriptor(path, file)
        return self._opened

    def make_directory(self, path: Path) -> None:
        self._operate()

    def lock(self, path: Path) -> int:
        self._operate()
        holder = self._locks.get(path)
        if holder is not None and holder.alive:
            raise BlockingIOError(errno.EAGAIN, "held")
        self._locks[path] = self._process
        return self._open(path, File())

    def append(self, path: Path) -> int:
        self._operate()
        if path not in self._storage.names:
            self._storage.name(None, path, File())
        self._storage.names[path].seek_end()
        return self._open(path, self._storage.names[path])

    def create(self, path: Path) -> int:
        self._operate()
        self._storage.name(None, path, File())
        return self._open(path, self._storage.names[path])

    def write(self, descriptor: int, pieces: Sequence[bytes]) -> int:
        file, data = self._descriptors[descriptor].file, b"".join(pieces)
        inject = self._storage.pop_due_fault() if self._process.alive else None
        if inject is not None:
            file.write(data[: self._process.world.rng.randrange(len(data) + 1)])
            inject()
        if not self._process.alive:
            raise KilledError
        if self._storage.room <= 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        written = data[: self._storage.room]
        self._storage.room -= len(written)
        file.write(written)
        return len(written)

    def preallocate(self, descriptor: int, size: int) -> int:
        self._operate()
        if self._storage.room <= 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        zeros = self._descriptors[descriptor].file.zeros = min(size, self._storage.room)
        return zeros

    def trim(self, descriptor: int) -> None:
        self._operate()
        self._descriptors[descriptor].file.zeros = 0

    def overwrite(self, path: Path, offset: int, data: bytes) -> None:
        self._operate()
        self._storage.names[path].overwrite(offset, data)

    def sync(self, descriptor: int) -> None:
        self._operate()
        self._wait(self._storage.sync_takes_ns())
        if self._storage.failing_syncs:
            self._storage.failing_syncs -= 1
            self._descriptors[descriptor].file.fail_sync()
            raise OSError(errno.EIO, "Input/output error")
        self._descriptors[descriptor].file.sync()

    def is_open_at(self, descriptor: int, path: Path) -> bool:
        return self._storage.names.get(path) is self._descriptors[descriptor].file

    def close(self, descriptor: int) -> None:
        closed = self._descriptors.pop(descriptor)
        if self._locks.get(closed.path) is self._process:
            del self._locks[closed.path]

    def truncate(self, path: Path, size: int) -> None:
        self._operate()
        self._storage.names[path].cut(size)

    def rename(self, path: Path, name: Path) -> None:
        self._operate()
        self._storage.name(path, name, self._storage.names[path])

    def remove(self, path: Path) -> None:
        self._operate()
        if path in self._storage.names:
            self._storage.name(path, None, self._storage.names[path])

    def sync_directory(self, path: Path) -> None:
        self._operate()
        self._storage.sync_names()

    def files(self, directory: Path, pattern: str) -> list[Path]:
        return sorted(
            path for path in self._storage.names if path.parent == directory and fnmatchcase(path.name, pattern)
        )

    def size(self, path: Path) -> int:
        return len(self._file(path).data) + self._file(path).zeros

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        file = self._file(path)
        data = file.data + bytes(file.zeros) if size < 0 or offset + size > len(file.data) else file.data
        return bytes(data[offset:] if size < 0 else data[offset : offset + size])

    def _file(self, path: Path) -> File:
        try:
            return self._storage.names[path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", str(path)) from None

    def free_bytes(self, directory: Path) -> int:
        return max(0, self._storage.room)


class SimulatedWorker(Worker):
    """The disk I/O thread: runs jobs in order without blocking the event loop."""

    def __init__(self, disk: SimulatedDisk, process: SimulatedProcess) -> None:
        self._disk = disk
        self._process = process
        self._jobs: list[Callable[[], None]] = []
        self._busy_until = 0
        self.ahead_ns = 0

    def submit(self, job: Callable[[], None]) -> None:
        self._jobs.append(job)
        world = self._process.world
        delay = 10_000 + int(world.rng.random() * MILLISECOND / 10)
        world.call_at(max(world.now, self._busy_until) + delay, world.environment, self._work)

    def _work(self) -> None:
        world = self._process.world
        if not self._process.alive or not self._jobs:
            return
        if self._busy_until > world.now:
            world.call_at(self._busy_until, world.environment, self._work)
            return
        self._do(self._jobs.pop(0))

    def _do(self, job: Callable[[], None]) -> None:
        loop, self.ahead_ns = self._process.loop, 0
        self._disk.active_worker = self
        try:
            job()
        except KilledError:
            assert not self._process.alive
        finally:
            self._busy_until = self._process.world.now + self.ahead_ns
            self._disk.active_worker = None
            loop.thread_ahead_ns = 0

    def finish(self) -> None:
        while self._jobs and self._process.alive:
            self._do(self._jobs.pop(0))
