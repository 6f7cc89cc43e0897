"""A cluster from which retention has removed history restarts with its books and sessions, and keeps trading."""

import asyncio
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster
from tests.kit.fix_client import FixClient, values
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue

SETTINGS = '[durability]\nhistory = "remove"\n[limits]\nhistory_s = 1\ncheckpoint_s = 1\n'


def list_purged(venue: RunningVenue) -> set[str]:
    return {event["partition"] for event in venue.poll_events("history removed")}


async def trade_until_purged(venue: RunningVenue) -> FixClient:
    """Leave a bid of 100 BETA at 9.90, and then enter and cancel orders until retention has removed its records."""
    acme = await venue.logged_on("ACME-1")
    await acme.order("resting", "buy 100 BETA 9.90")
    await acme.until("|150=0|")
    async with asyncio.timeout(300):
        while not list_purged(venue) >= {"sym-1", "user-1", "session"}:
            for _ in range(20):  # sym-2 stays idle
                await acme.order(name := f"o{acme.number}", "buy 1 BETA 9.80")
                await acme.until("|150=0|")
                await acme.cancel(f"c{name}", name, symbol="BETA")
                await acme.until("|150=4|")
    await acme.log_off()
    return acme


async def hit_the_bid(venue: RunningVenue, before: FixClient) -> list[str]:
    acme, bolt = await venue.logged_on_again(before), await venue.logged_on("BOLT-1")
    await bolt.order("sell", "sell 40 BETA 9.90")
    fills = await acme.until("|150=F|")
    await bolt.until("|150=F|")
    for member in (acme, bolt):
        await member.log_off()
    return fills[-1:]


@pytest.mark.long
@pytest.mark.soak
def test_purged_cluster_restarts_and_trades(tmp_path: Path) -> None:
    config, data = write_cluster(tmp_path, append=SETTINGS), tmp_path / "data"
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        acme = asyncio.run(trade_until_purged(venue))
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        fill = asyncio.run(hit_the_bid(venue, acme))
        assert [values(fill, tag) for tag in (11, 32, 151)] == [["resting"], ["40"], ["60"]]
        audit = ("audit", str(config), "--data", str(data), "--port-base", str(venue.port_base))
        recent, whole = ordinal(*audit, "--from-checkpoint"), ordinal(*audit)
        assert recent.returncode == 0, recent.stderr
        assert (whole.returncode, "retention has removed the records before" in whole.stderr) == (1, True), whole.stderr
