"""A venue of real processes, started with `ordinal run` or `ordinal run-cluster`."""

import asyncio
import json
import os
import signal
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self

import msgspec

from exchange.hosting.engine import open_local_history
from exchange.record_text import describe_payload
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.telemetry.status import ChildStatus, HostStatus, NodeStatus
from exchange.telemetry.status_socket import fetch_status, read_status
from tests.kit.configs import DEMO
from tests.kit.fix_client import FixClient
from tests.kit.ports import (
    CLUSTER_PORT_OFFSETS,
    DROP_COPY_OFFSET,
    HOST,
    HTTP_OFFSET,
    LEDGER_OFFSET,
    MARKET_DATA_OFFSET,
    ORDER_ENTRY_OFFSET,
    PORT_OFFSETS,
    free_port_base,
)
from tests.kit.program import environment, find_command_server, ordinal, select_venue_program
from tests.kit.servers import check_server_allowed
from tests.kit.waiting import DEADLINE_S, POLL_S, wait_until

ROLE_FAILURES = ("service crashed", "service failed", "replica failed")
"""The events of a failure that a shared process outlives."""
_LAST_LINE = "Ctrl-C stops it\n"
_LOG_TAIL_BYTES = 3_000
_START_DEADLINE_S = 3 * DEADLINE_S
"""Beside other tests on a slow host, a cluster of three nodes can need more than a minute to open."""


class VenueError(RuntimeError):
    """The venue did not start, or one of its processes did not recover."""


class RunningVenue:
    """Starts a venue on free ports, without waiting for it. As a context manager, it stops the venue on exit.

    `log` is the file with its stderr. `sources` selects a patched checkout, `program` another `ordinal` command, and
    `detached` gives the venue its own process session.
    """

    host = HOST

    def __init__(
        self,
        data: Path,
        config: Path = DEMO,
        sources: Path | None = None,
        *options: str,
        program: Sequence[str] = (),
        detached: bool = False,
        log: Path | None = None,
        subcommand: str = "run",
        port_base: int | None = None,
    ) -> None:
        check_server_allowed("a venue")
        self.data = data
        self.config = config
        is_cluster = 'engine = "jetstream"' in config.read_text()
        self.port_base = port_base or free_port_base(CLUSTER_PORT_OFFSETS if is_cluster else PORT_OFFSETS)
        self.order_entry_port = self.port_base + ORDER_ENTRY_OFFSET
        self.drop_copy_port = self.port_base + DROP_COPY_OFFSET
        self.market_data_port = self.port_base + MARKET_DATA_OFFSET
        self.http_port = self.port_base + HTTP_OFFSET
        self.ledger_url = f"http://{HOST}:{self.port_base + LEDGER_OFFSET}"
        self.log = log or data.with_name(f"{data.name}.log")
        self._output = self.log.with_suffix(".out")
        self._absent_until: dict[str, datetime] = {}
        arguments = ["run-cluster" if is_cluster else subcommand, str(config), *options]
        arguments += ["--data", str(data), "--port-base", str(self.port_base)]
        server = None if program or detached else find_command_server(sources)
        with self._output.open("wb") as stdout, self.log.open("ab") as stderr:
            if server is not None:
                self.process = server.start(["ordinal", *arguments], Path.cwd(), stdout.fileno(), stderr.fileno())
            else:
                self.process = subprocess.Popen(
                    [*(program or select_venue_program(sources)), *arguments],
                    stdin=subprocess.DEVNULL,
                    stdout=stdout,
                    stderr=stderr,
                    env=environment(sources),
                    start_new_session=detached,
                )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        # The log is often in a directory that is removed after the test, so a failure takes the log's end with it.
        if isinstance(error, Exception) and self.log.exists():
            error.add_note(f"The venue's log ends with:\n{self.log_tail()}")
        self.stop()

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Stop the venue with a signal and return its exit code. Kill it and raise TimeoutExpired if it hangs."""
        self.process.send_signal(number)
        try:
            exit_code = self.process.wait(DEADLINE_S)
        finally:
            self.process.kill()  # the other processes exit with their supervisor
            self.process.wait()
        self._assert_no_late_events()
        return exit_code

    # --- output

    @property
    def printed(self) -> str:
        """The standard output so far."""
        return self._output.read_text()

    def wait_for_banner(self, timeout_s: float = _START_DEADLINE_S) -> None:
        """Wait until the start-up banner is complete. Raise VenueError with the log tail on failure."""
        end = time.monotonic() + timeout_s
        while _LAST_LINE not in self.printed:
            if self.process.poll() is not None or time.monotonic() > end:
                raise VenueError(f"the venue is not open:\n{self.log_tail()}")
            time.sleep(0.01)

    def log_tail(self) -> str:
        """Return the end of the log."""
        return self.log.read_bytes()[-_LOG_TAIL_BYTES:].decode(errors="replace")

    # --- events
    #
    # A thread writes each process's log, so a line can follow the reply or the banner that it belongs to. Only the log
    # of a stopped venue is complete. It includes the events of earlier starts.

    def events(self, name: str = "") -> list[dict[str, Any]]:
        """Return the events of a venue that has stopped, or only those with this name."""
        assert self.process.poll() is not None, "the venue still runs; use wait_for_events or assert_no_events"
        return self.poll_events(name)

    def poll_events(self, name: str = "") -> list[dict[str, Any]]:
        """Return the events that have been written so far, for a loop that waits. The latest may be missing."""
        *lines, _unfinished = self.log.read_text().split("\n")
        events = [json.loads(line) for line in lines if line.startswith("{")]
        return [event for event in events if name in ("", event["event"])]

    def wait_for_events(self, name: str, count: int = 1, **values: object) -> list[dict[str, Any]]:
        """Return the events with this name and these values, once there are at least `count`."""
        return wait_until(
            lambda: [event for event in self.poll_events(name) if values.items() <= event.items()],
            lambda events: len(events) >= count,
        )

    def assert_no_events(self, *names: str) -> None:
        """Assert that none of these events has happened yet. If its line is written late, `stop` fails instead.

        That compares the event's time with the test's clock, so use `events` for a venue with a shifted clock.
        """
        found = [event for event in self.poll_events() if event["event"] in names]
        assert not found, found
        self._absent_until |= dict.fromkeys(names, datetime.now(UTC))

    def assert_no_role_failed(self) -> None:
        """Assert that no service or replica has failed yet."""
        self.assert_no_events(*ROLE_FAILURES)

    def _assert_no_late_events(self) -> None:
        for name, until in self._absent_until.items():
            late = [event for event in self.events(name) if datetime.fromisoformat(event["time"]) <= until]
            assert not late, late

    # --- processes

    async def status(self, process: str, service: str = "") -> Any:
        """Fetch the status of a process's service, by default its first. Raise OSError if there is none."""
        status = await fetch_status(self.data / "run" / f"{process}.sock")
        if not isinstance(status, HostStatus):
            return status
        name = service or next(iter(status.services), "")
        if name not in status.services:
            raise ConnectionRefusedError(f"{process} has no status of {name or 'any service'}")
        return status.services[name]

    async def is_ready(self, process: str) -> bool:
        """Return whether a process responds and is ready."""
        with suppress(OSError, ValueError):
            return (await fetch_status(self.data / "run" / f"{process}.sock")).ready
        return False

    async def _fetch_children(self) -> list[ChildStatus]:
        # Not fetch_status: the document of an older baseline has no `type` field.
        return msgspec.json.decode(await read_status(self.data / "run" / "node.sock"), type=NodeStatus).processes

    def children(self) -> dict[str, ChildStatus]:
        """Return the supervisor's status of each process, by name."""
        with ThreadPoolExecutor(1) as thread:  # an async test already has a running loop
            return {child.name: child for child in thread.submit(asyncio.run, self._fetch_children()).result()}

    def find(self, role: str) -> str:
        """Return the first process that runs a role, such as `matcher:sym-1:a`. For `gateway`, it has order entry."""
        return next(name for name, child in self.children().items() if role in child.roles)

    def find_all(self, *roles: str) -> list[str]:
        """Return each process that runs any of these roles, once. A layout may have no process for a role."""
        return [name for name, child in self.children().items() if not set(roles).isdisjoint(child.roles)]

    async def find_gateway_of(self, comp_id: str) -> str:
        """Return the process that a session is connected to. The kernel chooses among gateways that share a port."""
        for name in self.find_all("gateway"):
            if any(row.name == comp_id and row.connected for row in (await self.status(name, "gateway")).sessions):
                return name
        raise VenueError(f"{comp_id} is not connected")

    def pids(self) -> dict[str, int]:
        """Return each supervised process's pid, by name."""
        return {name: child.pid for name, child in self.children().items()}

    async def processes(self) -> dict[str, int]:
        """Return the pids of the running processes and of the supervisor, `node`, without blocking the event loop."""
        found = {child.name: child.pid for child in await self._fetch_children() if child.pid is not None}
        return found | {"node": self.process.pid}

    async def wait_until_open(self, without: str = "") -> None:
        """Wait until every process except `without` is running. Raise VenueError with the log tail on failure."""
        end = time.monotonic() + DEADLINE_S
        while time.monotonic() < end and self.process.poll() is None:
            await asyncio.sleep(POLL_S)
            with suppress(OSError, ValueError):
                if all(child.state == "running" for child in await self._fetch_children() if child.name != without):
                    return
        raise VenueError(f"the venue is not open:\n{self.log_tail()}")

    def kill(self, *names: str) -> None:
        """Send SIGKILL to processes, which the supervisor then restarts."""
        pids = self.pids()
        for name in names:
            os.kill(pids[name], signal.SIGKILL)

    @contextmanager
    def paused(self, *names: str) -> Iterator[None]:
        """Suspend processes with SIGSTOP."""
        pids = self.pids()
        for name in names:
            os.kill(pids[name], signal.SIGSTOP)
        try:
            yield
        finally:
            for name in names:
                os.kill(pids[name], signal.SIGCONT)

    # --- the monitor

    def http(self, path: str) -> tuple[int, str]:
        """Request a path from the monitor. See the function `http`."""
        return http(self.http_port, path)

    def health(self) -> dict[str, Any]:
        """Return the monitor's health document."""
        return json.loads(self.http("/health/ready")[1])

    def reasons(self) -> dict[str, str]:
        """Return the reason of each health check by its name. That of a healthy check is empty."""
        return {check["name"]: check["reason"] for check in self.health()["checks"]}

    def wait_until_healthy(self) -> None:
        """See the function `wait_until_healthy`."""
        wait_until_healthy(self.http_port)

    # --- commands

    def run(self, command: str, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run a command on the venue's config and data directory. `options` are those of `ordinal`."""
        return ordinal(command, str(self.config), *arguments, "--data", str(self.data), **options)

    def output(self, command: str, *arguments: str, **options: Any) -> str:
        """Run a command that must succeed, and return its stdout."""
        done = self.run(command, *arguments, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def report(self, command: str, *arguments: str, **options: Any) -> Any:
        """Run a command with `--json`, and return the document, whatever the exit code."""
        return json.loads(self.run(command, *arguments, "--json", **options).stdout)

    # --- members

    async def logged_on(
        self, comp_id: str, password: str = "demo", fields: str = "", port: int = 0, heart_bt_int: int = 30
    ) -> FixClient:
        """Log on with a sequence reset, by default for order entry. Any pending reports follow.

        With a `heart_bt_int` of 300, no TestRequest takes a sequence number for ten seconds after a report.
        """
        client = await FixClient.connect(port or self.order_entry_port, comp_id)
        await client.log_on(f"98=0|108={heart_bt_int}|141=Y|554={password}|{fields}")
        assert "35=A|" in (await client.frames(1))[0]
        return client

    async def logged_on_again(self, before: FixClient, password: str = "demo") -> FixClient:
        """Log on with the next sequence numbers. NextExpectedMsgSeqNum(789) acknowledges the messages so far."""
        client = await FixClient.connect(self.order_entry_port, before.comp_id, before.number)
        await client.log_on(f"98=0|108=30|554={password}|789={before.last_received() + 1}|")
        assert "35=A|" in (await client.frames(1))[0]
        return client


@contextmanager
def running_venue(
    data: Path, config: Path = DEMO, sources: Path | None = None, *options: str
) -> Iterator[RunningVenue]:
    """Start a venue and wait until it is open. Stop it on exit unless the test already has."""
    with RunningVenue(data, config, sources, *options) as venue:
        venue.wait_for_banner()
        yield venue


def http(port: int, path: str) -> tuple[int, str]:
    """Return the monitor's HTTP status and body. The status is 0 if it is not listening."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def call(url: str, token: str, body: object = None) -> tuple[int, Any]:
    """Send a GET, or a POST if there is a body, and return the status and the JSON of the reply."""
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=DEADLINE_S) as reply:
            return reply.status, json.load(reply)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


def wait_until_healthy(port: int) -> None:
    """Poll a monitor until health is ok. It needs a few rounds to see positions advance."""
    wait_until(lambda: http(port, "/health/ready"), lambda it: it[0] == 200 and json.loads(it[1])["status"] == "ok")


def records(venue: RunningVenue, partition: str, stream: str) -> list[tuple[int, str, dict[str, Any]]]:
    """Return the position, kind and fields of each record in a stream."""
    found = (record for record in open_local_history(venue.data).records(partition) if record.stream == stream)
    return [(record.position, *describe_payload(record.payload)) for record in found]


def read_transactions(venue: RunningVenue) -> list[Transaction]:
    records = open_local_history(venue.data).stream_records("clearing", "transactions")
    return [decode_transaction(record.payload) for record in records]


def read_totals(venue: RunningVenue) -> dict[str, int | str]:
    """Return ACME's totals in minor units."""
    entries = (entry for transaction in read_transactions(venue) for entry in transaction.entries)
    return {entry.asset: entry.total for entry in entries if entry.account == "ACME"}
