"""A member can get out of the market while the session partition is distant or stalled, and the others work."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from itertools import count

import pytest

from exchange.records.partitions import SESSION
from exchange.streams.address import SequencerAddress
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from gateway.clock import instant
from gateway.order_entry.admission import CutOffDetector
from tests.kit.fix_client import FixClient, values
from tests.kit.in_process_venue import PARTITIONS, Venue, session_with, venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long


class JournalLink:
    """Carries the gateway's traffic with the session partition."""

    def __init__(self, sequencer_path: str) -> None:
        self.delay_s = 0.0
        self.is_up = asyncio.Event()
        self.is_up.set()
        self._sequencer_path = sequencer_path

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        sequencer_reader, sequencer_writer = await asyncio.open_unix_connection(self._sequencer_path)
        await asyncio.gather(self._carry(reader, sequencer_writer), self._carry(sequencer_reader, writer))

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(65_536):
                await asyncio.sleep(self.delay_s)
                await self.is_up.wait()
                writer.write(data)


@asynccontextmanager
async def journal_link(running: Venue) -> AsyncIterator[JournalLink]:
    """Restart the gateway with a link of its own to the session partition."""
    config, path = running.config(), str(running.directory / "link.sock")
    direct, linked = config.sequencers["sequencer"], SequencerAddress(unix_path=path)
    link = JournalLink(str(direct.unix_path))
    server = await asyncio.start_unix_server(link.serve, path)
    await running.stop_gateway()
    clients = dict.fromkeys(PARTITIONS, LocalClient(direct, config.name, StreamLimits()))
    await running.start_gateway(clients | {SESSION: LocalClient(linked, config.name, StreamLimits())})
    try:
        yield link
    finally:
        link.is_up.set()
        server.close()


async def sell_for_ever(seller: FixClient) -> None:
    for number in count():
        await seller.order(f"B{number}", "sell 1 ALFA 9.90")
        await seller.frames(2)


async def test_cancel_is_processed_while_another_member_keeps_filling_the_order() -> None:
    """The fills arrive faster than the journal answers, so some of them are always waiting for it."""
    async with venue(outbound_bytes=65_536) as running, journal_link(running) as link:
        other = await running.open_other_gateway("gateway-2")
        bolt = await FixClient.connect(other.ports["order_entry"].acceptor.port, "BOLT-1")
        await bolt.log_on()
        await bolt.frames(1)
        acme = await running.logged_on()
        await acme.order("A1", "buy 1000000 ALFA 9.90")
        await acme.frames(1)
        link.delay_s = 0.1
        selling = asyncio.create_task(sell_for_ever(bolt))
        try:
            await acme.frames(500)  # more than `outbound_bytes`
            await acme.cancel("C1", "A1")
            assert values((await acme.until("|11=C1|"))[-1:], 150) == ["4"]
        finally:
            selling.cancel()


async def test_orders_of_a_client_that_has_timed_out_are_canceled_although_its_journal_is_stalled() -> None:
    async with venue() as running, journal_link(running) as link:
        session_with(running, cancel_on_disconnect=True, cancel_good_till_cancel=True)
        acme = await running.logged_on(heart_bt_int=1)
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.until("|11=A1|")
        link.is_up.clear()
        await until(lambda: running.fix().progress.is_closing)

        for _ in range(2):  # the first check only notes where the journals stand
            running.gateway.order_entry.check_stalls(CutOffDetector(1), 250, instant())
        assert running.session().connection is None
        link.is_up.set()
        await running.released()
        acme = await running.logged_on()
        assert values((await acme.until("|150=4|"))[-1:], 11) == ["A1"]
