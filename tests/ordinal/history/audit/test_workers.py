"""Worker processes give the outcome of a sequential loop."""

import multiprocessing
import os
import signal

import pytest

from ordinal.errors import CheckFailedError
from ordinal.exchange.streams.api import RecordsLostError
from ordinal.history.audit.workers import Progress, map_partitions


def test_results_are_in_order_and_progress_reaches_the_parent() -> None:
    def task(partition: str, progress: Progress) -> tuple[str, int]:
        progress(partition, 1, 2)
        return partition, os.getppid()

    reports: list[tuple[str, int, int]] = []
    results = map_partitions(task, ["c", "a", "b"], lambda *report: reports.append(report), jobs=2)
    assert results == [("c", os.getpid()), ("a", os.getpid()), ("b", os.getpid())]
    assert sorted(reports) == [("a", 1, 2), ("b", 1, 2), ("c", 1, 2)]


def test_error_of_the_first_partition_is_raised_and_other_workers_are_stopped() -> None:
    second_failed = multiprocessing.Event()

    def task(partition: str, progress: Progress) -> None:
        if partition == "first":
            second_failed.wait()
        elif partition == "third":  # it starts once the second worker has ended
            second_failed.set()
            signal.pause()
        raise RecordsLostError(f"{partition} is lost", 7)

    with pytest.raises(RecordsLostError) as caught:
        map_partitions(task, ["first", "second", "third"], lambda *_: None, jobs=2)
    assert (str(caught.value), caught.value.end) == ("first is lost", 7)
    assert multiprocessing.active_children() == []


def test_killed_worker_fails_the_audit() -> None:
    def task(partition: str, progress: Progress) -> None:
        if partition == "b":
            os.kill(os.getpid(), signal.SIGKILL)

    with pytest.raises(CheckFailedError) as caught:
        map_partitions(task, ["a", "b"], lambda *_: None, jobs=2)
    assert caught.value.lines == (
        "b: the audit's worker process exited with code -9; if it ran out of memory, reduce --jobs",
    )
