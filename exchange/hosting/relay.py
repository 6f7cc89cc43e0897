"""Requests between the hosts of a cluster, over core NATS (decision 74).

Messages are compressed: a gateway's status grows with its sessions, and a NATS server limits the size of a message.
"""

import asyncio
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from ordinal.exchange.streams.address import JetStreamAddress

if TYPE_CHECKING:  # a process on the local engine does not load the NATS client
    from ordinal.exchange.streams.jetstream.connection import Connection

_POLL_S = 0.005
CONNECT_TIMEOUT_S = 10
_COMPRESSION_LEVEL = 1


class MessageTooLargeError(ValueError):
    """A request or its reply exceeds the NATS server's `max_payload`."""


class Relay:
    """Sends and answers requests as one NATS user."""

    def __init__(self, connection: "Connection") -> None:
        self._connection = connection
        self.subjects = connection.subjects

    @property
    def reason(self) -> str:
        """The reason that requests cannot be sent, or ""."""
        failed = self._connection.failed
        return str(failed.exception()) if failed.done() else self._connection.reason

    async def request(self, subject: str, payload: bytes, timeout_s: float) -> bytes:
        """Return the reply. Raises ConnectionError if there is none in time, and MessageTooLargeError."""
        if self.reason:
            raise ConnectionError(self.reason)
        message = self._compress(payload)
        reply = message and await self._connection.request(subject, message, timeout_s)
        if not reply:
            limit = f"the NATS server's max_payload of {self._connection.max_payload} bytes"
            raise MessageTooLargeError(f"the {'reply' if message else 'request'} exceeds {limit}")
        return zlib.decompress(reply)

    def serve(self, subject: str, answer: Callable[[bytes], Awaitable[bytes]]) -> None:
        """Answer the requests on a subject, concurrently. `answer` must not raise."""

        async def respond(message: bytes) -> bytes:
            try:
                return self._compress(await answer(zlib.decompress(message)))
            except zlib.error:
                return b""

        self._connection.serve(subject, respond)

    def _compress(self, payload: bytes) -> bytes:
        """Return the message for a payload, or b"" if it is too large."""
        message = zlib.compress(payload, _COMPRESSION_LEVEL)
        return message if len(message) <= self._connection.max_payload else b""


@asynccontextmanager
async def open_relay(address: JetStreamAddress, user: str, wait_s: float = CONNECT_TIMEOUT_S) -> AsyncIterator[Relay]:
    """Yield a relay once it is connected, has tried every server or has waited `wait_s`. It keeps reconnecting."""
    from ordinal.exchange.streams.jetstream.connection import Connection

    connection = Connection(address, user)
    connection.start()
    try:
        deadline = asyncio.get_running_loop().time() + wait_s
        while asyncio.get_running_loop().time() < deadline:
            if connection.connected or connection.is_cluster_unreachable or connection.failed.done():
                break
            await asyncio.sleep(_POLL_S)
        yield Relay(connection)
    finally:
        await connection.close()
