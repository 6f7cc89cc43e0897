"""A venue whose members have more streams than one record can list."""

import asyncio
import subprocess
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster, write_demo
from tests.kit.program import ORDINAL
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.soak]

SETTLE = ("admin", "instrument", "settle", "RAIN", "--price", "1", "--confirm")
SETTINGS = """
[limits]
tick_interval_ms = 1000
checkpoint_s = 10

[[instrument]]
symbol = "RAIN"
partition = "sym-1"
tick = "0.01"
lot = "1"
largest_order = 100
cash_settled = true
"""


def write_config(directory: Path, engine: str, members: int) -> Path:
    """Write a config with that many more members, which have the longest names."""
    text = SETTINGS + "".join(f'[[participant]]\nname = "M{number:031}"\n' for number in range(members))
    if engine == "jetstream":
        return write_cluster(directory, append=text)
    return write_demo(directory, append=text, clearing=True, market_data=True, layout="standard")


def run_slow(venue: RunningVenue, command: str, *arguments: str) -> str:
    """Return the output of a command that replays the log, which can outlast the usual deadline."""
    options = "--data", str(venue.data), "--port-base", str(venue.port_base)
    return subprocess.check_output([ORDINAL, command, venue.config, *arguments, *options], text=True, timeout=600)


def send_news(venue: RunningVenue, *options: str) -> bool:
    """Publish an item, and return whether it was delivered while the command waited."""
    done = venue.run("admin", "news", "Hello", *options, "--port-base", str(venue.port_base))
    assert done.returncode == 0 or "published, but" in done.stderr, done.stderr
    return done.returncode == 0


async def trade(venue: RunningVenue, cl_ord_id: str) -> None:
    seller, buyer = await venue.logged_on("BOLT-1"), await venue.logged_on("ACME-1")
    await seller.order(cl_ord_id, "sell 1 ALFA 10.00")
    await buyer.order(cl_ord_id, "buy 1 ALFA 10.00")
    await buyer.until("|39=2|")


def check_restart(data: Path, config: Path, members: int) -> None:
    """Check that the venue opens and trades, and that the last member's news continues where it was."""
    with RunningVenue(data, config) as venue:
        venue.wait_for_banner(timeout_s=300)  # the usual deadline is for a venue with hardly any state
        venue.wait_until_healthy()
        send_news(venue, "--to", f"M{members - 1:031}")
        wait_until(lambda: send_news(venue, "--to", f"M{members - 2:031}"))  # earlier news may still be on its way
        asyncio.run(trade(venue, "AFTER"))
        assert f"sym-1/M{members - 1:031}/news: 2 records match" in run_slow(venue, "audit")
        venue.assert_no_events("checkpoint rejected")


@pytest.mark.parametrize("engine", ["local", "jetstream"])
def test_venue_with_the_most_members_trades_and_restarts(tmp_path: Path, engine: str) -> None:
    config, data = write_config(tmp_path, engine, 10_000), tmp_path / "data"
    with running_venue(data, config) as venue:
        venue.output(*SETTLE, "--port-base", str(venue.port_base))
        send_news(venue)
        wait_until(lambda: send_news(venue, "--to", f"M{9_998:031}"))  # it follows the item for all
        venue.wait_until_healthy()
        asyncio.run(trade(venue, "BEFORE"))
    check_restart(data, config, 10_000)
    venue.assert_no_role_failed()
