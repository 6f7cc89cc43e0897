"""The gateway's end of the member API's hop: internal connections from monitors, without a TCP port (decision 138).

A monitor on the same host connects to a Unix socket. A monitor on another host opens a tunnel through NATS. Either way,
the monitor first sends a `Hello`, and the gateway replies with a `Welcome`. If the monitor is only probing the gateway,
nothing more is sent. Otherwise the connection then carries the FIX session of one member token.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Annotated, cast

import msgspec
from msgspec import Meta, Struct

from exchange.hosting.engine import select_engine
from exchange.hosting.process_config import ProcessConfig
from exchange.runtime.operating_system import find_peer_pid, is_trusted_peer, listen_unix, read_activity
from gateway.transport.acceptor import Acceptor
from gateway.transport.fix_connection import FixConnection
from gateway.transport.tunnel import KEY_BYTES, Tunnel, Tunnels

HOP_INSTANCE = "hop"
"""The last part of the NATS subject on which a gateway receives each `Hello`.

The subject is built with `Subjects.owner`, because the NATS server configs of release 1.0 already permit subjects of
that form.
"""
_Instance = Annotated[str, Meta(pattern=r"\A[0-9a-f]{1,32}\Z")]


class TunnelOffer(Struct, frozen=True):
    """The monitor's end of a new tunnel: the `instance` of its `Tunnels`, and the tunnel's key."""

    instance: _Instance
    key: Annotated[bytes, Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]


class Hello(Struct, frozen=True):
    """A monitor's request for a connection. `monitor` is the name of its process, or empty for a probe."""

    monitor: Annotated[str, Meta(max_length=64)] = ""
    tunnel: TunnelOffer | None = None


class Welcome(Struct, frozen=True):
    """A gateway's reply to a `Hello`.

    `problem` is empty if the gateway is healthy. Otherwise it is a phrase that can follow the gateway's name, such as
    "is starting or stopping". A gateway with a problem may still accept connections: during a stall, it takes cancels
    and rejects orders.
    """

    is_accepted: bool
    problem: str = ""
    instance: str = ""
    """The `instance` of the gateway's `Tunnels`, from which the monitor derives the subject to send to."""


def locate_hop_socket(run_dir: Path, gateway: str) -> Path:
    """Return the Unix socket on which a gateway accepts the monitors of its host."""
    return run_dir / f"{gateway}.hop"


class PeerProcess:
    """The process at the other end of a hop's Unix socket.

    Its CPU use shows whether a silent peer is only busy, and so should not be timed out.
    """

    def __init__(self, connection: socket.socket) -> None:
        self.pid = find_peer_pid(connection)
        self._cpu_s = self._read_cpu_s()

    def has_worked(self) -> bool:
        """Return whether the process has used the CPU since the previous call, or since this object was created."""
        before_s, self._cpu_s = self._cpu_s, self._read_cpu_s()
        return self._cpu_s > before_s

    def _read_cpu_s(self) -> float:
        return read_activity(self.pid).cpu_s if self.pid else 0.0


class HopAcceptor(Acceptor):
    """Accepts the monitors' connections. It is separate from the public port, so that its limits are separate too."""

    is_open = False
    """Whether the gateway serves sessions: it has started, and is not stopping."""
    public: Sequence[Acceptor] = ()
    """The gateway's public ports. If file descriptors run short, their unauthenticated connections are evicted."""

    def welcome(self, hello: Hello, problem: str) -> Welcome:
        """Return the reply to a monitor's `Hello`. `problem` describes the gateway's state; see `Welcome`."""
        if not self.is_open:
            return Welcome(is_accepted=False, problem="is starting or stopping")
        if hello.monitor and len(self.connections) >= self._limits.connections:
            return Welcome(
                is_accepted=False, problem=f"serves {len(self.connections)} tokens already: raise limits.connections"
            )
        return Welcome(is_accepted=True, problem=problem)

    def accept(self, monitor: str) -> FixConnection:
        """Return the protocol for a monitor's connection. Its `address` is the name of that monitor."""
        connection = self.create_connection()
        connection.address = connection.peer = monitor
        return connection

    def admit(self, connection: FixConnection, transport: asyncio.BaseTransport) -> bool:
        """Register a connection. It is always admitted, because `welcome` has already checked the connection limit."""
        self._register(connection)
        for acceptor in self.public:
            acceptor.free_descriptor()
        return True

    def stop_listening(self) -> None:
        """Refuse further connections, and close those that have not logged on."""
        self.is_open = False
        super().stop_listening()


class _SocketGreeting(asyncio.Protocol):
    """Answers the `Hello` on a Unix socket, and then hands the socket over to a FixConnection."""

    _transport: asyncio.Transport

    def __init__(self, acceptor: HopAcceptor, find_problem: Callable[[], str]) -> None:
        self._acceptor = acceptor
        self._find_problem = find_problem

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not is_trusted_peer(transport.get_extra_info("socket")):
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        # No framing is needed, because `data` is exactly one Hello. A Unix socket does not split a short write, and the
        # monitor sends nothing more until it has the reply.
        try:
            hello = msgspec.json.decode(data, type=Hello)
        except ValueError:
            self._transport.abort()
            return
        welcome = self._acceptor.welcome(hello, self._find_problem())
        self._transport.write(msgspec.json.encode(welcome))
        if welcome.is_accepted and hello.monitor:
            connection = self._acceptor.accept(hello.monitor)
            connection.has_peer_worked = PeerProcess(self._transport.get_extra_info("socket")).has_worked
            self._transport.set_protocol(connection)
            connection.connection_made(self._transport)
        else:
            self._transport.close()


async def _greet_through_nats(
    acceptor: HopAcceptor, find_problem: Callable[[], str], tunnels: Tunnels, request: bytes
) -> bytes:
    """Answer a `Hello`, and open the tunnel that it offers."""
    try:
        hello = msgspec.json.decode(request, type=Hello)
    except ValueError:
        return msgspec.json.encode(Welcome(is_accepted=False, problem="cannot decode the request"))
    if (offer := hello.tunnel) is None:
        return msgspec.json.encode(acceptor.welcome(Hello(), find_problem()))
    # Any NATS user of the venue could send a Hello in a monitor's name. So ask the named monitor to confirm that it
    # offered this key. The request goes to a subject that only that monitor's NATS user can read.
    peer = tunnels.relay.subjects.owner(hello.monitor, offer.instance)
    if not await tunnels.is_known_at(peer, offer.key) or offer.key in tunnels.by_key:
        return msgspec.json.encode(Welcome(is_accepted=False, problem=f"got no confirmation from {hello.monitor}"))
    welcome = acceptor.welcome(hello, find_problem())
    if welcome.is_accepted:
        Tunnel(tunnels, offer.key, acceptor.accept(hello.monitor)).start(peer)
    return msgspec.json.encode(Welcome(welcome.is_accepted, welcome.problem, tunnels.instance))


@asynccontextmanager
async def serve_hop(
    config: ProcessConfig, acceptor: HopAcceptor, find_problem: Callable[[], str]
) -> AsyncIterator[None]:
    """Pass the monitors' connections to `acceptor`. `find_problem` returns the `problem` of a `Welcome`."""
    async with AsyncExitStack() as stack:
        path = locate_hop_socket(Path(config.run_dir), config.name)
        server = await listen_unix(partial(_SocketGreeting, acceptor, find_problem), path)
        stack.callback(path.unlink, missing_ok=True)
        stack.callback(server.close)
        relay = await stack.enter_async_context(select_engine(config).open_relay(wait_s=0))
        if relay is not None:
            tunnels = Tunnels(relay, config.name)
            stack.push_async_callback(tunnels.close)
            greet = partial(_greet_through_nats, acceptor, find_problem, tunnels)
            relay.serve(relay.subjects.owner(config.name, HOP_INSTANCE), greet)
        yield
