"""Processes are killed under load. Every client must receive every report exactly once, and the audit must pass.

A venue receives thousands of requests over eight sessions while a process is sent SIGKILL at random times. Each run
has four kills, because the supervisor pauses after five within a minute. Checkpoints are frequent, so most restarts
restore one. Kills of a process that runs the gateway disconnect the clients, and are in test_broken_bursts.py.
"""

from itertools import product
from pathlib import Path

import pytest

from tests.kit.configs import SEPARATE, set_layout
from tests.kit.load.config import config_with
from tests.processes.kills import load_with_kills
from tests.soak import scale_for_ci, soak_except

pytestmark = pytest.mark.long

MATCHER_A, MATCHER_B = "matcher:sym-1:a", "matcher:sym-1:b"
PARTITIONER_A, PARTITIONER_B = "partitioner:sym-1:a", "partitioner:sym-1:b"
CLOCK_A, CLOCK_B = "clock:sym-1:a", "clock:sym-1:b"
MARKET_DATA_A, MARKET_DATA_B = "marketdata:sym-1:a", "marketdata:sym-1:b"
ROLES = {
    SEPARATE: (MATCHER_A, MATCHER_B, PARTITIONER_A, PARTITIONER_B, CLOCK_A, CLOCK_B, "monitor", "sequencer"),
    "standard": (MATCHER_A, MATCHER_B, MARKET_DATA_A, MARKET_DATA_B, "monitor", "sequencer"),
    "low-latency": (MATCHER_B, MARKET_DATA_A, MARKET_DATA_B, "monitor"),
    "parallel": (MATCHER_A, "matcher:sym-2:b", MARKET_DATA_A, "monitor", "sequencer"),
}
"""By layout, a role of each process except that of the gateway."""
PAIRS = (
    ("parallel", MATCHER_A, MATCHER_B),
    ("parallel", "matcher:sym-2:a", "sequencer"),
    ("standard", MATCHER_A, MATCHER_B),
    ("standard", MATCHER_A, "sequencer"),
    ("low-latency", MATCHER_B, MARKET_DATA_A),
    (SEPARATE, PARTITIONER_A, PARTITIONER_B),
    (SEPARATE, MATCHER_A, MATCHER_B),
    (SEPARATE, CLOCK_A, CLOCK_B),
    (SEPARATE, MATCHER_A, "sequencer"),
    (SEPARATE, PARTITIONER_B, "sequencer"),
    (SEPARATE, MATCHER_B, PARTITIONER_A),
)


def write_config(scratch: Path, layout: str) -> Path:
    return set_layout(config_with(scratch, checkpoint_records=scale_for_ci(3_000)), layout)


@pytest.mark.parametrize("role", [MATCHER_A, "sequencer"])
async def test_reports_arrive_once_despite_kills(role: str, scratch: Path) -> None:
    await load_with_kills((role,), 1, write_config(scratch, "standard"))


@pytest.mark.parametrize(
    ("layout", "role", "seed"),
    soak_except(
        [(SEPARATE, PARTITIONER_A, 2)],
        (case for layout, roles in ROLES.items() for case in product([layout], roles, range(2, 7))),
    ),
)
async def test_reports_arrive_once_despite_kills_of_each_process(
    layout: str, role: str, seed: int, scratch: Path
) -> None:
    await load_with_kills((role,), seed, write_config(scratch, layout))


@pytest.mark.parametrize(("layout", "first", "second"), soak_except(PAIRS[:1], PAIRS))
async def test_reports_arrive_once_despite_simultaneous_kills(
    layout: str, first: str, second: str, scratch: Path
) -> None:
    await load_with_kills((first, second), 1, write_config(scratch, layout))
