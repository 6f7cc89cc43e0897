"""The demo venue under libfaketime, which shifts the system clock of all its processes while they run."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.kit import fix_client
from tests.kit.fix_client import FixClient, values
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_for

LIBRARY = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
pytestmark = [pytest.mark.long, pytest.mark.skipif(LIBRARY is None, reason="needs the Debian package libfaketime")]

YEAR = timedelta(days=365)
REMEDY = "correct the system clock or, if it is right, run: ordinal admin CONFIG accept-clock --why TEXT"


class Host:
    """The clock of a venue and its members. The true time starts at noon on 2031-03-05, far from a day end."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.data = directory / "data"
        self._file = directory / "faketime"
        self._true_offset = datetime(2031, 3, 5, 12, tzinfo=UTC) - datetime.now(UTC)
        self.set_error(timedelta())
        monkeypatch.setattr(fix_client, "utc_now", self.format_time)

    def set_error(self, error: timedelta) -> None:
        self._offset = self._true_offset + error
        staged = self._file.with_suffix(".new")
        staged.write_text(f"{self._offset.total_seconds():+.0f}\n")
        staged.replace(self._file)

    def format_time(self, seconds_later: int = 0) -> str:
        return f"{datetime.now(UTC) + self._offset + timedelta(seconds=seconds_later):%Y%m%d-%H:%M:%S}"

    @contextmanager
    def running(self) -> Iterator[RunningVenue]:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("LD_PRELOAD", str(LIBRARY))
            patch.setenv("FAKETIME_TIMESTAMP_FILE", str(self._file))
            patch.setenv("FAKETIME_NO_CACHE", "1")
            patch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            patch.setenv("NO_FAKE_STAT", "1")
            with running_venue(self.data) as venue:
                patch.undo()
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
        await send_order(seller, "GTD", f"54=2|59=6|126={host.format_time(3600)}|")
        host.set_error(YEAR)
        wait_until_clock_fails(venue, "behind")
        rejects = [await send_order(seller, "X1", "54=1|")]
        await asyncio.sleep(0.01)
        rejects.append(await send_order(seller, "X2", "54=1|"))
        assert [text.partition(":")[0] for text in values(rejects, 58)] == ["CLOCK_NOT_ACCEPTED"] * 2
        first, second = read_unmasked(seller, 60)[-2:]
        assert "20310305-12" < first < second < "20310305-13"
        host.set_error(timedelta())
        venue.wait_until_healthy()
        host.set_error(YEAR)
    with host.running() as venue:
        wait_until_clock_fails(venue, "behind")
        host.set_error(timedelta())
        venue.wait_until_healthy()
        buyer = await venue.logged_on("BOLT-1")
        for name in ("B1", "B2"):
            await send_order(buyer, name, "54=1|", "|150=F|")
        assert read_unmasked(buyer, 75) == ["20310305"] * 2
        assert second < read_unmasked(buyer, 60)[0] < "20310305-13"
        assert all(REMEDY in event["reason"] for event in venue.events("clock disagrees"))
        assert "nothing was published" in administer(venue, "accept-clock", "--why", "to be sure")


async def test_a_fast_clock_is_corrected_and_a_wrong_confirmation_is_repaired(host: Host) -> None:
    host.set_error(timedelta(minutes=10))
    with host.running() as venue:
        client = await venue.logged_on("ACME-1")
        expiry = host.format_time(6)
        host.set_error(timedelta())
        wait_until_clock_fails(venue, "ahead of")
        await send_order(client, "GTD", f"54=2|59=6|126={expiry}|", "|150=0|")
        await client.until("|150=C|")
        await asyncio.to_thread(administer, venue, "phase", "reopening-auction", "ALFA", "--for", "2")
        await send_order(client, "S1", "54=2|")
        buyer = await venue.logged_on("BOLT-1")
        await send_order(buyer, "B1", "54=1|", "|150=F|")

        await send_order(client, "DAY", "54=2|", "|150=0|")
        host.set_error(YEAR)
        administer(venue, "accept-clock", "--why", "a mistake")
        await client.until("|150=C|")
        await send_order(client, "S2", "54=2|")
        await send_order(buyer, "B2", "54=1|", "|150=F|")

        host.set_error(timedelta())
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
