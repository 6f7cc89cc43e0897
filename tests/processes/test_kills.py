"""Processes are killed under load. Every client must receive every report exactly once, and the audit must pass.

A venue receives 5,000 requests per second over eight sessions while a process is sent SIGKILL at random times. Each run
has four kills, because the supervisor gives up after five within a minute. Checkpoints are frequent, so most restarts
restore one.
"""

from pathlib import Path

import pytest

from tests.processes.kills import load_with_kills
from tests.soak import soak_after

PROCESSES = ("partitioner-a", "clock-a", "monitor", "matcher-a", "matcher-b", "partitioner-b", "clock-b", "sequencer")
PAIRS = (
    ("matcher-a", "matcher-b"),
    ("partitioner-a", "partitioner-b"),
    ("clock-a", "clock-b"),
    ("matcher-a", "sequencer"),
    ("partitioner-b", "sequencer"),
    ("matcher-b", "partitioner-a"),
)


@pytest.mark.parametrize("process", ["matcher-a", "sequencer"])
async def test_reports_arrive_once_despite_kills(process: str, scratch: Path) -> None:
    await load_with_kills((process,), seed=1, scratch=scratch)


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(1, range(2, 7)))
@pytest.mark.parametrize("process", soak_after(3, PROCESSES))
async def test_reports_arrive_once_despite_kills_of_each_process(process: str, seed: int, scratch: Path) -> None:
    await load_with_kills((process,), seed, scratch)


@pytest.mark.long
@pytest.mark.parametrize("processes", soak_after(4, PAIRS), ids="+".join)
async def test_reports_arrive_once_despite_simultaneous_kills(processes: tuple[str, ...], scratch: Path) -> None:
    await load_with_kills(processes, 1, scratch)
