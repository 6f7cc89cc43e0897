"""Records of the session partition: one stream per FIX session, named by its CompID.

They say what each outbound number was used for, and how much of what came in is settled: all that a gateway needs to go
on with a session which another one has served (architecture, sessions: journal).
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from exchange.records.kinds import Kind

STATE_EVERY = 256
"""At every such stream position stands a SessionState, so that any number is found in a few reads."""

Places = Sequence[tuple[str, int]]
"""(stream or partition, position or end) each."""


class StateChangeReason(IntEnum):
    """Why a SessionState was written."""

    OPENED = 1
    """A gateway has taken the session over."""
    RESET = 2
    """Both numberings have begun again at 1."""
    RESUMED = 3
    """A new epoch of the session partition has begun, and the gateway has published again what it lacked."""
    YIELDED = 4
    """The gateway uses no more numbers: if this is the last record, nothing after it was ever sent."""
    KEPT = 5
    """Nothing has happened."""
    JUMPED = 6
    """Taken over from an owner whose last numbers were lost: the next numbers are ones that it cannot have used."""


class SessionState(NamedTuple):
    """Where a session stands, whole.

    `partition_epoch` is the epoch of the session partition in which the numbers were right. All inbound messages up to
    `mark` are settled in their partitions. `proven` is the last outbound number that the member has proven to have.
    `read` says for each stream of a user partition from where on its records have not been looked at;
    `proven_read` says the same of the moment when `proven` was used, and `proven_place` from which position of this
    stream on there are numbers behind it. What lies below `repeated` may have been sent before, and so may what was
    caused below `doubtful` in a symbol partition: it is sent with PossResend(97)=Y. `made` are the positions of this
    stream from the first to behind the last between which messages lie that are owed under new numbers.
    `obeyed` says which resets have been carried out: those below a number, by cause (gateway.sessions.journal.Resets).
    `due` are those that the member was logged out for: whoever has the session next carries them out, whatever its
    clock says.
    `cancels` says that the last presence was one with cancel on disconnect. `mass_requests` are those that have not
    been answered in full, as gateway.sessions.mass_requests gives them, of those that came up to the member's number `asked`.
    `wire_format` is (BeginString, dialect, decimals of a second) of what is sent from here on. `copies` is what a drop
    copy has been sent (gateway.drop_copy.feed_state), empty for others.
    """

    kind: int
    occasion: int
    partition_epoch: int
    session_epoch: int
    next_out: int
    last_application: int
    mark: int
    proven: int
    read: Places
    proven_read: Places
    proven_place: int
    repeated: Places
    doubtful: Places
    made: tuple[int, int] | None
    obeyed: Places
    cancels: bool
    mass_requests: Sequence[Any]
    wire_format: tuple[str, str, int]
    copies: tuple[Any, ...] = ()
    asked: int = 0
    due: Places = ()


class Use(IntEnum):
    """What a run of outbound numbers was used for: the first field of each of NumbersUsed.runs."""

    ADMINISTRATIVE = 0
    """(use, count): never sent again."""
    REPORTS = 1
    """(use, user stream, stream positions, whether with PossResend): one number for each position."""
    MADE = 2
    """(use, MsgType, body): one number for a message that stands in no other record."""
    REPLAYED = 3
    """As REPORTS, for what a drop copy has asked for again: beside its reports, and owed to nobody."""


class NumbersUsed(NamedTuple):
    """What numbers from `first` on were used for, without a gap, at `sending_time` (nanoseconds UTC).

    `mark` as in SessionState.
    """

    kind: int
    first: int
    sending_time: int
    mark: int
    runs: Sequence[tuple[Any, ...]]


def session_state(*fields: Any) -> SessionState:
    """A SessionState with its kind filled in."""
    return SessionState(Kind.SESSION_STATE, *fields)


def numbers_used(first: int, sending_time: int, mark: int, runs: Sequence[tuple[Any, ...]]) -> NumbersUsed:
    """A NumbersUsed with its kind filled in."""
    return NumbersUsed(Kind.NUMBERS_USED, first, sending_time, mark, runs)


def numbers_of(run: Sequence[Any]) -> int:
    """How many numbers a run stands for."""
    if run[0] == Use.ADMINISTRATIVE:
        return int(run[1])
    return 1 if run[0] == Use.MADE else len(run[2])
