"""Disks that stall or fail when a test tells them to."""

import threading
from collections.abc import Callable

from ordinal.exchange.streams.local.storage.disk import Disk, Worker


class HeldDisk(Disk):
    """A disk whose syncs block until `may_sync` is set."""

    def __init__(self) -> None:
        self.may_sync = threading.Event()
        self.may_sync.set()

    def sync(self, descriptor: int) -> None:
        assert self.may_sync.wait(10)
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
