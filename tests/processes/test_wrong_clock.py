"""Venues under libfaketime, which shifts the system clock of all their processes while they run."""

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from ordinal import ApiError
from tests.kit import fix_client
from tests.kit.configs import CLEARING_DEMO, CLUSTER, SINGLE, set_layout
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import FixClient, values
from tests.kit.operations import administer
from tests.kit.program import checkout
from tests.kit.running_game import CASES, RunningGame
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for, wait_until
from tests.ordinal.sandbox.sandboxes import run_sandbox

pytestmark = [pytest.mark.long, needs_libfaketime]

YEAR = timedelta(days=365)
NEXT_WEEK = timedelta(days=7, minutes=30)
REMEDY = "if it is right, run: ordinal admin {0.config} accept-clock --why TEXT --data {0.data}"


class Host:
    """A venue and its members, which share one clock. Any shift of that clock is an error."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.data = directory / "data"
        self.clock = FakeClock(directory)
        monkeypatch.setattr(fix_client, "utc_now", self.clock.format_time)

    @contextmanager
    def running(self) -> Iterator[RunningVenue]:
        with self.clock.installed():
            venue = RunningVenue(self.data)
        with venue:
            venue.wait_for_banner()
            yield venue


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


def wait_until_clock_fails(venue: RunningVenue, direction: str) -> None:
    remedy = REMEDY.format(venue)

    def read() -> tuple[int, list[bool]]:
        status, body = venue.http("/health/ready")
        reasons = [check["reason"] for check in json.loads(body)["checks"] if check["name"] == "venue time"]
        return status, [f" {direction} the system clock" in reason and reason.endswith(remedy) for reason in reasons]

    wait_for(read, (503, [True]))


async def send_order(client: FixClient, cl_ord_id: str, terms: str, until: str = "") -> str:
    """Send an order for one ALFA at 10, and return its first report that contains `until`."""
    await client.send(client.frame("D", f"11={cl_ord_id}|55=ALFA|60={fix_client.utc_now()}|38=1|40=2|44=10|{terms}"))
    while until not in (report := (await client.until(f"|11={cl_ord_id}|"))[-1]):
        pass
    return report


def read_unmasked(client: FixClient, tag: int) -> list[str]:
    """Return all values of a tag that a client has received. Its frames have no times or dates."""
    return values([client.received.decode().replace("\x01", "|")], tag)


async def test_a_clock_that_is_a_year_ahead_leaves_no_trace(host: Host) -> None:
    with host.running() as venue:
        seller = await venue.logged_on("ACME-1")
        await send_order(seller, "DAY", "54=2|59=0|")
        await send_order(seller, "GTD", f"54=2|59=6|126={host.clock.format_time(3600)}|")
        host.clock.set_shift(YEAR)
        wait_until_clock_fails(venue, "behind")
        rejects = [await send_order(seller, "X1", "54=1|")]
        await asyncio.sleep(0.01)
        rejects.append(await send_order(seller, "X2", "54=1|"))
        assert [text.partition(":")[0] for text in values(rejects, 58)] == ["CLOCK_NOT_ACCEPTED"] * 2
        first, second = read_unmasked(seller, 60)[-2:]
        assert "20310305-12" < first < second < "20310305-13"
        host.clock.set_shift(timedelta())
        venue.wait_until_healthy()
        host.clock.set_shift(YEAR)
    with host.running() as venue:
        wait_until_clock_fails(venue, "behind")
        host.clock.set_shift(timedelta())
        venue.wait_until_healthy()
        buyer = await venue.logged_on("BOLT-1")
        for name in ("B1", "B2"):
            await send_order(buyer, name, "54=1|", "|150=F|")
        assert read_unmasked(buyer, 75) == ["20310305"] * 2
        assert second < read_unmasked(buyer, 60)[0] < "20310305-13"
        assert all(REMEDY.format(venue) in event["reason"] for event in venue.wait_for_events("clock disagrees"))
        assert "nothing was published" in administer(venue, "accept-clock", "--why", "to be sure")


async def test_a_fast_clock_is_corrected_and_a_wrong_confirmation_is_repaired(host: Host) -> None:
    host.clock.set_shift(timedelta(minutes=10))
    with host.running() as venue:
        client = await venue.logged_on("ACME-1")
        expiry = host.clock.format_time(6)
        host.clock.set_shift(timedelta())
        wait_until_clock_fails(venue, "ahead of")
        await send_order(client, "GTD", f"54=2|59=6|126={expiry}|", "|150=0|")
        await client.until("|150=C|")
        await asyncio.to_thread(administer, venue, "phase", "reopening-auction", "ALFA", "--for", "2")
        await send_order(client, "S1", "54=2|")
        buyer = await venue.logged_on("BOLT-1")
        await send_order(buyer, "B1", "54=1|", "|150=F|")

        await send_order(client, "DAY", "54=2|", "|150=0|")
        host.clock.set_shift(YEAR)
        administer(venue, "accept-clock", "--why", "a mistake")
        await client.until("|150=C|")
        await send_order(client, "S2", "54=2|")
        await send_order(buyer, "B2", "54=1|", "|150=F|")

        host.clock.set_shift(timedelta())
        wait_until_clock_fails(venue, "ahead of")
        administer(venue, "accept-clock", "--why", "the repair")
        await send_order(client, "S3", "54=2|")
        await send_order(buyer, "B3", "54=1|", "|150=F|")
        assert read_unmasked(buyer, 75) == ["20310305", "20320304", "20310305"]
        venue.wait_until_healthy()
    venue.output("audit")
    report = json.loads(venue.output("export", "--json", "--out", str(host.data.parent)))
    assert (report["day"], report["trades"]["rows"]) == ("2031-03-05", 3)
    assert "BOLT-1" in venue.output("trace", "B2")


def step_clock(host: Host, venue: RunningVenue, shift: timedelta) -> None:
    """Shift the clock, and wait until the venue has accepted that by itself."""
    count = len(venue.poll_events("clock accepted"))
    host.clock.set_shift(shift)
    venue.wait_for_events("clock accepted", count + 1)
    venue.wait_until_healthy()


async def test_the_demo_trades_after_a_week_off_a_long_sleep_and_a_step_back(host: Host, tmp_path: Path) -> None:
    shutil.copy(CLEARING_DEMO.with_suffix(".credentials.toml"), tmp_path)
    config = set_layout(Path(shutil.copy(CLEARING_DEMO, tmp_path)), "single")
    with host.clock.installed():
        with running_venue(host.data, config):
            pass
        host.clock.set_shift(NEXT_WEEK)
        with running_venue(host.data, config) as venue:
            assert venue.printed.startswith("demo is open\n")
            client = await venue.logged_on("ACME-1")
            assert "|150=0|" in await send_order(client, "1", "54=1|")
            for name, shift, day in (("2", YEAR, "20320304"), ("3", NEXT_WEEK, "20310312")):
                step_clock(host, venue, shift)
                assert "|150=0|" in await send_order(client, name, "54=1|")
                assert read_unmasked(client, 60)[-1][:8] == day
    events = [it["event"] for it in venue.events() if it["event"] in ("venue open", "clock disagrees")]
    assert events[:2] == ["venue open", "venue open"], "the clock disagreed before the second opening"


@pytest.mark.soak
def test_the_next_class_plays_again_and_its_round_survives_steps_of_the_clock(host: Host) -> None:
    with host.clock.installed(), RunningGame(host.data, CASES / "estimate.toml") as game:
        ada, li = game.join("Ada"), game.join("Li")
        symbol = game.command("start", 1)["contracts"][0]["symbol"]
        ada.client.sell(symbol, 1, "1")
        li.client.buy(symbol, 1, "99")
        game.command("end", 1)
        game.venue.stop()
        host.clock.set_shift(NEXT_WEEK)
        game.restart()
        game.command("again", 1)
        symbol = game.command("start", 1)["contracts"][0]["symbol"]

        def is_trading_on(day: str) -> bool:
            (contract,) = (it for it in game.call("admin/instruments")["instruments"] if it["symbol"] == symbol)
            with suppress(ApiError):
                return day in str(contract) and bool(ada.client.buy(symbol, 1, "1"))
            return False

        for shift, day in ((NEXT_WEEK, "2031-03-12"), (YEAR, "2032-03-04"), (NEXT_WEEK, "2031-03-12")):
            host.clock.set_shift(shift)
            wait_until(partial(is_trading_on, day))


@pytest.mark.soak
async def test_a_sandbox_fills_orders_after_a_week_off(host: Host) -> None:
    for name, shift in (("1", timedelta()), ("2", NEXT_WEEK)):
        host.clock.set_shift(shift)
        with host.clock.installed(), run_sandbox("--data", str(host.data)) as (sandbox, _):
            client = await sandbox.log_on(f"OMS-{name}")
            await send_order(client, name, "54=1|", "|150=F|")
    assert read_unmasked(client, 75) == ["20310312"]


@pytest.mark.soak
async def test_the_demo_of_a_cluster_trades_after_a_long_stop(tmp_path: Path) -> None:
    """NATS does not use the C library's clock, so this shortens the week instead."""
    limit = "exchange/records/platform/venue_time.py", "MAX_CLOCK_STEP_DAYS * DAY_NS", "40 * 10**9"
    sources = checkout(tmp_path / "sources", limit)
    with running_venue(tmp_path / "data", CLUSTER, sources):
        pass
    await asyncio.sleep(40)
    with running_venue(tmp_path / "data", CLUSTER, sources) as venue:
        assert venue.printed.startswith("cluster is open\n")
        venue.wait_until_healthy()
        assert "|150=0|" in await send_order(await venue.logged_on("ACME-1"), "1", "54=1|")
        venue.wait_for_events("clock accepted")


async def test_a_real_venue_asks_after_a_week_and_its_remedy_can_be_pasted(host: Host, tmp_path: Path) -> None:
    data = tmp_path / "Ann's data"
    with host.clock.installed():
        with running_venue(data, SINGLE):
            pass
        host.clock.set_shift(NEXT_WEEK)
        with running_venue(data, SINGLE) as venue:
            assert venue.printed.startswith("demo has started, but REJECTS NEW ORDERS until you confirm the date\n")
            client = await venue.logged_on("ACME-1")
            assert "|58=CLOCK_NOT_ACCEPTED" in await send_order(client, "1", "54=1|")
            (command,) = re.findall(r"run: (.*)", venue.printed)
            wait_until(lambda: f"run: {command}\n" in venue.run("status").stdout)
            await asyncio.to_thread(subprocess.run, ["sh", "-c", command], cwd="/", check=True)
            assert "|150=0|" in await send_order(client, "2", "54=1|")
