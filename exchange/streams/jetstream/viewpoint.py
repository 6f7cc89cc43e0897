"""Measures the cluster from one NATS server, through a connection that stays with that server.

Through its own server alone, a node could not tell whether that one or the others are slow, and its questions would
wait in the very queue that they are about. This connection carries nothing else, so it also works on a full link.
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
"""How long after the first answer the others are waited for. Servers drop a route that is about 3 s behind."""
_TIMEOUT_S = 5.0
_SILENCE_S = 10
"""On a full link, TCP can take seconds to repeat a lost packet, and a new connection would fare no better."""
_TRANSFER_KIB = (8, 16, 32, 64, 128, 256)
"""The messages of a test transfer. They grow, so that a narrow link fails before it has a long queue."""
_TRANSFER_TICKS, _TICK_S = 10, 0.05
"""The time for each of these messages. It is counted in ticks, so that a pause of this process does not use it up."""


def choose_neighbours(address: JetStreamAddress) -> list[str]:
    """Return the two servers that follow the node's own, the first of `address`, in a ring. Fewer are of no use."""
    own, *others = address.servers
    return sorted(others, key=lambda url: (url < own, url))[:2] if len(others) >= 2 else []


class Viewpoint:
    """The view of the NATS user `process` from the server at `url`."""

    def __init__(self, address: JetStreamAddress, process: str, url: str) -> None:
        self.url = url
        self.heard_at: dict[str, MonotonicSeconds] = {}
        """When each server has last answered, however late."""
        self._address = replace(address, servers=(url,))
        self.connection = Connection(self._address, process, _SILENCE_S)
        self._transfer = asyncio.Lock()
        self._echoed = b""
        self._has_echo = asyncio.Event()

    async def stay_connected(self, subscribe: Callable[[Connection], None]) -> None:
        """Keep `connection` open until cancelled, also if a server rejects it until its config has been reloaded."""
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
        """Return the seconds of a round trip from the connected server to each of `servers`, or infinity.

        That stands for a server that is overdue or has stopped storing.
        The connected server answers first. Counting from then leaves out this connection's own delay.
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
        """Whether another transfer would have to wait."""
        return self._transfer.locked()

    async def try_transfer(self, *, is_strict: bool = False) -> bool:
        """Return whether the link has about 8 Mbit/s to spare in each direction, or twice that if `is_strict`."""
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
