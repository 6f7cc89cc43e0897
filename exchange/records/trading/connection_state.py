"""Who is connected: what gateways write into symbol partitions, so that matchers can cancel on disconnect.

A session's own records stand in its order stream and carry the last client number, which they never raise. A gateway's
stand in a stream of its own and cover all sessions present at it. docs/members/rules.md says what a matcher does about them.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

GATEWAY_STREAMS = "gateways/"
"""Begins the names of the gateways' own streams."""

GATEWAY_LAPSE_TICKS = 30
"""Ticks without a GatewayAlive after which a gateway counts as dead, and its sessions as disconnected: 3 seconds."""


class SessionConnected(NamedTuple):
    """A session has logged on at `gateway`: what was to be canceled for an earlier presence is not, if it still lives.

    `fencing_token` counts from 1 and grows with each presence of the session, `life` with each start of the gateway.
    `cancels`: if the presence ends, and no SessionDisconnected says that it should, the session's orders are canceled
    `grace_ticks` later, those good till cancel only with `good_till_cancel`.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    fencing_token: int
    gateway: str
    life: int
    cancels: bool
    grace_ticks: int
    good_till_cancel: bool


class SessionDisconnected(NamedTuple):
    """The presence `fencing_token` has ended. `cancels` False: as it should, so that its orders stay."""

    kind: int
    session_epoch: int
    msg_seq_num: int
    fencing_token: int
    cancels: bool


class GatewayAlive(NamedTuple):
    """The gateway runs. Another `life` than before has none of the sessions that were present in the former."""

    kind: int
    life: int


class DisconnectCompleted(NamedTuple):
    """Another partition has canceled for the disconnect of the presence `fencing_token`: so must this one.

    What the session entered under later presences is not touched.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    fencing_token: int
    good_till_cancel: bool


def session_connected(
    session_epoch: int,
    msg_seq_num: int,
    fencing_token: int,
    gateway: str,
    life: int,
    cancels: bool,
    grace_ticks: int,
    good_till_cancel: bool = False,
) -> SessionConnected:
    """A SessionConnected with its kind filled in."""
    return SessionConnected(
        Kind.SESSION_CONNECTED, session_epoch, msg_seq_num, fencing_token, gateway, life, cancels, grace_ticks,
        good_till_cancel,
    )  # fmt: skip


def session_disconnected(
    session_epoch: int, msg_seq_num: int, fencing_token: int, cancels: bool
) -> SessionDisconnected:
    """A SessionDisconnected with its kind filled in."""
    return SessionDisconnected(Kind.SESSION_DISCONNECTED, session_epoch, msg_seq_num, fencing_token, cancels)


def gateway_alive(life: int) -> GatewayAlive:
    """A GatewayAlive with its kind filled in."""
    return GatewayAlive(Kind.GATEWAY_ALIVE, life)


def disconnect_completed(
    session_epoch: int, msg_seq_num: int, fencing_token: int, good_till_cancel: bool
) -> DisconnectCompleted:
    """A DisconnectCompleted with its kind filled in."""
    return DisconnectCompleted(Kind.DISCONNECT_COMPLETED, session_epoch, msg_seq_num, fencing_token, good_till_cancel)


def gateway_stream(gateway: str) -> str:
    """The stream in which a gateway says that it runs."""
    return f"{GATEWAY_STREAMS}{gateway}"
