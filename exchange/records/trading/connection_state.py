"""Connection state records, which gateways write to symbol partitions so that matchers can cancel on disconnect.

A session's records go to its order stream. They carry the client's last MsgSeqNum and never advance it. A gateway's
heartbeats go to a separate stream and cover all its sessions. See docs/members/rules.md for the matcher's rules.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

GATEWAY_STREAMS = "gateways/"
"""The name prefix of gateway heartbeat streams."""

GATEWAY_TIMEOUT_TICKS = 30
"""Clock ticks without a GatewayAlive (3 seconds) after which a gateway's sessions count as disconnected."""


class SessionConnected(NamedTuple):
    """A session logged on at `gateway`. This voids any pending cancel on disconnect for an earlier connection.

    `fencing_token` starts at 1 and increases with each connection of the session. `instance_id` increases with each
    start of the gateway. If `cancels` is set, the session's orders are canceled `grace_ticks` after the connection
    ends, unless a SessionDisconnected says to keep them. GTC orders are included only with `good_till_cancel`.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    fencing_token: int
    gateway: str
    instance_id: int
    cancels: bool
    grace_ticks: int
    good_till_cancel: bool


class SessionDisconnected(NamedTuple):
    """The connection with `fencing_token` ended. If `cancels` is False, it ended cleanly and its orders stay live."""

    kind: int
    sequence_index: int
    msg_seq_num: int
    fencing_token: int
    cancels: bool


class GatewayAlive(NamedTuple):
    """A gateway heartbeat. A higher `instance_id` means a restart, which disconnected the gateway's sessions."""

    kind: int
    instance_id: int


class DisconnectCompleted(NamedTuple):
    """Another partition ran cancel on disconnect for the connection with `fencing_token`, so this one must too.

    Orders that the session entered on later connections are not affected.
    """

    kind: int
    sequence_index: int
    msg_seq_num: int
    fencing_token: int
    good_till_cancel: bool


def session_connected(
    sequence_index: int,
    msg_seq_num: int,
    fencing_token: int,
    gateway: str,
    instance_id: int,
    cancels: bool,
    grace_ticks: int,
    good_till_cancel: bool = False,
) -> SessionConnected:
    """Build a SessionConnected record."""
    return SessionConnected(
        Kind.SESSION_CONNECTED, sequence_index, msg_seq_num, fencing_token, gateway, instance_id, cancels, grace_ticks,
        good_till_cancel,
    )  # fmt: skip


def session_disconnected(
    sequence_index: int, msg_seq_num: int, fencing_token: int, cancels: bool
) -> SessionDisconnected:
    """Build a SessionDisconnected record."""
    return SessionDisconnected(Kind.SESSION_DISCONNECTED, sequence_index, msg_seq_num, fencing_token, cancels)


def gateway_alive(instance_id: int) -> GatewayAlive:
    """Build a GatewayAlive record."""
    return GatewayAlive(Kind.GATEWAY_ALIVE, instance_id)


def disconnect_completed(
    sequence_index: int, msg_seq_num: int, fencing_token: int, good_till_cancel: bool
) -> DisconnectCompleted:
    """Build a DisconnectCompleted record."""
    return DisconnectCompleted(Kind.DISCONNECT_COMPLETED, sequence_index, msg_seq_num, fencing_token, good_till_cancel)


def gateway_stream(gateway: str) -> str:
    """Return the name of a gateway's heartbeat stream."""
    return f"{GATEWAY_STREAMS}{gateway}"
