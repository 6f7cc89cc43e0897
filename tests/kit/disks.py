"""Disks that stall or fail when a test tells them to."""

import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from ordinal.exchange.streams.local.storage.disk import Disk, Worker
from tests.kit.waiting import DEADLINE_S


class HeldDisk(Disk):
    """A disk whose syncs block between `hold` and `release`."""

    def __init__(self) -> None:
        self.is_held: Callable[[], object] = lambda: False
        self._released = threading.Event()

    def hold(self, when: Callable[[], object] = lambda: True) -> None:
        """Block each sync that starts while `when` is true."""
        self._released.clear()
        self.is_held = when

    def release(self) -> None:
        self.is_held = lambda: False
        self._released.set()

    def sync(self, descriptor: int) -> None:
        if self.is_held():
            assert self._released.wait(DEADLINE_S)
        super().sync(descriptor)


class DeferredWorker(Worker):
    """Defers all jobs until `finish`."""

    def __init__(self) -> None:
        self.jobs: list[Callable[[], None]] = []

    def submit(self, job: Callable[[], None]) -> None:
        self.jobs.append(job)

    def finish(self) -> None:
        for job in self.jobs:
            job()


class DeferredDisk(Disk):
    """A disk whose worker defers all jobs."""

    def worker(self) -> Worker:
        return DeferredWorker()


class FullDisk(Disk):
    """A disk whose syncs fail once `full` is set."""

    full = False

    def sync(self, descriptor: int) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        super().sync(descriptor)


@contextmanager
def small_file_system(mount_point: Path, size_mib: int) -> Iterator[Path]:
    """Mount a tmpfs on a new directory. Skip the test if that is not permitted."""
    mount_point.mkdir(parents=True)
    mounting = ["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs", str(mount_point)]
    mounted = subprocess.run(mounting, capture_output=True, text=True, check=False)
    if mounted.returncode:
        pytest.skip(f"no file system can be mounted here: {mounted.stderr.strip()}")
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", str(mount_point)], check=True)
