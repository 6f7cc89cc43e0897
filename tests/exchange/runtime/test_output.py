"""A long-running process drops and counts the output that nobody reads, and loses none that somebody does."""

import os
import pty
import queue
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from exchange.runtime.output import OutputQueue
from tests.kit.configs import write_demo
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S

LINE = b"x" * 1_023 + b"\n"
SERVER = """
import logging, sys, warnings
from exchange.telemetry.log import logger, set_up_server_logging
set_up_server_logging("test")
logger().info("first")
logging.getLogger("library").error("second")
warnings.warn("third")
print("fourth")
raise ValueError("last")
"""


def fill(descriptor: int) -> None:
    os.set_blocking(descriptor, False)
    with suppress(BlockingIOError):
        while True:
            os.write(descriptor, b"\n")
    os.set_blocking(descriptor, True)


@pytest.fixture
def full_pipe() -> Iterator[tuple[int, int]]:
    reader, writer = os.pipe()
    fill(writer)
    yield reader, writer
    os.close(reader)
    os.close(writer)


@pytest.mark.parametrize("is_blocking", [True, False])
def test_lines_beyond_the_queue_are_dropped_and_reported(full_pipe: tuple[int, int], is_blocking: bool) -> None:
    reader, writer = full_pipe
    os.set_blocking(writer, is_blocking)
    output = OutputQueue(writer, lambda lines: output.write(b"%d dropped\n" % lines))
    for _ in range(1_500):
        output.write(LINE)
    assert (output.dropped_lines, os.get_blocking(writer)) == (476, is_blocking)
    received = b""
    while not received.endswith(b"dropped\n"):
        received += os.read(reader, 2**16)
    assert received.lstrip(b"\n") == LINE * 1_024 + b"476 dropped\n"


def test_lines_that_cannot_be_written_are_reported_once_others_can(tmp_path: Path) -> None:
    reports: queue.SimpleQueue[int] = queue.SimpleQueue()
    with Path(os.devnull).open("rb") as broken, (tmp_path / "log").open("wb") as repaired:
        output = OutputQueue(broken.fileno(), reports.put)
        output.write(b"one\ntwo\n")
        while not output.dropped_lines:
            os.sched_yield()
        os.dup2(repaired.fileno(), broken.fileno())
        output.write(b"three\n")
        assert (reports.get(timeout=DEADLINE_S), (tmp_path / "log").read_text()) == (2, "three\n")


def test_every_kind_of_output_appears_before_a_crash() -> None:
    done = subprocess.run([sys.executable, "-c", SERVER], capture_output=True, text=True, check=False)
    assert [word for word in ("first", "second", "third") if word in done.stderr] == ["first", "second", "third"]
    assert (done.stdout, done.stderr.splitlines()[-1]) == ("fourth\n", "ValueError: last")


@pytest.mark.parametrize("stream", ["full pipe", "closed pipe", "paused terminal"])
def test_no_kind_of_output_blocks_a_process_or_its_exit(stream: str) -> None:
    reader, writer = pty.openpty() if stream == "paused terminal" else os.pipe()
    with ExitStack() as stack:
        stack.callback(os.close, writer)
        if stream == "closed pipe":
            os.close(reader)
        else:
            stack.callback(os.close, reader)
        if stream == "full pipe":
            fill(writer)
        elif stream == "paused terminal":
            termios.tcflow(writer, termios.TCOOFF)
        command = [sys.executable, "-c", SERVER.replace('raise ValueError("last")', "sys.exit(7)")]
        assert subprocess.call(command, stdout=writer, stderr=writer, timeout=DEADLINE_S) == 7


@pytest.mark.long
async def test_venue_opens_trades_and_stops_while_nothing_reads_its_output(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    with fifo.open("r+b", buffering=0) as unread:
        fill(unread.fileno())
        program = ["sh", "-c", f'exec "$@" >{fifo} 2>&1', "sh", sys.executable, "-m", "ordinal.cli.console_script"]
        with RunningVenue(tmp_path / "data", write_demo(tmp_path, layout="low-latency"), program=program) as venue:
            await venue.wait_until_open()
            client = await venue.logged_on("BOLT-1")
            await client.order("A", "buy 1 ALFA 1.00")
            assert "|150=0|" in (await client.until("|11=A|"))[-1]
            client.close()
            venue.wait_until_healthy()
            assert 'ordinal_log_lines_dropped_total{process="node"} 0.0' in venue.http("/metrics")[1]
            assert venue.stop(signal.SIGTERM) == 0
