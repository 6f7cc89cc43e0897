"""The limits and settings of a session, and the hooks through which an application adds its own rules."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from gateway.fix.codec.fields import MILLISECOND_DECIMALS, Fields
from gateway.fix.codec.messages import ROUTING_TAGS, ApplicationMessage, Message, RoutedMessage
from gateway.fix.dictionary.data_dictionary import DataDictionary
from gateway.fix.reject_reasons import Reason, SessionRejectReason


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on FIX peers."""

    message_bytes: int = 65_536
    """Maximum frame size, from `8=` to the last SOH. A longer frame cannot be skipped safely and causes a Logout."""

    garbled_messages: int = 10
    """Maximum garbled frames ignored per connection. One more causes a Logout."""

    logon_buffer_bytes: int = 1_048_576
    """Maximum bytes buffered after a Logon during authentication. More closes the connection."""

    gap_queue_messages: int = 1_000
    """Maximum messages queued during a sequence gap. Others are dropped and requested again when the gap closes."""

    gap_queue_bytes: int = 1_048_576
    """Maximum bytes queued during a sequence gap. Further messages are dropped and requested again."""

    resend_requests: int = 16
    """Maximum ResendRequests queued after the one being served. One more closes the connection."""

    logon_timeout_s: int = 5
    """Time allowed for each step of the Logon exchange. A timeout closes the connection.

    First, a new connection has this long to send its Logon. The receiver of a Logon then has this long to answer it.
    """

    probe_after_s: int = 5
    """Idle time after which a connection may be probed, to find out whether it is dead.

    A probe is a TestRequest. It is sent when a second connection tries to log on to the same session. If the idle
    connection does not answer, it is closed.
    """

    ack_delay_ms: int = 1_000
    """Time from a report to the TestRequest that asks the peer to acknowledge it.

    This applies only with `SessionSettings.repeats_unacked`. The wait can be longer, for example after a recent
    TestRequest or with a long HeartBtInt(108). See AckTracker.

    With 0, the peer is asked only after the wait that `SessionSettings.ack_interval_s` describes.
    """

    sending_time_skew_s: int = 120
    """Maximum offset of SendingTime(52) from the local clock. More causes Reject 373=10 and a Logout.

    An older SendingTime is accepted if the message was only delayed, and the peer's clock is within this limit.
    """

    heart_bt_int_max_s: int = 300
    """Maximum HeartBtInt(108). A Logon with a higher value is rejected with a Logout."""


DEFAULT_LIMITS = Limits()


class SessionPolicy(Protocol):
    """An application's rules for inbound messages, where a data dictionary cannot express them."""

    value_dependent_tags: frozenset[bytes]
    """The tags whose values can change the result of `create_message`.

    For any other tag, the result may depend on whether the tag is present, but not on its value.
    """

    def validate_logon(self, fields: Fields, first: Fields | None) -> Reason | None:
        """Return the reason to reject a Logon. For a mid-session Logon, `first` is the connection's first Logon."""

    def validate_undefined_tag(
        self, dictionary: DataDictionary, msg_type: bytes, tag: bytes
    ) -> SessionRejectReason | None:
        """Return the reason to reject a tag that is not defined for this message type; None to accept the tag."""

    def create_message(
        self, msg_seq_num: int, msg_type: bytes, fields: Fields, sequence_index: int, ignored: frozenset[bytes]
    ) -> ApplicationMessage:
        """Return the event for a valid application message. `ignored` is the session's `ignored_tags`.

        Later messages with the same layout may take the fast path, which does not call this method. To prevent that,
        return a SlowPathRequest.
        """


class _StandardPolicy:
    """Adds no rules to the dictionary."""

    value_dependent_tags: frozenset[bytes] = frozenset()

    def validate_logon(self, fields: Fields, first: Fields | None) -> Reason | None:
        """Accept every Logon."""
        return None

    def validate_undefined_tag(
        self, dictionary: DataDictionary, msg_type: bytes, tag: bytes
    ) -> SessionRejectReason | None:
        """Reject every undefined tag."""
        if tag in dictionary.fields:
            return SessionRejectReason.TAG_NOT_DEFINED
        return SessionRejectReason.INVALID_TAG_NUMBER

    def create_message(
        self, msg_seq_num: int, msg_type: bytes, fields: Fields, sequence_index: int, ignored: frozenset[bytes]
    ) -> ApplicationMessage:
        """Return an ordinary or a routed message, and never a SlowPathRequest."""
        event = ApplicationMessage if ROUTING_TAGS.isdisjoint(fields) else RoutedMessage
        return event(msg_seq_num, msg_type, fields, sequence_index)


@dataclass(frozen=True, slots=True)
class SessionSettings:
    """The settings of one session. The CompIDs are those of outbound messages."""

    sender_comp_id: bytes
    target_comp_id: bytes
    dictionary: DataDictionary
    """The dictionary that sets the FIX version and validates inbound messages."""
    application_types: frozenset[bytes] | None = None
    """The application MsgTypes to accept; None for all. Others get a BusinessMessageReject(j)."""
    limits: Limits = DEFAULT_LIMITS
    time_decimals: int = MILLISECOND_DECIMALS
    """Decimals of a second in SendingTime(52) and OrigSendingTime(122), from 0 to 6."""
    ignored_tags: frozenset[bytes] = frozenset()
    """Tags that are accepted in any message, with any value."""
    allow_sequence_reset: bool = True
    """Whether the peer may send a SequenceReset in reset mode."""
    allow_late_messages: bool = False
    """Whether to accept a SendingTime(52) older than `sending_time_skew_s`, except in a Logon.

    Messages can be that old if they have waited in a backlog.
    """
    repeats_unacked: bool = False
    """Whether the driver sends unacknowledged reports again after a sequence reset.

    If True, the session asks the peer for an acknowledgement `ack_delay_ms` after a report. It also asks before an
    orderly Logout.
    """
    ack_interval_s: int = 0
    """The maximum seconds from an application message to the TestRequest that asks the peer to acknowledge it.

    The wait is this value or HeartBtInt(108), whichever is shorter. The TestRequest is repeated after the same wait
    until it is answered. With 0, the wait is HeartBtInt, and the TestRequest is not repeated.
    """
    send_last_processed: bool = False
    """Whether Heartbeats, TestRequests, ResendRequests and Logouts carry LastMsgSeqNumProcessed(369)."""
    report_messages: bool = False
    """Whether every inbound message yields a MessageReceived event with its raw frame. Disables the fast path."""
    report_gaps: bool = False
    """Whether to emit the events about gaps: MessageQueued, SeqNumsSkipped, SeqNumTooLow and GarbledResend.

    This also changes what happens when the peer resends the expected message, but it arrives garbled. If True, the
    session advances past that MsgSeqNum. If False, the gap stays open.
    """
    header_fields: Fields = field(default_factory=dict)
    """Extra header fields for every outbound message, such as SenderSubID(50).

    If any are set, a reject does not mirror the routing fields of the rejected message, because a tag could then appear
    twice.
    """
    resend_request_messages: int = 0
    """The maximum number of messages that one of our ResendRequests asks for. With 0, requests have EndSeqNo(16)=0."""
    complete_logon: Callable[[Fields], bytes] | None = None
    """An optional hook that adds fields to each outbound Logon, such as a signature.

    The hook receives the Logon's header and its session options, such as HeartBtInt(108), exactly as they will be sent.
    It returns encoded fields. The result is inserted between the header and the body, so it may begin with header
    fields. An exception from the hook propagates to the driver.
    """
    translate: Callable[[bytes, bytes], Message] | None = None
    """An optional hook that rewrites each outbound (MsgType, body). `drain_sent` still returns the original."""
    policy: SessionPolicy = field(default_factory=_StandardPolicy)
