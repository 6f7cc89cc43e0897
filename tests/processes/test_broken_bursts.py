"""Connections that all break in a burst: a member that sends again what had no answer has each order once.

FIX numbers live in the gateway's memory, so its successor wants a Logon with MsgSeqNum 1 and ResetSeqNumFlag(141)=Y. An
order that was sequenced before the connection broke is rejected the second time, as a duplicate.
"""

import asyncio
import os
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from bench.load_client import LoadClient, LoadError
from bench.order_program import OrderProgram, seeded_program
from bench.venue_config import COMP_IDS, config_with
from bench.venue_process import VenueProcess, venue_on
from tests.processes.audits import assert_audit_holds
from tests.processes.resends import accepted_ids, order_ids, without_an_answer
from tests.soak import soak_after

RATE, SECONDS = 4_000, 4
BREAKS_AFTER_S = 1.5
WINDOW, DEADLINE_S = 100, 60


async def kill_everything(venue: VenueProcess) -> None:
    """As when the power fails, but for what the disk's cache loses."""
    processes = await venue.processes()
    os.kill(processes.pop("node"), signal.SIGSTOP)  # or it would start again what dies first
    for pid in processes.values():
        venue.kill(pid)
    venue.kill(venue.supervisor_pid)


async def terminate(venue: VenueProcess) -> None:
    os.kill(venue.supervisor_pid, signal.SIGTERM)


async def burst(
    venue: VenueProcess, program: OrderProgram, breaks: Callable[[VenueProcess], Awaitable[None]]
) -> OrderProgram:
    """Send a program until the connections break; what had no answer by then."""
    await venue.wait_until_open()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(program, window=0)

    async def break_in_the_middle() -> None:
        await asyncio.sleep(BREAKS_AFTER_S)
        await breaks(venue)

    breaking = asyncio.create_task(break_in_the_middle())
    with pytest.raises(LoadError, match=r"connection lost|MsgType 5"):
        await client.run_rate(program.turns, RATE, DEADLINE_S)
    await breaking
    await client.close()
    return without_an_answer(client, program)


async def send_again(venue: VenueProcess, rest: OrderProgram) -> None:
    """Log on anew, and have an answer to everything."""
    await venue.wait_until_open()
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(rest, WINDOW)
    await client.run_window(DEADLINE_S)
    await client.close()


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(1, range(3)))
async def test_a_killed_gateway_loses_no_order_and_doubles_none(seed: int, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=3_000)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), seed)

    async def kill_the_gateway(venue: VenueProcess) -> None:
        venue.kill((await venue.processes())["gateway-1"])

    with venue_on(scratch / "data", scratch / "log", config) as venue:
        rest = await burst(venue, program, kill_the_gateway)
        assert 0 < len(rest) < len(program)
        await send_again(venue, rest)
    assert_audit_holds(config, scratch / "data")
    assert accepted_ids(scratch / "data") == order_ids(program)


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(1, range(2)))
@pytest.mark.parametrize("breaks", [terminate, kill_everything])
async def test_a_venue_that_ends_in_a_burst_and_starts_again_loses_no_order_and_doubles_none(
    breaks: Callable[[VenueProcess], Awaitable[None]], seed: int, scratch: Path
) -> None:
    config = config_with(scratch, checkpoint_records=3_000)
    program = seeded_program(RATE * SECONDS, len(COMP_IDS), seed)
    with venue_on(scratch / "data", scratch / "log", config) as venue:
        rest = await burst(venue, program, breaks)
        assert 0 < len(rest) < len(program)
    assert_audit_holds(config, scratch / "data")
    with venue_on(scratch / "data", scratch / "log", config) as venue:
        await send_again(venue, rest)
    assert_audit_holds(config, scratch / "data")
    assert accepted_ids(scratch / "data") == order_ids(program)
