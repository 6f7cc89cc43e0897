"""A TCP proxy that passes each FIX connection through a FaultFilter."""

import asyncio
import socket
from collections.abc import Mapping
from contextlib import suppress

from ordinal.testing.faults import Delivery, FaultFilter, FaultScript

_READ_BYTES = 65_536
_QUEUED_MESSAGES = 10_000
"""Messages that may wait for a client. The proxy then stops reading from the venue."""


async def serve_proxy(listener: socket.socket, venue: tuple[str, int], scripts: Mapping[str, FaultScript]) -> None:
    """Relay the connections of a non-blocking listener to the venue's address, until canceled."""
    async with asyncio.TaskGroup() as connections:
        while True:
            with suppress(ConnectionError):  # the client has already given up
                client, _ = await asyncio.get_running_loop().sock_accept(listener)
                connections.create_task(_relay(client, venue, FaultFilter(scripts)))


async def _relay(client: socket.socket, address: tuple[str, int], faults: FaultFilter) -> None:
    with client, socket.socket() as venue, suppress(OSError):
        for side in (client, venue):
            side.setblocking(False)
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(venue, address)
        queue: asyncio.Queue[Delivery | None] = asyncio.Queue(_QUEUED_MESSAGES)
        async with asyncio.TaskGroup() as tasks:
            inbound = tasks.create_task(_forward_inbound(client, venue, faults))
            outbound = tasks.create_task(_read_outbound(venue, queue, faults))
            await _deliver(queue, client)
            inbound.cancel()
            outbound.cancel()


async def _forward_inbound(client: socket.socket, venue: socket.socket, faults: FaultFilter) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await loop.sock_recv(client, _READ_BYTES):
            await loop.sock_sendall(venue, faults.filter_inbound(data))
    with suppress(OSError):
        venue.shutdown(socket.SHUT_WR)


async def _read_outbound(venue: socket.socket, queue: asyncio.Queue[Delivery | None], faults: FaultFilter) -> None:
    """Queue the venue's messages, and then None when the connection ends."""
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while data := await loop.sock_recv(venue, _READ_BYTES):
            for delivery in faults.filter_outbound(data, loop.time()):
                await queue.put(delivery)
            if faults.must_disconnect:
                # The venue must see the disconnect first, or it would reject the client's next Logon as a second one.
                venue.shutdown(socket.SHUT_WR)
    await queue.put(None)


async def _deliver(queue: asyncio.Queue[Delivery | None], client: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while delivery := await queue.get():
            await asyncio.sleep(delivery.at - loop.time())
            await loop.sock_sendall(client, delivery.data)
