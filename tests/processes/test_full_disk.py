"""When the disk fills during a burst, the venue stops, reports the failure and resumes once space is freed."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.disks import small_file_system
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, config_with
from tests.kit.load.order_program import seeded_program
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.processes.kills import check_reports

MIB = 1024 * 1024
DISK_MIB, LEFT_MIB = 64, 2
RATE, SECONDS = 4_000, 5


@pytest.fixture
def small_disk(scratch: Path) -> Iterator[Path]:
    """Mount a small tmpfs."""
    with small_file_system(scratch / "disk", DISK_MIB) as mount_point:
        yield mount_point


async def until_the_log_has_failed(venue: RunningVenue) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while (await venue.status("sequencer")).log.failed is None:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.05)


@pytest.mark.long
async def test_venue_recovers_from_full_disk_without_loss(small_disk: Path, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=3_000, log_free_bytes=8 * MIB)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    ballast = small_disk / "ballast"
    with RunningVenue(small_disk / "data", config, log=scratch / "log") as venue:
        await venue.wait_until_open()
        before = await venue.processes()
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        ballast.write_bytes(bytes((DISK_MIB - LEFT_MIB) * MIB))
        client.load(program, window=0)
        sending = asyncio.create_task(client.run_rate(program.turns, RATE, DEADLINE_S))
        await until_the_log_has_failed(venue)
        await asyncio.to_thread(
            wait_for,
            lambda: [(it["check"], it["code"]) for it in venue.health()["causes"]],
            [("sequencer", "DISK_FULL")],
        )
        ballast.unlink()
        await sending
        check_reports(client, program)
        after = await venue.processes()
        await client.close()
    assert_audit_passes(config, small_disk / "data")
    assert {name for name, pid in after.items() if pid != before[name]} == {"sequencer"}
