"""Part `age`: what each event costs an old venue, beside a young one with the same live state.

To measure another event, write a function like `scrape` and add it to EVENTS. The growth test then covers it too.
Queries need a history of orders, and are in `queries.py`.
"""

import asyncio
import shutil
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path

import psutil
import uvloop

from bench.age import queries
from bench.age.cluster import is_cluster
from bench.age.generator import (
    DIMENSIONS,
    PATIENCE_S,
    QUIET_SESSION,
    Age,
    format_second_disk,
    generate,
    open_venue,
    wait_until_healthy,
)
from bench.age.usage import Cost, fetch_hosts, list_processes, read_stopped_usage, read_usage
from bench.options import Options
from docs.generators.figures import Cell, Table, format_cell
from tests.kit.configs import replace_once
from tests.kit.fix_client import FixClient, values
from tests.kit.running_venue import RunningVenue, VenueError

ALL_DIMENSIONS = (*DIMENSIONS, queries.DIMENSION)
CHECKPOINT_S = 3
_POLL_S = 0.25
_COLUMNS = ["Event", "CPU, s", "Ratio", "Memory, MiB", "Ratio", "Read, MB", "Indexes loaded", "Logged, kB"]


class Trial:
    """A generated venue that is being measured. `costs` has the results by the name of each event."""

    venue: RunningVenue

    def __init__(self, config: Path, stack: AsyncExitStack) -> None:
        self.config = config
        self.costs: dict[str, Cost] = {}
        self._stack = stack

    async def start(self, config: Path) -> Cost:
        """Stop the venue if it is running, and start it with `config`. Return the cost until it is healthy."""
        await self._stack.aclose()
        before = read_stopped_usage(config.with_name("data"))
        self.venue = await self._stack.enter_async_context(open_venue(config))
        return (await read_usage(self.venue)).subtract(before)

    @asynccontextmanager
    async def measure(self, event: str) -> AsyncIterator[None]:
        """Note what the venue's processes use during the block."""
        before = await read_usage(self.venue)
        yield
        self.costs[event] = (await read_usage(self.venue)).subtract(before)


async def scrape(trial: Trial) -> None:
    """Request the metrics."""
    async with trial.measure("A scrape"):
        code, text = trial.venue.http("/metrics")
    if code != 200:
        raise VenueError(f"/metrics: {code} {text}")


async def log_on(trial: Trial) -> None:
    """Log on the session that was last seen on the first day, and have all its messages resent."""
    # Any MsgSeqNum above the expected one will do: the venue answers a ResendRequest although it has a gap itself.
    with closing(await FixClient.connect(trial.venue.order_entry_port, QUIET_SESSION, number=1_000)) as client:
        async with trial.measure("A quiet member's Logon and resend"):
            await client.log_on()
            await client.until("35=A|")
            await client.send(client.frame("2", "7=2|16=0|"))
            await client.until("|43=Y|")


async def restart_each_process(trial: Trial) -> None:
    """Kill one process at a time. Raises VenueError if an order is rejected although its path is up."""
    venue = trial.venue
    order_path = {venue.find("gateway"), *venue.find_all("sequencer", "committer")}
    if is_cluster(trial.config.with_name("data")):
        order_path.clear()  # it is on the other node
    for name, pid in venue.pids().items():
        async with AsyncExitStack() as stack:
            client = None if name in order_path else stack.enter_context(closing(await venue.logged_on("ACME-1")))
            async with trial.measure(f"Restart of `{name}`"), asyncio.TaskGroup() as tasks:
                venue.kill(name)
                restart = tasks.create_task(_wait_for_restart(venue, name, pid))
                while client is not None and not restart.done():
                    await _place_and_cancel(client)
                    await asyncio.sleep(_POLL_S)
            if client is not None:
                await client.log_off()


async def _wait_for_restart(venue: RunningVenue, name: str, killed: int) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while (await venue.processes()).get(name, killed) == killed or not await venue.is_ready(name):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
    await wait_until_healthy(venue)


async def _place_and_cancel(client: FixClient) -> None:
    cl_ord_id = str(time.time_ns())
    await client.order(cl_ord_id, "buy 1 ALFA 1.00")
    report = (await client.until(f"|11={cl_ord_id}|"))[-1]
    if values([report], 150) != ["0"]:
        raise VenueError(f"an order was rejected during a restart: {report}")
    await client.cancel(f"C{cl_ord_id}", cl_ord_id)
    await client.until(f"|11=C{cl_ord_id}|")


async def back_up(trial: Trial) -> None:
    """Take a full backup, and then one with nothing but ticks to add. That leaves what a backup costs for each file."""
    venue, benchmark = trial.venue, psutil.Process()
    previous, backup = (str(trial.config.with_name(name)) for name in ("previous-backup", "backup"))

    def run(*arguments: str) -> tuple[float, int]:
        """Return the CPU seconds and the bytes read of all commands so far."""
        done = venue.run("backup", *arguments, "--port-base", str(venue.port_base), timeout_s=PATIENCE_S)
        assert done.returncode in (0, 4), done.stderr  # a first backup cannot prove what retention has removed
        times = benchmark.cpu_times()
        return times.children_user + times.children_system, benchmark.io_counters().read_chars

    event = "A backup with `--previous`"
    cpu_before_s, bytes_before = run(previous)
    async with trial.measure(event):
        cpu_s, read_bytes = run(backup, "--previous", previous)
    cost = trial.costs[event]
    read_mb = cost.read_mb + (read_bytes - bytes_before) / 1e6
    trial.costs[event] = cost._replace(cpu_s=cost.cpu_s + cpu_s - cpu_before_s, read_mb=read_mb)
    for directory in (previous, backup):
        shutil.rmtree(directory)


async def crash(trial: Trial) -> None:
    """Kill all processes at once, and start the venue again."""
    for process in list_processes(trial.venue):
        with suppress(psutil.NoSuchProcess):
            process.kill()
    trial.costs["A start after a crash"] = await trial.start(trial.config)


async def add_second_disk(trial: Trial) -> None:
    """Start with an empty second disk that durability needs, if the config has process tables and no such disk."""
    config, text = trial.config.with_name("second-disk.toml"), trial.config.read_text()
    if "[process." in text and "settle_level = 1" in text:
        text = replace_once(text, ("settle_level = 1", "settle_level = 2"))
        config.write_text(text + format_second_disk(config.parent))
        trial.costs["A start that fills a second disk"] = await trial.start(config)


async def write_checkpoints(trial: Trial) -> None:
    """Measure one interval of a shortened `checkpoint_s`. The venue keeps that limit, so this event comes last."""
    config, limit = trial.config.with_name("checkpoints.toml"), f"[limits]\ncheckpoint_s = {CHECKPOINT_S}\n"
    config.write_text(replace_once(trial.config.read_text(), ("[limits]\n", limit)))
    await trial.start(config)
    await _wait_for_checkpoints(trial.venue)
    async with trial.measure("A checkpoint of each replica"):
        await _wait_for_checkpoints(trial.venue)


async def _wait_for_checkpoints(venue: RunningVenue) -> None:
    async def fetch_ends() -> list[int]:
        services = [service for host in await fetch_hosts(venue) for service in host.services.values()]
        replicas = [replica for service in services for replica in getattr(service, "decoders", ())]
        return [replica.checkpoint.end for replica in replicas if replica.checkpoint]

    ends = earlier = await fetch_ends()
    async with asyncio.timeout(PATIENCE_S):
        while any(now == then for now, then in zip(ends, earlier, strict=True)):
            await asyncio.sleep(_POLL_S)
            ends = await fetch_ends()


Event = Callable[[Trial], Awaitable[None]]
EVENTS: tuple[Event, ...] = (scrape, log_on, restart_each_process, crash, back_up, add_second_disk, write_checkpoints)


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each dimension. Dimensions with the same deployment share their young venue."""
    costs: dict[Age, dict[str, Cost]] = {}
    tables = []
    for name in options.dimensions or ALL_DIMENSIONS:
        if name == queries.DIMENSION:
            tables.append(queries.compare_queries(options, scratch / name))
            continue
        young, old = DIMENSIONS[name].young.resize(options), DIMENSIONS[name].resize(options)
        for age in (young, old):
            if age not in costs:
                config = uvloop.run(generate(scratch / str(len(costs)), age))
                costs[age] = uvloop.run(measure_events(config))
        rows = [_compare(event, cost, costs[old][event]) for event, cost in costs[young].items()]
        tables.append(Table(f"Dimension `{name}`, young → old", _COLUMNS, rows))
    return tables


async def measure_events(config: Path, events: Sequence[Event] = EVENTS) -> dict[str, Cost]:
    """Start a generated venue, and return the cost of that start and of each event."""
    async with AsyncExitStack() as stack:
        trial = Trial(config, stack)
        trial.costs["A start"] = await trial.start(config)
        for event in events:
            await event(trial)
    return trial.costs


def _compare(event: str, young: Cost, old: Cost) -> list[Cell]:
    def format_pair(before: float, after: float) -> str:
        return f"{format_cell(before)} → {format_cell(after)}"

    return [
        event,
        format_pair(young.cpu_s, old.cpu_s),
        old.cpu_s / young.cpu_s,
        format_pair(young.memory_mib, old.memory_mib),
        old.memory_mib / young.memory_mib,
        format_pair(young.read_mb, old.read_mb),
        f"{young.indexes_loaded} → {old.indexes_loaded}",
        format_pair(young.logged_kb, old.logged_kb),
    ]
