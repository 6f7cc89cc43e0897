"""The monitor's end of the member API's hop: it probes the order-entry gateways, and connects to the best one.

A gateway on the same host is reached on its Unix socket, and any other through NATS (decision 138).
"""

import asyncio
import secrets
import socket
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import msgspec

from exchange.hosting.engine import Relay
from exchange.runtime.operating_system import connect_unix
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import limit_time
from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.log import logger
from gateway.transport.hop import HOP_INSTANCE, Hello, PeerProcess, TunnelOffer, Welcome, locate_hop_socket
from gateway.transport.tunnel import KEY_BYTES, Tunnel, Tunnels
from ordinal.config.venue import Venue
from ordinal.monitor.monitor import Monitor

log = logger()

HOP_TIMEOUT_S = 2
"""The timeout for a gateway's answer to a probe or a new connection. After it, the gateway counts as busy or lost."""
HOP_PATIENCE_S = 10
"""The seconds before sessions fail over from a gateway that is busy or has a problem to a gateway that takes orders.

A failover triggers cancel on disconnect, so it should not be hasty. During a pause of the whole venue, one gateway can
look better than another just because it stalls later or recovers sooner.
"""
_PROBE_INTERVAL_S = 0.5
_OUTAGE_PROBE_INTERVAL_S = 0.1
"""The interval between probes while no gateway works. It is short, because orders and health wait for a good probe."""
_ATTEMPTS_PER_GATEWAY = 5
"""The failed attempts after which a session tries the next gateway.

A new token's first Logons can fail even on a healthy gateway, until that gateway has learned of the token's session.
"""
_CONNECTS_AT_ONCE = 8
"""The most connections that the monitor opens at once.

A gateway accepts one connection per iteration of its loop. If hundreds of tokens connected together, a probe would time
out behind them in the listen backlog.
"""
_WELCOME_BYTES = 4_096


@dataclass(eq=False)
class _Gateway:
    """A gateway, with its latest reply and the open connections to it. `path` is None if it is on another node."""

    name: str
    path: Path | None
    welcome: Welcome = field(default=Welcome(is_accepted=False, problem="has not been probed yet"))
    transports: set[asyncio.WriteTransport] = field(default_factory=set)
    is_busy: bool = False
    """Whether the latest probe timed out although the gateway's process was working, so that it is busy, not lost."""
    worse_s: float = 0.0
    """The seconds for which this gateway has been unable to take orders while another gateway could."""

    @property
    def rank(self) -> int:
        """0 if it works, 1 if it accepts connections despite a problem, and 2 if it accepts none."""
        return 2 if not self.welcome.is_accepted else int(bool(self.welcome.problem))


class Link(NamedTuple):
    """A connection to a gateway. Call `release` when it has ended."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    release: Callable[[], None]


class Gateways:
    """The monitor's connections to the order-entry gateways.

    `comp_id` is the venue's CompID, and `monitor` is the name of the monitor's process. `sockets` has each gateway's
    name and the path of its Unix socket. The path is None for a gateway that is reached through `relay`.
    """

    def __init__(
        self,
        comp_id: str,
        monitor: str,
        sockets: Iterable[tuple[str, Path | None]],
        relay: Relay | None = None,
    ) -> None:
        self.comp_id = comp_id
        self._monitor = monitor
        self._gateways = sorted((_Gateway(*each) for each in sockets), key=lambda each: each.path is None)
        self._tunnels = None if relay is None else Tunnels(relay, monitor)
        self._connecting = asyncio.Semaphore(_CONNECTS_AT_ONCE)

    def describe_outage(self) -> str:
        """Return why no gateway can take a member's order, or "" if one can or if the venue has none."""
        if not self._gateways or any(gateway.rank == 0 for gateway in self._gateways):
            return ""
        problems = "; ".join(f"{gateway.name} {gateway.welcome.problem}" for gateway in self._gateways)
        return f"no gateway takes orders from {self._monitor}: {problems}"

    async def run(self) -> None:
        """Probe every gateway until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                for gateway in self._gateways:
                    group.create_task(self._probe_forever(gateway))
                await asyncio.Future()  # a venue without order entry has nothing to probe
        finally:
            if self._tunnels is not None:
                await self._tunnels.close()

    async def connect(self, failures: int = 0) -> Link:
        """Connect to the best gateway. Raises ConnectionError. A later failover aborts the connection.

        `failures` is the number of the caller's failed attempts since its last Logon. After every _ATTEMPTS_PER_GATEWAY
        failures, the next of the equally good gateways is tried.
        """
        async with self._connecting:
            return await self._connect_to_best(failures)

    async def _connect_to_best(self, failures: int) -> Link:
        best = min((gateway.rank for gateway in self._gateways), default=2)
        if best == 2:  # fail at once: an attempt could block on a hung gateway while another one recovers
            raise ConnectionError(self.describe_outage() or "the venue has no gateway with an order-entry port")
        candidates = [gateway for gateway in self._gateways if gateway.rank == best]
        gateway = candidates[failures // _ATTEMPTS_PER_GATEWAY % len(candidates)]
        try:
            async with limit_time(HOP_TIMEOUT_S):
                if gateway.path is None:
                    reader, writer = await self._open_tunnel(gateway.name)
                else:
                    reader, writer = await self._open_socket(gateway.path)
        except (OSError, ValueError) as error:
            raise ConnectionError(f"{gateway.name} {_explain_failure(gateway, error)}") from error
        gateway.transports.add(writer.transport)
        return Link(reader, writer, lambda: gateway.transports.discard(writer.transport))

    async def _open_socket(self, path: Path) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        connection = connect_unix(path)
        try:
            _require_accepted(await _greet_on_socket(connection, Hello(self._monitor)))
        except BaseException:
            connection.close()
            raise
        return await asyncio.open_unix_connection(sock=connection)

    async def _open_tunnel(self, gateway: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        assert self._tunnels is not None
        reader, key = asyncio.StreamReader(), secrets.token_bytes(KEY_BYTES)
        protocol = asyncio.StreamReaderProtocol(reader)
        tunnel = Tunnel(self._tunnels, key, protocol)
        try:
            hello = Hello(self._monitor, TunnelOffer(self._tunnels.instance, key))
            welcome = _require_accepted(await self._greet_through_nats(gateway, hello))
        except BaseException:
            tunnel.abort()
            raise
        tunnel.start(self._tunnels.relay.subjects.owner(gateway, welcome.instance))
        return reader, asyncio.StreamWriter(tunnel, protocol, reader, asyncio.get_running_loop())

    async def _greet_through_nats(self, gateway: str, hello: Hello) -> Welcome:
        assert self._tunnels is not None
        relay = self._tunnels.relay
        reply = await relay.request(
            relay.subjects.owner(gateway, HOP_INSTANCE), msgspec.json.encode(hello), HOP_TIMEOUT_S
        )
        return msgspec.json.decode(reply, type=Welcome)

    async def _probe_forever(self, gateway: _Gateway) -> None:
        probed_s: MonotonicSeconds = time.monotonic()
        while True:
            gateway.welcome, gateway.is_busy = await self._probe(gateway)
            before_s, probed_s = probed_s, time.monotonic()
            # Cap the elapsed time. A longer gap means that the monitor itself was paused.
            self._leave_if_worse(gateway, min(probed_s - before_s, HOP_TIMEOUT_S))
            await asyncio.sleep(_OUTAGE_PROBE_INTERVAL_S if self.describe_outage() else _PROBE_INTERVAL_S)

    async def _probe(self, gateway: _Gateway) -> tuple[Welcome, bool]:
        """Probe a gateway over the route that sessions use. Return its reply, and whether it is only busy."""
        process = None
        try:
            if gateway.path is None:
                return await self._greet_through_nats(gateway.name, Hello()), False
            with connect_unix(gateway.path) as connection:
                process = PeerProcess(connection)
                async with limit_time(HOP_TIMEOUT_S):
                    return await _greet_on_socket(connection, Hello()), False
        except (OSError, ValueError) as error:
            is_busy = isinstance(error, TimeoutError) and process is not None and process.has_worked()
            return Welcome(is_accepted=False, problem=_explain_failure(gateway, error)), is_busy

    def _leave_if_worse(self, gateway: _Gateway, elapsed_s: float) -> None:
        """Fail over from a gateway that has just been probed, if a better one exists, by aborting its connections.

        This happens at once if the gateway is lost, and after HOP_PATIENCE_S if it is only busy or has a problem.
        """
        best = min(each.rank for each in self._gateways)
        gateway.worse_s = gateway.worse_s + elapsed_s if gateway.rank > best == 0 else 0.0
        is_lost = gateway.rank == 2 > best and not gateway.is_busy
        if gateway.transports and (is_lost or gateway.worse_s > HOP_PATIENCE_S):
            problem, transports, gateway.transports = gateway.welcome.problem, gateway.transports, set()
            log.warning("member API leaves a gateway", gateway=gateway.name, reason=problem, tokens=len(transports))
            for transport in transports:
                transport.abort()


def locate_gateways(venue: Venue, monitor: Monitor) -> Gateways:
    """Return the venue's order-entry gateways, as a monitor reaches them."""
    config = monitor.config
    sockets = [
        (it.name, locate_hop_socket(Path(config.run_dir), it.name) if it.node == config.node else None)
        for it in venue.processes_running("gateway")
        if "order_entry" in it.ports
    ]
    return Gateways(venue.comp_id, config.name, sockets, monitor.relay)


class _RefusedError(ConnectionError):
    """A gateway has answered, but does not accept the connection."""


def _require_accepted(welcome: Welcome) -> Welcome:
    if not welcome.is_accepted:
        raise _RefusedError(welcome.problem)
    return welcome


async def _greet_on_socket(connection: socket.socket, hello: Hello) -> Welcome:
    connection.sendall(msgspec.json.encode(hello))
    if not (reply := await asyncio.get_running_loop().sock_recv(connection, _WELCOME_BYTES)):
        raise ConnectionResetError
    return msgspec.json.decode(reply, type=Welcome)


def _explain_failure(gateway: _Gateway, error: Exception) -> str:
    """Return the text for `Welcome.problem` after a failed probe or connection attempt."""
    if isinstance(error, _RefusedError):
        return str(error)
    if isinstance(error, TimeoutError):
        return f"did not answer within {HOP_TIMEOUT_S} s"
    if gateway.path is None:
        return f"does not answer through NATS: {reason_of(error)}"
    if isinstance(error, FileNotFoundError | ConnectionError):
        return f"is not running, or does not listen on {gateway.path.name}"
    return f"does not answer: {reason_of(error)}"
