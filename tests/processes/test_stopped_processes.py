"""Suspending a process for a few seconds (SIGSTOP) causes no restart and no lost or duplicated report."""

import asyncio
import os
import signal
from pathlib import Path

import pytest

from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, config_with
from tests.kit.load.order_program import seeded_program
from tests.kit.venue_process import VenueProcess, running_venue
from tests.processes.audits import assert_audit_passes
from tests.processes.kills import DEADLINE_S, check_reports

RATE, SECONDS = 3_000, 6
HANGS_AFTER_S, HANGS_S = 1.0, 3.0


async def hang(venue: VenueProcess, process: str) -> None:
    await asyncio.sleep(HANGS_AFTER_S)
    pid = (await venue.processes())[process]
    os.kill(pid, signal.SIGSTOP)
    await asyncio.sleep(HANGS_S)
    os.kill(pid, signal.SIGCONT)


@pytest.mark.long
@pytest.mark.parametrize("process", ["matcher-a", "partitioner-b", "clock-a", "sequencer", "gateway-1"])
async def test_brief_hang_causes_no_loss_or_restart(process: str, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=3_000)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    with running_venue(scratch, config) as venue:
        await venue.wait_until_open()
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
