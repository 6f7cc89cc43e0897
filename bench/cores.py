"""Part `cores`: the CPU time per order in the busiest process of each kind, which limits a host with many cores."""

from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from statistics import median

import uvloop

from bench.booking import BookingVenue, run_rounds, start_booking_venue
from bench.latency import tabulate
from bench.machine import ROOT
from bench.options import STANDARD, Options
from bench.venues import check_out, plan_members
from docs.generators.figures import Cell, Table

SESSIONS = 16
KINDS = ("matcher", "gateway", "sequencer", "transactor", "clearing", "services")
"""The first word of the processes' names."""


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table with a column for `standard`, and one for `parallel` with each number of symbol partitions."""
    return [uvloop.run(_measure(options, scratch))]


async def _measure(options: Options, scratch: Path) -> Table:
    members = plan_members(SESSIONS)
    plans = {STANDARD: (STANDARD, members, ROOT)}
    if options.baseline:  # it may not have the layout `parallel`
        plans[f"{STANDARD} at {options.baseline}"] = (
            STANDARD,
            members,
            check_out(options.baseline, scratch / "baseline"),
        )
    plans["parallel, 1 partition"] = "parallel", replace(members, symbol_partitions=1), ROOT
    plans["parallel, 4 partitions"] = "parallel", replace(members, symbol_partitions=4), ROOT
    async with AsyncExitStack() as stack:
        venues = [
            await start_booking_venue(stack, name, layout, size, is_real=True, tree=tree, scratch=scratch)
            for name, (layout, size, tree) in plans.items()
        ]
        await run_rounds(options, venues)
        columns = {venue.target.name: await _summarize(venue) for venue in venues}
    return tabulate(options, f"The real venue, {SESSIONS} sessions, medians of {options.rounds} rounds", columns)


async def _summarize(venue: BookingVenue) -> dict[str, Cell]:
    cpu_us = {name: median(it.usage.cpu_us[name] / it.orders for it in venue.rounds) for name in venue.target.pids}
    busiest = {name.partition("-")[0]: name for name in sorted(cpu_us, key=cpu_us.__getitem__)}
    gateway = await venue.target.venue.status(busiest["gateway"])
    return {
        **{f"Busiest {kind} process, CPU µs per order": cpu_us.get(busiest.get(kind)) for kind in KINDS},
        "All processes, CPU µs per order": sum(cpu_us.values()),
        "Sessions of the busiest gateway": str(sum(session.connected for session in gateway.sessions)),
        "Booked orders/s on this machine": median(it.booked_per_s for it in venue.rounds),
        "Orders/s with a core for each process (estimate)": 1e6 / max(cpu_us.values()),
    }
