"""Unread reports are redelivered, even if the member loses its store and the gateways are killed."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from gateway.clock import instant
from gateway.fix.codec.fields import timestamp_text
from tests.kit.load.layout import VenueLayout
from tests.kit.members import Member
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import until
from tests.soak import soak_after

pytestmark = pytest.mark.long

UNREAD = 1_000


def order(cl_ord_id: str, side: int, quantity: int) -> bytes:
    """Build a GTC limit order at 10.00."""
    time = timestamp_text(instant().wall).decode()
    return f"11={cl_ord_id}|55=ALFA|54={side}|60={time}|38={quantity}|40=2|44=10.00|59=1|".replace("|", "\x01").encode()


@asynccontextmanager
async def buyer_that_does_not_read(scratch: Path) -> AsyncIterator[tuple[RunningVenue, Member, Member]]:
    """Yield a venue, a buyer and a seller after UNREAD trades whose fills the buyer has not read."""
    layout = VenueLayout(symbol_partitions=1, user_partitions=1, participants=2, sessions_each=1)
    with running_venue(scratch / "data", layout.write(scratch)) as venue:
        buyer, seller = (Member(name, venue.host, venue.order_entry_port, 1) for name in layout.order_entry)
        async with asyncio.TaskGroup() as group:
            connected = [group.create_task(member.stay_connected()) for member in (buyer, seller)]
            await until(lambda: buyer.is_reading and seller.is_reading)
            buyer.send(b"D", order("BUY", 1, 2 * UNREAD))
            buyer.write_out()
            await until(lambda: len(buyer.received) == 1)
            buyer.stop_reading()
            await hit(seller, "A")
            assert len(buyer.received) == 1
            yield venue, buyer, seller
            for task in connected:
                task.cancel()
    assert (buyer.duplicates, buyer.errors) == ([], [])


async def hit(seller: Member, prefix: str) -> None:
    """Trade UNREAD times against the buyer's order and wait for the seller's reports."""
    received = len(seller.received)
    for number in range(UNREAD):
        seller.send(b"D", order(f"{prefix}{number}", 2, 1))
    seller.write_out()
    await until(lambda: len(seller.received) == received + 2 * UNREAD)


def filled(member: Member) -> list[int]:
    """Return the CumQty of every report that a member has received."""
    return [int(dict(report)[b"14"]) for report in member.received]


@pytest.mark.parametrize(
    "gateways_die", soak_after(1, [True, False]), ids=["the gateways die too", "the gateways live"]
)
async def test_unread_reports_are_redelivered_after_store_loss(gateways_die: bool, scratch: Path) -> None:
    async with buyer_that_does_not_read(scratch) as (venue, buyer, _):
        if gateways_die:
            pids = await venue.processes()
            for gateway in ("gateway-1", "gateway-2"):
                os.kill(pids[gateway], signal.SIGKILL)
        buyer.die()
        buyer.lose_store()
        await until(lambda: len(buyer.received) == 1 + UNREAD)
    assert filled(buyer) == list(range(1 + UNREAD))


async def test_stalled_reader_is_disconnected_without_affecting_others(scratch: Path) -> None:
    async with buyer_that_does_not_read(scratch) as (venue, buyer, seller):
        cut_off = f'"disconnected", "session": "{buyer.comp_id}", "reason": "PEER_SILENT'
        await until(lambda: cut_off in venue.log.read_text())
        await hit(seller, "B")
        assert seller.logons == 1
        buyer.die()
        await until(lambda: len(buyer.received) == 1 + 2 * UNREAD)
    assert filled(buyer) == list(range(1 + 2 * UNREAD))
