"""Cancel on disconnect, as far as gateways see to it: who is here is said in every symbol partition.

What a disconnect costs is decided by matchers (exchange.symbol_partition.matching.connection_tracker); before a Logon is answered all
partitions have to agree on it (gateway.sessions.connection_state).
"""

import asyncio
import time
from collections.abc import Iterable, Mapping

from exchange.records.codec import encode
from exchange.records.trading.connection_state import gateway_alive, gateway_stream
from exchange.streams.local.client import StreamClient
from exchange.streams.local.stream_writer import OwnedWriter
from exchange.telemetry.log import logger
from gateway.fix.codec.fields import Fields
from gateway.reports.dispatcher import ReportDispatcher
from gateway.sessions.connection_state import ConnectionEnd, DisconnectTerms, SessionConnectionState
from gateway.sessions.context import OwnedSession, SessionContext

_TICKS_PER_SECOND = 10
_RENEWAL_S = 1.0
"""How often a gateway says that it runs; after GATEWAY_LAPSE_TICKS without, its sessions count as disconnected."""
log = logger()


class CancelOnDisconnect:
    """Those of one life of a gateway. Only once a session needs it does the gateway say that it runs."""

    def __init__(self, gateway: str, clients: Mapping[str, StreamClient], patience_s: int) -> None:
        self._gateway = gateway
        self._life = time.time_ns() // 1_000_000
        self._clients = clients
        self._patience_s = patience_s
        self._renewing: dict[str, asyncio.Task[None]] = {}

    async def begin(
        self, session: SessionContext, owned: OwnedSession, logon: Fields, dispatcher: ReportDispatcher
    ) -> None:
        """Say that the session is here, and wait until nothing of its last disconnect is undecided.

        A drop copy enters no orders, whatever its Logon says: it has no presence.
        """
        if session.entry.purpose == "drop_copy":
            return
        options, standing = session.entry.options, owned.journal.standing
        terms = DisconnectTerms(
            options.cancel_on_disconnect, options.disconnect_grace_s * _TICKS_PER_SECOND,
            options.cancel_good_till_cancel, options.cancel_on_logout,
        ).at_logon(logon)  # fmt: skip
        if not terms.cancels and not standing.cancels:
            return
        standing.cancels = terms.cancels
        self._say_that_we_run(owned.orders)
        owned.presence = presence = SessionConnectionState(owned.orders, terms, owned.journal_writer.fencing_token)
        self._write(owned, presence.begin(self._gateway, self._life, *owned.last_received))
        with dispatcher.watched(session):
            await self._agreed(session, owned, presence, dispatcher)

    async def _agreed(
        self,
        session: SessionContext,
        owned: OwnedSession,
        presence: SessionConnectionState,
        dispatcher: ReportDispatcher,
    ) -> None:
        loop = asyncio.get_running_loop()
        patience = loop.time() + self._patience_s
        while not presence.agreed:
            moved = dispatcher.next_move()
            self._complete(owned, presence)
            left = patience - loop.time()
            if left <= 0:
                log.warning("presence not agreed on", session=session.name, silent=presence.silent)
                self._complete(owned, presence, waited=True)
                return
            await asyncio.wait((moved,), timeout=left)

    def _complete(self, owned: OwnedSession, presence: SessionConnectionState, waited: bool = False) -> None:
        for partition, payload in presence.completions(*owned.last_received, waited):
            self._clients[partition].stage(owned.orders[partition], [payload])

    def extend(self, owned: OwnedSession, gained: Mapping[str, OwnedWriter]) -> None:
        """Say that a session is here in symbol partitions that the venue has gained since its logon."""
        if owned.presence is None:
            return
        self._say_that_we_run(gained)
        payload = owned.presence.begin(self._gateway, self._life, *owned.last_received)
        for partition, writer in gained.items():
            owned.presence.extend(partition)
            self._clients[partition].stage(writer, [payload])

    def end(self, owned: OwnedSession, end: ConnectionEnd) -> None:
        """Say that the session's connection has ended, and how."""
        if owned.presence is not None:
            self._write(owned, owned.presence.end(end, *owned.last_received))

    def _write(self, owned: OwnedSession, payload: bytes) -> None:
        for partition, writer in owned.orders.items():
            self._clients[partition].stage(writer, [payload])

    def _say_that_we_run(self, partitions: Iterable[str]) -> None:
        for partition in partitions:
            if partition not in self._renewing:
                self._renewing[partition] = asyncio.get_running_loop().create_task(self._renew(partition))

    async def _renew(self, partition: str) -> None:
        """To each partition by itself: while one has no sequencer, the others must not take this gateway for dead."""
        client, payload = self._clients[partition], encode(gateway_alive(self._life))
        writer = client.writer(partition, gateway_stream(self._gateway), None, from_end=True)
        while True:
            await client.opened(writer)
            client.stage(writer, [payload])
            await asyncio.sleep(_RENEWAL_S)

    def close(self) -> None:
        """Say nothing any more."""
        for renewing in self._renewing.values():
            renewing.cancel()
