"""Parts `latency` and `sessions`: latency, throughput and cost of each layout, against QuickFIX and another commit."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import uvloop

from bench.options import QUICKFIX, STANDARD, SYNCED_QUICKFIX, TARGETS, Options
from bench.rounds import (
    LONE,
    SATURATED,
    WORST_ROUND,
    Load,
    Rounds,
    Statistic,
    alternate,
    measure_idle,
    summarize_rounds,
)
from bench.targets import Target, start_ordinal, start_quickfix, start_synced_quickfix
from bench.venues import check_out, plan_members
from docs.generators.figures import Cell, Point, Table

SESSIONS, RATES, SUMMARY_RATE = 8, (200, 1_000, 2_000, 5_000, 7_500, 10_000, 15_000), 2_000
"""The rates must lie on both sides of 40 % of the saturated rate, where latency climbs (docs/performance.md)."""
MANY_SESSIONS, MANY_SESSIONS_RATES = 100, (2_000, 5_000)

_Column = dict[str, Cell]
"""One target's figures, by the name of the measure."""


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the main figures, the other rates with the plot, the worst round, and the costs."""
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    rates = options.rates or RATES
    async with AsyncExitStack() as stack:
        targets = await _start_targets(stack, options, SESSIONS, scratch)
        results = await alternate(options, targets, (LONE, *rates, SATURATED))
        idle = await measure_idle(options, targets)
    summary, others, costs = {}, {}, {}
    for target in targets:
        name, loads = target.name, results[target.name]
        summary[name] = _list_latencies(loads, (LONE, SUMMARY_RATE)) | {
            "Saturated, orders/s": median(loads[SATURATED].throughputs),
            "Memory after the run, MiB": idle[name].resident_mib,
            "Idle CPU, % of a core": idle[name].cpu_percent,
        }
        others[name] = _list_latencies(loads, [rate for rate in rates if rate != SUMMARY_RATE]) | {
            "Saturated, range of the rounds": loads[SATURATED].describe_throughput()
        }
        costs[name] = {
            "CPU per order, one at a time, µs": loads[LONE].cpu_us_per_order,
            "CPU per order, saturated, µs": loads[SATURATED].cpu_us_per_order,
            "Log bytes per order, one at a time": loads[LONE].usage.log_bytes / loads[LONE].requests or None,
            "Log bytes per order, saturated": loads[SATURATED].usage.log_bytes / loads[SATURATED].requests or None,
            "Idle log growth, MB per day": idle[name].log_mb_per_day,
            "`ordinal audit`, orders/s": target.requests / target.time_audit() if target.venue else None,
        }
    worst = {name: _list_latencies(loads, (LONE, *rates), max) for name, loads in results.items()}
    points = [_locate_point(name, rate, loads[rate]) for name, loads in results.items() for rate in rates]
    return [
        tabulate(options, f"{SESSIONS} sessions with drop copies, {options.rounds} rounds", summary),
        tabulate(options, "At other rates", others, points),
        tabulate(options, WORST_ROUND, worst),
        tabulate(options, "Costs", costs),
    ]


def measure_many_sessions(options: Options, scratch: Path) -> list[Table]:
    """Return latency and throughput with MANY_SESSIONS."""
    return uvloop.run(_measure_many_sessions(options, scratch))


async def _measure_many_sessions(options: Options, scratch: Path) -> list[Table]:
    paced = (LONE, *(options.rates or MANY_SESSIONS_RATES))
    async with AsyncExitStack() as stack:
        targets = await _start_targets(stack, options, MANY_SESSIONS, scratch)
        results = await alternate(options, targets, (*paced, SATURATED))
    columns = {
        name: _list_latencies(loads, paced) | {"Saturated, orders/s": median(loads[SATURATED].throughputs)}
        for name, loads in results.items()
    }
    worst = {name: _list_latencies(loads, paced, max) for name, loads in results.items()}
    return [
        tabulate(options, f"{MANY_SESSIONS} sessions with drop copies, {options.rounds} rounds", columns),
        tabulate(options, WORST_ROUND, worst),
    ]


async def _start_targets(stack: AsyncExitStack, options: Options, sessions: int, scratch: Path) -> list[Target]:
    """Start the chosen targets. With a baseline, each venue also runs at that commit, by default only `standard`."""
    baseline = check_out(options.baseline, scratch / "baseline") if options.baseline else None
    members, targets = plan_members(sessions), []
    for kind in options.targets or ((STANDARD, QUICKFIX) if baseline else TARGETS):
        if kind == QUICKFIX:
            targets.append(await start_quickfix(stack, members, scratch))
        elif kind == SYNCED_QUICKFIX:
            if synced := await start_synced_quickfix(stack, members, scratch / kind):
                targets.append(synced)
        else:
            targets.append(await start_ordinal(stack, kind, kind, members, scratch))
            if baseline:
                name = f"{kind} at {options.baseline}"
                targets.append(await start_ordinal(stack, name, kind, members, scratch, baseline))
    return targets


def _list_latencies(results: Mapping[Load, Rounds], loads: Iterable[Load], statistic: Statistic = median) -> _Column:
    labels = {load: "One order at a time" if load == LONE else f"{load:,} orders/s" for load in loads}
    return {
        f"{label}, p{100 * share:g}, ms": results[load].describe_latency(share, statistic)
        for load, label in labels.items()
        if load in results
        for share in (0.5, 0.99)
    }


def _locate_point(name: str, rate: int, rounds: Rounds) -> Point:
    p50, p99 = (summarize_rounds(rounds.delays, share) for share in (0.5, 0.99))
    return Point(name, rate, p50, p99, rounds.overloaded)


def tabulate(options: Options, title: str, columns: dict[str, _Column], points: Sequence[Point] = ()) -> Table:
    """Return a table with a column for each target, and one for each venue's ratio to the baseline."""
    ratios = {
        f"{name} / {options.baseline}": {key: _divide(value, earlier[key]) for key, value in column.items()}
        for name, column in columns.items()
        if (earlier := columns.get(f"{name} at {options.baseline}"))
    }
    columns = columns | ratios
    rows = [[key, *(column[key] for column in columns.values())] for key in next(iter(columns.values()))]
    return Table(title, ["Measure", *columns], rows, list(points))


def _divide(new: Cell, old: Cell) -> Cell:
    return new / old if isinstance(new, float) and isinstance(old, float) and old else None
