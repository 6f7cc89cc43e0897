"""Tests the initiator against QuickFIX and against a scripted peer."""

import asyncio
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import ApplicationMessage
from gateway.fix.dictionary.data_dictionary import DataDictionary
from gateway.fix.session.events import Event, LoggedOn, MessageReceived
from gateway.fix.session.settings import Limits, SessionSettings
from gateway.fix.session.state import SequenceState
from gateway.initiator import Initiator
from tests.kit.dictionaries import SPECS
from tests.kit.ports import free_port
from tests.kit.quickfix_binding import needs_quickfix
from tests.kit.wire import ORDER, framed, frames, soh, text
from tests.tidy.sources import ROOT

RECORDER = SessionSettings(b"CL1", b"XCHG", DataDictionary(b"FIX.4.4"), report_messages=True)
TIMEOUT_S = 60


@pytest.fixture
def quickfix_port(tmp_path: Path) -> Iterator[int]:
    port = free_port()
    command = [sys.executable, "-m", "tests.gateway.quickfix_venue", str(port), SPECS / "FIX44.xml", tmp_path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            yield port
        finally:
            process.kill()


@pytest.mark.long
@needs_quickfix
async def test_documented_example_trades_with_quickfix(quickfix_port: int, capsys: pytest.CaptureFixture[str]) -> None:
    example = {}
    exec((ROOT / "docs/internals/fix-engine.md").read_text().split("```")[1].removeprefix("python"), example)
    await asyncio.wait_for(example["buy"](quickfix_port, SPECS / "FIX44.xml"), TIMEOUT_S)
    assert capsys.readouterr().out == "fees: ['1.5', '0.25']\nLogouts exchanged\n"


@needs_quickfix
async def test_report_lost_by_a_failed_commit_is_resent_by_quickfix(quickfix_port: int) -> None:
    rows, stored, is_down = [], SequenceState(), True

    async def commit(events: Sequence[Event], numbers: SequenceState) -> None:
        nonlocal stored
        if is_down and any(isinstance(event, LoggedOn) for event in events):
            assert initiator.send(b"D", soh(ORDER)) == 2
        if is_down and any(isinstance(event, ApplicationMessage) for event in events):
            raise ConnectionError("the database is down")
        rows.extend(event for event in events if isinstance(event, MessageReceived) and event.in_sequence)
        stored = numbers
        if numbers.next_in > 3:
            initiator.logout()

    async with asyncio.timeout(TIMEOUT_S):
        initiator = Initiator(RECORDER, commit)
        await initiator.connect("127.0.0.1", quickfix_port)
        with pytest.raises(ConnectionError, match="the database is down"):
            await initiator.run()
        assert (stored.next_in, stored.next_out) == (2, 3)
        with pytest.raises(RuntimeError, match="create a new Initiator"):
            await initiator.connect("127.0.0.1", quickfix_port)
        is_down, initiator = False, Initiator(RECORDER, commit, stored)
        while len(rows) == 1:  # QuickFIX drops a Logon until it has noticed the disconnect
            await initiator.connect("127.0.0.1", quickfix_port)
            await initiator.run()
    assert [(row.msg_seq_num, row.fields[b"35"]) for row in rows[:3]] == [(1, b"A"), (2, b"8"), (3, b"A")]
    assert "|43=Y|" in text(rows[1].frame) and "|136=2|137=1.5|137=0.25|" in text(rows[1].frame)


class Peer:
    """The acceptor's end of a socket."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection

    def send(self, msg_type: str, number: int, body: str) -> None:
        now = timestamp_text(time.time_ns()).decode()
        self.socket.sendall(framed(f"35={msg_type}|49=XCHG|56=CL1|34={number}|52={now}|{body}"))

    async def read(self) -> list[str]:
        """Wait for output, and return its frames without CompIDs and times."""
        data = await asyncio.get_running_loop().sock_recv(self.socket, 65_536)
        omitted = ("8=", "9=", "10=", "49=", "56=", "52=", "122=")
        return ["|".join(it for it in frame.split("|") if not it.startswith(omitted)) for frame in frames(data)]


@asynccontextmanager
async def running(initiator: Initiator, close_reason: str = "") -> AsyncIterator[Peer]:
    async with asyncio.timeout(TIMEOUT_S):
        with socket.create_server(("127.0.0.1", 0)) as server:
            await initiator.connect(*server.getsockname())
            task = asyncio.create_task(initiator.run())
            with server.accept()[0] as connection:
                connection.setblocking(False)
                yield Peer(connection)
        assert await task == close_reason


async def discard(*_: object) -> None:
    pass


async def test_nothing_is_sent_or_processed_until_the_handler_returns() -> None:
    calls, commits = asyncio.Queue(), asyncio.Semaphore(0)

    async def commit(_: Sequence[Event], numbers: SequenceState) -> None:
        calls.put_nowait((numbers.next_in, numbers.next_out))
        await commits.acquire()

    initiator = Initiator(RECORDER, commit, SequenceState(0, 7, 4))
    async with running(initiator) as peer:
        assert await calls.get() == (7, 5)
        assert initiator.send(b"D", soh("11=early|")) is None
        peer.send("A", 7, "98=0|108=30|")
        await asyncio.sleep(0.05)
        assert calls.empty()
        with pytest.raises(BlockingIOError):
            peer.socket.recv(1)
        commits.release()
        assert (await peer.read(), await calls.get()) == (["35=A|34=4|98=0|108=30|"], (8, 5))
        assert initiator.send(b"D", soh("11=A1|")) == 5
        commits.release()
        assert await calls.get() == (8, 6)
        with pytest.raises(BlockingIOError):
            peer.socket.recv(1)
        commits.release()
        assert await peer.read() == ["35=D|34=5|11=A1|"]


async def test_initiator_answers_resend_requests_and_resets() -> None:
    initiator = Initiator(RECORDER, discard, SequenceState(0, 1, 4))
    async with running(initiator) as peer:
        await peer.read()
        peer.send("A", 1, "98=0|108=30|")
        peer.send("1", 2, "112=T|")
        assert await peer.read() == ["35=0|34=5|112=T|"]
        initiator.send(b"D", soh("11=A1|"))
        await peer.read()
        peer.send("2", 3, "7=2|16=0|")
        assert await peer.read() == ["35=4|34=2|43=Y|123=Y|36=6|", "35=D|34=6|43=Y|11=A1|"]
        peer.send("A", 1, "98=0|108=30|141=Y|")
        assert await peer.read() == ["35=A|34=1|98=0|108=30|141=Y|"]


async def test_unanswered_logon_times_out() -> None:
    initiator = Initiator(replace(RECORDER, limits=Limits(logon_timeout_s=1)), discard)
    async with running(initiator, "Logon not completed in time") as peer:
        assert (await peer.read(), await peer.read()) == (["35=A|34=1|98=0|108=30|"], [])


async def test_connection_is_dropped_before_waiting_output_becomes_stale() -> None:
    initiator = Initiator(replace(RECORDER, limits=Limits(sending_time_skew_s=1)), lambda *_: asyncio.sleep(0.6))
    async with running(initiator, "the handler took longer than half of sending_time_skew_s") as peer:
        assert await peer.read() == []


async def test_report_that_has_waited_in_a_backlog_is_not_rejected() -> None:
    async with running(Initiator(RECORDER, discard)) as peer:
        await peer.read()
        peer.send("A", 1, "98=0|108=30|")
        sent_at = timestamp_text(time.time_ns() - 600 * 10**9).decode()
        peer.socket.sendall(framed(f"35=8|49=XCHG|56=CL1|34=2|52={sent_at}|17=E1|"))
        peer.send("1", 3, "112=END|")
        assert await peer.read() == ["35=0|34=2|112=END|"]
