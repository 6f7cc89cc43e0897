"""The funded demo trades for 28 days with retention and a kill on each day, and its use of resources stays flat.

`make endurance MINUTES=120` sets the duration. No date can end twice, so the clock is moved forward to end each day.
"""

import asyncio
import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from random import Random

import pytest

from exchange.streams.limits import StreamLimits
from ordinal.client.member import AsyncClient
from tests.endurance.members import PRICES, HttpMember
from tests.endurance.usage import MIB, RESTART_CPU, RESTART_TIME, Usage, read_cpu_s
from tests.kit.configs import write_demo
from tests.kit.fake_clock import FakeClock, needs_libfaketime
from tests.kit.program import assert_audit_passes, checkout
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S
from tests.processes.kills import running_pid

pytestmark = [pytest.mark.soak, needs_libfaketime, pytest.mark.usefixtures("real_starts")]

PROCESSES = ("sequencer", "matcher-a", "matcher-b", "clearing-a", "clearing-b", "gateway-1", "services")
WINDOWS = 4
"""In each window, every process is killed once, in random order."""
DAYS = WINDOWS * len(PROCESSES)
DAY_S = float(os.environ.get("MINUTES") or 120) * 60 / DAYS
CHECKPOINT_S = max(2, round(DAY_S / 3))
SCALE = CHECKPOINT_S / 600
"""Segments shrink with the checkpoint interval, so that retention removes many during the run."""
REMEMBERED = max(200, round(2 * DAY_S))

LIMITS = f"""
[limits]
tick_interval_ms = 1000
checkpoint_s = {CHECKPOINT_S}
history_s = {2 * CHECKPOINT_S}
segment_bytes = {round(StreamLimits().segment_bytes * SCALE / 4)}
message_log_bytes = {round(2_000 * DAY_S)}
remembered_orders = {REMEMBERED}
remembered_trades = {REMEMBERED}
deduplication_window = {REMEMBERED}
"""
"""These windows fill during the warm-up."""
SMALL_CACHE = ("exchange/streams/limits.py", "recent_bytes: int = 8 * 1024 * 1024", "recent_bytes: int = 64 * 1024")
"""This limit must shrink too, but is not a key of the config."""
SETTINGS = (
    ("[durability]\n", '[durability]\nhistory = "remove"\n'),
    ('name = "BOLT"\n', 'name = "BOLT"\ncredit_check = true\n'),
    *((f'symbol = "{it}"\n', f'symbol = "{it}"\nmaker_fee = "-0.01"\ntaker_fee = "0.03"\n') for it in PRICES),
)


def link_log(data: Path, history: Path) -> None:
    """Link the log's segments and indexes into `history`, which thus keeps for the audit what retention removes."""
    for file in (*(data / "log").glob("*.log"), *(data / "log").glob("*.index")):
        with suppress(FileExistsError, FileNotFoundError):
            os.link(file, history / "log" / file.name)


async def keep_history(data: Path, history: Path, stop: asyncio.Event) -> None:
    (history / "log").mkdir(parents=True)
    while not stop.is_set():
        link_log(data, history)
        await asyncio.sleep(CHECKPOINT_S / 4)


def find_bots(venue: RunningVenue) -> int:
    """Return the pid of the bots, which the supervisor's status omits."""
    started = venue.wait_for_events("process started", child="bots")
    return int(started[0]["pid"])


async def restart(venue: RunningVenue, name: str, usage: Usage) -> None:
    """Kill a process, and measure the time until it is ready again."""
    old_pid, killed_at = await running_pid(venue, name, set()), time.monotonic()
    os.kill(old_pid, signal.SIGKILL)
    new_pid = await running_pid(venue, name, {old_pid})
    await venue.wait_until_open()
    usage.add(RESTART_TIME, name, time.monotonic() - killed_at)
    usage.add(RESTART_CPU, name, read_cpu_s(new_pid))


async def run_days(venue: RunningVenue, clock: FakeClock, members: Sequence[HttpMember], usage: Usage) -> None:
    """Kill a process, end the day and take a sample, once per DAY_S. Trading must resume in between."""
    random, day = Random(0), 0
    bots_pid = find_bots(venue)
    for window in range(WINDOWS):
        usage.window = window
        for name in random.sample(PROCESSES, len(PROCESSES)):
            day, end = day + 1, time.monotonic() + DAY_S
            await restart(venue, name, usage)
            await asyncio.gather(*(member.wait_for_order() for member in members))
            await asyncio.sleep(DAY_S * random.uniform(0.1, 0.5))
            clock.set_shift(timedelta(days=day))
            await asyncio.sleep(max(DAY_S / 4, end - time.monotonic()))
            await asyncio.gather(*(member.wait_for_order() for member in members))
            pids = {it: await running_pid(venue, it, set()) for it in (*PROCESSES, "node")}
            usage.sample_processes(pids | {"bots": bots_pid})
            usage.sample_files(venue.data)
        print(f"\nafter day {day} of {DAYS}:\n{usage.format_table()}", flush=True)


async def check_member(member: HttpMember) -> None:
    fills = member.list_fills()
    print(f"{member.name}: {len(member.responses)} orders, {len(fills)} fills, rejects {dict(member.reject_codes)}")
    member.assert_one_outcome_each()
    await member.assert_balances_match_fills()
    assert any(fill.fee for fill in fills)
    assert len({event.time.date() for event in member.events if event.event == "expired"}) > DAYS / 2
    assert ("INSUFFICIENT_CREDIT" in member.reject_codes) == (member.name == "BOLT")


async def trade(venue: RunningVenue, clock: FakeClock, history: Path, usage: Usage) -> None:
    url, stop = f"http://{venue.host}:{venue.http_port}", asyncio.Event()
    async with (
        AsyncClient(url, "acme", timeout_s=DEADLINE_S) as acme,
        AsyncClient(url, "bolt", timeout_s=DEADLINE_S) as bolt,
    ):
        members = HttpMember(acme, "ACME"), HttpMember(bolt, "BOLT")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(keep_history(venue.data, history, stop))
            for member in members:
                await member.open()
                tasks.create_task(member.run(stop))
            await run_days(venue, clock, members, usage)
            stop.set()
        for member in members:
            await check_member(member)
        async with asyncio.timeout(DEADLINE_S):
            while not (await acme.get_book("BETA")).bids:  # noqa: ASYNC110 - only the bots have orders now
                await asyncio.sleep(1)


def sum_sizes(directory: Path, pattern: str) -> int:
    return sum(file.stat().st_size for file in directory.glob(pattern))


def check_retention(data: Path, history: Path) -> None:
    """Assert that retention has kept up, and print what remains of the segments that it has removed."""
    removed = [archive.stem for archive in (data / "log").glob("*.archive")]
    written, remainder = (sum(sum_sizes(it / "log", f"{name}.*") for name in removed) for it in (history, data))
    print(f"retention: {remainder / MIB:.1f} MiB remain of {written / MIB:.1f} MiB in {len(removed)} segments")
    assert written > sum_sizes(history / "log", "*") / 2


async def test_the_demo_runs_for_days_without_growth(tmp_path: Path) -> None:
    data, history = tmp_path / "data", tmp_path / "history"
    config = write_demo(
        tmp_path, *SETTINGS, append=LIMITS, clearing=True, market_data=True, bots=True, funded=True, layout="standard"
    )
    sources, clock, usage = checkout(tmp_path / "sources", SMALL_CACHE), FakeClock(tmp_path), Usage(WINDOWS)
    with clock.installed():
        venue = RunningVenue(data, config, sources, "--bots")
    with venue:
        venue.wait_for_banner()
        await venue.wait_until_open()
        await trade(venue, clock, history, usage)
        venue.wait_until_healthy()
        assert {name: child.deaths for name, child in venue.children().items()} == dict.fromkeys(PROCESSES, WINDOWS)
        assert not any((await venue.status("services", "ledger")).alerts.values())
    venue.assert_no_role_failed()
    venue.assert_no_events("checkpoint rejected", "segment not archived")
    link_log(data, history)
    assert_audit_passes(config, history)
    venue.output("audit", "--from-checkpoint", sources=sources)
    check_retention(data, history)
    assert usage.find_growth() == []
