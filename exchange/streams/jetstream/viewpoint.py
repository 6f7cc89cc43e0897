"""Measures the cluster from one NATS server, through a connection that never fails over to another server.

A node cannot judge its own server through that server alone. The node could not tell whether its own server or the
others are slow, and its requests would wait in the very queue that they are meant to measure. So the node also connects
to two other servers, its *neighbours*. These connections carry only measurements and small messages between the nodes,
so they still work when the link is congested.
"""

import asyncio
import math
import os
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

from nats.aio.msg import Msg

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.address import JetStreamAddress
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.store_checks import is_server_storing

_OVERDUE_S = 1.0
"""The timeout for the other servers' answers in a round-trip measurement, counted from the first server's answer.

An answer that misses this timeout is *overdue*. For comparison, NATS servers drop the connection between them when it
is about 3 s behind.
"""
_TIMEOUT_S = 5.0
_SILENCE_S = 10
"""The time without any incoming data after which a measuring connection is dropped.

It is long, because TCP can take seconds to retransmit on a congested link. A new connection would do no better.
"""
_TRANSFER_KIB = (8, 16, 32, 64, 128, 256)
"""The sizes of the messages that a bandwidth test sends, in order.

The test stops at the first message that comes back late. Starting small keeps it from flooding a slow link.
"""
_TRANSFER_TICKS, _TICK_S = 10, 0.05
"""The timeout for each message of a bandwidth test to come back: _TRANSFER_TICKS waits of _TICK_S seconds each.

The timeout is split in case this process is paused, for example by the OS. A pause could use up a single long timeout,
and the network would be blamed. With many short waits, a pause uses up only one.
"""


def choose_neighbours(address: JetStreamAddress) -> list[str]:
    """Return the URLs of the two other servers from which this node measures its own server.

    The node's own server is the first in `address`. The result is the next two servers in order of URL, wrapping around
    at the end.

    With fewer than two other servers, return an empty list. Measurements from a single other server could not show
    which of the two nodes is at fault.
    """
    own, *others = address.servers
    return sorted(others, key=lambda url: (url < own, url))[:2] if len(others) >= 2 else []


class Viewpoint:
    """A dedicated connection to the NATS server at `url`, for measuring round-trip times and bandwidth from there.

    It never fails over to another server. `process` is the NATS user name with which to log in.
    """

    def __init__(self, address: JetStreamAddress, process: str, url: str) -> None:
        self.url = url
        self.heard_at: dict[str, MonotonicSeconds] = {}
        """The time at which each server last answered a round-trip measurement, even if the answer was late."""
        self._address = replace(address, servers=(url,))
        self.connection = Connection(self._address, process, _SILENCE_S)
        self._transfer = asyncio.Lock()
        self._echoed = b""
        self._has_echo = asyncio.Event()

    async def stay_connected(self, subscribe: Callable[[Connection], None]) -> None:
        """Keep `connection` open until cancelled. `subscribe` is called for each new connection.

        Retry even if the server rejects the login, because the server may not have reloaded its config yet.
        """
        while True:
            self.connection.subscribe(self._echo_subject, self._on_echo)
            subscribe(self.connection)
            self.connection.start()
            try:
                await asyncio.wait((self.connection.failed,))
            finally:
                await self.connection.close()
            await asyncio.sleep(_TIMEOUT_S)
            self.connection = Connection(self._address, self.connection.process, _SILENCE_S)

    async def measure_round_trips(self, servers: Collection[str]) -> dict[str, float]:
        """Return the round-trip time in seconds from the connected server to each of `servers`.

        A request is sent to all servers at once, through the connected server, whose own answer arrives first. All
        times are counted from that first answer. They therefore exclude the delay between this process and the
        connected server.

        The time is infinite for a server that does not answer within _OVERDUE_S, or that has disabled JetStream.
        """
        times = dict.fromkeys(servers, math.inf)

        async def ask(server: str) -> None:
            if await is_server_storing(self.connection, server, _TIMEOUT_S):
                times[server] = self.heard_at[server] = time.monotonic()

        asked = [self.connection.spawn(ask(server)) for server in servers]
        await asyncio.wait(asked, timeout=_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.wait(asked, timeout=_OVERDUE_S)
        first = min(filter(math.isfinite, times.values()), default=0.0)
        return {server: answered_at - first for server, answered_at in times.items()}

    @property
    def is_transferring(self) -> bool:
        """Whether a bandwidth test is running on this connection, so that another test would have to wait."""
        return self._transfer.locked()

    async def try_transfer(self, *, is_strict: bool = False) -> bool:
        """Test the bandwidth to the server, by sending messages that the server delivers back to this connection.

        Return whether about 8 Mbit/s are free in each direction, or 16 Mbit/s if `is_strict`.
        """
        ticks = _TRANSFER_TICKS // 2 if is_strict else _TRANSFER_TICKS
        async with self._transfer:
            for size_kib in _TRANSFER_KIB:
                if not await self._is_echoed_in_time(os.urandom(size_kib * 1024), ticks):
                    return False
        return True

    @property
    def _echo_subject(self) -> str:
        return f"{self.connection.inbox}.transfer.echo"

    async def _is_echoed_in_time(self, payload: bytes, ticks: int) -> bool:
        self.connection.publish(self._echo_subject, payload)
        for _ in range(ticks):
            self._has_echo.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(_TICK_S):
                    await self._has_echo.wait()
            if self._echoed == payload:
                return True
        return False

    async def _on_echo(self, message: Msg) -> None:
        self._echoed = message.data
        self._has_echo.set()
