"""Events that a session returns to its driver, in order of occurrence."""

from dataclasses import dataclass, field
from typing import NamedTuple

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage


class LogonReceived(NamedTuple):
    """The first message of an accepted connection. The driver finds the session and checks the credentials.

    `begin_string` gives the FIX version. `username` (553) and `password` (554) are None if absent. Never log them.
    """

    begin_string: bytes
    sender_comp_id: bytes
    target_comp_id: bytes
    username: bytes | None
    password: bytes | None
    msg_seq_num: int
    reset_seq_num: bool
    fields: Fields


class LoggedOn(NamedTuple):
    """The session is established. If `reset`, both sequence numbers restarted at 1 under a new `sequence_index`.

    After a reset, the driver must send the messages that followed `acked_seq_num` under the previous sequence index
    again, with new sequence numbers and PossResend(97)=Y.
    """

    sequence_index: int
    reset: bool
    heart_bt_int: int
    acked_seq_num: int


class ResetReceived(NamedTuple):
    """The peer sent a Logon that requests a sequence reset in mid-session. Answer it with `accept_logon`.

    Input is paused until then, so that the driver can finish processing the messages received before the reset.
    """


class LoggedOut(NamedTuple):
    """Logouts have been exchanged, or the peer rejected our Logon. `text` is the peer's 58, empty when absent."""

    text: bytes


class ResendRequested(NamedTuple):
    """The peer requested a resend. Serve the ranges from `next_resend` until it returns None.

    If it `has_crossed_reject`, the peer reads a Reject(3) during its gap, and may count it in place of a message. The
    driver must then also send the unacknowledged messages again, with PossResend(97)=Y (decision 28).
    """

    begin: int
    end: int
    has_crossed_reject: bool = False


class ResendRange(NamedTuple):
    """An inclusive range of sequence numbers to resend or gap-fill.

    `generation` identifies the connection and sequence index of the request. A range is dropped when either changes.
    """

    generation: int
    begin: int
    end: int


class ExpectedSeqNumAdvanced(NamedTuple):
    """A SequenceReset-Reset from the peer advanced the expected sequence number. The driver logs it for audit."""

    previous: int
    expected: int


@dataclass(frozen=True, slots=True)
class MessageRejected:
    """We answered a message with Reject(3). `tag` is RefTagID(371) or None, `reason` SessionRejectReason(373).

    `fields` is the rejected message. It may contain a password: log it only through `printable_value`.
    """

    msg_seq_num: int
    msg_type: bytes
    reason: int
    tag: bytes | None
    text: str
    fields: Fields = field(default_factory=dict, repr=False, compare=False)


class RejectReceived(NamedTuple):
    """The peer rejected one of our messages."""

    msg_seq_num: int
    fields: Fields


class MessageReceived(NamedTuple):
    """An inbound message of any type, valid or not, if `report_messages` is set. It precedes the events that it causes.

    `frame` is the bytes received, from 8= to the SOH after CheckSum. `msg_seq_num` is -1 if it is unreadable. Messages
    that are `in_sequence` consumed their MsgSeqNum, and are reported once each, in sequence order. The others include
    duplicates, a SequenceReset-Reset, and queued messages that a gap fill skipped.
    """

    sequence_index: int
    msg_seq_num: int
    in_sequence: bool
    frame: bytes
    fields: Fields


class MessageQueued(NamedTuple):
    """A message arrived after a gap, if `report_gaps` is set. A full queue or a disconnect discards it."""

    sequence_index: int
    msg_seq_num: int
    msg_type: bytes
    text: bytes = b""
    """Text(58). A Reject of our ResendRequest explains why the gap stays open, and is itself queued behind it."""


class SeqNumsSkipped(NamedTuple):
    """A SequenceReset replaced an inclusive range, if `report_gaps` is set.

    `queued` maps the MsgSeqNum of each queued message in the range to its MsgType. Their MessageReceived events follow.
    """

    first: int
    last: int
    is_gap_fill: bool
    queued: dict[int, bytes]


class SeqNumTooLow(NamedTuple):
    """The last message ended the session because its MsgSeqNum was too low, if `report_gaps` is set."""

    expected: int
    received: int


class GarbledResend(NamedTuple):
    """A resend had a wrong BodyLength or CheckSum, if `report_gaps` is set. It consumed its MsgSeqNum."""

    msg_seq_num: int
    frame: bytes


Event = (
    ApplicationMessage
    | MessageReceived
    | MessageQueued
    | SeqNumsSkipped
    | SeqNumTooLow
    | GarbledResend
    | ResetReceived
    | LoggedOn
    | LoggedOut
    | ResendRequested
    | ExpectedSeqNumAdvanced
    | MessageRejected
    | RejectReceived
)
