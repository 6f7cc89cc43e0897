"""Part `copies`: the CPU cost of one drop copy per participant, including the reading client.

Three venues, one without drop copies, run the same load in many short rounds. The speed of a shared machine can vary by
half within seconds. Matcher and partitioner CPU does not depend on drop copies, so it is used to normalise each run to
the machine speed of the median run.
"""

from collections.abc import Mapping
from pathlib import Path
from statistics import median
from typing import Any

import uvloop
from rich.table import Table

from bench.network_config import VenueLayout
from bench.side_by_side import compared_venues
from bench.tables import as_range, cpu_table, spread, table
from bench.venue_config import WINDOW

WITHOUT = VenueLayout(gateways=1, sessions_each=1)
SHARED = VenueLayout(gateways=1, sessions_each=1, drop_copy_count=WITHOUT.participants, drop_copy_gateways=0)
DEDICATED = VenueLayout(gateways=1, sessions_each=1, drop_copy_count=WITHOUT.participants)
ROUNDS, ROUND_ORDERS = 25, 15_000
_SESSION_PROCESSES = ("gateway", "copies", "sequencer", "load client")
_REFERENCE_PROCESSES = ("matcher", "partitioner")


def measure(scratch: Path) -> dict[str, Any]:
    """Measure the session-related CPU per order, and the amount that drop copies add."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch))


async def _measure(scratch: Path) -> dict[str, Any]:
    async with compared_venues(scratch, (WITHOUT, SHARED, DEDICATED)) as venues:
        rounds = [[await venue.run(ROUND_ORDERS, WINDOW, seed) for venue in venues] for seed in range(1 + ROUNDS)]
    cpu = [[run.cpu_per_order() for run in per_round] for per_round in rounds[1:]]  # the first warms up
    reference = [[_used(per_run, _REFERENCE_PROCESSES) for per_run in per_round] for per_round in cpu]
    usual = median(used for per_round in reference for used in per_round)
    without, shared, dedicated = zip(
        *([_normalise(per_run, usual) for per_run in per_round] for per_round in cpu), strict=True
    )
    return {
        "reference_us": [round(median(per_venue), 1) for per_venue in zip(*reference, strict=True)],
        "without": _medians(without),
        "shared": _medians(shared),
        "dedicated": _medians(dedicated),
        "shared_us_per_order": spread(_added(without, shared)),
        "dedicated_us_per_order": spread(_added(without, dedicated)),
    }


def _used(cpu: Mapping[str, float], processes: tuple[str, ...]) -> float:
    return sum(used for name, used in cpu.items() if name.startswith(processes))


def _normalise(cpu: Mapping[str, float], usual: float) -> dict[str, float]:
    """Scale CPU figures so that the reference processes use their `usual` amount."""
    times = usual / _used(cpu, _REFERENCE_PROCESSES)
    return {name: used * times for name, used in cpu.items()}


def _added(without: tuple[dict[str, float], ...], copied: tuple[dict[str, float], ...]) -> list[float]:
    pairs = zip(without, copied, strict=True)
    return [_used(more, _SESSION_PROCESSES) - _used(less, _SESSION_PROCESSES) for less, more in pairs]


def _medians(rounds: tuple[dict[str, float], ...]) -> dict[str, float]:
    return {name: round(median(cpu[name] for cpu in rounds), 1) for name in rounds[0]}


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the cost of drop copies on shared and dedicated gateways, and CPU by process."""
    rows = [
        ["on the order-entry gateway, CPU µs per order", as_range(result["shared_us_per_order"])],
        ["on dedicated gateways, CPU µs per order", as_range(result["dedicated_us_per_order"])],
        [
            "matchers and partitioners, unscaled: no drop copies, shared, dedicated",
            ", ".join(map(str, result["reference_us"])),
        ],
    ]
    return [
        table("Drop copies, median and range", ["metric", "value"], rows),
        cpu_table("Without drop copies, by process", result["without"]),
        cpu_table("Drop copies on the order-entry gateway", result["shared"]),
        cpu_table("Drop copies on dedicated gateways", result["dedicated"]),
    ]
