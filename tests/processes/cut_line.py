"""A recording TCP proxy between a FIX engine and the venue, which can drop or delay data and break connections."""

import asyncio
import re
import socket
import struct
from contextlib import suppress

_FRAME = re.compile(rb"8=FIX[^\x01]*\x019=\d+\x0135=([^\x01]+)\x01.*?\x0110=\d{3}\x01", re.DOTALL)


class Proxy:
    """Forwards traffic in both directions. `cuts` counts the connections that it has broken."""

    def __init__(self, host: str, port: int) -> None:
        self._venue = host, port
        self._to_venue: set[asyncio.StreamWriter] = set()
        self._dropping: set[asyncio.StreamWriter] = set()
        self._to_engine: set[asyncio.StreamWriter] = set()
        self._connections: list[asyncio.Task[None] | None] = []
        self._recordings: list[bytearray] = []
        self._may_forward = asyncio.Event()
        self._hold_from: bytes | None = None
        self._markers_to_pass = 0
        self._held: dict[asyncio.StreamWriter, bytes] = {}
        self.cuts = 0

    async def open(self) -> int:
        """Start listening and return the port. Connections wait for `start_forwarding`."""
        self._server = await asyncio.start_server(self._connected, self._venue[0], 0)
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    def start_forwarding(self) -> None:
        """Let connections reach the venue."""
        self._may_forward.set()

    async def close(self) -> None:
        """Stop listening and wait for all connections to end. Stop the engine first."""
        self._server.close()
        self.start_forwarding()  # or a waiting connection would never end
        await asyncio.gather(*filter(None, self._connections))

    def move_to(self, port: int) -> None:
        """Forward later connections to another port."""
        self._venue = self._venue[0], port

    def hold_requests_from(self, marker: bytes, after: int = 0) -> None:
        """Delay the engine's data from the read that contains `marker`, once `after` such reads have passed."""
        self._hold_from, self._markers_to_pass = marker, after

    @property
    def held_requests(self) -> bytes:
        return b"".join(self._held.values())

    def release_requests(self) -> None:
        """Forward the delayed data in one write, unless its connection has ended."""
        held, self._held, self._hold_from = self._held, {}, None
        for writer, data in held.items():
            if not writer.is_closing():
                writer.write(data)

    def drop_responses(self) -> None:
        """Silently drop further data from the venue on the current connections."""
        self._dropping |= self._to_engine

    def drop_requests(self) -> None:
        """Silently drop further data from the engine on the current connections."""
        self._dropping |= self._to_venue

    def cut(self) -> None:
        """Break the connections. The venue sees a reset; the engine sees EOF, as asyncfix cannot survive a reset."""
        for writer in self._to_venue:
            if writer.is_closing():
                continue
            sock = writer.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            writer.transport.abort()
            self.cuts += 1
        self._to_venue.clear()

    async def _connected(self, from_engine: asyncio.StreamReader, to_engine: asyncio.StreamWriter) -> None:
        self._connections.append(asyncio.current_task())
        await self._may_forward.wait()
        try:
            from_venue, to_venue = await asyncio.open_connection(*self._venue)
        except ConnectionError:
            to_engine.close()
            return
        self._to_venue.add(to_venue)
        self._to_engine.add(to_engine)
        await asyncio.gather(self._forward(from_engine, to_venue), self._forward(from_venue, to_engine))
        self._to_venue.discard(to_venue)
        self._to_engine.discard(to_engine)
        to_venue.close()
        to_engine.close()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        recording = bytearray()
        self._recordings.append(recording)
        with suppress(ConnectionError):  # a process was killed
            while data := await reader.read(65536):
                if not writer.is_closing() and writer not in self._dropping:
                    recording += data
                    self._write(writer, data)
        self._held.pop(writer, None)
        if not writer.is_closing():
            with suppress(OSError):  # the peer has closed
                writer.write_eof()

    def _write(self, writer: asyncio.StreamWriter, data: bytes) -> None:
        if self._hold_from is not None and self._hold_from in data and writer in self._to_venue:
            self._markers_to_pass -= 1
            if self._markers_to_pass < 0:
                self._held.setdefault(writer, b"")
        if writer in self._held:
            self._held[writer] += data
        else:
            writer.write(data)

    def messages(self) -> list[tuple[str, str]]:
        """Return MsgType(35) and text of every complete message forwarded in either direction."""
        return [
            (frame[1].decode(), frame[0].replace(b"\x01", b"|").decode("latin-1"))
            for recording in self._recordings
            for frame in _FRAME.finditer(bytes(recording))
        ]
