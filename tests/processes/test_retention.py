"""Retention keeps up in a venue in which nobody trades, whatever decoders it runs."""

import asyncio
from pathlib import Path

import pytest

from exchange.matching.cl_ord_ids import PAGE
from tests.kit.configs import write_demo
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for

SETTINGS = """
[partition.user-3]
home = "sequencer"

[projection.unused]
partition = "user-3"
records = "order_accepted"

[projection.gama]
partition = "sym-2"
instrument = "GAMA"

[process.projector-a]
runs = ["projection:unused:a", "projection:gama:a"]

[process.projector-b]
runs = ["projection:unused:b", "projection:gama:b"]

[limits]
segment_blocks = 100
checkpoint_s = 1
history_s = 1
"""


async def fill_a_snapshot_page(venue: RunningVenue) -> None:
    """Give the matcher of sym-1 an immutable snapshot part, from a session that never logs on again."""
    acme = await venue.logged_on("ACME-1")
    for number in range(PAGE + 1):
        await acme.order(f"o{number}", "buy 1 BETA 9.80")
    await acme.until(f"|11=o{PAGE}|")
    await acme.log_off()


@pytest.mark.long
def test_idle_partitions_do_not_stop_archiving(tmp_path: Path) -> None:
    archive = ("[durability]\n", '[durability]\nhistory = "archive"\n')
    config, data = write_demo(tmp_path, archive, append=SETTINGS, clearing=True, market_data=True), tmp_path / "data"
    with running_venue(data, config) as venue:
        asyncio.run(fill_a_snapshot_page(venue))
        newest = max((data / "log").glob("segment-*.log"))
        after_next = newest.with_name(f"segment-{int(newest.stem.removeprefix('segment-')) + 5:08}.archive")
        wait_for(after_next.exists, True)
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stderr
