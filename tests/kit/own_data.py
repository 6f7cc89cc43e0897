"""A small venue with an ID, for the tests of what a start accepts as its data.

Its folder has the config, the data directory `data` and, with two disks, the committer's directory `second`. It is a
trial, because both are on one disk. Its segments are small, so that a few trades fill several.
"""

import secrets
import shutil
from pathlib import Path

from exchange.hosting.engine import open_local_history
from exchange.record_text import describe_payload
from tests.kit.configs import PASSWORD_HASH
from tests.kit.fix_client import values
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S, wait_until

_CONFIG = """\
[venue]
id = "{venue_id}"
trial = true

[durability]
settle_level = {settle_level}

[limits]
segment_blocks = 60
tick_interval_ms = 100

[partition.sym-1]
home = "main"

[partition.user-1]
home = "main"

[process.main]
runs = ["sequencer", "matcher:sym-1:a", "partitioner:sym-1:a", "clock:sym-1:a", "gateway"]
order_entry_port = 9001

[[instrument]]
symbol = "ALFA"
tick = "0.01"
lot = "1"
largest_order = 1000

[[participant]]
name = "ACME"

[[participant]]
name = "BOLT"

[[session]]
comp_id = "ACME-1"
participant = "ACME"

[[session]]
comp_id = "BOLT-1"
participant = "BOLT"
"""
_SECOND_DISK = '\n[process.committer-2]\nruns = ["committer"]\ndirectory = "../second"\n'


def write_venue(folder: Path, disks: int = 1, settle_level: int = 0, has_id: bool = True) -> Path:
    """Write a new venue's config and credentials. By default, a record must be on every disk to be durable."""
    folder.mkdir(parents=True, exist_ok=True)
    text = _CONFIG.format(venue_id=secrets.token_hex(16) if has_id else "", settle_level=settle_level or disks)
    (folder / "venue.toml").write_text(text + (_SECOND_DISK if disks > 1 else ""))
    hashes = "".join(f'{session} = "{PASSWORD_HASH}"\n' for session in ("ACME-1", "BOLT-1"))
    (folder / "venue.credentials.toml").write_text(f"[passwords]\n{hashes}")
    (folder / "venue.credentials.toml").chmod(0o600)
    return folder / "venue.toml"


def create_venue(folder: Path, disks: int = 1, settle_level: int = 0) -> Path:
    """Do what `write_venue` does, and let the venue start."""
    config = write_venue(folder, disks, settle_level)
    created = ordinal("create", str(config), "--data", str(folder / "data"))
    assert created.returncode == 0, created.stderr
    return config


def start_venue(folder: Path) -> RunningVenue:
    """Start the venue of a folder, and wait until it is open or has exited. Its output goes beside the folder."""
    log = folder.with_name(f"{folder.name}.log")
    log.unlink(missing_ok=True)
    venue = RunningVenue(folder / "data", folder / "venue.toml", log=log)
    wait_until(lambda: "Ctrl-C" in venue.printed or venue.process.poll() is not None, bool)
    return venue


def read_refusal(folder: Path) -> tuple[int, str]:
    """Start a venue that must not open. Return its exit code, and what it has printed apart from its log."""
    with start_venue(folder) as venue:
        assert venue.printed == ""
        code = venue.process.wait(DEADLINE_S)
    return code, "\n".join(line for line in venue.log.read_text().splitlines() if not line.startswith("{"))


async def trade(venue: RunningVenue, count: int) -> list[str]:
    """Make some trades, and return the ClOrdIDs of the fills that the buyer has received."""
    seller, buyer = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    for member in (seller, buyer):
        await member.heartbeat("after-repeats")
    fills = []
    for _ in range(count):
        number = secrets.randbelow(10**12)
        await seller.order(f"S{number}", "sell 1 ALFA 9.90")
        await seller.until(f"|11=S{number}|")
        await buyer.order(f"B{number}", "buy 1 ALFA 9.90")
        await buyer.until(f"|11=B{number}|")
        fills += values((await buyer.until("|150=F|"))[-1:], 11)
    for member in (seller, buyer):
        await member.log_off()
    return fills


def list_fills(data: Path) -> list[str]:
    """Return the ClOrdIDs of the buyer's fills in a log."""
    records = open_local_history(data).stream_records("user-1", "sym-1/BOLT")
    events = (describe_payload(record.payload) for record in records)
    return [fields["cl_ord_id"] for kind, fields in events if kind == "fill"]


def copy_folder(source: Path, target: Path) -> None:
    """Replace `target` with a copy of `source`, without its sockets."""

    def list_sockets(directory: str, names: list[str]) -> list[str]:
        return [name for name in names if Path(directory, name).is_socket()]

    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, ignore=list_sockets)
