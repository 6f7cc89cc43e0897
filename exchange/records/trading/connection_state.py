"""Connection state records, which gateways write to symbol partitions so that matchers can cancel on disconnect.

A session's records go to its order stream. They carry the client's last MsgSeqNum and never advance it. A gateway's
heartbeats go to a separate stream and cover all its sessions. See docs/members/rules.md for the matcher's rules.
"""

from collections.abc import Callable

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind
from ordinal.exchange.records.trading.order_entry import SessionRecord, Unsigned

GATEWAY_STREAMS = "gateways/"
"""The name prefix of gateway heartbeat streams."""

GATEWAY_TIMEOUT_TICKS = 30
"""Base ticks without a GatewayAlive (3 seconds) after which a gateway's sessions count as disconnected."""


class SessionConnected(SessionRecord, frozen=True, tag=Kind.SESSION_CONNECTED.value):
    """A session logged on at `gateway`. This voids any pending cancel on disconnect for an earlier connection.

    `fencing_token` starts at 1 and increases with each connection of the session. `instance_id` increases with each
    start of the gateway. If `cancels` is set, the session's orders are canceled `grace_ticks` base ticks after the
    connection ends, unless a SessionDisconnected says to keep them. GTC orders are included only with
    `good_till_cancel`.
    """

    fencing_token: Unsigned
    gateway: str
    instance_id: Unsigned
    cancels: bool
    grace_ticks: Unsigned
    good_till_cancel: bool


class SessionDisconnected(SessionRecord, frozen=True, tag=Kind.SESSION_DISCONNECTED.value):
    """The connection with `fencing_token` ended. If `cancels` is False, it ended cleanly and its orders stay live."""

    fencing_token: Unsigned
    cancels: bool


class GatewayAlive(Payload, frozen=True, tag=Kind.GATEWAY_ALIVE.value):
    """A gateway heartbeat. A higher `instance_id` means a restart, which disconnected the gateway's sessions."""

    instance_id: Unsigned


class DisconnectCompleted(SessionRecord, frozen=True, tag=Kind.DISCONNECT_COMPLETED.value):
    """Cancel on disconnect is due now for the connection with `fencing_token`.

    Either another partition has run it, or the session has no grace period. Orders that the session entered on later
    connections are not affected.
    """

    fencing_token: Unsigned
    good_till_cancel: bool


decode_gateway_alive: Callable[[bytes], GatewayAlive] = msgspec.msgpack.Decoder(GatewayAlive).decode
"""Decode and validate a gateway heartbeat. Raises one of DECODE_ERRORS if it is malformed."""


def gateway_stream(gateway: str) -> str:
    """Return the name of a gateway's heartbeat stream."""
    return f"{GATEWAY_STREAMS}{gateway}"
