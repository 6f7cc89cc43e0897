"""Closing the terminal shuts the venue down in order, except under nohup."""

import asyncio
import fcntl
import os
import pty
import re
import shlex
import signal
import termios
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import pytest

from exchange.telemetry.status_socket import fetch_status
from tests.kit.configs import DEMO, PASSWORD_HASH
from tests.kit.fix_client import FixClient, values
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ORDINAL
from tests.kit.running_venue import running_venue
from tests.kit.waiting import DEADLINE_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("real_starts")]

SMALL_VENUE = """
venue.trial = true
instrument = [{ symbol = "ALFA", tick = "1", lot = "1", largest_order = 1 }]
participant = [{ name = "FIRM" }]
session = [{ comp_id = "FIRM-1", participant = "FIRM" }]
partition = { sym-1.home = "sequencer", user-1.home = "sequencer" }

[process]
sequencer.runs = ["sequencer"]
decoders.runs = ["matcher:sym-1:a", "partitioner:sym-1:a", "clock:sym-1:a"]
gateway-1 = { runs = ["gateway"], order_entry_port = 9001 }
"""
"""Three processes, so it starts quickly."""


@asynccontextmanager
async def on_terminal(*command: str) -> AsyncIterator[tuple[asyncio.subprocess.Process, BinaryIO]]:
    """Run a command as the session leader of a new pseudo-terminal. Yield the process and the master side."""

    def acquire_terminal() -> None:
        fcntl.ioctl(0, termios.TIOCSCTTY)
        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests themselves may run under nohup

    master, slave = pty.openpty()
    process = await asyncio.create_subprocess_exec(
        *command, stdin=slave, stdout=slave, stderr=slave, start_new_session=True, preexec_fn=acquire_terminal
    )
    os.close(slave)
    try:
        with os.fdopen(master, "rb", 0) as terminal:
            async with asyncio.timeout(DEADLINE_S):
                yield process, terminal
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()


async def wait_until_ready(data: Path, name: str) -> None:
    while True:
        with suppress(OSError):
            if (await fetch_status(data / "run" / f"{name}.sock")).ready:
                return
        await asyncio.sleep(0.05)


async def log_on(data: Path, port_base: int) -> FixClient:
    await wait_until_ready(data, "gateway-1")
    client = await FixClient.connect(port_base + 1, "FIRM-1")
    await client.log_on()
    assert values(await client.frames(1), 108) == ["30"]
    return client


def write_small_venue(directory: Path) -> Path:
    (directory / "venue.credentials.toml").write_text(f'[passwords]\nFIRM-1 = "{PASSWORD_HASH}"')
    (directory / "venue.toml").write_text(SMALL_VENUE)
    return directory / "venue.toml"


def run_arguments(directory: Path, port_base: int) -> list[str]:
    return [str(write_small_venue(directory)), "--data", str(directory), "--port-base", str(port_base)]


@pytest.mark.parametrize(("launcher", "exit_code"), [("ordinal", 0), ("make", -signal.SIGHUP)])
async def test_closing_the_terminal_logs_clients_out(tmp_path: Path, launcher: str, exit_code: int) -> None:
    base = free_port_base(PORT_OFFSETS)
    arguments = run_arguments(tmp_path, base)
    make = ["make", "-C", str(ROOT), "-o", "bytecode", "INSTALLED=", f"BIN={Path(ORDINAL).parent}", "run"]
    command = [*make, f"CONFIG={shlex.join(arguments)}"] if launcher == "make" else [ORDINAL, "run", *arguments]
    async with on_terminal(*command) as (process, terminal):
        client = await log_on(tmp_path, base)
        terminal.close()
        assert (await client.first_frame()).startswith("35=5|")
        client.close()
        assert await process.wait() == exit_code
    assert not (tmp_path / "run" / "node.sock").exists()


async def test_closing_the_terminal_stops_a_single_process(tmp_path: Path) -> None:
    async with on_terminal(ORDINAL, "process", str(DEMO), "sequencer", "--data", str(tmp_path)) as (process, terminal):
        await wait_until_ready(tmp_path, "sequencer")
        terminal.close()
        assert await process.wait() == 0


async def test_a_venue_that_ignores_sighup_outlives_its_terminal(tmp_path: Path) -> None:
    base = free_port_base(PORT_OFFSETS)
    # Like nohup, but output stays on the terminal, where every write fails with EIO.
    command = ("sh", "-c", 'trap "" HUP; exec "$@"', "sh", ORDINAL, "run", *run_arguments(tmp_path, base))
    async with on_terminal(*command) as (process, terminal):
        await wait_until_ready(tmp_path, "node")
        terminal.close()
        client = await log_on(tmp_path, base)
        await asyncio.sleep(0.5)
        assert values(await client.heartbeat("A"), 112) == ["A"]
        client.close()
        process.terminate()
        assert await process.wait() == 0


@pytest.mark.skipif(signal.getsignal(signal.SIGHUP) is signal.SIG_IGN, reason="the tests run under nohup")
async def test_a_repeated_sighup_does_not_cut_the_shutdown_short(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_small_venue(tmp_path)) as venue:
        async with asyncio.timeout(DEADLINE_S):
            while venue.process.poll() is None:
                venue.process.send_signal(signal.SIGHUP)
                await asyncio.sleep(0.005)
    stopped = [(event["child"], event["how"]) for event in venue.events("process stopped")]
    assert stopped == [("gateway-1", "exit code 0"), ("decoders", "exit code 0"), ("sequencer", "exit code 0")]


async def test_a_terminal_shows_the_banner_first_and_then_events_as_text(tmp_path: Path) -> None:
    base = free_port_base(PORT_OFFSETS)
    async with on_terminal(ORDINAL, "run", *run_arguments(tmp_path, base)) as (process, terminal):

        async def read_until(text: str) -> list[str]:
            output = b""
            while text.encode() not in output or not output.endswith(b"\n"):
                output += await asyncio.to_thread(terminal.read, 65_536)
            return re.sub(r"\x1b\[\d+m|\d\d:\d\d:\d\dZ ", "", output.decode()).splitlines()

        start = await read_until("Ctrl-C stops it")
        assert [line for line in start if line.startswith(("info", "{"))] == []
        client = await log_on(tmp_path, base)
        await client.send(client.frame("5", "58=\x1b]0;x\x07|"))
        peer = f"127.0.0.1:{client.socket.getsockname()[1]}"
        events = [line.removeprefix("info    gateway-1: ") for line in await read_until("logged out")]
        assert [line.partition(" reset=")[0] for line in events if line.startswith("logged")] == [
            f"logged on session=FIRM-1 peer={peer} version=FIX.4.4 msg_seq_num=1 next_in=2 next_out=2",
            r'logged out session=FIRM-1 text="\u001b]0;x\u0007"',
        ]
        client.close()
        process.terminate()
        assert await process.wait() == 0
