"""The child that encodes a snapshot: what it inherits, and what happens if it is stuck."""

import asyncio
import errno
import hashlib
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
import zstandard
from structlog.testing import capture_logs

from exchange.decoding.checkpoints import forked_encoding
from exchange.decoding.checkpoints.compression import Compressed
from exchange.decoding.checkpoints.forked_encoding import ChildFailedError, encode_in_child
from exchange.decoding.decoder import Part
from tests.exchange.decoding.echo import Echo
from tests.exchange.decoding.echo_venue import echo_replica, echo_venue
from tests.kit.macos import needs_linux
from tests.kit.waiting import DEADLINE_S, until

DYING_PARENT = """
import asyncio, os, signal
from exchange.decoding.checkpoints.forked_encoding import encode_in_child
from exchange.decoding.decoder import Part

def kill_parent():
    os.kill(os.getppid(), signal.SIGKILL)
    signal.pause()

async def main():
    await encode_in_child([Part("state", False, kill_parent)])

asyncio.run(main())
"""


@pytest.fixture(autouse=True)
def restore_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forked_encoding, "_overdue_s", 60.0)


async def encode(work: Callable[[], bytes]) -> bytes:
    (part,) = await asyncio.wait_for(encode_in_child([Part("state", False, work)]), DEADLINE_S)
    assert part.data is not None
    return Compressed(part.data).decompress()


def count_open_files() -> bytes:
    """Count this process's open descriptors, except the standard streams."""
    return b"%d" % sum(int(file.name) > 2 and file.exists() for file in list(Path("/dev/fd").iterdir()))


def stop() -> bytes:
    os.kill(os.getpid(), signal.SIGSTOP)
    return b""


def deadlock() -> bytes:
    lock = threading.Lock()
    with lock, lock:
        return b""


def compute(duration_s: float) -> bytes:
    end = time.monotonic() + duration_s
    while time.monotonic() < end:
        pass
    return b"done"


def stopping_echo(*stuck: int) -> type[Echo]:
    """Return a decoder whose children with these numbers, counted from 1, are stopped."""

    class Stopping(Echo):
        children = 0

        def snapshot(self) -> Iterator[Part]:
            self.children += 1
            return iter([Part("seen", False, stop)]) if self.children in stuck else super().snapshot()

    return Stopping


async def test_child_closes_all_inherited_files_except_its_pipe(tmp_path: Path) -> None:
    with (tmp_path / "held by the parent").open("wb"):
        assert int(count_open_files()) > 1
        assert await encode(count_open_files) == b"1"


def test_stuck_child_ends_with_its_parent() -> None:
    # This returns at the end of the output, which the child has inherited.
    done = subprocess.run([sys.executable, "-c", DYING_PARENT], capture_output=True, timeout=DEADLINE_S, check=False)
    assert (done.returncode, done.stderr) == (-9, b"")


@pytest.mark.long
async def test_children_finish_while_threads_allocate_hash_compress_and_log() -> None:
    is_done, data = threading.Event(), bytes(200_000)
    logger = logging.Logger("busy")
    logger.addHandler(logging.NullHandler())

    def keep_busy() -> None:
        while not is_done.is_set():
            logger.warning("%s", hashlib.sha256(zstandard.compress(data) + data).hexdigest())

    threads = [threading.Thread(target=keep_busy) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        assert [await encode(lambda: data) for _ in range(10)] == [data] * 10
    finally:
        is_done.set()
        for thread in threads:
            thread.join()


@pytest.mark.parametrize(("work", "problem"), [(stop, "was stopped"), (deadlock, "did no work")])
@needs_linux
async def test_stuck_child_is_killed_and_logged(
    monkeypatch: pytest.MonkeyPatch, work: Callable[[], bytes], problem: str
) -> None:
    monkeypatch.setattr(forked_encoding, "_IDLE_S", 0.5)
    with capture_logs() as events, pytest.raises(ChildFailedError):
        await encode(work)
    (event,) = events
    assert (event["event"], event["reason"]) == ("stuck child killed", f"the snapshot process {problem} for 0.5 s")
    await until(lambda: not psutil.pid_exists(event["pid"]))


@pytest.mark.long
async def test_slow_child_gets_more_time_until_it_finishes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forked_encoding, "_IDLE_S", 0.5)
    monkeypatch.setattr(forked_encoding, "_overdue_s", 0.5)
    with pytest.raises(ChildFailedError, match=r"was still busy after 0\.5 s"):
        await encode(lambda: compute(DEADLINE_S))
    with pytest.raises(ChildFailedError, match="was still busy after 1 s"):
        await encode(lambda: compute(DEADLINE_S))
    assert await encode(lambda: compute(0.1)) == b"done"


async def test_cancelling_kills_the_child(tmp_path: Path) -> None:
    pid = tmp_path / "pid"
    encoding = encode_in_child([Part("state", False, lambda: pid.write_text(str(os.getpid())) and stop())])
    await until(lambda: pid.exists() and pid.read_text())
    encoding.cancel()
    await until(lambda: not psutil.pid_exists(int(pid.read_text())))


@pytest.mark.long
async def test_checkpoints_go_on_after_a_stuck_child(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue, echo_replica(venue, stopping_echo(1)) as driver:
        await venue.publish(12)
        await until(lambda: driver.status().checkpoint.child_failures == 1, 0.05)
        await venue.publish(10)
        await until(lambda: [checkpoint.input_end for checkpoint in venue.checkpoints()] == [20])


@pytest.mark.long
async def test_final_checkpoint_is_written_despite_stuck_children(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forked_encoding, "_IDLE_S", 0.5)
    async with echo_venue(tmp_path) as venue, echo_replica(venue, stopping_echo(1, 2)) as driver:
        await venue.publish(12)
        await until(lambda: driver.status().position == 13)
        await asyncio.wait_for(driver.finish(), DEADLINE_S)
        assert (driver.status().checkpoint.end, driver.status().checkpoint.child_failures) == (13, 2)


async def test_replica_continues_if_it_cannot_fork(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> int:
        raise OSError(errno.ENOMEM, "Cannot allocate memory")

    async with echo_venue(tmp_path) as venue, echo_replica(venue) as driver:
        with monkeypatch.context() as patches:
            patches.setattr(os, "fork", fail)
            for failures, records in enumerate((12, 10, 10), 1):
                assert driver.status().checkpoint.failure == ""
                await venue.publish(records)
                await until(lambda count=failures: driver.status().checkpoint.child_failures == count)
            assert "Cannot allocate memory" in driver.status().checkpoint.failure
        await venue.publish(10)
        await until(lambda: driver.status().checkpoint.end == 40)
        assert driver.status().checkpoint.failure == ""
