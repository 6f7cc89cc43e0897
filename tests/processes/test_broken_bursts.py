"""All connections break during a burst. After members resubmit unanswered requests, each order is accepted once.

The load client reconnects with ResetSeqNumFlag(141)=Y. An order that was sequenced before the disconnect is rejected as
a duplicate when it is resubmitted.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from itertools import product
from pathlib import Path

import pytest

from tests.kit.configs import ALL_LAYOUTS, set_layout
from tests.kit.load.client import LoadClient, LoadError
from tests.kit.load.config import COMP_IDS, config_with
from tests.kit.load.order_program import OrderProgram, seeded_program
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, running_venue
from tests.processes.resends import accepted_ids, order_ids, unanswered_requests
from tests.soak import scale_for_ci, soak_except

RATE, SECONDS = scale_for_ci(4_000), 4
BREAKS_AFTER_S = 1.5
WINDOW, DEADLINE_S = 100, 60


async def kill_everything(venue: RunningVenue) -> None:
    """Simulate a power failure, except that unsynced data survives."""
    processes = await venue.processes()
    os.kill(processes.pop("node"), signal.SIGSTOP)  # keeps the supervisor from restarting processes
    for pid in processes.values():
        os.kill(pid, signal.SIGKILL)
    os.kill(venue.process.pid, signal.SIGKILL)


async def terminate(venue: RunningVenue) -> None:
    os.kill(venue.process.pid, signal.SIGTERM)


async def burst(
    venue: RunningVenue, program: OrderProgram, disrupt: Callable[[RunningVenue], Awaitable[None]]
) -> OrderProgram:
    """Send a program until the connections break, and return the unanswered requests."""
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(program, window=0)

    async def break_in_the_middle() -> None:
        await asyncio.sleep(BREAKS_AFTER_S)
        await disrupt(venue)

    breaking = asyncio.create_task(break_in_the_middle())
    with pytest.raises(LoadError, match=r"connection lost|MsgType 5"):
        await client.run_rate(program.turns, RATE, DEADLINE_S)
    await breaking
    await client.close()
    return unanswered_requests(client, program)


async def resubmit(venue: RunningVenue, rest: OrderProgram) -> None:
    """Log on again, resubmit the requests and wait for all responses."""
    await venue.wait_until_open()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(rest, WINDOW)
    await client.run_window(DEADLINE_S)
    await client.close()


@pytest.mark.long
@pytest.mark.parametrize(("layout", "seed"), soak_except([("low-latency", 0)], product(ALL_LAYOUTS, range(3))))
async def test_orders_are_accepted_once_after_gateway_kill(layout: str, seed: int, scratch: Path) -> None:
    config = set_layout(config_with(scratch, checkpoint_records=scale_for_ci(3_000)), layout)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), seed)

    async def kill_the_gateway(venue: RunningVenue) -> None:
        venue.kill(await venue.find_gateway_of(COMP_IDS[0]))

    with running_venue(scratch / "data", config) as venue:
        rest = await burst(venue, program, kill_the_gateway)
        assert 0 < len(rest) < len(program)
        await resubmit(venue, rest)
    venue.assert_no_role_failed()
    assert_audit_passes(config, scratch / "data")
    assert accepted_ids(scratch / "data") == order_ids(program)


@pytest.mark.long
@pytest.mark.parametrize(
    ("layout", "disrupt", "seed"),
    soak_except(
        [("single", terminate, 0), ("standard", kill_everything, 0)],
        product(ALL_LAYOUTS, (terminate, kill_everything), range(2)),
    ),
)
async def test_orders_are_accepted_once_after_venue_restart(
    layout: str, disrupt: Callable[[RunningVenue], Awaitable[None]], seed: int, scratch: Path
) -> None:
    config = set_layout(config_with(scratch, checkpoint_records=scale_for_ci(3_000)), layout)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), seed)
    with running_venue(scratch / "data", config) as venue:
        rest = await burst(venue, program, disrupt)
        assert 0 < len(rest) < len(program)
    assert_audit_passes(config, scratch / "data")
    with running_venue(scratch / "data", config) as venue:
        await resubmit(venue, rest)
    venue.assert_no_role_failed()
    assert_audit_passes(config, scratch / "data")
    assert accepted_ids(scratch / "data") == order_ids(program)
