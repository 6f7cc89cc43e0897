"""Starts and controls a venue for a benchmark: `ordinal run bench/bench.toml` in a fresh data directory."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from ordinal.exchange.telemetry.status import ChildStatus, NodeStatus, StatusDocument
from ordinal.exchange.telemetry.status_socket import fetch_status, read_status
from tests.kit.load.config import (
    CONFIG,
    DROP_COPY_OFFSET,
    LEDGER_OFFSET,
    MARKET_DATA_OFFSET,
    ORDER_ENTRY_OFFSET,
    PORT_OFFSETS,
)
from tests.kit.load.layout import HTTP_OFFSET, VenueLayout
from tests.kit.ports import HOST, free_port_base

OPEN_DEADLINE_S = 60.0
STOP_DEADLINE_S = 30.0
POLL_S = 0.05
LOG_TAIL_BYTES = 3_000


class VenueError(RuntimeError):
    """The venue did not start, or one of its processes did not recover."""


class VenueProcess:
    """A running venue: its ports, its processes and their status."""

    def __init__(self, supervisor: subprocess.Popen[bytes], data: Path, port_base: int, log: Path) -> None:
        self._supervisor = supervisor
        self.supervisor_pid = supervisor.pid
        self.data = data
        self._log = log
        self.host = HOST
        self.order_entry_port = port_base + ORDER_ENTRY_OFFSET
        self.drop_copy_port = port_base + DROP_COPY_OFFSET
        self.market_data_port = port_base + MARKET_DATA_OFFSET
        self.ledger_url = f"http://{HOST}:{port_base + LEDGER_OFFSET}"
        self.metrics_url = f"http://{HOST}:{port_base + HTTP_OFFSET}/metrics"

    async def status(self, process: str) -> StatusDocument:
        """Fetch a process's status. Raise OSError, TimeoutError or ValueError if it does not respond."""
        return await fetch_status(self.data / "run" / f"{process}.sock")

    async def processes(self) -> dict[str, int]:
        """Return pids by process name, including the supervisor as `node`."""
        found = {entry.name: entry.pid for entry in await self._supervised() if entry.pid is not None}
        return found | {"node": self._supervisor.pid}

    async def _supervised(self) -> list[ChildStatus]:
        # Not fetch_status: the document of an older baseline has no `type` field.
        return msgspec.json.decode(await read_status(self.data / "run" / "node.sock"), type=NodeStatus).processes

    async def wait_until_open(self, without: str = "") -> None:
        """Wait until every process except `without` is running. Raise VenueError with the log tail on failure."""
        end = time.monotonic() + OPEN_DEADLINE_S
        while time.monotonic() < end and self._supervisor.poll() is None:
            await asyncio.sleep(POLL_S)
            try:
                entries = await self._supervised()
            except (OSError, TimeoutError, ValueError):
                continue
            if all(entry.state == "running" for entry in entries if entry.name != without):
                return
        raise VenueError(f"the venue is not open:\n{self.log_tail()}")

    def log_tail(self) -> str:
        """Return the end of the venue's output."""
        return self._log.read_bytes()[-LOG_TAIL_BYTES:].decode(errors="replace")

    def kill(self, pid: int) -> None:
        """Send SIGKILL to a process to simulate a crash."""
        os.kill(pid, signal.SIGKILL)

    def stop(self) -> None:
        """Send SIGTERM, then SIGKILL to the process group if the venue does not exit in time."""
        self._supervisor.terminate()
        try:
            self._supervisor.wait(STOP_DEADLINE_S)
        except subprocess.TimeoutExpired:
            os.killpg(self._supervisor.pid, signal.SIGKILL)
            self._supervisor.wait()


@contextmanager
def running_venue(scratch: Path, config: Path = CONFIG) -> Iterator[VenueProcess]:
    """Start a venue with its data below `scratch`; it is stopped and its data removed on leaving."""
    scratch.mkdir(parents=True, exist_ok=True)
    root = Path(tempfile.mkdtemp(prefix="venue-", dir=scratch))
    try:
        with venue_on(root / "data", root / "venue.log", config) as venue:
            yield venue
    finally:
        shutil.rmtree(root, ignore_errors=True)


def ordinal_command(tree: Path | None, site: Path | None = None) -> list[str]:
    """Return the `ordinal` command of a source tree, or the installed one. `site` is added to the tree's PYTHONPATH."""
    if tree is None:
        return [str(Path(sys.executable).with_name("ordinal"))]
    module, main = tomllib.loads((tree / "pyproject.toml").read_text())["project"]["scripts"]["ordinal"].split(":")
    python_path = f"PYTHONPATH={tree}:{site}" if site else f"PYTHONPATH={tree}"
    return ["env", python_path, sys.executable, "-P", "-c", f"import {module}; {module}.{main}()"]


def start_supervisor(command: list[str], data: Path, port_base: int, log: Path) -> subprocess.Popen[bytes]:
    """Start `ordinal run` or `ordinal run-cluster` in a process group of its own, with its output in `log`."""
    command = [*command, "--data", str(data), "--port-base", str(port_base)]
    with log.open("ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)


@contextmanager
def venue_on(
    data: Path, log: Path, config: Path = CONFIG, tree: Path | None = None, site: Path | None = None
) -> Iterator[VenueProcess]:
    """Start a venue on a data directory, and stop it on exit. See `ordinal_command` for `tree` and `site`."""
    port_base = free_port_base(PORT_OFFSETS)
    supervisor = start_supervisor([*ordinal_command(tree, site), "run", str(config)], data, port_base, log)
    venue = VenueProcess(supervisor, data, port_base, log)
    try:
        yield venue
    finally:
        venue.stop()


@asynccontextmanager
async def generated_venue(scratch: Path, layout: VenueLayout) -> AsyncIterator[VenueProcess]:
    """Start a venue with the given layout and wait until it is open."""
    with TemporaryDirectory(dir=scratch) as directory, running_venue(scratch, layout.write(Path(directory))) as venue:
        await venue.wait_until_open()
        yield venue


async def kill_gateway(venue: VenueProcess) -> None:
    venue.kill((await venue.processes())["gateway-1"])
