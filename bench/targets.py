"""Starts the systems under test, connects the load client to them, and measures single runs."""

import asyncio
import gc
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

from bench.counting_session import CountingSession, connect, count_reports
from bench.log_cursor import LogCursor
from bench.machine import ROOT, read_cpu_us
from bench.synced_store import count_written_pages, make_synchronous
from bench.venues import ordinal_command, read_limits, write_config
from tests.kit.configs import adapt_to_release
from tests.kit.load.client import LoadClient, LoadError
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import OrderProgram
from tests.kit.load.report_check import ReportError, RunReports, check_run
from tests.kit.ports import HOST, free_port_base
from tests.kit.running_venue import RunningVenue, VenueError

DEADLINE_S = 120.0
IDLE_S, IDLE_CORES = 0.1, 0.5
"""A target has worked off its backlog once it uses less than IDLE_CORES for IDLE_S."""
DROP_COPY_READ_BYTES = 16_384


@dataclass(slots=True)
class Usage:
    """CPU microseconds by process name, and bytes of log."""

    cpu_us: Counter[str] = field(default_factory=Counter)
    log_bytes: int = 0


@dataclass(slots=True)
class Target:
    """A running system under test. QuickFIX has no `venue` and no log.

    Its work for a request can follow the last report by `lag_s`. If it `syncs_each_report`, every run verifies that.
    """

    name: str
    pids: dict[str, int]
    client: LoadClient
    drop_copies: list[CountingSession]
    venue: RunningVenue | None = None
    count_log_bytes: Callable[[], Awaitable[int]] | None = None
    tree: Path = ROOT
    lag_s: float = 0.0
    syncs_each_report: bool = False
    requests: int = field(default=0, init=False)

    async def run(self, program: OrderProgram, rate: int = 0, window: int = 0) -> tuple[RunReports, Usage]:
        """Send a program at `rate` or with `window`, wait until the target is idle again, and verify the reports."""
        self.client.load(program, window)
        for session in self.drop_copies:
            session.received = 0
            session.set_low_water_mark(DROP_COPY_READ_BYTES)
        with paused_collector():
            before = await self.read_usage()
            if rate:
                await self.client.run_rate(program.turns, rate, DEADLINE_S, quiet_s=0)
            else:
                await self.client.run_window(DEADLINE_S, quiet_s=0)
            await self._wait_until_idle()
            usage = await self.read_usage(since=before)
        reports = await asyncio.to_thread(check_run, self.client, program)
        if reports.rejected:
            raise ReportError(f"{self.name} rejected {reports.rejected:,} orders")
        self.requests += len(program)
        if self.syncs_each_report and sum(map(count_written_pages, self.pids.values())) < 2 * self.requests:
            raise ReportError(f"{self.name} has not synced each report and each drop copy")
        return reports, usage

    async def read_usage(self, since: Usage | None = None) -> Usage:
        """Return the usage so far, or its increase `since` an earlier reading."""
        usage = Usage(Counter(read_cpu_us(self.pids)), await self.count_log_bytes() if self.count_log_bytes else 0)
        if since:
            usage.cpu_us.subtract(since.cpu_us)
            usage.log_bytes -= since.log_bytes
        return usage

    async def _wait_until_idle(self) -> None:
        """Wait for a drop copy of every report, and for deferred work such as that of the second replicas."""
        for session in self.drop_copies:
            session.set_low_water_mark(1)
        await asyncio.sleep(self.lag_s)
        end = time.monotonic() + DEADLINE_S
        while True:
            before = sum(read_cpu_us(self.pids).values())
            await asyncio.sleep(IDLE_S)
            cores = (sum(read_cpu_us(self.pids).values()) - before) / (IDLE_S * 1e6)
            reports = sum(count_reports(chunk) for session in self.client.sessions for _, chunk in session.arrivals)
            copies = sum(session.received for session in self.drop_copies)
            if cores < IDLE_CORES and (copies == reports or not self.drop_copies):
                return
            if time.monotonic() > end:
                raise LoadError(f"{self.name} uses {cores:.1f} cores, and sent {copies:,} drop copies of {reports:,}")

    def time_audit(self) -> float:
        """Return the seconds that the tree's own `ordinal audit` takes for the log. Raise if the audit fails."""
        command = [*ordinal_command(self.tree), "audit", str(self.venue.config), "--data", str(self.venue.data)]
        start = time.monotonic()
        audit = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
        if audit.returncode:
            raise VenueError(f"the audit of {self.name} failed:\n{audit.stdout}")
        return time.monotonic() - start


@contextmanager
def paused_collector() -> Iterator[None]:
    """Keep this process's garbage collector out of a measurement."""
    gc.collect()
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        gc.unfreeze()


async def start_venue(stack: AsyncExitStack, config: Path, tree: Path = ROOT) -> RunningVenue:
    """Start a venue with its data beside its config, and wait until it is open. It stops when `stack` is closed."""
    adapt_to_release(config, tree)
    venue = RunningVenue(config.with_name("data"), config, program=ordinal_command(tree), detached=True)
    await stack.enter_context(venue).wait_until_open()
    return venue


async def start_ordinal(
    stack: AsyncExitStack, name: str, layout: str, members: VenueLayout, scratch: Path, tree: Path = ROOT
) -> Target:
    """Start a layout below `scratch`, and log on its members."""
    directory = scratch / "".join(filter(str.isalnum, name))
    config = write_config(directory, members, layout, read_limits(tree), tree)
    return await start_target(stack, name, config, members, tree)


async def start_target(
    stack: AsyncExitStack, name: str, config: Path, members: VenueLayout, tree: Path = ROOT
) -> Target:
    """Start the venue of a config, and log on its members."""
    venue = await start_venue(stack, config, tree)
    connected = await log_on(stack, members, venue.order_entry_port, venue.drop_copy_port)
    log = LogCursor(venue.data)
    stack.callback(log.close)
    return Target(name, await venue.processes(), *connected, venue, log.count_bytes, tree)


async def start_quickfix(stack: AsyncExitStack, members: VenueLayout, store: Path) -> Target:
    """Start the QuickFIX acceptor, and log on the members."""
    port = free_port_base((1,)) + 1
    arguments = ("bench.quickfix_acceptor", str(port), str(store), *members.order_entry, *members.drop_copies)
    process = await start_module(stack, *arguments)
    if await process.stdout.readline() != b"ready\n":
        raise LoadError("the QuickFIX acceptor did not start")
    return Target("QuickFIX", {"acceptor": process.pid}, *await log_on(stack, members, port, port))


async def start_synced_quickfix(stack: AsyncExitStack, members: VenueLayout, store: Path) -> Target | None:
    """Start the same acceptor with synchronous writes to a new `store`. Return None if the file system has none."""
    store.mkdir()
    if not make_synchronous(store):
        print(f"SKIPPED: QuickFIX with a synced store, because `chattr +S` does not work in {store}", flush=True)
        return None
    return replace(await start_quickfix(stack, members, store), name="QuickFIX, synced", syncs_each_report=True)


async def start_module(stack: AsyncExitStack, *arguments: str) -> asyncio.subprocess.Process:
    """Run a Python module with pipes. It must exit when its input ends, which it does when `stack` is closed."""
    pipe = subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", *arguments, stdin=pipe, stdout=pipe, limit=2**24
    )
    stack.push_async_callback(process.wait)
    stack.callback(process.stdin.close)
    return process


async def log_on(
    stack: AsyncExitStack, members: VenueLayout, order_entry_port: int, drop_copy_port: int
) -> tuple[LoadClient, list[CountingSession]]:
    """Log on all order-entry sessions and drop copies, until `stack` is closed."""
    drop_copies = []
    for comp_id in members.drop_copies:
        drop_copies.append(session := await connect(CountingSession(comp_id), HOST, drop_copy_port))
        stack.callback(session.close)
        await session.logged_on
    client = await LoadClient.connect(HOST, order_entry_port, members.order_entry)
    stack.push_async_callback(client.close)
    return client, drop_copies
