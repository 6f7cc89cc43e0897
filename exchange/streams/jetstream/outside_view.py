"""Shows a node its own NATS server from the outside, through a connection to another node's server.

Through its own server, a node could not tell whether that one or the others are slow, and its questions would wait in
the very queue that they are about. This connection carries nothing else, so it also works on a link that is full.
"""

import asyncio
import math
import os
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

from nats.aio.msg import Msg

from ordinal.exchange.streams.address import JetStreamAddress
from ordinal.exchange.streams.jetstream.connection import Connection
from ordinal.exchange.streams.jetstream.store_checks import ask_server
from ordinal.runtime.tasks import start_awaited

_OVERDUE_S = 1.0
"""How long after the first answer the others are waited for. Servers drop a route that is about 3 s behind."""
_TIMEOUT_S = 5.0
_SILENCE_S = 10
"""On a full link, TCP can take seconds to repeat a lost packet, and a new connection would fare no better."""
_TRANSFER_KIB = (8, 16, 32, 64, 128, 256)
"""The messages of a test transfer. They grow, so that a narrow link fails before it has a long queue."""
_TRANSFER_TICKS, _TICK_S = 10, 0.05
"""The time for each of these messages. It is counted in ticks, so that a pause of this process does not use it up."""


def _order_other_servers(address: JetStreamAddress) -> tuple[str, ...]:
    """Return the other servers, so that each node prefers the next one in a ring.

    If only the link between two of three nodes is slow, then just one of them finds its own server slow.
    """
    own, *others = address.servers
    return tuple(sorted(others, key=lambda url: (url < own, url))) or (own,)


class OutsideView:
    """The view of the NATS user `process`, whose node has the first server of `address`."""

    def __init__(self, address: JetStreamAddress, process: str) -> None:
        # Without partitions, the connection does not follow their leaders to a slow server.
        self._address = replace(address, servers=_order_other_servers(address), partitions=())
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
        """Return the seconds of a round trip from the connected server to each of `servers`, or infinity if overdue.

        The connected server answers first. Counting from then leaves out this connection's own delay.
        """
        answers = {server: start_awaited(self._time_answer(server)) for server in servers}
        try:
            await asyncio.wait(answers.values(), timeout=_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.wait(answers.values(), timeout=_OVERDUE_S)
            times = {server: answer.result() if answer.done() else math.inf for server, answer in answers.items()}
        finally:
            for answer in answers.values():
                answer.cancel()
        first = min(times.values())
        return times if math.isinf(first) else {server: answered_at - first for server, answered_at in times.items()}

    async def _time_answer(self, server: str) -> float:
        try:
            await ask_server(self.connection, server, _TIMEOUT_S + _OVERDUE_S)
        except ConnectionError:
            return math.inf
        return time.monotonic()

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
