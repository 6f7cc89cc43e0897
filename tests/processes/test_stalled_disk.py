"""When the disk of a venue on one host stalls, health names it, and the venue resumes once the disk does."""

from pathlib import Path

import pytest

from tests.kit.configs import DEMO, SINGLE
from tests.kit.disks import stallable_disk
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long


def test_health_names_the_disk(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with stallable_disk(data) as disk, running_venue(data, DEMO) as venue:
        venue.wait_until_healthy()
        with disk.stall():
            expected = f"health is failed\nsequencer reports DISK_STALLED: the disk of {data} has stalled"
            wait_until(lambda: ordinal("health", str(data)).stderr, lambda printed: printed.startswith(expected))
        venue.wait_until_healthy()


def test_commands_name_the_disk_if_the_monitor_hangs_with_the_sequencer(tmp_path: Path) -> None:
    data, reason = tmp_path / "data", "the disk of the log of venue has stalled\n"
    with stallable_disk(data) as disk, running_venue(data, SINGLE) as venue:
        venue.wait_until_healthy()
        with disk.stall():
            expected = f"health: failed, the monitor did not answer within 2 s; {reason}  venue reports DISK_STALLED"
            wait_until(lambda: venue.run("status").stdout, lambda printed: printed.startswith(expected))
            assert ordinal("health", str(data)).stderr.endswith(reason)
