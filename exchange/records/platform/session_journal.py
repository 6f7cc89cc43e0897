"""Records of the session partition, which has one journal stream per FIX session, named by its CompID.

The journal records the use of each outbound sequence number and how much inbound traffic is durable. That is enough for
any gateway to resume the session (architecture, sessions: journal).
"""

from collections.abc import Callable
from enum import IntEnum
from typing import ClassVar

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.runtime.times import UtcNs

STATE_EVERY = 256
"""Every multiple of this stream position holds a SessionState, so any sequence number is found in a few reads."""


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


class JournalRange(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The journal positions [first, end)."""

    first: int
    end: int


class SessionState(Payload, frozen=True, tag=Kind.SESSION_STATE.value):
    """The complete state of a session.

    `partition_epoch`: the epoch of the session partition in which the sequence numbers were valid.
    `last_application`: the MsgSeqNum of the last outbound application message.
    `settled_inbound_seq_num`: all inbound messages up to this MsgSeqNum are durable in their partitions.
    `acked_seq_num`: the last outbound MsgSeqNum that the member has acknowledged.
    `read`: the first unread position of each user stream.
    `acked_read`: the value of `read` when `acked_seq_num` was sent.
    `acked_position`: the journal position at which the unacknowledged messages start.
    `poss_resend_below_position`: by user stream. Earlier reports may be duplicates and carry PossResend(97)=Y.
    `poss_resend_below_cause`: the same, by symbol partition and position of the report's cause.
    `requeued_range`: the journal records whose stored messages must be sent under new sequence numbers.
    `applied_resets`: by cause (`Resets` in gateway/sessions/journal.py), the value below which resets have been
    applied.
    `announced_resets`: resets for which the member was logged out. The next owner applies them regardless of its clock.
    `old_logons_from`: 0, or the lowest MsgSeqNum of a Logon that is answered with 141=Y because of a venue-side reset.
    `begin_string`, `dialect`, `time_decimals`: the wire format of subsequent messages.
    `participant`: the owner of the session when the journal was written. Another owner must not see its messages.
    `application_state`: opaque bytes that belong to `application`, the session's purpose. Empty for a new session.
    """

    reason: StateChangeReason
    partition_epoch: int
    sequence_index: int
    next_out: int
    last_application: int
    settled_inbound_seq_num: int
    acked_seq_num: int
    read: dict[str, int]
    acked_read: dict[str, int]
    acked_position: int
    poss_resend_below_position: dict[str, int]
    poss_resend_below_cause: dict[str, int]
    requeued_range: JournalRange | None
    applied_resets: dict[str, int]
    announced_resets: dict[str, int]
    old_logons_from: int
    begin_string: str
    dialect: str
    time_decimals: int
    participant: str
    application: str
    application_state: bytes


class AdministrativeRun(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=0):
    """Session-level messages, which a resend replaces with a gap fill."""

    count: int


class ReportRun(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=1):
    """Reports that a resend renders again from user stream `stream`, one per stream position.

    `replayed` marks a replay requested by a drop copy, which does not move read positions and is never requeued.
    """

    stream: str
    positions: tuple[int, ...]
    poss_resend: bool
    replayed: bool

    @property
    def count(self) -> int:
        """The number of messages."""
        return len(self.positions)


class StoredRun(msgspec.Struct, array_like=True, frozen=True, gc=False, tag=2):
    """One message that cannot be rendered from any other record."""

    count: ClassVar[int] = 1
    msg_type: bytes
    body: bytes


Run = AdministrativeRun | ReportRun | StoredRun
"""`count` messages with consecutive outbound sequence numbers."""


class MessagesSent(Payload, frozen=True, tag=Kind.MESSAGES_SENT.value):
    """Consecutive outbound messages from MsgSeqNum `first_seq_num`, sent at `sending_time`.

    See SessionState for `settled_inbound_seq_num`.
    """

    first_seq_num: int
    sending_time: UtcNs
    settled_inbound_seq_num: int
    runs: list[Run]


JournalRecord = SessionState | MessagesSent
decode_journal_record: Callable[[bytes], JournalRecord] = msgspec.msgpack.Decoder(JournalRecord).decode
