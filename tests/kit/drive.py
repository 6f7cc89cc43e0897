"""Shows what a power failure would leave of a directory, from the syncs that this process really asks the kernel for.

A kill keeps the page cache, and the simulator replaces the product's `Disk`, so neither notices a sync that does
nothing. A `Drive` replaces no code of the product. It does not see the syncs of C libraries, such as SQLite.
"""

import fcntl
import os
import stat
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

Files = dict[str, bytes]
"""The contents of files, by their relative paths."""
_Entries = dict[int, dict[str, int]]
"""By the inode of a directory: the inode of each name in it."""


class Remains(NamedTuple):
    """The two extremes of a power failure at one moment. In both, a file has the contents of its last sync."""

    synced_names: Files
    """Each directory has the entries of its last sync."""
    current_names: Files
    """Each directory has its current entries, because a file system may write them before it is asked to."""


class Drive:
    """Holds what has been synced below `root`. Whatever is there at the start counts as synced."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._lock = threading.Lock()
        self._descriptors: dict[int, int] = {}
        """Every inode stays open, so that no new file gets the number of a deleted one."""
        self._root_inode = self._open(root)
        self._entries = self._scan()
        self._contents = {inode: self._read(inode) for inode in self._descriptors if inode not in self._entries}
        self._moments: list[Remains] = []

    def fail_now(self) -> Remains:
        """Return what a power failure would leave now. No file is changed."""
        with self._lock:
            return self._find_remains(self._scan())

    def fail_at_each_sync(self) -> list[Remains]:
        """Return what a power failure would have left during each sync since the last call, and then now."""
        with self._lock:
            moments, self._moments = self._moments, []
        return [*moments, self.fail_now()]

    def observe(self, sync: Callable[[int], None], descriptor: int) -> None:
        """Make a system call that syncs, and keep what was written before it."""
        with self._lock:
            entries, status = self._scan(), os.fstat(descriptor)
            self._moments.append(self._find_remains(entries))
            sync(descriptor)
            inode = status.st_ino
            if inode not in self._descriptors or not os.path.samestat(status, os.fstat(self._descriptors[inode])):
                return
            if inode in entries:
                self._entries[inode] = entries[inode]
            else:
                self._contents[inode] = self._read(inode)

    def close(self) -> None:
        for descriptor in self._descriptors.values():
            os.close(descriptor)

    def _open(self, path: Path) -> int:
        descriptor = os.open(path, os.O_RDONLY)
        inode = os.fstat(descriptor).st_ino
        if self._descriptors.setdefault(inode, descriptor) != descriptor:
            os.close(descriptor)
        return inode

    def _read(self, inode: int) -> bytes:
        descriptor = self._descriptors[inode]
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0)

    def _scan(self) -> _Entries:
        entries: _Entries = {}
        for directory, directories, files in os.walk(self.root):
            names = entries[self._open(Path(directory))] = {}
            for path in (Path(directory, name) for name in directories + files):
                with suppress(FileNotFoundError):  # another thread has renamed it
                    if not path.is_socket():
                        names[path.name] = self._open(path)
        return entries

    def _find_remains(self, current: _Entries) -> Remains:
        return Remains(self._list_files(self._entries, self._root_inode), self._list_files(current, self._root_inode))

    def _list_files(self, entries: _Entries, directory: int, prefix: str = "") -> Files:
        files: Files = {}
        for name, inode in entries.get(directory, {}).items():
            if stat.S_ISDIR(os.fstat(self._descriptors[inode]).st_mode):
                files |= self._list_files(entries, inode, f"{prefix}{name}/")
            else:
                files[prefix + name] = self._contents.get(inode, b"")
        return files


@contextmanager
def watched_drive(root: Path) -> Iterator[Drive]:
    """Observe the syncs of every thread until the block ends."""
    drive = Drive(root)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.delattr(fcntl, "F_FULLFSYNC", raising=False)  # macOS then calls fsync
            for name in ("fsync", "fdatasync"):
                if hasattr(os, name):
                    patch.setattr(os, name, partial(drive.observe, getattr(os, name)))
            yield drive
    finally:
        drive.close()


def read_files(root: Path) -> Files:
    """Return the files below `root` as a running process sees them."""
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def write_files(files: Files, root: Path) -> Path:
    """Write files below `root`, as the next start would find them. Return `root`."""
    for name, contents in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(contents)
    return root


def list_lost(expected: Files, remaining: Files) -> list[str]:
    """Return the names of the expected files that are missing or differ."""
    return sorted(name for name, contents in expected.items() if remaining.get(name) != contents)
