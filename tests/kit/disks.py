"""Disks that stall or fail when a test tells them to."""

import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from exchange.streams.local.storage.disk import Disk, Worker
from tests.kit.waiting import DEADLINE_S

_LONGEST_STALL_S = 600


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


class StallableDisk:
    """An ext4 file system in an image file of its own, so that freezing it affects nothing else."""

    def __init__(self, mount_point: Path) -> None:
        self.mount_point = mount_point

    @contextmanager
    def stall(self) -> Iterator[None]:
        """Block every write. Another process thaws the disk, so that this also happens if the test is killed."""
        assert self.mount_point.is_mount(), "fsfreeze would freeze the file system that contains the directory"
        thaw = ["sh", "-c", f'timeout {_LONGEST_STALL_S} cat; fsfreeze --unfreeze "$0"', str(self.mount_point)]
        with subprocess.Popen(thaw, stdin=subprocess.PIPE, start_new_session=True):
            subprocess.run(["fsfreeze", "--freeze", str(self.mount_point)], check=True)
            yield


@contextmanager
def stallable_disk(mount_point: Path) -> Iterator[StallableDisk]:
    """Mount a sparse image on a new directory. Skip the test if that is not possible."""
    if missing := [program for program in ("mkfs.ext4", "fsfreeze") if shutil.which(program) is None]:
        pytest.skip(f"{missing[0]} is not on PATH")
    mount_point.mkdir(parents=True)
    image = mount_point.with_suffix(".img")
    subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_journal_init", str(image), "2G"], capture_output=True, check=True)
    mounting = ["mount", "-o", "loop,noinit_itable", str(image), str(mount_point)]
    mounted = subprocess.run(mounting, capture_output=True, text=True, check=False)
    image.unlink()  # the loop device keeps it until the file system is unmounted
    if mounted.returncode:
        pytest.skip(f"no image can be mounted here: {mounted.stderr.strip()}")
    try:
        (mount_point / "lost+found").rmdir()
        yield StallableDisk(mount_point)
    finally:
        subprocess.run(["umount", "--lazy", str(mount_point)], check=True)
