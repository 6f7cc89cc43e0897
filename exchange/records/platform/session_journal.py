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
"""The interval, in records, between a journal's periodic SessionStates.

There is one at every stream position that is a multiple of this number. A reader can therefore find the record for any
MsgSeqNum in a few reads.
"""


class StateChangeReason(IntEnum):
    """Why a SessionState was written."""

    OPENED = 1
    """A gateway acquired the session."""
    RESET = 2
    """Both sequence numbers were reset to 1."""
    RESUMED = 3
    """The session partition started a new epoch, and the gateway republished the lost records."""
    YIELDED = 4
    """The gateway released the session. A journal that ends with this record lists every message that was sent."""
    UPDATED = 5
    """A periodic or routine update, with no change of owner and no reset."""
    JUMPED = 6
    """The end of the journal may be lost, so the new owner skipped every MsgSeqNum that the old one may have used."""


class JournalRange(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The journal positions [first, end)."""

    first: int
    end: int


class SessionState(Payload, frozen=True, tag=Kind.SESSION_STATE.value):
    """The complete state of a session.

    - `partition_epoch`: the session partition's epoch in which the journal was known to list every sent message. If a
      later epoch has begun, a crash may have lost the end of the journal.
    - `last_application`: the MsgSeqNum of the last outbound application message.
    - `settled_inbound_seq_num`: all inbound messages up to this MsgSeqNum are durable in their partitions.
    - `acked_seq_num`: the last outbound MsgSeqNum that the member has acknowledged.
    - `read`: the first unread position of each user stream.
    - `acked_read`: the value of `read` when `acked_seq_num` was sent.
    - `acked_position`: the journal position at which the unacknowledged messages start.
    - `poss_resend_below_position`: a position for each user stream. Reports below it may have been sent before, and
      carry PossResend(97)=Y.
    - `poss_resend_below_cause`: a position for each symbol partition. Reports whose cause is below it carry
      PossResend(97)=Y too.
    - `requeued_range`: the journal records whose stored messages must be sent again under new sequence numbers.
    - `applied_resets`: the sequence resets that have been applied. Each source of resets, such as the schedule, numbers
      its own resets. The value for a source is its last applied number plus one. See `Resets` in
      gateway/sessions/journal.py. That module also stores two entries here that are not resets.
    - `announced_resets`: the resets for which the member has been logged out. The next owner applies them even if they
      are not yet due by its own clock.
    - `old_logons_from`: normally 0. After the venue has reset the sequence numbers, it is nonzero until the member uses
      the new ones. A Logon whose MsgSeqNum is at least this value still uses the old numbers, and is answered with
      ResetSeqNumFlag(141)=Y.
    - `begin_string`, `dialect`, `time_decimals`: the wire format of subsequent messages.
    - `participant`: the participant that had the session when this record was written. It is stored because the CompID
      may be given to another participant, who must not see the earlier messages.
    - `application`: the session's purpose, such as order entry.
    - `application_state`: opaque bytes that belong to that application. Empty for a new session.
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
    """Reports that were sent from the user stream `stream`, one for each of its `positions`.

    Their text is not stored: a resend renders them again from that stream. `replayed` means that the reports were sent
    because a drop-copy client asked for a replay. Replayed reports do not move the session's read positions, and are
    never requeued.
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
    """One message that is stored in full, because no other record has its content."""

    count: ClassVar[int] = 1
    msg_type: bytes
    body: bytes


Run = AdministrativeRun | ReportRun | StoredRun
"""A run of messages with consecutive outbound sequence numbers. Each type has `count`, the number of messages."""


class MessagesSent(Payload, frozen=True, tag=Kind.MESSAGES_SENT.value):
    """Consecutive outbound messages from MsgSeqNum `first_seq_num`, sent at `sending_time`.

    All inbound messages up to the MsgSeqNum `settled_inbound_seq_num` are durable in their partitions.
    """

    first_seq_num: int
    sending_time: UtcNs
    settled_inbound_seq_num: int
    runs: list[Run]


JournalRecord = SessionState | MessagesSent
decode_journal_record: Callable[[bytes], JournalRecord] = msgspec.msgpack.Decoder(JournalRecord).decode
