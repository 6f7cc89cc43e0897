"""Reaches a gateway that still runs release 1.0, during a rolling upgrade. It has no hop, only its public port."""

import asyncio

from ordinal.config.venue import Venue
from ordinal.exchange.records.trading.rules import Rules
from ordinal.exchange.streams.tls import streams_context
from ordinal.exchange.telemetry.status import GatewayStatus, HostStatus, find_part
from ordinal.monitor.monitor import Monitor

_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}


class FirstReleasePorts:
    """The order-entry ports of the gateways that run release 1.0. A token's secret is the password on them."""

    def __init__(self, venue: Venue, monitor: Monitor) -> None:
        self._venue = venue
        self._monitor = monitor

    def is_open(self, gateway: str) -> bool:
        """Return whether a gateway's latest status shows that it is ready, and that it runs release 1.0."""
        host = self._monitor.polled[gateway].status
        if not isinstance(host, HostStatus) or host.known_rules != Rules.RELEASE_1_0:
            return False
        status = find_part(host, GatewayStatus)
        return status is not None and status.ready

    async def connect(self, gateway: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection. With TLS, both ends must have the same certificate. Raises OSError."""
        venue, process = self._venue, self._venue.processes[gateway]
        host = venue.listen_host(process)
        tls = None if venue.tls is None else streams_context(venue.tls, server_side=False)
        return await asyncio.open_connection(_LOOPBACK.get(host, host), process.ports["order_entry"], ssl=tls)
