"""The demo venue under libfaketime, which shifts the system clock of all its processes while they run."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path

import pytest

from tests.kit import fix_client
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.fix_client import FixClient, values
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import wait_for

pytestmark = [pytest.mark.long, needs_libfaketime]

YEAR = timedelta(days=365)
REMEDY = "correct the system clock or, if it is right, run: ordinal admin CONFIG accept-clock --why TEXT"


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
    def read() -> tuple[int, list[bool]]:
        status, body = venue.http("/health/ready")
        reasons = [check["reason"] for check in json.loads(body)["checks"] if check["name"] == "venue time"]
        return status, [f" {direction} the system clock" in reason and reason.endswith(REMEDY) for reason in reasons]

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
        assert all(REMEDY in event["reason"] for event in venue.events("clock disagrees"))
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
