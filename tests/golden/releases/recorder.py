"""Record the golden log of this release: `python -m tests.golden.releases.recorder` (CONTRIBUTING.md, "Releasing").

It upgrades the venue of the previous golden log, and continues its trading day with everything that this release adds.
The file holds a backup, the digests that its audit printed, the record schemas, and a second backup after retention has
removed records.
"""

import asyncio
import json
import shlex
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from importlib.metadata import version
from pathlib import Path
from unittest import mock

from packaging.version import Version

from ordinal import Client
from ordinal.admin.operator_peer import operator_peer
from ordinal.config.loader import load_venue
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.trading import scripts
from tests.kit import fix_client
from tests.kit.fake_clock import FakeClock
from tests.kit.operations import edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_until
from tests.tidy.sources import ROOT

DIRECTORY = Path(__file__).parent
RELEASES = sorted((path.name.removesuffix(".tar.xz") for path in DIRECTORY.glob("*.tar.xz")), key=Version)
PROJECTION = '[projection.notices]\npartition = "sym-1"\naccount = "UNUSED"\n'
"""Its filter changes later. The audit has only the second one, so neither may match a record before that."""


def unpack(name: str, directory: Path) -> Path:
    """Unpack the golden log of a release into a new subdirectory, and return that."""
    (directory / name).mkdir()
    subprocess.run(["tar", "-xf", DIRECTORY / f"{name}.tar.xz", "-C", directory / name], check=True)
    return directory / name


@contextmanager
def using(clock: FakeClock) -> Iterator[None]:
    """Give this clock to the venue, its commands and the FIX clients, so that the log never ages."""
    with clock.installed(), mock.patch.object(fix_client, "utc_now", clock.format_time):
        yield


def admin(venue: RunningVenue, command: str) -> None:
    venue.output("admin", *shlex.split(command), "--why", "for the golden log")


def join(venue: RunningVenue, name: str) -> tuple[str, Client]:
    """Return the name and the client of a new participant, once it has its opening balance."""
    url = f"http://{venue.host}:{venue.http_port}"
    _, joined = call(f"{url}/api/v1/join", "", {"code": "GOLDEN", "name": name})
    client = Client(url, joined["token"])
    wait_until(lambda: "USD" in client.get_balances())
    return joined["participant"], client


def post(venue: RunningVenue, path: str, body: object) -> None:
    status, reply = call(f"http://{venue.host}:{venue.http_port}/api/v1/admin/{path}", "demo", body)
    assert status == 200, reply


def trade_contract(venue: RunningVenue, dan: Client, eve: Client) -> None:
    """List a contract with the venue's defaults, trade it with symmetric fees, reword it and move it."""
    fees = {"maker_fee": "-0.1", "taker_fee": "2", "fee_basis": "symmetric"}
    limits = {"price_protection": "5%", "max_position": "1000", "min_settlement_delay_s": 1}
    post(venue, "apply", {"instrument_defaults": fees | limits})
    admin(venue, "instrument add HAIL --tick 0.01 --lot 1 --largest-order 1000 --cash-settled --max-price 1")
    dan.sell("HAIL", 110, "0.40")
    eve.buy("HAIL", 100, "0.40")
    # Eve sells most of her position before her stop triggers, so `max_notional` lowers the stop to the rest.
    eve.sell("HAIL", 100, "0.30", stop_price="0.30")
    for price in ("0.35", "0.30"):
        dan.buy("HAIL", 40, price)
        eve.sell("HAIL", 40, price)
    admin(venue, "instrument change HAIL --set 'description=Hail in Oslo' --confirm")
    admin(venue, "instrument halt HAIL")
    admin(venue, "instrument change HAIL --set partition=sym-2")
    admin(venue, "instrument resume HAIL")


def strain_limits(venue: RunningVenue, name: str, eve: Client, fay: Client) -> None:
    """Have a market order exceed `max_notional` at an uncross. Then overdraw its participant, and close it out."""
    admin(venue, "instrument add EPSI --tick 0.01 --lot 1 --largest-order 1000")
    admin(venue, f"participant change {name} --set max_notional=45")
    fay.sell("EPSI", 1, "1.00")
    eve.buy("EPSI", 1, "1.00")
    admin(venue, "phase reopening-auction EPSI")
    eve.buy("EPSI", 5)
    fay.sell("EPSI", 5, "30.00")
    admin(venue, "phase continuous EPSI")

    deposit = venue.report("ledger", "deposit", name, "50", "GAMA")["transaction"]
    venue.output("ledger", "withdraw", name, "50", "GAMA")
    venue.output("ledger", "reverse", str(deposit), "--force")
    fay.buy("EPSI", 1, "0.90")
    admin(venue, f"close-out {name} EPSI --price 0.90")
    venue.output("ledger", "deposit", name, "50", "GAMA")


async def take_over(venue: RunningVenue, participant: str, order_id: str) -> None:
    """Publish a sandbox's step that takes an order over. The sequencer is restarted with a sandbox's access table."""
    path = venue.data / "run" / f"{venue.find('sequencer')}.json"
    config = json.loads(path.read_text())
    for row in config["access"]:
        if (row["process"], row["partition"]) == ("operator", "sym-1"):
            row["writes"].append(scripts.STREAM)
    path.write_text(json.dumps(config))
    venue.kill(path.stem)
    position, message = int(order_id.removeprefix("sym-1-")), b"35=j\x01372=D\x01380=0\x01"
    step = scripts.SendMessage(participant, position, b"", None, "", b"", message, False, False, None, None)
    async with operator_peer(load_venue(venue.config, venue.port_base), venue.data) as peer:
        await peer.open("sym-1", scripts.STREAM)
        await peer.publish("sym-1", scripts.STREAM, [encode(step)], await_matcher=True)


async def hold_payment(venue: RunningVenue) -> None:
    """In safe mode, have an order rejected and a payment held. Then withdraw the result, and leave safe mode."""
    crux = await venue.logged_on("CRUX-2")
    await crux.order("IN-SAFE-MODE", "buy 1 HAIL 0.40")
    await crux.until("|58=SAFE_MODE")
    await crux.log_off()
    admin(venue, "instrument settle HAIL --price 1")
    wait_until(lambda: venue.events("payment held"))
    admin(venue, "instrument withdraw-result HAIL")
    admin(venue, "leave-safe-mode --confirm")


def use_additions(data: Path, config: Path) -> RunningVenue:
    """Write each record kind, option and enumeration value that this release adds. Return the stopped venue."""
    edit_config(config, append=f"\n{PROJECTION}")
    with running_venue(data, config) as venue:
        admin(venue, "session change CRUX-DC --set dialect=quickfixn --set occasional_reader=true")
        admin(venue, "token add signup --role onboarding")
        admin(venue, "joining open --code GOLDEN --set credit_check=true --set opening_balances.USD=1000 --confirm")
        (_, dan), (debtor, eve), (unchecked, fay) = (join(venue, each) for each in ("Dan", "Eve", "Fay"))
        admin(venue, "joining close")
        admin(venue, f"participant change {unchecked} --set credit_check=false")
        with dan, eve, fay:
            strain_limits(venue, debtor, eve, fay)
            trade_contract(venue, dan, eve)
            order = fay.buy("EPSI", 1, "0.50")
        asyncio.run(take_over(venue, unchecked, order.order_id))
        venue.wait_until_healthy()

    edit_config(config, ('account = "UNUSED"', 'records = "safe_mode_set"'))
    with running_venue(data, config, None, "--safe-mode") as venue:
        asyncio.run(hold_payment(venue))
        venue.wait_until_healthy()
    return venue


def record(directory: Path, previous: Path, release: Path) -> None:
    shutil.copytree(previous / "backup/log", directory / "data/log")
    config = shutil.copytree(previous / "backup/config", directory / "config") / "venue.toml"
    venue = use_additions(directory / "data", config)
    venue.output("backup", str(release / "backup"))
    audit = ordinal("audit", str(release / "backup"))
    assert audit.returncode == 0, audit.stdout + audit.stderr
    digests = [line for line in audit.stdout.splitlines(keepends=True) if line.startswith("digest ")]
    (release / "digests.txt").write_text("".join(digests))
    shutil.copy(ROOT / "docs/reference/records.md", release)

    # Retention keeps what the last checkpoints need, and a new decoder has written only a few.
    edit_config(config, ('history = "archive"', 'history = "remove"'), ("checkpoint_s = 3600", "checkpoint_s = 2"))
    with running_venue(directory / "data", config) as venue:
        wait_until(lambda: [event for event in venue.events("segment archived") if event["history"] == "remove"])
    venue.output("backup", str(release / "after-removal"))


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
