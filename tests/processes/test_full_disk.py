"""When the disk fills during a burst, the venue stops, reports the failure and resumes once space is freed."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, config_with
from tests.kit.load.order_program import seeded_program
from tests.kit.venue_process import VenueProcess, venue_on
from tests.processes.audits import assert_audit_passes
from tests.processes.kills import DEADLINE_S, check_reports

MIB = 1024 * 1024
DISK_MIB, LEFT_MIB = 64, 2
RATE, SECONDS = 4_000, 5


@pytest.fixture
def small_disk(scratch: Path) -> Iterator[Path]:
    """Mount a small tmpfs."""
    mount_point = scratch / "disk"
    mount_point.mkdir()
    mounting = ["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", str(mount_point)]
    mounted = subprocess.run(mounting, capture_output=True, text=True, check=False)
    if mounted.returncode:
        pytest.skip(f"no file system can be mounted here: {mounted.stderr.strip()}")
    yield mount_point
    subprocess.run(["umount", "--lazy", str(mount_point)], check=True)


async def until_the_log_has_failed(venue: VenueProcess) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while (await venue.status("sequencer")).log.failed is None:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.05)


@pytest.mark.long
async def test_venue_recovers_from_full_disk_without_loss(small_disk: Path, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=3_000, log_free_bytes=8 * MIB)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), 1)
    ballast = small_disk / "ballast"
    with venue_on(small_disk / "data", scratch / "log", config) as venue:
        await venue.wait_until_open()
        before = await venue.processes()
        client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
        ballast.write_bytes(bytes((DISK_MIB - LEFT_MIB) * MIB))
        client.load(program, window=0)
        sending = asyncio.create_task(client.run_rate(program.turns, RATE, DEADLINE_S))
        await until_the_log_has_failed(venue)
        ballast.unlink()
        await sending
        check_reports(client, program)
        after = await venue.processes()
        await client.close()
    assert_audit_passes(config, small_disk / "data")
    assert {name for name, pid in after.items() if pid != before[name]} == {"sequencer"}
