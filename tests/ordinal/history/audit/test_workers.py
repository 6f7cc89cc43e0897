"""Worker processes give the outcome of a sequential loop."""

import multiprocessing
import os
import signal
import socket

import pytest

from ordinal.errors import CheckFailedError
from ordinal.exchange.streams.api import RecordsLostError
from ordinal.history.audit.workers import Progress, map_partitions
from tests.kit.waiting import DEADLINE_S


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


@pytest.mark.parametrize(
    ("number", "reason"),
    [(signal.SIGKILL, "-9; if it ran out of memory, reduce --jobs"), (signal.SIGTERM, "-15; repeat the audit")],
)
def test_killed_worker_fails_the_audit(number: int, reason: str) -> None:
    def task(partition: str, progress: Progress) -> None:
        if partition == "b":
            os.kill(os.getpid(), number)

    with pytest.raises(CheckFailedError) as caught:
        map_partitions(task, ["a", "b"], lambda *_: None, jobs=2)
    assert caught.value.lines == (f"b: the audit's worker process exited with code {reason}",)


def test_worker_survives_a_write_to_a_closed_connection() -> None:
    def task(partition: str, progress: Progress) -> None:
        own, server = socket.socketpair()
        server.close()
        with own, pytest.raises(BrokenPipeError):
            own.send(b"PING")

    assert map_partitions(task, ["a"], lambda *_: None, jobs=1) == [None]


def test_worker_ends_with_its_parent() -> None:
    def task(partition: str, progress: Progress) -> None:
        os.kill(os.getppid(), signal.SIGKILL)
        signal.pause()

    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    parent = context.Process(target=map_partitions, args=(task, ["a"], lambda *_: None, 1))
    with receiver:
        with sender:
            parent.start()
        assert receiver.poll(DEADLINE_S)  # the end of the pipe, which the worker has inherited
    parent.join()
