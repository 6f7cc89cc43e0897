"""Suspending a process for a few seconds (SIGSTOP) causes no restart and no lost or duplicated report."""

import asyncio
from pathlib import Path

import pytest

from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, config_with
from tests.kit.load.order_program import seeded_program
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.kills import check_reports
from tests.soak import scale_for_ci, soak_after

RATE, SECONDS = scale_for_ci(3_000), 6
HANGS_AFTER_S, HANGS_S = 1.0, 3.0


async def hang(venue: RunningVenue, process: str) -> None:
    await asyncio.sleep(HANGS_AFTER_S)
    with venue.paused(process):
        await asyncio.sleep(HANGS_S)


@pytest.mark.long
@pytest.mark.parametrize("process", soak_after(1, ["sequencer", "matcher-a", "gateway-1", "partitioner-b", "clock-a"]))
async def test_brief_hang_causes_no_loss_or_restart(process: str, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=scale_for_ci(3_000))
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    with running_venue(scratch / "data", config) as venue:
        before = await venue.processes()
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        client.load(program, window=0)
        hanging = asyncio.create_task(hang(venue, process))
        await client.run_rate(program.turns, RATE, DEADLINE_S)
        await hanging
        check_reports(client, program)
        await client.close()
        assert await venue.processes() == before
        venue.stop()
        assert_audit_passes(config, venue.data)
