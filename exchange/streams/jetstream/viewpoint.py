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
"""How long a measurement waits for the other servers after the first one has answered. Later answers are *overdue*.

For comparison, the servers drop a route between them when it is about 3 s behind.
"""
_TIMEOUT_S = 5.0
_SILENCE_S = 10
"""The time without any data after which the connection is dropped.

It is long, because TCP can take seconds to retransmit on a congested link. A new connection would do no better.
"""
_TRANSFER_KIB = (8, 16, 32, 64, 128, 256)
"""The message sizes of a test transfer. They increase, so that a slow link fails before a long queue builds up."""
_TRANSFER_TICKS, _TICK_S = 10, 0.05
"""The timeout for the echo of each test message: a number of short waits, and the seconds of each wait.

With one long timeout, a pause of this process could use it all up, and the link would be blamed. A pause uses up only
one of the short waits.
"""


def choose_neighbours(address: JetStreamAddress) -> list[str]:
    """Return the two servers that follow the node's own server, in a ring sorted by URL.

    The node's own server is the first in `address`. With fewer than two other servers, return an empty list, because a
    single neighbour cannot show which end of a link is at fault.
    """
    own, *others = address.servers
    return sorted(others, key=lambda url: (url < own, url))[:2] if len(others) >= 2 else []


class Viewpoint:
    """Connects to the server at `url` as the NATS user `process`, and takes measurements through that server."""

    def __init__(self, address: JetStreamAddress, process: str, url: str) -> None:
        self.url = url
        self.heard_at: dict[str, MonotonicSeconds] = {}
        """The time of each server's last answer, even if that answer was overdue."""
        self._address = replace(address, servers=(url,))
        self.connection = Connection(self._address, process, _SILENCE_S)
        self._transfer = asyncio.Lock()
        self._echoed = b""
        self._has_echo = asyncio.Event()

    async def stay_connected(self, subscribe: Callable[[Connection], None]) -> None:
        """Keep `connection` open until cancelled.

        Retry even after a server has rejected this user, because the server may not have reloaded its config yet.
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

        The time is infinite for a server that is overdue, or that has disabled JetStream. The connected server answers
        first, and all times are counted from its answer. This excludes the delay of this connection itself.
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
        """Whether a test transfer is running, so that another would have to wait."""
        return self._transfer.locked()

    async def try_transfer(self, *, is_strict: bool = False) -> bool:
        """Run a test transfer. Return whether the link has about 8 Mbit/s to spare each way, or 16 if `is_strict`."""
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
