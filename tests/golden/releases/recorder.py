"""Record the golden log of this release: `python -m tests.golden.releases.recorder` (CONTRIBUTING.md, "Releasing").

It upgrades the venue of the previous golden log, and continues its trading day with everything that this release adds.
The file holds a backup, the digests that its audit printed, the record schemas, and a second backup after retention has
removed records.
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

import pytest
from packaging.version import Version

from ordinal import Client, RejectError
from ordinal.admin.attribution import Attribution
from ordinal.admin.budgets import suspend_budgets
from ordinal.admin.operator_peer import operator_peer
from ordinal.config.loader import load_venue
from tests.kit import fix_client
from tests.kit.fake_clock import FakeClock
from tests.kit.operations import edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_until
from tests.tidy.sources import ROOT

DIRECTORY = Path(__file__).parent
RELEASES = sorted((path.name.removesuffix(".tar.xz") for path in DIRECTORY.glob("*.tar.xz")), key=Version)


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


def trade_contract(venue: RunningVenue, ada: Client, bob: Client, cy: Client) -> None:
    """List a collateralized contract, move it to another partition with open positions, and settle it."""
    terms = "--max-price 1 --max-position 150 --description 'Snow in Oslo' --closes-at 2031-03-06T12:00:00Z"
    admin(venue, f"instrument add SNOW --tick 0.01 --lot 1 --largest-order 1000 --cash-settled {terms}")
    ada.sell("SNOW", 100, "0.40")
    bob.buy("SNOW", 100, "0.40")
    cy.buy("SNOW", 10, "0.30")
    admin(venue, f"participant change {cy.get_identity().participant} --set credit_check=false")
    for client, quantity, price in ((bob, 1, "1.01"), (bob, 51, "0.40"), (cy, 1, "0.40")):
        with pytest.raises(RejectError):
            client.buy("SNOW", quantity, price)
    admin(venue, "instrument halt SNOW")
    admin(venue, "instrument change SNOW --set partition=sym-2")
    admin(venue, "instrument resume SNOW")
    bob.sell("SNOW", 10, "0.90")
    admin(venue, "instrument settle SNOW --price 1 --after 3600")
    with pytest.raises(RejectError):
        bob.sell("SNOW", 10, "0.90")
    admin(venue, "instrument settle SNOW --price 1 --confirm")


async def suspend(venue: RunningVenue, participant: str) -> None:
    """Publish what `quarantine` does for a record about credit. The command itself needs a decoder that crashes."""
    async with operator_peer(load_venue(venue.config, venue.port_base), venue.data) as peer:
        await suspend_budgets(peer, [participant], Attribution("recorder", "for the golden log"))


def strain_credit(venue: RunningVenue, name: str, bob: Client, cy: Client) -> None:
    """Have the orders of a checked participant canceled at an uncross, by a suspension and by a chargeback."""
    cy.sell("BETA", 1, "1.00")
    bob.buy("BETA", 1, "1.00")
    admin(venue, "phase reopening-auction BETA")
    bob.buy("BETA", 5)
    cy.sell("BETA", 5, "900.00")
    # Before the next clock tick, at which the matcher would ask the ledger for the funds.
    uncross = {"phase": "continuous", "symbols": ["BETA"]}
    assert call(f"http://{venue.host}:{venue.http_port}/api/v1/admin/phase", "demo", uncross)[0] == 200

    bob.buy("BETA", 1, "1.00")
    asyncio.run(suspend(venue, name))
    admin(venue, f"reset-budgets {name}")

    deposit = venue.report("ledger", "deposit", name, "50", "GAMA")["transaction"]
    venue.output("ledger", "withdraw", name, "50", "GAMA")
    bob.buy("BETA", 1, "1.00")
    venue.output("ledger", "reverse", str(deposit), "--force")
    assert venue.report("ledger", "withdraw", name, "1", "USD")["status"] == "account_overdrawn"


def retry_operations(venue: RunningVenue) -> None:
    """Submit a batch with shared references, and operations whose times are out of range."""
    token = venue.output("admin", "token", "add", "bank", "--role", "administrator", "--shared-references").split()[-1]
    deposit = {"type": "deposit", "account": "CRUX", "amount": "1", "asset": "USD"}
    operations = [
        deposit,
        {"type": "freeze_account", "account": "CRUX"},
        {"type": "unfreeze_account", "account": "CRUX"},
    ]
    now = datetime.strptime(f"{fix_client.utc_now()}Z", "%Y%m%d-%H:%M:%S%z").isoformat()
    batch = [{"reference": each["type"], "operation": each, "created_at": now} for each in operations]
    status, reply = call(f"{venue.ledger_url}/v1/batches", token, batch)
    assert status == 200, reply
    for created_at, code in (("2031-03-05T00:00:00Z", "too_old"), ("2032-01-01T00:00:00Z", "created_in_future")):
        late = {"reference": code, "operation": deposit, "created_at": created_at}
        assert call(f"{venue.ledger_url}/v1/operations", token, late)[1]["code"] == code


def use_additions(venue: RunningVenue) -> None:
    """Write each record kind, option and enumeration value that this release adds."""
    keys = "--set credit_check=true --set opening_balances.USD=1000 --set self_trade_prevention=cancel_newest"
    admin(venue, f"joining open --code GOLDEN {keys}")
    (_, ada), (name, bob), (_, cy) = (join(venue, each) for each in ("Ada", "Bob", "Cy"))
    admin(venue, "joining close")
    venue.output("admin", "news", "Snow is forecast", "--text", "Up to 20 cm.")
    venue.output("admin", "news", "A private hint", "--to", name)
    with ada, bob, cy:
        trade_contract(venue, ada, bob, cy)
        strain_credit(venue, name, bob, cy)
    retry_operations(venue)


def record(directory: Path, previous: Path, release: Path) -> None:
    shutil.copytree(previous / "backup/log", directory / "data/log")
    config = shutil.copytree(previous / "backup/config", directory / "config") / "venue.toml"
    # Rare checkpoints keep the log small. With a small window, a retry can be too old.
    edit_config(config, ("checkpoint_s = 10\n", "checkpoint_s = 3600\ndeduplication_window = 4\n"))
    with running_venue(directory / "data", config) as venue:
        venue.output("apply")
        use_additions(venue)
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
