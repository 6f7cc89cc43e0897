"""Record the golden log of this release: `python -m tests.golden.releases.recorder` (CONTRIBUTING.md, "Releasing").

The file holds a backup of a short trading day, the digests that its audit printed, the record schemas, and a second
backup after retention has removed records.
"""

import asyncio
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path
from unittest import mock

from tests.kit import fix_client
from tests.kit.configs import write_demo
from tests.kit.fake_clock import FakeClock
from tests.kit.fix_client import FixClient, values
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until
from tests.tidy.sources import ROOT

DIRECTORY = Path(__file__).parent
SETTINGS = (
    ("[durability]\n", '[durability]\nhistory = "archive"\n'),
    ('name = "BOLT"\n', 'name = "BOLT"\ncredit_check = true\n'),
    ('symbol = "ALFA"\n', 'symbol = "ALFA"\nmaker_fee = "-0.01"\ntaker_fee = "0.03"\n'),
)
LIMITS = "[limits]\ntick_interval_ms = 1000\ncheckpoint_s = 10\nhistory_s = 1\nsegment_blocks = 400\n"


@contextmanager
def using(clock: FakeClock) -> Iterator[None]:
    """Give this clock to the venue, its commands and the FIX clients, so that the log never ages."""
    with clock.installed(), mock.patch.object(fix_client, "utc_now", clock.format_time):
        yield


async def enter(client: FixClient, cl_ord_id: str, fields: str, msg_type: str = "D") -> list[str]:
    """Send a request, and return the frames up to its first report."""
    await client.send(client.frame(msg_type, f"11={cl_ord_id}|{fields}|60={fix_client.utc_now()}|"))
    return await client.until(f"|11={cl_ord_id}|")


async def buy(client: FixClient, cl_ord_id: str, terms: str) -> str:
    """Send a buy order that fills at once, and return the id of its trade."""
    await client.order(cl_ord_id, f"buy {terms}")
    return values(await client.until("|39=2|"), 527)[-1]


async def trade(venue: RunningVenue) -> None:
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    await enter(acme, "ICEBERG", "55=ALFA|54=2|38=1000|40=2|44=10.00|59=1|111=200")
    await enter(acme, "STOP", "55=ALFA|54=2|38=5|40=3|99=9.00|59=1")
    await enter(acme, "OLD", "55=ALFA|54=1|38=10|40=2|44=9.50|59=0")
    await enter(acme, "NEW", "41=OLD|55=ALFA|54=1|38=20|40=2|44=9.60|59=0", "G")
    await enter(acme, "CANCEL", "41=NEW|55=ALFA|54=1|38=20", "F")
    await enter(acme, "OFF-TICK", "55=ALFA|54=1|38=10|40=2|44=9.505|59=0")
    trades = [await buy(bolt, f"B{quantity}", f"{quantity} ALFA 10.00") for quantity in (100, 50, 30)]
    venue.output("admin", "bust", trades[1], "--why", "entered in error")
    venue.output("admin", "correct", trades[2], "--quantity", "20", "--why", "agreed by both members")

    venue.output("admin", "phase", "reopening-auction", "GAMA")
    await enter(acme, "AUCTION-SELL", "55=GAMA|54=2|38=7|40=2|44=187.00|59=0")
    await enter(bolt, "AUCTION-BUY", "55=GAMA|54=1|38=7|40=2|44=187.00|59=0")
    venue.output("admin", "phase", "continuous", "GAMA")
    await bolt.until("|39=2|")

    venue.output(
        "admin",
        *["instrument", "add", "RAIN", "--tick", "0.01", "--lot", "1", "--largest-order", "1000", "--cash-settled"],
    )
    await enter(acme, "RAIN-SELL", "55=RAIN|54=2|38=100|40=2|44=0.40|59=1")
    await buy(bolt, "RAIN-BUY", "100 RAIN 0.40")
    venue.output("admin", "instrument", "settle", "RAIN", "--price", "1", "--why", "it rained")
    venue.output("ledger", "withdraw", "BOLT", "300", "USD")
    venue.output("ledger", "deposit", "CRUX", "25", "USD")
    for client in (acme, bolt):
        await client.log_off()


def record(directory: Path, release: Path) -> None:
    config = write_demo(
        directory, *SETTINGS, append=LIMITS, clearing=True, market_data=True, funded=True, layout="standard"
    )
    with running_venue(directory / "data", config) as venue:
        asyncio.run(trade(venue))
        wait_until(lambda: venue.events("segment archived"))
    venue.output("backup", str(release / "backup"))
    audit = ordinal("audit", str(release / "backup"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    digests = [line for line in audit.stdout.splitlines(keepends=True) if line.startswith("digest ")]
    (release / "digests.txt").write_text("".join(digests))
    shutil.copy(ROOT / "docs/reference/records.md", release)

    config.write_text(config.read_text().replace('history = "archive"', 'history = "remove"'))
    with running_venue(directory / "data", config) as venue:
        wait_until(lambda: [event for event in venue.events("segment archived") if event["history"] == "remove"])
    venue.output("backup", str(release / "after-removal"))


def _drop_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def main() -> None:
    target = DIRECTORY / f"{version('ordinal-exchange')}.tar.xz"
    with tempfile.TemporaryDirectory() as scratch:
        directory, release = Path(scratch), Path(scratch, "release")
        with using(FakeClock(directory)):
            record(directory, release)
        with tarfile.open(target, "x:xz") as archive:  # a released file is never replaced
            archive.add(release, ".", filter=_drop_owner)
    print(f"recorded {target}")


if __name__ == "__main__":
    main()
