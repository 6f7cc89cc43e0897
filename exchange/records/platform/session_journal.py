"""Records of the session partition, which has one journal stream per FIX session, named by its CompID.

The journal records the use of each outbound sequence number and how much inbound traffic is settled. That is enough for
any gateway to resume the session (architecture, sessions: journal).
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from exchange.records.kinds import Kind

STATE_EVERY = 256
"""Every multiple of this stream position holds a SessionState, so any sequence number is found in a few reads."""

Positions = Sequence[tuple[str, int]]
"""Pairs of (stream or partition, position or end)."""


class StateChangeReason(IntEnum):
    """Why a SessionState was written."""

    OPENED = 1
    """A gateway acquired the session."""
    RESET = 2
    """Both sequence numbers were reset to 1."""
    RESUMED = 3
    """The session partition started a new epoch, and the gateway republished the lost records."""
    YIELDED = 4
    """The gateway released the session. If this is the last record, no later message was sent."""
    UPDATED = 5
    """A periodic or routine update, with no change of owner and no reset."""
    JUMPED = 6
    """The previous owner's last records may be lost, so the new owner skipped every number it could have used."""


class SessionState(NamedTuple):
    """The complete state of a session.

    `partition_epoch`: the epoch of the session partition in which the sequence numbers were valid.
    `settled_inbound_seq_num`: all inbound messages up to this MsgSeqNum are settled in their partitions.
    `acked_seq_num`: the last outbound MsgSeqNum that the member has acknowledged.
    `read`: the first unread position of each user stream.
    `acked_read`: the value of `read` when `acked_seq_num` was sent.
    `acked_position`: the journal position at which the unacknowledged messages start.
    `poss_resend_below_position`: by user stream. Earlier reports may be duplicates and carry PossResend(97)=Y.
    `poss_resend_below_cause`: the same, by symbol partition and position of the report's cause.
    `requeued_range`: the journal range [first, end) whose stored messages must be sent under new sequence numbers.
    `applied_resets`: by cause (gateway.sessions.journal.Resets), the value below which resets have been applied.
    `announced_resets`: resets for which the member was logged out. The next owner applies them regardless of its clock.
    `cancel_on_disconnect`: whether the last connection had cancel on disconnect enabled.
    `mass_requests`: the open requests (gateway.sessions.mass_requests), up to inbound MsgSeqNum
    `mass_requests_seq_num`.
    `wire_format`: (BeginString, dialect, timestamp decimals) of subsequent messages.
    `drop_copy_state`: the state of a drop copy feed (gateway.drop_copy.feed_state); empty for other sessions.
    """

    kind: int
    reason: int
    partition_epoch: int
    sequence_index: int
    next_out: int
    last_application: int
    settled_inbound_seq_num: int
    acked_seq_num: int
    read: Positions
    acked_read: Positions
    acked_position: int
    poss_resend_below_position: Positions
    poss_resend_below_cause: Positions
    requeued_range: tuple[int, int] | None
    applied_resets: Positions
    cancel_on_disconnect: bool
    mass_requests: Sequence[Any]
    wire_format: tuple[str, str, int]
    drop_copy_state: tuple[Any, ...] = ()
    mass_requests_seq_num: int = 0
    announced_resets: Positions = ()


class RunType(IntEnum):
    """The type of a run of outbound sequence numbers: the first field of each entry in NumbersUsed.runs."""

    ADMINISTRATIVE = 0
    """(type, count): messages that are never resent."""
    REPORTS = 1
    """(type, user stream, stream positions, PossResend flag): one sequence number per position."""
    STORED = 2
    """(type, MsgType, body): one message that cannot be rendered from any other record."""
    REPLAYED = 3
    """Like REPORTS, for a replay requested by a drop copy. It does not move read positions and is never requeued."""


class NumbersUsed(NamedTuple):
    """The use of consecutive outbound sequence numbers from `first`, sent at `sending_time` (nanoseconds UTC).

    See SessionState for `settled_inbound_seq_num`.
    """

    kind: int
    first: int
    sending_time: int
    settled_inbound_seq_num: int
    runs: Sequence[tuple[Any, ...]]


def session_state(*fields: Any) -> SessionState:
    """Create a SessionState record."""
    return SessionState(Kind.SESSION_STATE, *fields)


def numbers_used(
    first: int, sending_time: int, settled_inbound_seq_num: int, runs: Sequence[tuple[Any, ...]]
) -> NumbersUsed:
    """Create a NumbersUsed record."""
    return NumbersUsed(Kind.NUMBERS_USED, first, sending_time, settled_inbound_seq_num, runs)


def run_length(run: Sequence[Any]) -> int:
    """Return how many sequence numbers a run covers."""
    if run[0] == RunType.ADMINISTRATIVE:
        return int(run[1])
    return 1 if run[0] == RunType.STORED else len(run[2])
