"""A simulated disk: holds files in memory, and after a crash of its machine only what was synced, and some of the rest.

Of what was not synced any beginning may survive, with bytes flipped in it or zeros in its place, as file systems do; of
the names made since the directory was last synced, the first few. A disk may be slow, stuck, full, or fail a sync.

What a failed sync was to make durable, the next one does. There are kernels that take it for written and drop it: those
are not simulated.
"""

import errno
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from random import Random

from exchange.streams.local.storage.disk import Disk, Worker
from tests.simulation.world import MILLISECOND, KilledError, SimulatedProcess

PLENTY = 1 << 40
SYNC_RANGE_NS = (50_000, 400_000)
"""How long a sync takes while nothing is wrong."""


@dataclass(slots=True, eq=False)
class File:
    """`synced` bytes of `data` survive whatever happens; `before` is what a cut that is not synced may bring back.

    `dropped` is where a sync has failed: the kernel holds those bytes for written, and nothing ever writes them again.
    """

    data: bytearray = field(default_factory=bytearray)
    synced: int = 0
    before: bytes | None = None
    dropped: tuple[int, int] | None = None

    def sync(self) -> None:
        self.synced = len(self.data)
        self.before = None

    def fail_sync(self) -> None:
        first = self.synced if self.dropped is None else min(self.synced, self.dropped[0])
        self.dropped = first, len(self.data)

    def overwrite(self, offset: int, data: bytes) -> None:
        """The same bytes again: they are to be written once more."""
        assert self.data[offset : offset + len(data)] == data
        if self.dropped is not None and offset <= self.dropped[0] and self.dropped[1] <= offset + len(data):
            self.dropped = None

    def cut(self, size: int) -> None:
        if size < self.synced:
            self.before = bytes(self.data[: self.synced])
            self.synced = size
        del self.data[size:]
        if self.dropped is not None:
            self.dropped = None if self.dropped[0] >= size else (self.dropped[0], min(self.dropped[1], size))

    def crash(self, choice: Random) -> str | None:
        """Lose what was not synced, or some of it; how it was lost."""
        if self.dropped is not None:
            first, last = self.dropped
            self.data[first:last] = bytes(last - first)
            self.dropped = None
        if self.before is not None and choice.random() < 0.5:
            self.data = bytearray(self.before)
            self.sync()
            return None
        tail = len(self.data) - self.synced
        if not tail:
            return None
        how = choice.choice(("lost", "torn", "flipped", "zeroed"))
        kept = 0 if how == "lost" else choice.randrange(1, tail + 1)
        del self.data[self.synced + kept :]
        if how == "flipped":
            for _ in range(choice.randrange(1, 4)):
                self.data[self.synced + choice.randrange(kept)] ^= 1 << choice.randrange(8)
        if how == "zeroed":
            self.data += bytes(tail - kept)
        self.sync()
        return how


class Storage:
    """The disk of one machine, for all the processes that it will have."""

    def __init__(self, choice: Random) -> None:
        self._choice = choice
        self.names: dict[Path, File] = {}
        self._synced_names: dict[Path, File] = {}
        self._renamings: list[tuple[Path | None, Path | None, File]] = []
        """What was done to names since they were synced: (former name, name, file)."""
        self.room = PLENTY
        """Bytes that can still be written."""
        self.sync_range_ns = SYNC_RANGE_NS
        self.failing_syncs = 0
        self.doom: tuple[int, Callable[[], None]] | None = None
        """So many operations from now this happens, in the midst of one."""
        self.losses: Counter[str] = Counter()

    def name(self, former: Path | None, name: Path | None, file: File) -> None:
        if former is not None:
            del self.names[former]
        if name is not None:
            self.names[name] = file
        self._renamings.append((former, name, file))

    def sync_names(self) -> None:
        self._synced_names = dict(self.names)
        self._renamings = []

    def crash(self) -> None:
        """The machine has lost its power."""
        survivors = self._choice.randrange(len(self._renamings) + 1)
        for former, name, file in self._renamings[:survivors]:
            if former is not None:
                self._synced_names.pop(former, None)
            if name is not None:
                self._synced_names[name] = file
        self.names = dict(self._synced_names)
        self._renamings = []
        for file in self.names.values():
            how = file.crash(self._choice)
            if how is not None:
                self.losses[how] += 1

    def replace(self) -> None:
        """A new disk: nothing is on it."""
        self.names, self._synced_names, self._renamings = {}, {}, []

    def sync_takes_ns(self) -> int:
        return self._choice.randrange(*self.sync_range_ns)

    def is_struck(self) -> Callable[[], None] | None:
        """Whether what was to happen happens in this operation."""
        if self.doom is None:
            return None
        operations, strike = self.doom
        if operations:
            self.doom = operations - 1, strike
            return None
        self.doom = None
        return strike


@dataclass(slots=True, eq=False)
class _Descriptor:
    path: Path
    file: File


class SimulatedDisk(Disk):
    """What one process sees of its machine's disk."""

    def __init__(self, storage: Storage, process: SimulatedProcess, locks: dict[Path, SimulatedProcess]) -> None:
        self._storage = storage
        self._process = process
        self._locks = locks
        self._descriptors: dict[int, _Descriptor] = {}
        self._opened = 0
        self._waited_ns = 0
        self.worker_at_work: SimulatedWorker | None = None

    def worker(self) -> "SimulatedWorker":  # type: ignore[override]
        return SimulatedWorker(self, self._process)

    def now_ns(self) -> int:
        return self._process.world.now + self._waited_ns

    def _wait(self, duration_ns: int) -> None:
        """Whoever does this waits: the loop with all that is on it, or the worker."""
        self._waited_ns += duration_ns
        if self.worker_at_work is None:
            self._process.is_busy_for(duration_ns)
        else:
            self.worker_at_work.ahead_ns += duration_ns
            self._process.loop.thread_ahead_ns = self.worker_at_work.ahead_ns

    def _operate(self) -> None:
        if not self._process.alive:
            raise KilledError
        strike = self._storage.is_struck()
        if strike is not None:
            strike()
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
        return self._open(path, self._storage.names[path])

    def create(self, path: Path) -> int:
        self._operate()
        self._storage.name(None, path, File())
        return self._open(path, self._storage.names[path])

    def write(self, descriptor: int, pieces: Sequence[bytes]) -> int:
        file, data = self._descriptors[descriptor].file, b"".join(pieces)
        strike = self._storage.is_struck() if self._process.alive else None
        if strike is not None:
            file.data += data[: self._process.world.choice.randrange(len(data) + 1)]
            strike()
        if not self._process.alive:
            raise KilledError
        if self._storage.room <= 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        taken = data[: self._storage.room]
        self._storage.room -= len(taken)
        file.data += taken
        return len(taken)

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
        return len(self._file(path).data)

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        data = self._file(path).data
        return bytes(data[offset:] if size < 0 else data[offset : offset + size])

    def _file(self, path: Path) -> File:
        try:
            return self._storage.names[path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", str(path)) from None

    def free_bytes(self, directory: Path) -> int:
        return max(0, self._storage.room)


class SimulatedWorker(Worker):
    """The thread that waits for a disk, one job after another, while its process does something else."""

    def __init__(self, disk: SimulatedDisk, process: SimulatedProcess) -> None:
        self._disk = disk
        self._process = process
        self._jobs: list[Callable[[], None]] = []
        self._busy_until = 0
        self.ahead_ns = 0

    def submit(self, job: Callable[[], None]) -> None:
        self._jobs.append(job)
        world = self._process.world
        delay = 10_000 + int(world.choice.random() * MILLISECOND / 10)
        world.call_at(max(world.now, self._busy_until) + delay, world.fate, self._work)

    def _work(self) -> None:
        world = self._process.world
        if not self._process.alive or not self._jobs:
            return
        if self._busy_until > world.now:
            world.call_at(self._busy_until, world.fate, self._work)
            return
        self._do(self._jobs.pop(0))

    def _do(self, job: Callable[[], None]) -> None:
        loop, self.ahead_ns = self._process.loop, 0
        self._disk.worker_at_work = self
        try:
            job()
        except KilledError:
            assert not self._process.alive
        finally:
            self._busy_until = self._process.world.now + self.ahead_ns
            self._disk.worker_at_work = None
            loop.thread_ahead_ns = 0

    def finish(self) -> None:
        while self._jobs and self._process.alive:
            self._do(self._jobs.pop(0))
