"""After a period of client and process failures, every member has each of its reports exactly once.

Members trade, disconnect, stop reading and sometimes lose their FIX store. Venue processes are killed at seeded times,
and a killed gateway's files are deleted.
"""

import asyncio
import os
import random
import signal
from collections.abc import Sequence
from itertools import product
from pathlib import Path

import pytest

from tests.kit.configs import ALL_LAYOUTS, set_layout
from tests.kit.load.layout import VenueLayout
from tests.kit.members import DropCopyMember, Member, ReportBody, Trader, run_timers
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.processes.kills import running_pid
from tests.processes.logged_reports import MASS_SUMMARIES, expected_drop_copies, expected_reports, reports_in

pytestmark = pytest.mark.usefixtures("real_starts")

LIMITS = {"crashes_per_minute": 1_000, "checkpoint_records": 3_000}
USER_PARTITIONS = ("user-1", "user-2")
ORDER_PATH = ("gateway", "sequencer", *(f"{kind}:sym-1:{tag}" for kind in ("matcher", "partitioner") for tag in "ab"))
VENUE_KILLED_EVERY_S = (0.5, 2.0)


async def trade(members: Sequence[Trader], rate: float, seconds: float) -> None:
    """Send requests from logged-on members, at up to `rate` per second in total."""
    rng = random.Random(len(members))
    loop = asyncio.get_running_loop()
    start, sent = loop.time(), 0
    while (now := loop.time()) < start + seconds:
        while sent < (now - start) * rate:
            sent += 1
            member = rng.choice(members)
            if member.is_reading:
                member.send_request()
                member.write_out()
        await asyncio.sleep(0.005)


async def break_connections(members: Sequence[Member], seed: int, pause_s: float) -> None:
    """Disconnect random members: half with unread reports, and a third with loss of their store."""
    rng = random.Random(f"connections {seed}")
    while True:
        await asyncio.sleep(rng.uniform(0, 2 * pause_s))
        member = rng.choice(members)
        if not member.is_reading:
            continue
        try:
            if rng.random() < 0.5:
                member.stop_reading()
                await asyncio.sleep(rng.uniform(0.05, 0.3))
        finally:
            member.die()
        if rng.random() < 0.33:
            member.lose_store()


async def kill_processes(venue: RunningVenue, roles: Sequence[str], seed: int) -> None:
    """Kill random processes that run these roles, one at a time."""
    processes = venue.find_all(*roles)
    rng = random.Random(f"processes {seed}")
    killed: set[int] = set()
    while True:
        await asyncio.sleep(rng.uniform(*VENUE_KILLED_EVERY_S))
        process = rng.choice(processes)
        pid = await running_pid(venue, process, killed)
        if process.startswith(("gateway", "copies")):
            for file in (venue.data / "run").glob(f"{process}.*"):
                if file.suffix != ".json":  # the supervisor needs this file for the restart
                    file.unlink()
        os.kill(pid, signal.SIGKILL)
        killed.add(pid)
        if len(processes) == 1:  # or every further kill would hit it while it starts
            await running_pid(venue, process, killed)
            await venue.wait_until_open()


async def wait_until_idle(traders: Sequence[Trader], drop_copy_members: Sequence[Member]) -> None:
    """Wait until every client is logged on and has no outstanding requests."""
    end = asyncio.get_running_loop().time() + DEADLINE_S
    while waiting := [client for client in traders if not client.is_idle] + [
        client for client in drop_copy_members if not client.is_reading
    ]:
        assert asyncio.get_running_loop().time() < end, "\n".join(map(str, waiting))
        await asyncio.sleep(0.05)


def find_discrepancies(member: Member, expected: dict[str, list[ReportBody]]) -> list[str]:
    """List the differences between a member's received and expected reports, including order within a stream."""
    stream_of = {report: stream for stream, reports in expected.items() for report in reports}
    received: dict[str, list[ReportBody]] = {stream: [] for stream in expected}
    found = [f"{member.comp_id}: {complaint}" for complaint in member.errors]
    for report in member.received:
        if dict(report).get(b"58", b"").startswith(b"PARTIAL"):
            continue
        if report in stream_of:
            received[stream_of[report]].append(report)
        else:
            found.append(f"{member.comp_id}: not in the log: {report}")
    for stream, reports in expected.items():
        actual = received[stream]
        in_order = set(actual) == set(reports) if stream == MASS_SUMMARIES else actual == reports
        if not in_order:
            missing = [report for report in reports if report not in actual]
            what = f"{len(missing)} missing, first {missing[0]}" if missing else "out of order"
            found.append(f"{member.comp_id} {stream}: {len(actual)} of {len(reports)} reports, {what}")
    return found + [f"{member.comp_id}: twice without PossResend: {report}" for report in member.duplicates]


async def compare_with_log(members: Sequence[Member], data: Path) -> list[str]:
    """Wait until each member has the reports that the log has for it. Return any discrepancies at the deadline.

    The log is read again each time, because a cancel on disconnect can follow the response to the last request.
    """
    end = asyncio.get_running_loop().time() + DEADLINE_S
    while True:
        reports = await asyncio.to_thread(reports_in, data, USER_PARTITIONS)
        found = []
        for member in members:
            if isinstance(member, DropCopyMember):
                expected = expected_drop_copies(member.comp_id[:-1], reports)
            else:
                expected = expected_reports(member.comp_id, reports)
            found += find_discrepancies(member, expected)
        if not found or asyncio.get_running_loop().time() > end:
            return found
        await asyncio.sleep(2)


async def run_endurance(
    config: Path, layout: VenueLayout, roles: Sequence[str], seed: int, seconds: float, rate: float, pause_s: float
) -> None:
    """Trade for a while, with `rate` requests a second and a connection broken every `pause_s` on average."""
    with running_venue(config.parent / "data", config) as venue:
        symbols, host = list(layout.symbols), venue.host
        traders = [Trader(name, host, venue.order_entry_port, seed, symbols) for name in layout.order_entry]
        drop_copy_members = [DropCopyMember(name, host, venue.drop_copy_port, seed) for name in layout.drop_copies]
        members = [*traders, *drop_copy_members]
        async with asyncio.TaskGroup() as group:
            background = [group.create_task(member.stay_connected()) for member in members]
            background.append(group.create_task(run_timers(members)))
            await wait_until_idle(traders, drop_copy_members)
            fault_tasks = [
                group.create_task(break_connections(members, seed, pause_s)),
                group.create_task(kill_processes(venue, roles, seed)),
            ]
            await trade(traders, rate, seconds)
            for task in fault_tasks:
                task.cancel()
            await wait_until_idle(traders, drop_copy_members)
            found = await compare_with_log(members, venue.data)
            for task in background:
                task.cancel()
        print(
            f"{sum(client.requests for client in traders)} requests, "
            f"{sum(len(client.received) for client in traders)} reports, "
            f"{sum(len(client.received) for client in drop_copy_members)} drop copies, "
            f"{sum(client.repeated for client in members)} repeated, "
            f"{sum(client.logons for client in members)} logons"
        )
        assert not found, "\n".join(found[:20])
        venue.stop()
        venue.assert_no_role_failed()
        assert_audit_passes(config, venue.data)


@pytest.mark.long
@pytest.mark.soak
async def test_eight_sessions_outlive_gateways(scratch: Path) -> None:
    layout = VenueLayout(drop_copy_count=4, disconnect_grace_s=1, limits=LIMITS)
    await run_endurance(layout.write(scratch), layout, ["gateway"], seed=1, seconds=10, rate=300, pause_s=0.5)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize(("layout", "seed"), list(product(ALL_LAYOUTS, range(3))))
async def test_two_hundred_sessions_and_fifty_drop_copies_outlive_every_process(
    layout: str, seed: int, scratch: Path
) -> None:
    size = VenueLayout(participants=50, sessions_each=4, drop_copy_count=50, disconnect_grace_s=1, limits=LIMITS)
    config = set_layout(size.write(scratch), layout)
    await run_endurance(config, size, ORDER_PATH, seed, seconds=30, rate=400, pause_s=0.1)
