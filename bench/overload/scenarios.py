"""The loads and the events of part `overload`. Each gets a new venue."""

import asyncio
import math
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path

import uvloop

from bench.machine import ROOT
from bench.options import Options
from bench.overload.engine import CANCELED, EXPIRED, FILL, format_terms
from bench.overload.trial import Figures, Trial
from bench.overload.venue import audit, choose_zone, create_venue
from bench.venues import check_out
from docs.generators.figures import Table
from ordinal.api.admin_messages import Apply, SetPhase
from ordinal.api.errors import ApiError

MEMBERS, SECONDS = 150, 30
WINDOWS, BURST, RESTING = (10, 100, 1_500), 1_500, 2_000
"""Orders of each member: unanswered in the loads, sent at once in the burst, and resting before an event."""
LOADS = (*(f"keep-{window}" for window in WINDOWS), "burst")
EVENTS = ("open", "day-end", "kill")
_PRICE, _LEVELS = 50_000, 100
_RUN = 100
"""In a load, a member changes sides after so many orders. Half start with each side, so few orders stay open."""
_CALM_WINDOW, _ATTEMPTS = 10, 3
_DAY_END_NOTICE_S = 3


@dataclass(frozen=True, slots=True)
class Scenario:
    """A column of the results."""

    title: str
    run: Callable[[Trial], Awaitable[Figures]]


def plan_scenario(name: str, options: Options, seconds: int = 0) -> Scenario:
    """Return one of LOADS or EVENTS, or `keep-N` for any N. The scale applies to orders and seconds, not to members."""
    kind, _, number = name.partition("keep-")
    if not kind and number.isdigit():
        window = options.resize(int(number))
        return Scenario(f"{window:,} unanswered", partial(_keep, window, seconds or options.resize(SECONDS)))
    burst, resting = options.resize(BURST), options.resize(RESTING)
    return {
        "burst": Scenario(f"{burst:,} at once", partial(_burst, burst)),
        "open": Scenario("Opening auction", partial(_open, resting)),
        "day-end": Scenario("Day end", partial(_end_day, resting)),
        "kill": Scenario("Venue kill switch", partial(_kill, resting)),
    }[name]


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table of the loads and one of the events. Raise an error only if a venue does not start."""
    trees = list_trees(options, scratch)
    titles = {
        LOADS: f"{MEMBERS} members each keep orders unanswered for {options.resize(SECONDS)} s, or send them at once",
        EVENTS: f"An event that ends {MEMBERS * options.resize(RESTING):,} resting orders of {MEMBERS} members",
    }
    return [
        compare(title, [plan_scenario(name, options) for name in names], trees, scratch)
        for names, title in titles.items()
    ]


def list_trees(options: Options, scratch: Path) -> dict[str, Path]:
    """Return the source trees to measure, by the suffix of their columns."""
    if not options.baseline:
        return {"": ROOT}
    return {"": ROOT, f" at {options.baseline}": check_out(options.baseline, scratch / "baseline")}


def compare(
    title: str, scenarios: Iterable[Scenario], trees: dict[str, Path], scratch: Path, audits: bool = True
) -> Table:
    """Run each scenario on each tree, and return a column for each."""
    columns: dict[str, Figures] = {}
    for scenario in scenarios:
        for suffix, tree in trees.items():
            name = scenario.title + suffix
            print(f"  {name}", flush=True)
            columns[name] = run_scenario(scenario, scratch / "".join(filter(str.isalnum, name)), tree, audits)
    labels = dict.fromkeys(label for figures in columns.values() for label in figures)
    return Table(title, ["Measure", *columns], [[it, *(each.get(it) for each in columns.values())] for it in labels])


def run_scenario(scenario: Scenario, directory: Path, tree: Path = ROOT, audits: bool = True) -> Figures:
    """Run a scenario on a new venue, stop that, and audit its log."""
    members, zone = [f"P{number + 1:03}" for number in range(MEMBERS)], choose_zone()
    venue = create_venue(directory, tree, members, zone)

    async def run() -> Figures:
        await venue.wait_until_open()
        async with AsyncExitStack() as stack:
            trial = Trial(venue, members, zone)
            await trial.prepare(stack)
            return await scenario.run(trial) | trial.describe_venue()

    try:
        figures = uvloop.run(run())
    finally:
        with suppress(subprocess.TimeoutExpired):  # it has then been killed
            venue.stop()
    return figures | {"Audit": audit(venue, tree) if audits else None}


def _list_trading_terms(member: int) -> list[bytes]:
    sides = (2, 1) if member % 2 else (1, 2)
    return [format_terms(side, _PRICE) for side in sides for _ in range(_RUN)]


def _list_resting_terms(member: int, is_crossed: bool = False) -> list[bytes]:
    is_buyer = member % 2 == 0
    direction = 1 if is_buyer == is_crossed else -1
    return [format_terms(1 if is_buyer else 2, _PRICE + direction * (1 + level)) for level in range(_LEVELS)]


async def _keep(window: int, seconds: int, trial: Trial) -> Figures:
    return await _load(trial, _list_trading_terms, sys.maxsize, window, seconds)


async def _burst(count: int, trial: Trial) -> Figures:
    return await _load(trial, _list_resting_terms, count, count, seconds=0)


async def _load(
    trial: Trial, terms: Callable[[int], Sequence[bytes]], count: int, window: int, seconds: int
) -> Figures:
    async with trial.measuring():
        for number, member in enumerate(trial.members):
            member.start_orders(terms(number), count, window)
            await asyncio.sleep(0)
        probes = {
            "Logon": trial.probe_logons(),
            "Kill switch": trial.probe_kill_switches(),
            "First order": trial.probe_first_orders(),
            "Withdrawal": trial.probe_withdrawals(),
        }
        if seconds:
            await asyncio.sleep(trial.began + seconds - time.monotonic())
            for member in trial.members:
                member.stop_orders()
        await trial.wait_for_answers()
        await asyncio.gather(*(probe.stop() for probe in probes.values()))
    figures = trial.describe_answers(seconds) | trial.cancels.describe("Bystander's cancel")
    for name, probe in probes.items():
        figures |= probe.describe(name)
    return figures


async def _open(count: int, trial: Trial) -> Figures:
    await trial.admin.set_phase(SetPhase(phase="opening_auction"))
    await _rest_orders(trial, count, is_crossed=True)
    return await _time_event(trial, FILL, partial(trial.admin.set_phase, SetPhase(phase="continuous")))


async def _end_day(count: int, trial: Trial) -> Figures:
    await _rest_orders(trial, count)
    due = math.ceil(time.time()) + _DAY_END_NOTICE_S
    calendar = {"day_end": f"{datetime.fromtimestamp(due, trial.zone):%H:%M:%S}", "time_zone": str(trial.zone)}
    try:
        await trial.admin.apply(Apply(calendar=calendar))
    except ApiError as error:
        print(f"day_end may not be set: {error}", flush=True)
    await asyncio.sleep(due - time.time())
    return await _time_event(trial, EXPIRED)


async def _kill(count: int, trial: Trial) -> Figures:
    await _rest_orders(trial, count)
    return await _time_event(trial, CANCELED, partial(trial.admin.set_kill_switch, "venue", why="benchmark"))


async def _rest_orders(trial: Trial, count: int, is_crossed: bool = False) -> None:
    """Enter the orders calmly, and again those that are rejected. Then wait until the venue has worked them off."""
    async with trial.measuring():
        for _ in range(_ATTEMPTS):
            for number, member in enumerate(trial.members):
                missing = count - member.reports[b"0"] - member.unanswered
                member.start_orders(_list_resting_terms(number, is_crossed), missing, _CALM_WINDOW)
            await trial.wait_for_answers()


async def _time_event(
    trial: Trial, exec_type: bytes, command: Callable[[], Awaitable[object]] | None = None
) -> Figures:
    """Give the command, and wait until each resting order has a report of this type."""
    resting = {member: member.reports[b"0"] for member in trial.members}
    expected = resting | {trial.drop_copy: sum(resting.values())}
    confirmed: Figures = {"Command confirmed after, s": None}
    async with trial.measuring():
        if command:
            try:
                await command()
                confirmed = dict.fromkeys(confirmed, time.monotonic() - trial.began)
            except ApiError as error:
                confirmed = dict.fromkeys(confirmed, f"failed: {error.code}")
        await trial.wait_for(lambda: all(it.failure or it.reports[exec_type] >= due for it, due in expected.items()))
    return {
        "Resting orders": f"{sum(resting.values()):,}",
        "Reported on order entry": f"{trial.count_reports()[exec_type]:,}",
        "Reported on the drop copy": f"{trial.drop_copy.reports[exec_type]:,}",
        "Pause for a bystander, s": trial.cancels.find_longest(),
        **confirmed,
    }
