"""Byte streams between two processes of a cluster, carried by requests on their NATS connections (decision 138).

Each end sends one chunk at a time and waits for its acknowledgement. That keeps the bytes in order and gives flow
control. A chunk is never sent again after a timeout: the tunnel closes, as a broken TCP connection would.
"""

import asyncio
import secrets
from typing import Any

from exchange.hosting.engine import MessageTooLargeError, Relay
from exchange.runtime.tasks import log_failure, spawn

TUNNEL_CHUNK_BYTES = 65_536
"""The most data in one NATS message of a tunnel. Further data waits until that message is acknowledged."""
TUNNEL_TIMEOUT_S = 3
"""Time without an acknowledgement after which a tunnel closes."""
KEY_BYTES = 16
_BUSY_RETRY_S = 0.02
_DATA, _END = b"d", b"e"
"""The message types. A message consists of the tunnel's key, the type and any data."""
_TAKEN, _BUSY, _UNKNOWN = b"taken", b"busy", b"unknown"
"""The replies to a message: it was accepted, it must be sent again later, or there is no tunnel with its key."""


class Tunnels:
    """All tunnel endpoints of one service.

    They receive on one shared subject. Each message starts with its tunnel's secret key, which only the two ends know.
    """

    def __init__(self, relay: Relay, process: str) -> None:
        self.relay = relay
        self.instance = secrets.token_hex(8)
        """A random ID that is part of this service's subject.

        The subject also contains the name of the process. Only the NATS user of that process may subscribe to it.
        """
        self.by_key: dict[bytes, Tunnel] = {}
        self.tasks: set[asyncio.Task[None]] = set()
        relay.serve(relay.subjects.owner(process, self.instance), self._receive)

    async def is_known_at(self, subject: str, key: bytes) -> bool:
        """Return whether the service at `subject` confirms that it has a tunnel with this key."""
        try:
            return await self.relay.request(subject, key + _DATA, TUNNEL_TIMEOUT_S) == _TAKEN
        except ConnectionError, MessageTooLargeError:
            return False

    async def close(self) -> None:
        """Abort all tunnels, without waiting for their other ends."""
        for tunnel in list(self.by_key.values()):
            tunnel.abort()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    async def _receive(self, message: bytes) -> bytes:
        tunnel = self.by_key.get(message[:KEY_BYTES])
        return _UNKNOWN if tunnel is None else tunnel.receive(message[KEY_BYTES:])


class Tunnel(asyncio.Transport):
    """One end of a tunnel, as the transport of `protocol`. It sends nothing until `start` is called."""

    def __init__(self, tunnels: Tunnels, key: bytes, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._tunnels = tunnels
        self._key = key
        self._protocol: asyncio.Protocol | None = protocol
        """None once the tunnel has closed."""
        self._peer = ""
        self._output = bytearray()
        self._high_water = TUNNEL_CHUNK_BYTES
        self._is_sending = self._is_closing = self._is_reading_paused = self._is_writing_paused = False
        tunnels.by_key[key] = self

    def start(self, peer: str) -> None:
        """Hand the tunnel to its protocol. `peer` is the subject of the other end."""
        self._peer = peer
        if self._protocol is not None:
            self._protocol.connection_made(self)

    def receive(self, message: bytes) -> bytes:
        """Process a message from the other end, and return the reply."""
        assert self._protocol is not None
        if message[:1] == _END:
            self._end()
        elif data := message[1:]:
            if self._is_reading_paused:
                return _BUSY
            self._protocol.data_received(data)
        return _TAKEN

    def write(self, data: bytes | bytearray | memoryview[Any]) -> None:
        if self._is_closing or self._protocol is None or not data:
            return
        self._output += data
        self._start_sending()
        if len(self._output) > self._high_water and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def close(self) -> None:
        """Send the remaining output, and then close both ends."""
        if not self._is_closing:
            self._is_closing = True
            self._start_sending()

    def abort(self) -> None:
        """Close this end at once, and tell the other."""
        if self._protocol is not None:
            self._end()
            self._start_sending()

    def is_closing(self) -> bool:
        return self._is_closing

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        self._is_reading_paused = True

    def resume_reading(self) -> None:
        self._is_reading_paused = False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_water = high or TUNNEL_CHUNK_BYTES

    def get_write_buffer_size(self) -> int:
        return len(self._output)

    def _start_sending(self) -> None:
        if self._peer and not self._is_sending:
            self._is_sending = True
            task = spawn(self._send(), self._fail)
            self._tunnels.tasks.add(task)
            task.add_done_callback(self._tunnels.tasks.discard)

    def _fail(self, error: Exception) -> None:
        log_failure(error)
        self._end()

    async def _send(self) -> None:
        while self._output:
            chunk = bytes(self._output[:TUNNEL_CHUNK_BYTES])
            reply = await self._request(_DATA + chunk)
            if reply == _BUSY:
                await asyncio.sleep(_BUSY_RETRY_S)
            elif reply != _TAKEN:
                self._end()
            else:
                del self._output[: len(chunk)]
                if self._is_writing_paused and self._protocol is not None and not self._output:
                    self._is_writing_paused = False
                    self._protocol.resume_writing()
        self._is_sending = False
        if self._is_closing:
            self._end()
            await self._request(_END)

    async def _request(self, message: bytes) -> bytes:
        try:
            return await self._tunnels.relay.request(self._peer, self._key + message, TUNNEL_TIMEOUT_S)
        except ConnectionError, MessageTooLargeError:
            return _UNKNOWN

    def _end(self) -> None:
        protocol, self._protocol, self._is_closing = self._protocol, None, True
        self._output.clear()
        if protocol is not None:
            del self._tunnels.by_key[self._key]
            asyncio.get_running_loop().call_soon(protocol.connection_lost, None)
