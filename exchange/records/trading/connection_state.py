"""Who is connected: what gateways write into symbol partitions, so that matchers can cancel on disconnect.

A session's own records stand in its order stream and carry the last client number, which they never raise. A gateway's
stand in a stream of its own and cover all sessions present at it. docs/rules.md says what a matcher does about them.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

GATEWAY_STREAMS = "gateways/"
"""Begins the names of the gateways' own streams."""

GATEWAY_LAPSE_TICKS = 30
"""Ticks without a GatewayAlive after which a gateway counts as dead, and its sessions as disconnected: 3 seconds."""


class SessionPresent(NamedTuple):
    """A session has logged on at `gateway`: what was to be canceled for an earlier presence is not, if it still lives.

    `incarnation` counts from 1 and grows with each presence of the session, `life` with each start of the gateway.
    `cancels`: if the presence ends, and no SessionGone says that it should, the session's orders are canceled
    `grace_ticks` later, those good till cancel only with `good_till_cancel`.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    incarnation: int
    gateway: str
    life: int
    cancels: bool
    grace_ticks: int
    good_till_cancel: bool


class SessionGone(NamedTuple):
    """The presence `incarnation` has ended. `cancels` False: as it should, so that its orders stay."""

    kind: int
    session_epoch: int
    msg_seq_num: int
    incarnation: int
    cancels: bool


class GatewayAlive(NamedTuple):
    """The gateway runs. Another `life` than before has none of the sessions that were present in the former."""

    kind: int
    life: int


class DisconnectCompleted(NamedTuple):
    """Another partition has canceled for the disconnect of the presence `incarnation`: so must this one.

    What the session entered under later presences is not touched.
    """

    kind: int
    session_epoch: int
    msg_seq_num: int
    incarnation: int
    good_till_cancel: bool


def session_present(
    session_epoch: int,
    msg_seq_num: int,
    incarnation: int,
    gateway: str,
    life: int,
    cancels: bool,
    grace_ticks: int,
    good_till_cancel: bool = False,
) -> SessionPresent:
    """A SessionPresent with its kind filled in."""
    return SessionPresent(
        Kind.SESSION_PRESENT, session_epoch, msg_seq_num, incarnation, gateway, life, cancels, grace_ticks,
        good_till_cancel,
    )  # fmt: skip


def session_gone(session_epoch: int, msg_seq_num: int, incarnation: int, cancels: bool) -> SessionGone:
    """A SessionGone with its kind filled in."""
    return SessionGone(Kind.SESSION_GONE, session_epoch, msg_seq_num, incarnation, cancels)


def gateway_alive(life: int) -> GatewayAlive:
    """A GatewayAlive with its kind filled in."""
    return GatewayAlive(Kind.GATEWAY_ALIVE, life)


def disconnect_completed(
    session_epoch: int, msg_seq_num: int, incarnation: int, good_till_cancel: bool
) -> DisconnectCompleted:
    """A DisconnectCompleted with its kind filled in."""
    return DisconnectCompleted(Kind.DISCONNECT_COMPLETED, session_epoch, msg_seq_num, incarnation, good_till_cancel)


def gateway_stream(gateway: str) -> str:
    """The stream in which a gateway says that it runs."""
    return f"{GATEWAY_STREAMS}{gateway}"
