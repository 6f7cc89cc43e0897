"""Tracks session connections from sequenced records and decides when to cancel on disconnect.

A session is disconnected by a SessionDisconnected record, or when its gateway times out or restarts. The matcher may
not read a clock (architecture, rule 1), so it counts time in base ticks of 100 ms, and each clock tick advances that
count.

All timers restart with each epoch, because gateways cannot send heartbeats while the partition is down. Without this
restart, a recovery would cancel every session's orders.

Each partition interleaves clock ticks and other records differently. If a session logs on again just as its grace
period ends, one partition may cancel the session's orders, while another sees the logon first and keeps them. The
gateway detects this from `canceled_for`, and tells the other partitions to cancel too. The cancel thus runs exactly
once in every partition, or in none.
"""

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from exchange.records.trading.clock import BASE_TICK_MS
from exchange.records.trading.order_entry import (
    GATEWAY_TIMEOUT_TICKS,
    DisconnectCompleted,
    SessionConnected,
    SessionDisconnected,
)
from exchange.runtime.times import UtcNs

MAX_TRACKED_CONNECTIONS = 16
"""How many of a session's connections are remembered, each with the log position at which it began.

A DisconnectCompleted for an old connection cancels the orders from before the next connection began. If that next
connection is forgotten, nothing is canceled.
"""

SessionKey = tuple[str, str]
"""Participant and session."""


class DueCancel(NamedTuple):
    """A cancel on disconnect that is due. It covers the session's orders below position `before` (None for all)."""

    participant: str
    session: str
    before: int | None
    good_till_cancel: bool


class ConnectionState(msgspec.Struct, forbid_unknown_fields=True):
    """This partition's view of one session's connection.

    - `disconnected_at` is the tick count at the disconnect, or None while the session is connected. It also stays None
      after a gateway's timeout, and after a disconnect that cancels no orders.
    - `canceled_for` is the fencing token of the last connection for which cancel on disconnect has run.
    - `connections` has the fencing token and the start position of each connection after that one. Only the latest
      MAX_TRACKED_CONNECTIONS are kept.
    """

    fencing_token: int = 0
    gateway: str = ""
    instance_id: int = 0
    cancels: bool = False
    grace_ticks: int = 0
    good_till_cancel: bool = False
    disconnected_at: int | None = None
    connections: list[tuple[int, int]] = msgspec.field(default_factory=list)
    evicted_token: int = 0
    canceled_for: int = 0
    canceled_good_till_cancel: bool = False
    canceled_at: UtcNs = 0

    def on_connected(self, position: int, connected: SessionConnected) -> None:
        """Record a new connection, and call off any pending cancel on disconnect. Ignore a stale fencing token."""
        if connected.fencing_token <= max(self.fencing_token, self.canceled_for):
            return
        self.connections.append((connected.fencing_token, position))
        if len(self.connections) > MAX_TRACKED_CONNECTIONS:
            self.evicted_token, _ = self.connections.pop(0)
        self.disconnected_at = None
        self.fencing_token = connected.fencing_token
        self.gateway, self.instance_id = connected.gateway, connected.instance_id
        self.cancels, self.grace_ticks = connected.cancels, connected.grace_ticks
        self.good_till_cancel = connected.good_till_cancel

    def on_disconnected(self, record: SessionDisconnected, ticks: int) -> None:
        """Record the end of the current connection. Ignore any other fencing token."""
        if record.fencing_token != self.fencing_token:
            return
        if not record.cancels:
            self.cancels = False
        elif self.disconnected_at is None:
            self.disconnected_at = ticks

    def mark_canceled(self, fencing_token: int, good_till_cancel: bool) -> int | None:
        """Note that cancel on disconnect has run for the connections up to `fencing_token`.

        Return the log position below which the session's orders must be canceled, or None for all its orders.
        """
        before = None
        if fencing_token < self.evicted_token:
            before = 0
        elif fencing_token < self.fencing_token:
            before = next(position for token, position in self.connections if token > fencing_token)
        else:
            self.cancels = False
        self.canceled_for, self.canceled_good_till_cancel = fencing_token, good_till_cancel
        self.connections = [(token, position) for token, position in self.connections if token > fencing_token]
        return before


class GatewayState(msgspec.Struct, forbid_unknown_fields=True):
    """A gateway's current instance, the tick count at its last heartbeat, and its previous instance.

    Each start of a gateway is a new instance, whose ID comes from the gateway's clock. That clock may have been set
    back, so a higher ID does not prove a later start.
    """

    instance_id: int
    last_heartbeat: int
    previous_id: int | None = None


class ConnectionTracker(msgspec.Struct, forbid_unknown_fields=True):
    """The connection state of all sessions and gateways of one partition. Snapshots store it by field name."""

    ticks: int = 0
    ticks_before_epoch: int = 0
    gateways: dict[str, GatewayState] = msgspec.field(default_factory=dict)
    sessions: dict[SessionKey, ConnectionState] = msgspec.field(default_factory=dict)
    tick_interval_ms: int = BASE_TICK_MS
    lost_at: UtcNs = 0
    """When all orders were last canceled because the operator accepted a data loss, or 0."""

    def state_of(self, participant: str, session: str) -> ConnectionState:
        """Return a session's connection state, creating it if necessary."""
        connection = self.sessions.get((participant, session))
        if connection is None:
            connection = self.sessions[participant, session] = ConnectionState()
        return connection

    def canceled_at(self, participant: str, session: str) -> UtcNs:
        """Return the time at which a disconnect or a data loss last canceled the session's orders, or 0 if never."""
        connection = self.sessions.get((participant, session))
        return self.lost_at if connection is None else max(self.lost_at, connection.canceled_at)

    def set_back(self, now: UtcNs) -> None:
        """Adjust to venue time being set back to `now`: move every later cancel time back to `now`.

        A resent order is stale if it was first sent before the last cancel. With a cancel time in the future, every
        resent order would be stale.
        """
        self.lost_at = min(self.lost_at, now)
        for connection in self.sessions.values():
            connection.canceled_at = min(connection.canceled_at, now)

    def on_epoch_began(self) -> None:
        """Restart all grace periods and gateway timeouts."""
        self.ticks_before_epoch = self.ticks

    def on_gateway_alive(self, name: str, instance_id: int) -> None:
        """Record a gateway heartbeat. If it comes from a new instance, the old instance's sessions are disconnected.

        A late heartbeat from the previous instance is ignored.
        """
        gateway = self.gateways.get(name)
        if gateway is None:
            gateway = self.gateways[name] = GatewayState(instance_id, self.ticks)
        elif instance_id != gateway.previous_id:
            gateway.last_heartbeat = self.ticks
            if instance_id != gateway.instance_id:
                gateway.previous_id, gateway.instance_id = gateway.instance_id, instance_id
                for connection in self.sessions.values():
                    self._disconnect_if_gateway_restarted(connection)

    def on_connected(self, position: int, participant: str, session: str, connected: SessionConnected) -> None:
        """Record a session's logon, which also counts as a heartbeat of its gateway."""
        self.on_gateway_alive(connected.gateway, connected.instance_id)
        connection = self.state_of(participant, session)
        connection.on_connected(position, connected)
        self._disconnect_if_gateway_restarted(connection)

    def _disconnect_if_gateway_restarted(self, connection: ConnectionState) -> None:
        gateway = self.gateways.get(connection.gateway)
        if gateway is not None and connection.instance_id != gateway.instance_id and connection.disconnected_at is None:
            connection.disconnected_at = self.ticks

    def on_disconnected(self, participant: str, session: str, record: SessionDisconnected) -> None:
        """Record a session's disconnect."""
        connection = self.state_of(participant, session)
        connection.on_disconnected(record, self.ticks)

    def complete(
        self, participant: str, session: str, completed: DisconnectCompleted, requested_at: UtcNs
    ) -> DueCancel | None:
        """Return the cancel on disconnect that a gateway has requested, or None if it has already run here.

        `requested_at` becomes the session's `canceled_at`.
        """
        connection = self.state_of(participant, session)
        if completed.fencing_token <= connection.canceled_for:
            return None
        before = connection.mark_canceled(completed.fencing_token, completed.good_till_cancel)
        connection.canceled_at = requested_at
        return DueCancel(participant, session, before, completed.good_till_cancel)

    def tick(self, now: UtcNs) -> Sequence[DueCancel]:
        """Advance by one clock tick, sequenced at `now`.

        Returns the disconnects whose grace period has expired, in the order in which the sessions were first seen.
        """
        self.ticks += self.tick_interval_ms // BASE_TICK_MS
        timed_out = {
            name: deadline for name, gateway in self.gateways.items() if (deadline := self._timed_out_at(gateway))
        }
        due = []
        for (participant, session), connection in self.sessions.items():
            if not connection.cancels:
                continue
            disconnected_at = (
                timed_out.get(connection.gateway) if connection.disconnected_at is None else connection.disconnected_at
            )
            if (
                disconnected_at is not None
                and self.ticks - max(disconnected_at, self.ticks_before_epoch) > connection.grace_ticks
            ):
                before = connection.mark_canceled(connection.fencing_token, connection.good_till_cancel)
                connection.canceled_at = now
                due.append(DueCancel(participant, session, before, connection.good_till_cancel))
        return due

    def _timed_out_at(self, gateway: GatewayState) -> int | None:
        """Return the tick count at which a gateway timed out, or None. A new heartbeat clears the timeout."""
        deadline = max(gateway.last_heartbeat, self.ticks_before_epoch) + GATEWAY_TIMEOUT_TICKS
        return deadline if self.ticks > deadline else None
