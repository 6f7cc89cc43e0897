"""Part `recovery`: what a killed process costs the members, and the time to start, as the log grows.

Orders are sent at a fixed rate throughout the kills, and each must be answered exactly once.
"""

import asyncio
import os
import signal
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from statistics import median

import uvloop

from bench.machine import ROOT, read_resident_mib
from bench.options import STANDARD, Options
from bench.targets import DEADLINE_S, log_on, paused_collector, start_venue
from bench.venues import plan_members, read_limits, write_config
from docs.generators.figures import Table
from exchange.decoding.runner import CheckpointLimits
from exchange.hosting.process_config import CLOCK
from tests.kit.load.client import LoadClient
from tests.kit.load.config import WINDOW
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.running_venue import RunningVenue, VenueError

HISTORY_SIZES = (100_000, 1_000_000)
BATCH_ORDERS, LAST_ORDERS = 50_000, 5_000
RATE, BEFORE_KILL_S, AFTER_KILL_S = 2_000, 1, 2
KILL_ORDERS = RATE * (BEFORE_KILL_S + AFTER_KILL_S)
MOST_REPEATS = 3
"""The supervisor doubles its delay with each crash of a process, and waits a minute after five in a minute."""
REPLAY_FRACTION = 0.9
"""The part of the checkpoint interval that the killed matcher must replay."""
SEQUENCER, MATCHER = "sequencer", "matcher-a"
_MEMBERS = replace(plan_members(8), drop_copy_count=0)


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the figures of one venue at each of HISTORY_SIZES."""
    return uvloop.run(_measure(options, write_config(scratch / "venue", _MEMBERS, STANDARD, read_limits(ROOT))))


async def _measure(options: Options, config: Path) -> list[Table]:
    repeats, entered, columns = min(options.rounds, MOST_REPEATS), 0, {}
    for size in map(options.resize, HISTORY_SIZES):
        async with AsyncExitStack() as stack:
            venue = await start_venue(stack, config)
            client, _ = await log_on(stack, _MEMBERS, venue.order_entry_port, venue.drop_copy_port)
            while entered < size:
                entered += await _enter(client, min(BATCH_ORDERS, size - entered), entered)
            replayed = options.resize(int(REPLAY_FRACTION * CheckpointLimits().checkpoint_records))
            while await _count_records_to_replay(venue) < replayed:
                entered += await _enter(client, options.resize(LAST_ORDERS), entered)
            memory_mib = read_resident_mib((await venue.processes()).values())
            catch_up_s = await _time_catch_up(venue)
            impacts: dict[str, list[tuple[float, float]]] = {MATCHER: [], SEQUENCER: []}
            for number, victim in enumerate([*impacts] * repeats):
                impacts[victim].append(await _kill_under_load(client, venue, victim, f"k{entered}.{number}."))
        columns[f"After {entered:,} orders"] = {
            "A matcher is killed: longest time without a report, ms": median(it for _, it in impacts[MATCHER]),
            "The sequencer is killed: first report of a later order, ms": median(it for it, _ in impacts[SEQUENCER]),
            "A matcher is killed just before its checkpoint: caught up, s": catch_up_s,
            "The stopped venue is started: open, s": median([await _time_start(config) for _ in range(repeats)]),
            "Memory of all processes before the kills, MiB": memory_mib,
        }
        entered += KILL_ORDERS * len(impacts) * repeats
    rows = [[key, *(column[key] for column in columns.values())] for key in next(iter(columns.values()))]
    return [Table(f"Layout `{STANDARD}`, with {RATE:,} orders/s during the kills", ["Event", *columns], rows)]


async def _enter(client: LoadClient, orders: int, entered: int) -> int:
    """Send orders, wait for the responses without checking them, and return the count."""
    client.load(seeded_program(orders, len(client.sessions), seed=entered, prefix=f"{entered}."), WINDOW)
    await client.run_window(DEADLINE_S)
    return orders


async def _count_records_to_replay(venue: RunningVenue) -> int:
    """Return the largest number of records that a replica would replay if it restarted now."""
    replicas = [replica for replica in (await venue.status(MATCHER)).decoders if replica.kind != CLOCK]
    return max(replica.position - (replica.checkpoint.end if replica.checkpoint else 0) for replica in replicas)


async def _time_catch_up(venue: RunningVenue) -> float:
    """Kill the idle matcher and return the seconds until it has caught up, including the supervisor's delay."""
    killed = (await venue.processes())[MATCHER]
    os.kill(killed, signal.SIGKILL)
    start = time.monotonic()
    while time.monotonic() - start < DEADLINE_S:
        await asyncio.sleep(0.01)
        try:
            edges = {part.name: part.levels["sequenced"] for part in (await venue.status(SEQUENCER)).partitions}
            status = await venue.status(MATCHER)
        except OSError, ValueError:
            continue
        replicas = [replica for replica in status.decoders if replica.kind != CLOCK]
        if status.pid != killed and replicas and all(it.position >= edges[it.partition] for it in replicas):
            return time.monotonic() - start
    raise VenueError(f"{MATCHER} is still behind {DEADLINE_S:.0f} s after its kill:\n{venue.log_tail()}")


async def _kill_under_load(client: LoadClient, venue: RunningVenue, victim: str, prefix: str) -> tuple[float, float]:
    """Return the milliseconds until an order sent after the kill is reported, and the longest time without a report."""
    await venue.wait_until_open()
    pid = (await venue.processes())[victim]
    program = seeded_program(KILL_ORDERS, len(client.sessions), prefix=prefix)
    client.load(program, 0)
    with paused_collector():
        killed_at, _ = await asyncio.gather(_kill_later(pid), client.run_rate(program.turns, RATE, DEADLINE_S))
    reports = await asyncio.to_thread(check_run, client, program)
    resumed_at = min(answered for due, answered in reports.answers if due >= killed_at)
    arrivals = sorted([killed_at, *(arrived for arrived in reports.arrivals if arrived > killed_at)])
    return (resumed_at - killed_at) / 1e6, max(later - earlier for earlier, later in pairwise(arrivals)) / 1e6


async def _kill_later(pid: int) -> int:
    await asyncio.sleep(BEFORE_KILL_S)
    killed_at = time.perf_counter_ns()
    os.kill(pid, signal.SIGKILL)
    return killed_at


async def _time_start(config: Path) -> float:
    async with AsyncExitStack() as stack:
        start = time.monotonic()
        await asyncio.to_thread((await start_venue(stack, config)).wait_for_banner)
        return time.monotonic() - start
