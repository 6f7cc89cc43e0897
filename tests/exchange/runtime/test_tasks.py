"""No task, timer or thread fails unnoticed, and a long wait is reported."""

import asyncio
import socket
import threading
import time
from collections.abc import Callable
from itertools import count
from typing import Any, cast

import pytest
import uvloop

from exchange.hosting.clock_driver import ClockDriver
from exchange.runtime.tasks import limit_time, log_failure, report_long_wait, spawn, wait_for_first, watch_process
from ordinal.api.errors import ApiError
from ordinal.client.local_book import BookFeed
from tests.kit.waiting import until

REASON = "unexpected AttributeError: fault; see its traceback in the log"


def raise_fault(*_: object) -> Any:
    raise AttributeError("fault")


async def fail() -> None:
    raise_fault()


def run_thread() -> None:
    thread = threading.Thread(target=raise_fault)
    thread.start()
    thread.join()


def call_later(callback: Callable[..., object], *arguments: object) -> None:
    asyncio.get_running_loop().call_later(0.001, callback, *arguments)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize(
    ("start", "reason"),
    [
        pytest.param(lambda: spawn(fail()), REASON, id="needed task"),
        pytest.param(run_thread, REASON, id="thread"),
        pytest.param(lambda: spawn(fail(), log_failure), None, id="optional task"),
        pytest.param(lambda: call_later(raise_fault), None, id="timer"),
    ],
)
def test_a_failure_is_logged_at_once_and_ends_a_process_that_needs_the_work(
    run: Any,
    start: Callable[[], object],
    reason: str | None,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(threading, "excepthook", threading.excepthook)

    async def main() -> str | None:
        failure = watch_process()
        kept = start()  # asyncio itself says nothing while a task is referred to
        await until(lambda: caplog.records)
        await asyncio.sleep(0)
        del kept
        return failure.result() if failure.done() else None

    assert run(main()) == reason
    assert [repr(record.exc_info and record.exc_info[1]) for record in caplog.records] == ["AttributeError('fault')"]


async def test_an_owner_gets_the_exception_of_its_task_but_not_a_cancellation() -> None:
    errors: list[Exception] = []
    failing, cancelled = spawn(fail(), errors.append), spawn(asyncio.sleep(60), errors.append)
    cancelled.cancel()
    await asyncio.wait((failing, cancelled))
    assert repr(errors) == "[AttributeError('fault')]"


async def test_wait_for_first_raises_the_exception_and_cancels_the_others() -> None:
    other: asyncio.Future[None] = asyncio.Future()
    with pytest.raises(AttributeError, match="fault"):
        await wait_for_first(other, fail())
    assert other.cancelled()


async def test_a_long_wait_is_reported_at_growing_intervals_until_it_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    sleep, reports = asyncio.sleep, list[int]()
    monkeypatch.setattr(asyncio, "sleep", lambda _: sleep(0))
    with report_long_wait(reports.append):
        while len(reports) < 6:
            await sleep(0)
    for _ in range(3):
        await sleep(0)
    assert reports == [5, 15, 35, 75, 135, 195]


async def test_a_client_that_cannot_follow_the_books_fails_their_readers() -> None:
    feed = BookFeed(raise_fault)
    for _ in ("a reader that waits", "a later reader"):
        with pytest.raises(ApiError, match=r"cannot follow the books: AttributeError\('fault'\); open a new client"):
            await asyncio.wait_for(feed.get_book("ALFA"), 10)


async def test_a_clock_that_fails_says_so_in_its_status() -> None:
    class Client:
        end = 0
        wait_open = raise_fault

        def publication(self, *_: object) -> Client:
            return self

    clock = ClockDriver("sym-1", "a", cast(Any, Client()), 1_000)
    await until(lambda: clock.status().stopped)
    assert clock.status().stopped == "failed with AttributeError: fault; restart its process"


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_time_limit_does_not_blame_the_peer_for_a_blocked_event_loop(run: Callable[..., bytes]) -> None:
    async def ask(ours: socket.socket, theirs: socket.socket) -> bytes:
        loop = asyncio.get_running_loop()
        async with limit_time(0.2):
            time.sleep(0.3)  # noqa: ASYNC251 - a long record
            loop.call_later(0.001, theirs.send, b"reply")
            return await loop.sock_recv(ours, 10)

    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        assert run(ask(ours, theirs)) == b"reply"


async def test_a_time_limit_ends_only_once_progress_has() -> None:
    looks = count()
    with pytest.raises(TimeoutError):
        async with limit_time(0.01, lambda: min(next(looks), 20)):
            await asyncio.Event().wait()
    assert next(looks) == 25
