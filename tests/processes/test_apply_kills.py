"""A kill -9 during `apply` leaves the old or the new state, in the plan log and in every partition."""

import asyncio
import os
import signal
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from ordinal.admin.operator_peer import operator_peer
from ordinal.client import ApiError, Apply, connect_admin
from ordinal.config.loader import load_venue
from ordinal.history.venue_log import read_state
from tests.kit.configs import ALL_LAYOUTS, DISTANT_DAY_END, PASSWORD_HASH, write_demo
from tests.kit.fix_client import summarize_reports
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for
from tests.soak import soak_except

pytestmark = pytest.mark.long

SYMBOLS = {f"S{number}": f"sym-{1 + number % 2}" for number in range(600)}
CHANGE = Apply(
    instrument=[
        {"symbol": symbol, "partition": partition, "tick": "0.01", "lot": "1", "largest_order": 1000}
        for symbol, partition in SYMBOLS.items()
    ],
    participant=[{"name": "DUNE"}],
    session=[{"comp_id": "DUNE-1", "participant": "DUNE"}],
    password_hashes={"DUNE-1": PASSWORD_HASH},
)
STEPS = (
    ("command", "venue", 1_203),
    ("clearing", "refdata", 600),
    ("sym-1", "refdata", 302),
    ("sym-2", "refdata", 301),
)
"""The records that the change adds to each stream."""
KILLS = [
    (layout, victim, partition, stream, count)
    for layout in ALL_LAYOUTS
    for victim in (("venue",) if layout == "single" else ("monitor", "sequencer", "venue"))
    for partition, stream, total in STEPS
    for count in (1, total // 2, total)
]
"""A victim is the process of a role, or the whole venue."""
CI_KILLS = [("standard", "monitor", "sym-1", "refdata", 1)]


async def apply(venue: RunningVenue) -> list[str] | None:
    """Apply the change, and return what it has changed, or None if the request fails."""
    try:
        async with connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as admin:
            return (await admin.apply(CHANGE)).changes
    except ApiError:
        return None


async def kill_during_apply(venue: RunningVenue, victim: str, partition: str, stream: str, count: int) -> None:
    """Kill the process of a role or all processes, as soon as the change has added `count` records to a stream."""
    pids = await venue.processes()
    names = [*pids] if victim == "venue" else [venue.find(victim)]
    async with operator_peer(load_venue(venue.config), venue.data) as peer, asyncio.timeout(DEADLINE_S):
        end = (await peer.stream_ends(partition))[stream] + count
        applying = asyncio.create_task(apply(venue))
        while (await peer.stream_ends(partition))[stream] < end:  # noqa: ASYNC110
            await asyncio.sleep(0.002)
        for name in names:
            with suppress(ProcessLookupError):
                os.kill(pids[name], signal.SIGKILL)
    await applying


def list_published(venue: RunningVenue) -> set[str]:
    """Return the names of the change that the symbol partitions have."""
    log = open_local_history(venue.data)
    states = [read_state(log, partition) for partition in ("sym-1", "sym-2")]
    held = {name for state in states for name in (*state.instruments, *state.participants, *state.sessions)}
    return held & {*SYMBOLS, "DUNE", "DUNE-1"}


@pytest.mark.parametrize(("layout", "victim", "partition", "stream", "count"), soak_except(CI_KILLS, KILLS))
async def test_state_is_old_or_new(
    tmp_path: Path, layout: str, victim: str, partition: str, stream: str, count: int
) -> None:
    limits = "\n[limits]\nstall_timeout_ms = 120_000\n"
    config = write_demo(tmp_path, DISTANT_DAY_END, append=limits, clearing=True, layout=layout)
    with ExitStack() as stack:
        venue = stack.enter_context(running_venue(tmp_path / "data", config))
        await kill_during_apply(venue, victim, partition, stream, count)
        if victim == "venue":
            venue.process.wait()
            venue = stack.enter_context(running_venue(venue.data, config))
        venue.wait_until_healthy()
        async with connect_admin(f"http://{venue.host}:{venue.http_port}", "demo") as admin:
            entities = await admin.dump_config()
        names = {*(it.symbol for it in entities.instrument), *(it.name for it in entities.participant)}
        names |= {it.comp_id for it in entities.session}
        new = {*SYMBOLS, "DUNE", "DUNE-1"}
        is_new = "DUNE" in names or partition != "command"  # a partition gets only what is committed
        assert names & new == (new if is_new else set())
        wait_for(lambda: list_published(venue), names & new)  # without any further command

        assert len(await apply(venue)) == (0 if is_new else 1_202)
        dune = await venue.logged_on("DUNE-1")
        for symbol in ("S598", "S599"):
            await dune.order(symbol, f"buy 1 {symbol} 9.90")
            assert summarize_reports(await dune.frames(1)) == [("0", "")]
