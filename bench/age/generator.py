"""Generates an old venue in minutes. To keep one, run `python -m bench.age.generator DIMENSION DIRECTORY [SCALE]`.

1. A real venue runs its first day, with a clock that libfaketime has set back. Members trade, and contracts settle.
2. `append_days` writes the following days directly to its log, with nearly empty segments.
3. The venue runs again with the real clock. Its decoders process those days, and write their checkpoints.

The result has the default segment sizes, and passes the audit unless its history is removed.
"""

import asyncio
import json
import shutil
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from unittest.mock import patch

from bench.age import cluster
from bench.age.days import DAY_S, append_days, apply_retention, create_idle_log
from bench.options import STANDARD, Options
from exchange.decoding.runner import CheckpointLimits
from exchange.runtime.times import SECOND_NS, LogTimeNs
from exchange.streams.local.storage.log_reader import log_directory
from exchange.streams.retention import ARCHIVE, KEEP, REMOVE
from ordinal.client.admin import connect_admin
from tests.kit.configs import DISTANT_DAY_END, PASSWORD_HASH, SEPARATE, write_demo
from tests.kit.operations import edit_config
from tests.kit.program import FAKETIME_VARIABLES, LIBFAKETIME, select_venue_program
from tests.kit.running_venue import RunningVenue, VenueError

QUIET_SESSION = "BOLT-1"
"""Trades on the first day, and never again."""
ACTIVE_MEMBERS = 500
"""This many members have a session, and log on every day. Any others never log on."""
PATIENCE_S = 600
_POLL_S = 0.25
_SECOND_DISK = "second-disk"
_MEMBER = '\n[[participant]]\nname = "{}"\ncredit_check = true\nopening_balances = {{ USD = "1000000" }}\n'
_SESSION = '\n[[session]]\ncomp_id = "{0}-1"\nparticipant = "{0}"\npurpose = "order_entry"\n'
_CONTRACT = """
[[instrument]]
symbol = "{}"
tick = "0.01"
lot = "1"
largest_order = 1000
cash_settled = true
max_price = "10"
max_position = 1000
"""


@dataclass(frozen=True, slots=True)
class Age:
    """What a venue has been through, and how it is deployed. The defaults are those of a young venue."""

    days: int = 1
    segments: int = 1
    members: int = ACTIVE_MEMBERS
    settled_contracts: int = 1
    idle_entries: int = 0
    """Tiny blocks, or tiny messages of a cluster, such as clock ticks leave."""
    history: str = KEEP
    has_second_disk: bool = False
    layout: str = STANDARD
    is_cluster: bool = False
    """If set, only `days` and `idle_entries` apply."""

    @property
    def young(self) -> Age:
        """The same deployment with the same active members, after one day."""
        members, idle_entries = min(self.members, ACTIVE_MEMBERS), min(self.idle_entries, 1)
        return replace(self, days=1, segments=1, members=members, settled_contracts=1, idle_entries=idle_entries)

    @property
    def active_members(self) -> list[str]:
        """The names of the members that have a session."""
        return [f"M{number}" for number in range(min(self.members, ACTIVE_MEMBERS))]

    def resize(self, options: Options) -> Age:
        """Return this age at the scale of a run."""
        return replace(
            self,
            days=options.resize(self.days),
            segments=options.resize(self.segments),
            members=options.resize(self.members, least=2),
            settled_contracts=options.resize(self.settled_contracts),
            idle_entries=self.idle_entries and options.resize(self.idle_entries),
        )


_YEAR = Age(days=365, segments=5_000)
DIMENSIONS = {
    "segments": _YEAR,
    "archive": replace(_YEAR, history=ARCHIVE),
    "remove": replace(_YEAR, history=REMOVE),
    "second-disk": replace(_YEAR, has_second_disk=True, layout=SEPARATE),
    "idle": Age(days=7, idle_entries=3_200_000, layout=SEPARATE),
    "members": Age(members=10_000),
    "contracts": Age(settled_contracts=2_000),
    "cluster": Age(days=45, is_cluster=True),
    "idle-cluster": Age(days=7, idle_entries=1_000_000, is_cluster=True),
}


async def generate(directory: Path, age: Age) -> Path:
    """Create a stopped venue in `directory`, and return its config. Its data directory is `directory/data`."""
    if age.is_cluster:
        return await _generate_cluster(directory, age)
    if age.idle_entries:
        create_idle_log(directory / "data", age.idle_entries, LogTimeNs(time.time_ns() - age.days * DAY_S * SECOND_NS))
    contracts = [f"C{number}" for number in range(age.settled_contracts)]
    await _run_first_day(_write_config(directory, age, contracts), contracts, age.days * DAY_S)
    config, data = _write_config(directory, age, contracts=()), directory / "data"
    append_days(data, age.days, age.segments, age.active_members)
    if age.has_second_disk:  # a committer that copied the log by itself would put it in a few full segments
        shutil.copytree(log_directory(data), log_directory(directory / _SECOND_DISK), dirs_exist_ok=True)
    async with open_venue(config):
        pass
    if age.history != KEEP:
        apply_retention(data)
    return config


async def _generate_cluster(directory: Path, age: Age) -> Path:
    """Use the real clock, which the NATS server reads. The quiet member gets news, so that its stream spans the log."""
    config = cluster.write_config(directory)
    async with open_venue(config) as venue:
        await _trade(venue, QUIET_SESSION, "CRUX-1", ["ALFA", "GAMA"])
    await cluster.append_cluster_days(directory / "data", age.days, age.idle_entries)
    async with open_venue(config) as venue, connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as admin:
        await admin.publish_news("Welcome")
    return config


@asynccontextmanager
async def open_venue(config: Path, program: Sequence[str] = ()) -> AsyncIterator[RunningVenue]:
    """Run a generated venue, once it is open and healthy."""
    with RunningVenue(config.with_name("data"), config, program=program) as venue:
        await wait_until_healthy(venue)
        if cluster.is_cluster(venue.data):
            venue.data /= cluster.RESTARTED_NODE
        yield venue


@asynccontextmanager
async def open_venue_in_past(config: Path, ago_s: int) -> AsyncIterator[RunningVenue]:
    """Like `open_venue`, with the clocks of the venue and of all FIX clients set back."""

    def format_sending_time() -> str:
        return time.strftime("%Y%m%d-%H:%M:%S", time.gmtime(time.time() - ago_s))

    async with open_venue(config, _build_command_in_past(ago_s)) as venue:
        with patch("tests.kit.fix_client.utc_now", format_sending_time):
            yield venue


async def wait_until_healthy(venue: RunningVenue) -> None:
    """Wait until the venue is open and its health is ok. Raises VenueError if it exits, or after PATIENCE_S."""
    deadline, health = time.monotonic() + PATIENCE_S, ""
    while time.monotonic() < deadline and venue.process.poll() is None:
        await asyncio.sleep(_POLL_S)
        if venue.printed:
            code, health = await asyncio.to_thread(venue.http, "/health/ready")
            if code == 200 and json.loads(health)["status"] == "ok":
                return
    raise VenueError(f"the venue is not healthy: {health}\n{venue.log_tail()}")


def format_second_disk(directory: Path) -> str:
    """Return the config table of an extra committer for the venue in `directory`."""
    return f'\n[process.committer-2]\nruns = ["committer"]\ndirectory = "{directory / _SECOND_DISK}"\n'


def _write_config(directory: Path, age: Age, contracts: Sequence[str]) -> Path:
    tables = [_MEMBER.format(f"M{number}") for number in range(age.members)]
    tables += map(_SESSION.format, age.active_members)
    tables += map(_CONTRACT.format, contracts)
    if age.has_second_disk:
        tables.append(format_second_disk(directory))
    tables.append("\n[limits]\ntick_interval_ms = 1000\n")
    if age.history != KEEP:  # so that no checkpoint shares a part with one of the first day
        tables.append(f"history_s = {CheckpointLimits().checkpoint_s}\n")
    durability = f'history = "{age.history}"\nsettle_level = {2 if age.has_second_disk else 1}'
    config = write_demo(
        directory,
        DISTANT_DAY_END,
        ("settle_level = 1", durability),
        append="".join(tables),
        clearing=True,
        market_data=True,
        funded=True,
        layout=age.layout,
    )
    passwords = "".join(f'{member}-1 = "{PASSWORD_HASH}"\n' for member in age.active_members)
    edit_config(directory / "demo.credentials.toml", ("[passwords]\n", f"[passwords]\n{passwords}"))
    return config


async def _run_first_day(config: Path, contracts: Sequence[str], ago_s: int) -> None:
    """Trade and settle each contract, and send news to every member."""
    async with (
        open_venue_in_past(config, ago_s) as venue,
        connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as admin,
    ):
        await _trade(venue, QUIET_SESSION, "CRUX-1", ["ALFA", "GAMA"])
        await _trade(venue, "M0-1", "M1-1", contracts)
        for symbol in contracts:
            await admin.settle(symbol, "10", confirm=True)
        await admin.publish_news("Welcome")
        await wait_until_healthy(venue)


async def _trade(venue: RunningVenue, seller: str, buyer: str, symbols: Sequence[str]) -> None:
    selling, buying = await venue.logged_on(seller), await venue.logged_on(buyer)
    for number, symbol in enumerate(symbols):
        await selling.order(f"S{number}", f"sell 1 {symbol} 10.00")
        await buying.order(f"B{number}", f"buy 1 {symbol} 10.00")
        for client in (selling, buying):  # thousands of trades take long enough for session messages to come between
            await client.until("|39=2|")
    await selling.log_off()
    await buying.log_off()


def _build_command_in_past(ago_s: int) -> list[str]:
    if LIBFAKETIME is None:
        raise VenueError("libfaketime is not installed; run: make libfaketime")
    variables = FAKETIME_VARIABLES | {"FAKETIME": f"-{ago_s}"}
    return ["env", *(f"{name}={value}" for name, value in variables.items()), *select_venue_program()]


if __name__ == "__main__":
    dimension, target, *scale = sys.argv[1:]
    chosen = DIMENSIONS[dimension].resize(Options(scale=float(scale[0]) if scale else 1))
    written = asyncio.run(generate(Path(target).absolute(), chosen))
    print(f"ordinal run {written} --data {written.with_name('data')}")
