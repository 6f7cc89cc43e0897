"""A TCP proxy with the bandwidth and the delay of a slow network. It needs no privileges.

Its sockets have small buffers and segments, so the sender's kernel sees its output leave at the speed of the link.
"""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

_SEGMENT_BYTES = 1_400
_BUFFER_BYTES = 8_192
_CHUNKS_IN_TRANSIT = 64
_CATCH_UP_S = 0.02
"""A timer that fires this late costs no bandwidth."""


def _create_socket() -> socket.socket:
    created = socket.socket()
    created.setblocking(False)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
    created.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with suppress(OSError):  # macOS allows it only on a connected socket
        created.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES)
    return created


class NarrowLink:
    """Forwards the connections to `port` to `target_port`. Each direction of each has the whole bandwidth.

    `target_port`, `bits_per_s` and `round_trip_s` may be changed at any time.
    """

    def __init__(self, port: int, target_port: int, bits_per_s: float, round_trip_s: float) -> None:
        self.port = port
        self.target_port = target_port
        self.bits_per_s = bits_per_s
        self.round_trip_s = round_trip_s
        self.connections = 0
        """How many have been accepted."""
        self.delivered_bytes = 0
        """The total of both directions."""
        self._silent_connections = 0

    def change_network(self) -> None:
        """Let the connections so far deliver nothing more, without closing them. New ones work."""
        self._silent_connections = self.connections

    async def serve(self, listener: socket.socket) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                client, _ = await asyncio.get_running_loop().sock_accept(listener)
                self.connections += 1
                tasks.create_task(self._connect(client, self.connections))

    async def _connect(self, client: socket.socket, number: int) -> None:
        with client, _create_socket() as server:
            try:
                await asyncio.get_running_loop().sock_connect(server, ("127.0.0.1", self.target_port))
                async with asyncio.TaskGroup() as tasks:
                    for source, target in (client, server), (server, client):
                        in_transit: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_CHUNKS_IN_TRANSIT)
                        tasks.create_task(self._take(source, in_transit))
                        tasks.create_task(self._deliver(in_transit, target, number))
            except* OSError:
                pass  # one side has reset the connection, which also ends it for the other

    async def _take(self, source: socket.socket, in_transit: asyncio.Queue[tuple[float, bytes]]) -> None:
        loop, free_at = asyncio.get_running_loop(), 0.0
        while data := await loop.sock_recv(source, _BUFFER_BYTES // 2):
            free_at = max(free_at, loop.time() - _CATCH_UP_S) + len(data) * 8 / self.bits_per_s
            await asyncio.sleep(free_at - loop.time())
            await in_transit.put((loop.time() + self.round_trip_s / 2, data))
        await in_transit.put((loop.time() + self.round_trip_s / 2, b""))

    async def _deliver(
        self, in_transit: asyncio.Queue[tuple[float, bytes]], target: socket.socket, number: int
    ) -> None:
        loop = asyncio.get_running_loop()
        while True:
            arrives_at, data = await in_transit.get()
            await asyncio.sleep(arrives_at - loop.time())
            if number <= self._silent_connections:
                continue
            if not data:
                target.shutdown(socket.SHUT_WR)
                return
            self.delivered_bytes += len(data)
            await loop.sock_sendall(target, data)


@asynccontextmanager
async def narrow_link(target_port: int, bits_per_s: float, round_trip_s: float = 0.15) -> AsyncIterator[NarrowLink]:
    """Run a link to a port on loopback. Its connections end with the block."""
    with _create_socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        link = NarrowLink(listener.getsockname()[1], target_port, bits_per_s, round_trip_s)
        serving = asyncio.create_task(link.serve(listener))
        try:
            yield link
        finally:
            serving.cancel()
            with suppress(asyncio.CancelledError):
                await serving
