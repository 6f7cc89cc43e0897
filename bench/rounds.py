"""Loads the targets in alternating rounds, which are short because a machine's speed can drift within seconds."""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

from bench.machine import read_resident_mib
from bench.options import Options
from bench.targets import Target, Usage
from docs.generators.figures import Cell, format_cell
from tests.kit.load.config import WARM_UP_ORDERS
from tests.kit.load.fix_text import HEARTBEAT_SECONDS
from tests.kit.load.order_program import OrderProgram, alternating_program, seeded_program
from tests.kit.load.report_check import RunReports, percentile

LONE, SATURATED = "one at a time", "saturated"
ROUND_S, LOW_RATE_ROUND_S, LOW_RATE = 1.0, 1.25, 2_000
"""One of the longer rounds has two samples above p99 at 200 orders/s."""
LONE_ORDERS, SATURATED_ORDERS, SATURATED_IN_FLIGHT = 250, 20_000, 4_000
OVERLOAD_GROWTH, OVERLOAD_NS = 0.1, 250_000_000
"""A round is overloaded if its latency grows faster than this, in seconds per second, or ends above this."""
_LEAST_ORDERS = 20
SYNCED_ORDERS = 2_500
"""The largest round for a target that syncs each report by itself, and so would need minutes for a full one."""

Load = int | str
"""An open loop at this many orders per second, or one of the closed loops LONE and SATURATED."""
Statistic = Callable[[Iterable[float]], float]
"""Reduces the figures of all rounds to one: `median`, or `max` for the worst round."""
WORST_ROUND = "The worst round"
"""The title of the table that shows the pauses which a median hides."""


@dataclass(slots=True)
class Rounds:
    """The rounds of one target under one load. `delays` has the nanoseconds of each round."""

    delays: list[list[int]] = field(default_factory=list)
    throughputs: list[float] = field(default_factory=list)
    requests: int = 0
    overloaded_rounds: int = 0
    usage: Usage = field(default_factory=Usage)

    def add(self, reports: RunReports, usage: Usage, open_loop: bool) -> None:
        """Add a round."""
        self.delays.append(reports.answer_delays)
        self.throughputs.append(reports.orders_per_second)
        self.requests += reports.requests
        self.overloaded_rounds += open_loop and is_overloaded(reports.answers)
        self.usage.cpu_us.update(usage.cpu_us)
        self.usage.log_bytes += usage.log_bytes

    @property
    def overloaded(self) -> bool:
        """Whether most rounds were overloaded."""
        return 2 * self.overloaded_rounds > len(self.throughputs)

    @property
    def cpu_us_per_order(self) -> float:
        """The CPU time of all the target's processes."""
        return self.usage.cpu_us.total() / self.requests

    def describe_latency(self, share: float, statistic: Statistic = median) -> Cell:
        """Return a percentile in milliseconds, with a mark if the target was overloaded."""
        ms = summarize_rounds(self.delays, share, statistic)
        return f"{format_cell(ms)} (overloaded)" if self.overloaded else ms

    def describe_throughput(self) -> str:
        """Return the range of the rounds' orders per second."""
        return f"{format_cell(min(self.throughputs))} to {format_cell(max(self.throughputs))}"


@dataclass(frozen=True, slots=True)
class IdleCost:
    """What a target uses while its sessions send only heartbeats."""

    cpu_percent: float
    log_mb_per_day: float | None
    resident_mib: float


def percentile_ms(nanoseconds: list[int], share: float) -> float:
    """Return the time that `share` of the samples do not exceed."""
    return percentile(nanoseconds, share) / 1e6


def summarize_rounds(rounds_ns: Iterable[list[int]], share: float, statistic: Statistic = median) -> float:
    """Take a percentile of each round by itself, and return a statistic of these in milliseconds."""
    return statistic(percentile_ms(samples, share) for samples in rounds_ns if samples)


def split_into_rounds(samples: list[int], rounds: int) -> list[list[int]]:
    """Divide the samples of one long run into consecutive rounds of nearly equal size."""
    bounds = (len(samples) * number // rounds for number in range(rounds + 1))
    return [samples[start:end] for start, end in pairwise(bounds)]


def is_overloaded(answers: list[tuple[int, int]]) -> bool:
    """Return whether the target fell behind, given each request's intended send time and response time.

    Growth is measured from the second quarter to the last, because batches still grow during the first. It misses a
    target that answers its whole backlog in a few large batches, hence the absolute limit.
    """
    ordered = sorted(answers)
    quarter = len(ordered) // 4
    early, late = ordered[quarter : 2 * quarter], ordered[-quarter:]
    early_ns, late_ns = (median(end - due for due, end in part) for part in (early, late))
    return late_ns > OVERLOAD_NS or late_ns - early_ns > OVERLOAD_GROWTH * (late[0][0] - early[0][0])


async def warm_up(options: Options, target: Target) -> None:
    """Send orders that are not measured."""
    sessions = len(target.client.sessions)
    program = seeded_program(_limit_orders(target, options.resize(WARM_UP_ORDERS)), sessions, prefix="w")
    await target.run(program, window=SATURATED_IN_FLIGHT // sessions)


async def alternate(
    options: Options, targets: list[Target], loads: Sequence[Load], low_rate_round_s: float = LOW_RATE_ROUND_S
) -> dict[str, dict[Load, Rounds]]:
    """Warm up the targets, and return their rounds by name and load."""
    results = {target.name: {load: Rounds() for load in loads} for target in targets}
    for target in targets:
        await warm_up(options, target)
    for number in range(options.rounds):
        print(f"round {number + 1} of {options.rounds}", flush=True)
        for index, load in enumerate(loads):
            seed, first = number * len(loads) + index, (number + index) % len(targets)
            for target in targets[first:] + targets[:first]:
                program, rate, window = _build_round(options, load, target, seed, low_rate_round_s)
                results[target.name][load].add(*await target.run(program, rate, window), open_loop=rate > 0)
    return results


def _build_round(
    options: Options, load: Load, target: Target, seed: int, low_rate_round_s: float
) -> tuple[OrderProgram, int, int]:
    """Return a round's program, and its rate or window."""
    sessions = len(target.client.sessions)
    if load == LONE:
        return alternating_program(options.resize(LONE_ORDERS), 0, sessions, f"{seed}-"), 0, 1
    if load == SATURATED:
        program = seeded_program(_limit_orders(target, options.resize(SATURATED_ORDERS)), sessions, seed, f"{seed}-")
        return program, 0, SATURATED_IN_FLIGHT // sessions
    orders = options.resize(int(load * (low_rate_round_s if load <= LOW_RATE else ROUND_S)), _LEAST_ORDERS)
    return seeded_program(_limit_orders(target, orders), sessions, seed, f"{seed}-"), load, 0


def _limit_orders(target: Target, orders: int) -> int:
    return min(orders, SYNCED_ORDERS) if target.syncs_each_report else orders


async def measure_idle(options: Options, targets: list[Target]) -> dict[str, IdleCost]:
    """Return the idle cost of each target. It lasts a heartbeat interval, because heartbeats come in bursts."""
    before, start = [await target.read_usage() for target in targets], time.monotonic()
    await asyncio.sleep(options.resize(HEARTBEAT_SECONDS))
    usages = [await target.read_usage(since) for target, since in zip(targets, before, strict=True)]
    seconds = time.monotonic() - start
    return {
        target.name: IdleCost(
            usage.cpu_us.total() / seconds / 1e4,
            usage.log_bytes / seconds * 86_400 / 1e6 if target.venue else None,
            read_resident_mib(target.pids.values()),
        )
        for target, usage in zip(targets, usages, strict=True)
    }
