"""Members and processes that come and go for a while: in the end every member has what the log says, each once.

Members trade, break off, stop reading and are killed, and some of them lose the store of their FIX engine; processes of
the venue are killed at seeded moments, gateways with every file of their own.
"""

import asyncio
import random
from collections.abc import Sequence
from pathlib import Path

import pytest

from bench.network_config import Network
from bench.venue_process import VenueProcess, venue_on
from tests.processes.audits import assert_audit_holds
from tests.processes.logged_reports import MASS_ANSWERS, copied_of, reports_in, told_to
from tests.processes.members import Copier, Member, Told, Trader
from tests.processes.test_kills import running_pid
from tests.soak import soak_after

DEADLINE_S = 60
LIMITS = {"deaths_per_minute": 1_000, "checkpoint_records": 3_000}
USER_PARTITIONS = ("user-1", "user-2")
GATEWAYS = ("gateway-1", "gateway-2", "copies-1", "copies-2")
OTHERS = ("sequencer", "matcher-a", "matcher-b", "partitioner-a", "partitioner-b")
VENUE_KILLED_EVERY_S = (0.5, 2.0)


async def trade(members: Sequence[Trader], rate: float, seconds: float) -> None:
    """Requests of members that are logged on, `rate` a second in all."""
    choice = random.Random(len(members))
    loop = asyncio.get_running_loop()
    start, asked = loop.time(), 0
    while (now := loop.time()) < start + seconds:
        while asked < (now - start) * rate:
            asked += 1
            member = choice.choice(members)
            if member.reads:
                member.ask()
                member.write_out()
        await asyncio.sleep(0.005)


async def keep_time(members: Sequence[Member]) -> None:
    """Heartbeats of everybody."""
    while True:
        for member in members:
            member.on_time()
        await asyncio.sleep(0.25)


async def break_connections(members: Sequence[Member], seed: int, pause_s: float) -> None:
    """One member after another breaks off, half of them with reports unread, a third without its store afterwards."""
    choice = random.Random(f"connections {seed}")
    while True:
        await asyncio.sleep(choice.uniform(0, 2 * pause_s))
        member = choice.choice(members)
        if not member.reads:
            continue
        try:
            if choice.random() < 0.5:
                member.stop_reading()
                await asyncio.sleep(choice.uniform(0.05, 0.3))
        finally:
            member.die()
        if choice.random() < 0.33:
            member.forget()


async def kill_processes(venue: VenueProcess, processes: Sequence[str], seed: int) -> None:
    """One process of the venue after another."""
    choice = random.Random(f"processes {seed}")
    killed: set[int] = set()
    while True:
        await asyncio.sleep(choice.uniform(*VENUE_KILLED_EVERY_S))
        process = choice.choice(processes)
        pid = await running_pid(venue, process, killed)
        if process.startswith(("gateway", "copies")):
            for file in (venue.data / "run").glob(f"{process}.*"):
                if file.suffix != ".json":  # the node's, without which it is not started again
                    file.unlink()
        venue.kill(pid)
        killed.add(pid)


async def everybody_content(traders: Sequence[Trader], copiers: Sequence[Member]) -> None:
    """Until each is logged on and has an answer to all that its store knows of."""
    end = asyncio.get_running_loop().time() + DEADLINE_S
    while waiting := [it for it in traders if not it.is_content] + [it for it in copiers if not it.reads]:
        assert asyncio.get_running_loop().time() < end, "\n".join(map(str, waiting))
        await asyncio.sleep(0.05)


def faults(member: Member, expected: dict[str, list[Told]]) -> list[str]:
    """How what a member has heard differs from what it must have been told; the order within a stream counts."""
    stream_of = {report: stream for stream, reports in expected.items() for report in reports}
    heard: dict[str, list[Told]] = {stream: [] for stream in expected}
    found = [f"{member.comp_id}: {complaint}" for complaint in member.complaints]
    for report in member.heard:
        if dict(report).get(b"58", b"").startswith(b"PARTIAL"):
            continue
        if report in stream_of:
            heard[stream_of[report]].append(report)
        else:
            found.append(f"{member.comp_id}: not in the log: {report}")
    for stream, reports in expected.items():
        told = heard[stream]
        in_order = set(told) == set(reports) if stream == MASS_ANSWERS else told == reports
        if not in_order:
            missing = [report for report in reports if report not in told]
            what = f"{len(missing)} missing, first {missing[0]}" if missing else "in another order"
            found.append(f"{member.comp_id} {stream}: {len(told)} of {len(reports)} reports, {what}")
    return found + [f"{member.comp_id}: twice without PossResend: {report}" for report in member.doubled]


async def until_all_is_heard(members: Sequence[Member], data: Path) -> dict[str, dict[str, list[Told]]]:
    """What each must have been told, once everybody has heard as much; `faults` will tell if the deadline passes."""
    reports = await asyncio.to_thread(reports_in, data, USER_PARTITIONS)
    expected = {
        it.comp_id: copied_of(it.comp_id[:-1], reports) if isinstance(it, Copier) else told_to(it.comp_id, reports)
        for it in members
    }
    end = asyncio.get_running_loop().time() + DEADLINE_S
    while asyncio.get_running_loop().time() < end:
        if all(len(member.heard) >= sum(map(len, expected[member.comp_id].values())) for member in members):
            break
        await asyncio.sleep(0.05)
    return expected


async def endure(
    scratch: Path, network: Network, processes: Sequence[str], seed: int, seconds: float, rate: float, pause_s: float
) -> None:
    """Trade for a while, with `rate` requests a second and a connection broken every `pause_s` on average."""
    config = network.write(scratch)
    with venue_on(scratch / "data", scratch / "venue.log", config) as venue:
        await venue.wait_until_open()
        symbols, host = list(network.symbols), venue.host
        traders = [Trader(name, host, venue.order_entry_port, seed, symbols) for name in network.order_entry]
        copiers = [Copier(name, host, venue.drop_copy_port, seed) for name in network.drop_copies]
        members = [*traders, *copiers]
        async with asyncio.TaskGroup() as group:
            lasting = [group.create_task(member.stay_connected()) for member in members]
            lasting.append(group.create_task(keep_time(members)))
            await everybody_content(traders, copiers)
            disturbing = [
                group.create_task(break_connections(members, seed, pause_s)),
                group.create_task(kill_processes(venue, processes, seed)),
            ]
            await trade(traders, rate, seconds)
            for task in disturbing:
                task.cancel()
            await everybody_content(traders, copiers)
            expected = await until_all_is_heard(members, venue.data)
            for task in lasting:
                task.cancel()
        found = [fault for member in members for fault in faults(member, expected[member.comp_id])]
        print(
            f"{sum(it.requests for it in traders)} requests, {sum(len(it.heard) for it in traders)} reports, "
            f"{sum(len(it.heard) for it in copiers)} copies, {sum(it.repeated for it in members)} repeated, "
            f"{sum(it.logons for it in members)} logons"
        )
        assert not found, "\n".join(found[:20])
        venue.stop()
        assert_audit_holds(config, venue.data)


@pytest.mark.long
async def test_eight_sessions_outlive_gateways(scratch: Path) -> None:
    network = Network(copies=4, canceled_after_s=1, limits=LIMITS)
    await endure(scratch, network, GATEWAYS, seed=1, seconds=10, rate=300, pause_s=0.5)


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(1, range(3)))
async def test_two_hundred_sessions_and_fifty_drop_copies_outlive_every_process(seed: int, scratch: Path) -> None:
    network = Network(participants=50, sessions_each=4, copies=50, canceled_after_s=1, limits=LIMITS)
    await endure(scratch, network, GATEWAYS + OTHERS, seed, seconds=30, rate=400, pause_s=0.1)
