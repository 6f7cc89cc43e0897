"""Reports that a member never read are owed to it, whatever it has lost and whoever has died."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from bench.network_config import Network
from bench.venue_process import VenueProcess, venue_on
from gateway.clock import instant
from gateway.fix.codec.fields import timestamp_text
from tests.processes.members import Member
from tests.processes.test_kills import DEADLINE_S

UNREAD = 1_000


def order(cl_ord_id: str, side: int, quantity: int) -> bytes:
    """Good till cancel, at 10.00."""
    time = timestamp_text(instant().wall).decode()
    return f"11={cl_ord_id}|55=ALFA|54={side}|60={time}|38={quantity}|40=2|44=10.00|59=1|".replace("|", "\x01").encode()


@asynccontextmanager
async def buyer_that_does_not_read(scratch: Path) -> AsyncIterator[tuple[VenueProcess, Member, Member]]:
    """A buyer and a seller that have traded UNREAD times, of which the buyer has not read."""
    network = Network(symbol_partitions=1, user_partitions=1, participants=2, sessions_each=1)
    with venue_on(scratch / "data", scratch / "log", network.write(scratch)) as venue:
        await venue.wait_until_open()
        buyer, seller = (Member(name, venue.host, venue.order_entry_port, 1) for name in network.order_entry)
        async with asyncio.TaskGroup() as group:
            connected = [group.create_task(member.stay_connected()) for member in (buyer, seller)]
            await until(lambda: buyer.reads and seller.reads)
            buyer.send(b"D", order("BUY", 1, 2 * UNREAD))
            buyer.write_out()
            await until(lambda: len(buyer.heard) == 1)
            buyer.stop_reading()
            await hit(seller, "A")
            assert len(buyer.heard) == 1
            yield venue, buyer, seller
            for task in connected:
                task.cancel()
    assert (buyer.doubled, buyer.complaints) == ([], [])


async def hit(seller: Member, prefix: str) -> None:
    """Trade UNREAD times with the buyer's order, and hear of it."""
    heard = len(seller.heard)
    for number in range(UNREAD):
        seller.send(b"D", order(f"{prefix}{number}", 2, 1))
    seller.write_out()
    await until(lambda: len(seller.heard) == heard + 2 * UNREAD)


async def until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while not holds():  # noqa: ASYNC110 - another process cannot set an event
            await asyncio.sleep(0.01)


def filled(member: Member) -> list[int]:
    """CumQty of every report that a member has heard."""
    return [int(dict(report)[b"14"]) for report in member.heard]


@pytest.mark.parametrize("gateways_die", [False, True], ids=["the gateways live", "the gateways die too"])
async def test_a_member_killed_with_a_thousand_reports_unread_gets_them_all_without_its_store(
    gateways_die: bool, scratch: Path
) -> None:
    async with buyer_that_does_not_read(scratch) as (venue, buyer, _):
        if gateways_die:
            pids = await venue.processes()
            for gateway in ("gateway-1", "gateway-2"):
                os.kill(pids[gateway], signal.SIGKILL)
        buyer.die()
        buyer.forget()
        await until(lambda: len(buyer.heard) == 1 + UNREAD)
    assert filled(buyer) == list(range(1 + UNREAD))


@pytest.mark.long
async def test_a_member_that_reads_no_more_loses_its_connection_and_costs_no_other_session(scratch: Path) -> None:
    async with buyer_that_does_not_read(scratch) as (_, buyer, seller):
        cut_off = f'"disconnected", "session": "{buyer.comp_id}", "reason": "PEER_SILENT'
        await until(lambda: cut_off in (scratch / "log").read_text())
        await hit(seller, "B")
        assert seller.logons == 1
        buyer.die()
        await until(lambda: len(buyer.heard) == 1 + 2 * UNREAD)
    assert filled(buyer) == list(range(1 + 2 * UNREAD))
