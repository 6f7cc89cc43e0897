"""Events that a session returns to its driver, in order of occurrence."""

from dataclasses import dataclass, field
from typing import NamedTuple

from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage


class LogonReceived(NamedTuple):
    """The first message of an inbound connection. The driver finds the session and checks the credentials.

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

    After a reset, `acked_seq_num` is the last of the old sequence numbers that the peer acknowledged. The driver must
    send all later messages again, with new sequence numbers and PossResend(97)=Y.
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
    """The peer sent a Logout. `text` is its Text(58), or empty.

    The Logout may start an exchange, answer our Logout, or reject our Logon.
    """

    text: bytes


class ResendRequested(NamedTuple):
    """The peer requested a resend. Serve the ranges from `next_resend` until it returns None.

    `has_crossed_reject` means that we sent a Reject(3) before this request arrived, so the peer reads the Reject while
    it still lacks earlier messages. Some engines then count the Reject in place of a missing message, and lose that
    message. The driver must therefore also send all unacknowledged messages again, with PossResend(97)=Y (decision 28).
    """

    begin: int
    end: int
    has_crossed_reject: bool = False


class ResendRange(NamedTuple):
    """An inclusive range of sequence numbers to resend or gap-fill.

    `generation` changes with each disconnect and sequence reset. The driver passes it back with each resent message, so
    that the session can ignore the rest of a resend that has become obsolete.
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
    """A message of any type arrived, valid or not. Emitted only with `report_messages`, before the message's effects.

    `frame` is the bytes received, from 8= to the SOH after CheckSum. `msg_seq_num` is -1 if it is unreadable.

    `in_sequence` means that the message consumed its MsgSeqNum. Each such message is reported once, in sequence order.
    The flag is False for a duplicate, a SequenceReset-Reset or a queued message that a gap fill skipped, among others.
    """

    sequence_index: int
    msg_seq_num: int
    in_sequence: bool
    frame: bytes
    fields: Fields


class MessageQueued(NamedTuple):
    """A message has a MsgSeqNum that is too high, and is queued until the gap before it is filled.

    The message is discarded if the queue is full, or at a disconnect. Emitted only with `report_gaps`.
    """

    sequence_index: int
    msg_seq_num: int
    msg_type: bytes
    text: bytes = b""
    """The message's Text(58).

    If the peer rejects our ResendRequest, that Reject is itself queued behind the gap. This text is then the only sign
    of why the gap stays open.
    """


class SeqNumsSkipped(NamedTuple):
    """A SequenceReset skipped an inclusive range of inbound sequence numbers. Emitted only with `report_gaps`.

    Messages in that range may already have been queued. `queued` has their MsgTypes by MsgSeqNum, and their
    MessageReceived events follow this event.
    """

    first: int
    last: int
    is_gap_fill: bool
    queued: dict[int, bytes]


class SeqNumTooLow(NamedTuple):
    """The last message ended the session, because its MsgSeqNum was too low. Emitted only with `report_gaps`."""

    expected: int
    received: int


class GarbledResend(NamedTuple):
    """A resent message had a wrong BodyLength or CheckSum. It was skipped, and is not requested again.

    Emitted only with `report_gaps`.
    """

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
