"""Record the golden log of this release: `python -m tests.golden.releases.recorder` (CONTRIBUTING.md, "Releasing").

It upgrades the venue of the previous golden log, and continues its trading day with everything that this release adds.
The file holds a backup, the digests that its audit printed, the record schemas, and two more backups: one after a
restore, and one after retention has removed records.
"""

import asyncio
import shlex
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from importlib.metadata import version
from pathlib import Path
from unittest import mock

from packaging.version import Version

from tests.kit import fix_client
from tests.kit.fake_clock import FakeClock
from tests.kit.fix_client import FixClient
from tests.kit.operations import edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until
from tests.tidy.sources import ROOT

DIRECTORY = Path(__file__).parent
RELEASES = sorted((path.name.removesuffix(".tar.xz") for path in DIRECTORY.glob("*.tar.xz")), key=Version)


def unpack(name: str, directory: Path) -> Path:
    """Unpack the golden log of a release into a new subdirectory, and return that."""
    (directory / name).mkdir()
    subprocess.run(["tar", "-xf", DIRECTORY / f"{name}.tar.xz", "-C", directory / name], check=True)
    return directory / name


def copy_as_data(backup: Path, data: Path) -> None:
    """Make a data directory that continues a backup's log, without the effects of a restore."""
    shutil.copytree(backup / "log", data / "log")
    (data / "has-run").touch()  # a venue with an ID would refuse the log as an incomplete copy


@contextmanager
def using(clock: FakeClock) -> Iterator[None]:
    """Give this clock to the venue, its commands and the FIX clients, so that the log never ages."""
    with clock.installed(), mock.patch.object(fix_client, "utc_now", clock.format_time):
        yield


def admin(venue: RunningVenue, command: str) -> None:
    venue.output("admin", *shlex.split(command), "--why", "for the golden log")


async def enter(client: FixClient, cl_ord_id: str, terms: str, expected: str = "|150=0|") -> None:
    """Send a limit order, and check its first report."""
    await client.order(cl_ord_id, terms)
    *_, report = await client.until(f"|11={cl_ord_id}|")
    assert expected in report, report


async def send_stale_replace(client: FixClient, cl_ord_id: str, orig_cl_ord_id: str, terms: str) -> None:
    """Send a replace of an offer in BETA that has been delayed for too long, and wait for its reject."""
    sent = datetime.fromisoformat(fix_client.utc_now()) - timedelta(seconds=65)
    with mock.patch.object(fix_client, "utc_now", lambda: f"{sent:%Y%m%d-%H:%M:%S}"):
        body = f"11={cl_ord_id}|41={orig_cl_ord_id}|55=BETA|54=2|60={fix_client.utc_now()}|40=2|59=1|{terms}"
        await client.send(client.frame("G", body))
    await client.until("|58=STALE_ORDER")


async def refuse_replaces(venue: RunningVenue) -> None:
    """Have one refused replace lower an order, and another cancel it. The second names it by the first's ClOrdID."""
    crux = await venue.logged_on("CRUX-1")
    await enter(crux, "OFFER", "sell 10 BETA 6.00")
    await send_stale_replace(crux, "LOWER-QUANTITY", "OFFER", "38=4|44=6.00|")
    await crux.until("|151=4|")
    await send_stale_replace(crux, "HIGHER-PRICE", "LOWER-QUANTITY", "38=4|44=7.00|")
    await crux.until("|150=4|")
    await crux.log_off()


async def refuse_replace_in_safe_mode(venue: RunningVenue) -> None:
    """Send a stale replace that safe mode would also reject."""
    crux = await venue.logged_on("CRUX-1")
    await send_stale_replace(crux, "IN-SAFE-MODE", "OFFER", "38=2|44=6.00|")
    await crux.log_off()


async def reject_far_from_reference_price(venue: RunningVenue, seller: FixClient, buyer: FixClient) -> None:
    """Have the wide band reject a bid, and `max_notional` a sale that only the reference price makes too large."""
    admin(venue, "instrument change DLTA --set reference_price=100")
    await enter(buyer, "ABOVE-THE-WIDE-BAND", "buy 1 DLTA 150", "|58=PRICE_OUTSIDE_BAND")
    admin(venue, "participant change CRUX --set max_notional=1000")
    await enter(seller, "CHEAP-SALE", "sell 11 DLTA 90", "|58=NOTIONAL_TOO_LARGE")
    admin(venue, "participant change CRUX --unset max_notional")


async def hold_band_for_stop(venue: RunningVenue, seller: FixClient, buyer: FixClient) -> None:
    """Have a stop start a volatility auction, at a price that is within the band around the trade that triggers it."""
    admin(venue, "instrument change DLTA --set volatility_auction_s=3600")
    for price in (100, 94, 88):
        await enter(buyer, f"BID-{price}", f"buy 1 DLTA {price}")
    await enter(seller, "CONFIRMS-THE-PRICE", "sell 1 DLTA 100")
    await seller.send(seller.frame("D", f"11=STOP-95|55=DLTA|54=2|60={fix_client.utc_now()}|38=1|40=3|99=95|59=1|"))
    await enter(seller, "TRIGGERS-THE-STOP", "sell 1 DLTA 94")
    admin(venue, "phase continuous DLTA")
    await buyer.until("|31=88")


async def extend_auction(venue: RunningVenue, seller: FixClient, buyer: FixClient) -> None:
    """Move the reference price away from the last trade. Then have a mistyped offer extend an auction, and end that."""
    admin(venue, "instrument change DLTA --set reference_price=200")
    admin(venue, "phase reopening-auction DLTA")
    await enter(buyer, "BID-200", "buy 1 DLTA 200")
    await enter(seller, "MISTYPED", "sell 2 DLTA 2")
    for _ in range(2):
        admin(venue, "phase continuous DLTA")
    await buyer.until("|32=1|")
    await seller.cancel("CANCELS-THE-REST", "MISTYPED", "sell", "DLTA")
    await seller.until("|150=4|")


async def withdraw_from_silent_partition(venue: RunningVenue, bolt: FixClient) -> None:
    """Withdraw all that BOLT's one offer leaves, while the matchers cannot return the rest of their budget."""
    await enter(bolt, "TAKES-A-BUDGET", "sell 1 DLTA 200")
    with venue.paused(*venue.find_all("matcher:sym-2:a", "matcher:sym-2:b")):
        done = venue.run("ledger", "withdraw", "BOLT", "100003", "DLTA")
    assert "sym-2 is busy or stopped" in done.stdout + done.stderr, done


async def trade_dlta(venue: RunningVenue) -> None:
    """Trade 4 DLTA, which has a price band of 10 % and no earlier trade."""
    crux, bolt = await venue.logged_on("CRUX-2", heart_bt_int=300), await venue.logged_on("BOLT-1", heart_bt_int=300)
    await reject_far_from_reference_price(venue, crux, bolt)
    await hold_band_for_stop(venue, crux, bolt)
    await extend_auction(venue, crux, bolt)
    await withdraw_from_silent_partition(venue, bolt)
    await crux.log_off()
    await bolt.log_off()


def use_additions(data: Path, config: Path) -> RunningVenue:
    """Write each record kind, option, enumeration value and file that this release adds. Return the stopped venue."""
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
        asyncio.run(refuse_replaces(venue))
        asyncio.run(trade_dlta(venue))
    with running_venue(data, config, None, "--safe-mode") as venue:
        asyncio.run(refuse_replace_in_safe_mode(venue))
        admin(venue, "leave-safe-mode --confirm")
        venue.wait_until_healthy()
    return venue


def record_restore(data: Path, config: Path, release: Path) -> None:
    """Restore the backup and back it up again. The next release does not continue this log, whose orders are gone."""
    restored = ordinal("restore", str(config), str(release / "backup"), "--data", str(data))
    assert restored.returncode == 0, restored.stdout + restored.stderr
    with running_venue(data, config) as venue:
        admin(venue, "leave-safe-mode --confirm")
    venue.output("backup", str(release / "after-restore"))


def record(directory: Path, previous: Path, release: Path) -> None:
    copy_as_data(previous / "backup", directory / "data")
    config = shutil.copytree(previous / "backup/config", directory / "config") / "venue.toml"
    venue = use_additions(directory / "data", config)
    venue.output("backup", str(release / "backup"))
    audit = ordinal("audit", str(release / "backup"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    digests = [line for line in audit.stdout.splitlines(keepends=True) if line.startswith("digest ")]
    (release / "digests.txt").write_text("".join(digests))
    shutil.copy(ROOT / "docs/reference/records.md", release)
    record_restore(directory / "restored", config, release)

    # Retention keeps what the last checkpoints need, and a new decoder has written only a few.
    edit_config(config, ('history = "archive"', 'history = "remove"'), ("checkpoint_s = 3600", "checkpoint_s = 2"))
    with running_venue(directory / "data", config) as venue:
        wait_until(lambda: [event for event in venue.poll_events("segment archived") if event["history"] == "remove"])
    done = venue.run("backup", str(release / "after-removal"))
    assert done.returncode == 4, done.stderr  # the removed records are not proved


def _drop_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def main() -> None:
    target = DIRECTORY / f"{version('ordinal-exchange')}.tar.xz"
    if target.exists():
        raise SystemExit(f"{target} exists; delete it first, but only if that version has not been released")
    with tempfile.TemporaryDirectory() as scratch:
        directory, release = Path(scratch), Path(scratch, "release")
        clock = FakeClock(directory)
        clock.set_shift(len(RELEASES) * timedelta(minutes=5))  # after the previous release's part of the day
        with using(clock):
            record(directory, unpack(RELEASES[-1], directory), release)
        with tarfile.open(target, "x:xz") as archive:
            archive.add(release, ".", filter=_drop_owner)
    print(f"recorded {target}")


if __name__ == "__main__":
    main()
