"""The gateway's part of cancel on disconnect: publishes connects and disconnects to every symbol partition.

Matchers decide which orders to cancel (exchange.matching.connection_tracker). Before the gateway answers a Logon, it
waits for all partitions to agree on whether the last disconnect canceled them (gateway.order_entry.connection_state).
"""

import asyncio
import time
from collections.abc import Iterable, Mapping

from exchange.records.codec import encode
from exchange.records.trading.clock import BASE_TICKS_PER_SECOND
from exchange.records.trading.entities import find_token_name
from exchange.records.trading.order_entry import GatewayAlive, gateway_stream
from exchange.runtime.tasks import spawn
from exchange.runtime.times import MILLISECOND_NS
from exchange.streams.api import StreamClient
from exchange.telemetry.log import logger
from gateway.fix.codec.fields import Fields
from gateway.order_entry.connection_state import DisconnectSettings, SessionConnectionState
from gateway.order_entry.order_streams import OrderStreams
from gateway.sessions.context import SessionContext
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from gateway.sessions.handler import ConnectionEnd

_HEARTBEAT_INTERVAL_S = 1.0
"""The interval between the heartbeats that a gateway publishes to each symbol partition.

After GATEWAY_TIMEOUT_TICKS without one, a matcher treats the gateway's sessions as disconnected.
"""
DISCONNECT_OUTCOME_TIMEOUT_S = 2
"""How long a Logon waits for the partitions to agree on whether the previous disconnect canceled the orders.

After this time, the Logon proceeds. If any partition has canceled, those that have not answered are told to cancel too.
"""
log = logger()


class CancelOnDisconnect:
    """Cancel on disconnect for one run of a gateway. Gateway heartbeats start when a session first needs them."""

    def __init__(self, gateway: str, clients: Mapping[str, StreamClient]) -> None:
        self._gateway = gateway
        self._instance_id = time.time_ns() // MILLISECOND_NS
        self._clients = clients
        self._heartbeat_tasks: dict[str, asyncio.Task[None]] = {}

    async def begin(
        self, session: SessionContext, orders: OrderStreams, logon: Fields, dispatcher: ReportDispatcher
    ) -> None:
        """Publish the connect, and wait until all partitions agree on the outcome of the previous disconnect.

        The wait ends after DISCONNECT_OUTCOME_TIMEOUT_S at the latest. Nothing is done if neither this connection nor
        the previous one has cancel on disconnect.

        A member token's session has stricter rules:

        - GTC orders are canceled too.
        - A Logout counts as a disconnect.
        - A new Logon within the grace period does not prevent the cancel. That Logon comes from the monitor, so it does
          not show that the member's program is alive.
        """
        options, is_token = session.entry, find_token_name(session.name) is not None
        settings = DisconnectSettings(
            cancels=options.cancel_on_disconnect,
            grace_ticks=options.disconnect_grace_s * BASE_TICKS_PER_SECOND,
            good_till_cancel=options.cancel_good_till_cancel or is_token,
            always=options.cancel_on_logout or is_token,
        )
        is_cancel_due = is_token and orders.had_cancel_on_disconnect
        connection_state = orders.begin_connection(settings.at_logon(logon))
        if connection_state is None:
            return
        self._start_heartbeats(orders.writers)
        if is_cancel_due:
            orders.broadcast(connection_state.complete_earlier(*orders.last_received))
        orders.broadcast(connection_state.begin(self._gateway, self._instance_id, *orders.last_received))
        with dispatcher.watch_connection_state(session, orders.on_connection_state):
            await self._wait_for_agreement(session, orders, connection_state, dispatcher)

    async def _wait_for_agreement(
        self,
        session: SessionContext,
        orders: OrderStreams,
        connection_state: SessionConnectionState,
        dispatcher: ReportDispatcher,
    ) -> None:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + DISCONNECT_OUTCOME_TIMEOUT_S
        while not connection_state.agreed:
            updated = dispatcher.next_update()
            self._complete(orders, connection_state)
            left = deadline - loop.time()
            if left <= 0:
                log.warning(
                    "timed out waiting for partitions to confirm the connection state",
                    session=session.name,
                    unanswered=connection_state.unanswered,
                )
                self._complete(orders, connection_state, timed_out=True)
                return
            await asyncio.wait((updated,), timeout=left)

    def _complete(
        self, orders: OrderStreams, connection_state: SessionConnectionState, timed_out: bool = False
    ) -> None:
        for partition, payload in connection_state.completions(*orders.last_received, timed_out):
            orders.writers[partition].stage([payload])

    def end(self, orders: OrderStreams, end: ConnectionEnd) -> None:
        """Publish the disconnect."""
        if orders.connection_state is not None:
            for payload in orders.connection_state.end(end, *orders.last_received):
                orders.broadcast(payload)

    def _start_heartbeats(self, partitions: Iterable[str]) -> None:
        for partition in partitions:
            if partition not in self._heartbeat_tasks:
                self._heartbeat_tasks[partition] = spawn(self._send_heartbeats(partition))

    async def _send_heartbeats(self, partition: str) -> None:
        """Send heartbeats to one partition.

        Each partition has its own task, so that the outage of one sequencer does not stop the other heartbeats.
        """
        client, payload = self._clients[partition], encode(GatewayAlive(self._instance_id))
        writer = client.publication(partition, gateway_stream(self._gateway), None, from_end=True)
        while True:
            await writer.wait_open()
            writer.stage([payload])
            await asyncio.sleep(_HEARTBEAT_INTERVAL_S)

    def close(self) -> None:
        """Stop sending gateway heartbeats."""
        for task in self._heartbeat_tasks.values():
            task.cancel()
