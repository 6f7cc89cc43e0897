"""Record the golden log of this release: `python -m tests.golden.releases.recorder` (CONTRIBUTING.md, "Releasing").

It upgrades the venue of the previous golden log, and continues its trading day with everything that this release adds.
The file holds a backup, the digests that its audit printed, the record schemas, and two more backups: one after a
restore, and one after retention has removed records.
"""

import asyncio
import re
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


def add_id(venue: RunningVenue) -> None:
    """Give the config the ID that the start has suggested."""
    warning, *_ = venue.wait_for_events("the venue has no ID")
    (line,) = re.findall(r"id = '\w+'", warning["remedy"])
    edit_config(venue.config, ("[venue]\n", f"[venue]\n{line}\n"))


async def reject_after_fill(venue: RunningVenue) -> None:
    """Have a Reject(3) follow an unacknowledged fill, so that the session's journal has its delivery in doubt."""
    crux, bolt = await venue.logged_on("CRUX-1"), await venue.logged_on("BOLT-1")
    await crux.order("IN-DOUBT", "sell 2 BETA 5.00")
    await bolt.order("ITS-BUYER", "buy 2 BETA 5.00")
    await crux.until("|32=2|")
    await crux.send(crux.frame("D", "11=MALFORMED|"))
    await crux.until("35=3|")
    await crux.log_off()
    await bolt.log_off()


async def send_delayed_order(venue: RunningVenue) -> None:
    """Send an order that is stale although it is not a resend."""
    crux = await venue.logged_on("CRUX-1")
    sent = datetime.fromisoformat(fix_client.utc_now()) - timedelta(seconds=65)
    with mock.patch.object(fix_client, "utc_now", lambda: f"{sent:%Y%m%d-%H:%M:%S}"):
        await crux.order("DELAYED", "sell 1 BETA 5.00")
    await crux.until("|58=STALE_ORDER")
    await crux.log_off()


def use_additions(data: Path, config: Path) -> RunningVenue:
    """Write each record kind, option, enumeration value and file that this release adds. Return the stopped venue."""
    with running_venue(data, config) as venue:
        venue.wait_until_healthy()
    add_id(venue)
    with running_venue(data, config) as venue:
        asyncio.run(reject_after_fill(venue))
        asyncio.run(send_delayed_order(venue))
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
