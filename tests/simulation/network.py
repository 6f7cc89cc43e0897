"""Simulated TCP connections: data can be delayed, fragmented, stalled or lost, but never reordered.

Each of a connection's two endpoints is the transport of one protocol. Bytes stay in the sender's buffer until the peer
reads them, so a slow or frozen reader causes backpressure.
"""

import asyncio
import errno
import socket
from collections.abc import Callable
from typing import Any, Literal

from tests.simulation.world import MILLISECOND, SimulatedProcess, World

Address = tuple[Any, Any]
_HIGH_BYTES = 64 * 1024
"""asyncio's default high-water mark for a write buffer."""


class _Socket:
    """The socket attributes that the sequencer and the gateway read."""

    family = socket.AF_INET

    @staticmethod
    def fileno() -> int:
        return -1


class Endpoint(asyncio.Transport):
    """One process's end of a connection."""

    def __init__(self, process: SimulatedProcess, network: Network) -> None:
        super().__init__({"socket": _Socket})
        self.process = process
        self.protocol: asyncio.Protocol
        self.peer: Endpoint
        self._network = network
        self._world = process.world
        self._waiting: list[bytes] = []
        """Data written here that the peer has not read yet."""
        self._size = 0
        self._high, self._low = _HIGH_BYTES, _HIGH_BYTES // 4
        self._is_full = False
        self._is_reading = True
        self._delivery_scheduled = False
        self._closing = False
        self._lost = False
        self._is_cut = False
        """Whether the connection is broken. Further writes are silently dropped."""
        self._ended: Exception | Literal[False] | None = False
        """How the peer closed: an exception, None for EOF, or False while it is open."""
        self.stalled_until = 0
        self.scheduled_fault: tuple[int, Callable[[], None]] | None = None
        """A scheduled fault: (writes to let pass, callback to run during the next one)."""
        process.endpoints[self] = None

    # --- asyncio.Transport interface

    def write(self, data: Any) -> None:
        if self._closing or self._is_cut or not self.process.alive or not data:
            return
        if self.scheduled_fault is not None:
            data = self._apply_scheduled_fault(data)
        self._waiting.append(bytes(data))
        self._size += len(data)
        self.peer.schedule_delivery()
        if self._size > self._high and not self._is_full:
            self._is_full = True
            self.protocol.pause_writing()

    def _apply_scheduled_fault(self, data: bytes) -> bytes:
        """Count one write and return the data to send: only a prefix if the scheduled fault is due."""
        assert self.scheduled_fault is not None
        writes, inject = self.scheduled_fault
        if writes:
            self.scheduled_fault = writes - 1, inject
            return data
        self.scheduled_fault = None
        self._is_cut = True
        self._world.call_at(self._world.now, self._world.environment, inject)
        return data[: self._world.rng.randrange(1, len(data) + 1)]

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = _HIGH_BYTES if high is None else high
        self._low = self._high // 4 if low is None else low

    def get_write_buffer_size(self) -> int:
        return self._size

    def is_reading(self) -> bool:
        return self._is_reading and not self._closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self.schedule_delivery()

    def is_closing(self) -> bool:
        return self._closing

    def close(self) -> None:
        """Close the connection. Buffered data is still delivered."""
        self._close(None)

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """Send EOF. The peer reads the remaining data and closes, which closes this endpoint."""
        self.peer.schedule_close(None)

    def abort(self) -> None:
        self._drop_waiting()
        self._close(None)

    # --- delivery and faults

    def _close(self, error: Exception | None) -> None:
        if self._closing or not self.process.alive:
            return
        self._closing = True
        self.peer.schedule_close(error)
        self._world.call_at(self._world.now, self.process, self._notify_lost, error)

    def _drop_waiting(self) -> None:
        self._waiting, self._size = [], 0

    def schedule_delivery(self) -> None:
        """Schedule delivery of the peer's buffered data."""
        if not self._delivery_scheduled:
            self._delivery_scheduled = True
            at = max(self._world.now + self._network.delay_ns(), self.stalled_until)
            self._world.call_at(at, self.process, self._deliver)

    def schedule_close(self, error: Exception | None) -> None:
        """Schedule notification of the peer's close, after all the data that it sent."""
        if self._ended is False:
            self._ended = error
            self.schedule_delivery()

    def _deliver(self) -> None:
        self._delivery_scheduled = False
        if self._closing:
            return
        if isinstance(self._ended, Exception) and not (self._is_reading and self.peer._waiting):
            self._closing = True
            self._notify_lost(self._ended)
        elif self.stalled_until > self._world.now:
            self.schedule_delivery()
        elif self._is_reading:
            self._read()

    def _read(self) -> None:
        data = self.peer.pop_chunk()
        if data:
            self.protocol.data_received(data)
        elif self._ended is None and not self.protocol.eof_received():
            self.close()
        if self.peer._waiting or (data and self._ended is not False):
            self.schedule_delivery()

    def pop_chunk(self) -> bytes:
        """Remove and return the next chunk for the peer: all buffered data, or a prefix."""
        data = b"".join(self._waiting)
        size = self._network.chunk_size(len(data))
        self._waiting = [data[size:]] if size < len(data) else []
        self._size = len(data) - size
        if self._is_full and self._size <= self._low:
            self._is_full = False
            self._world.call_at(self._world.now, self.process, self._resume)
        return data[:size]

    def _resume(self) -> None:
        if not self._lost and not self._is_full:
            self.protocol.resume_writing()

    def _notify_lost(self, error: Exception | None) -> None:
        if not self._lost:
            self._lost = True
            self.process.endpoints.pop(self, None)
            self.protocol.connection_lost(error)

    def cut(self) -> None:
        """Break the connection and drop the data in flight. Each endpoint is notified after its own delay."""
        for end in (self, self.peer):
            end._is_cut = True
            end._drop_waiting()
            end.schedule_close(ConnectionResetError("connection reset by peer"))

    def close_on_exit(self) -> None:
        """Close the endpoint of a dead process. Data already sent may still arrive."""
        self._closing = self._lost = True
        self.process.endpoints.pop(self, None)
        if self._world.rng.random() < 0.3:
            self._drop_waiting()
        self.peer.schedule_close(ConnectionResetError("connection reset by peer"))


class Listener:
    """The result of `create_server`. It also acts as its own listening socket."""

    def __init__(self, close: Callable[[], object], address: Address = (None, None)) -> None:
        self.close = close
        self.sockets = [self]
        self._address = address

    def getsockname(self) -> Address:
        return self._address


class Network:
    """Tracks listeners and draws network delays. `slowness` multiplies the delays."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._listening: dict[Address, list[tuple[SimulatedProcess, Callable[[], asyncio.Protocol]]]] = {}
        self.slowness = 1
        self.isolated: dict[str, int] = {}
        """The time until which each isolated process cannot connect."""
        self.fragmentation = world.rng.choice((0.0, 0.0, 0.05, 0.3))
        """Probability that a read is fragmented."""

    def delay_ns(self) -> int:
        """Draw a delay: usually tens of microseconds, occasionally milliseconds."""
        random = self._world.rng.random
        delay = 10_000 + int(random() * 60_000)
        if random() < 0.02:
            delay += int(random() * 5 * MILLISECOND)
        return delay * self.slowness

    def chunk_size(self, size: int) -> int:
        """Draw how many of `size` buffered bytes arrive in one read."""
        rng = self._world.rng
        return rng.randrange(1, size + 1) if size > 1 and rng.random() < self.fragmentation else size

    def listen(self, process: SimulatedProcess, factory: Callable[[], asyncio.Protocol], address: Address) -> Listener:
        """Accept connections for a process. Several may share an address, as with SO_REUSEPORT."""
        entry = process, factory
        listening = [other for other in self._listening.get(address, ()) if other[0].alive]
        self._listening[address] = [*listening, entry]

        def close() -> None:
            if entry in self._listening[address]:
                self._listening[address].remove(entry)

        return Listener(close, address)

    async def connect(
        self, process: SimulatedProcess, factory: Callable[[], asyncio.Protocol], address: Address
    ) -> Any:
        """Connect to a random listener and return (transport, protocol), or raise ConnectionRefusedError."""
        await asyncio.sleep(self.delay_ns() / 1e9)
        if self.isolated.get(process.name, 0) > self._world.now:
            raise OSError(errno.EHOSTUNREACH, "No route to host")
        listening = [entry for entry in self._listening.get(address, ()) if entry[0].alive]
        if not listening:
            raise ConnectionRefusedError(f"no listener on {address[0]}:{address[1]}")
        server, server_factory = self._world.rng.choice(listening)
        near, far = Endpoint(process, self), Endpoint(server, self)
        near.peer, far.peer = far, near
        near.protocol = factory()
        self._world.call_at(self._world.now, server, self._accepted, far, server_factory)
        near.protocol.connection_made(near)
        return near, near.protocol

    def _accepted(self, end: Endpoint, factory: Callable[[], asyncio.Protocol]) -> None:
        end.protocol = factory()
        end.protocol.connection_made(end)
