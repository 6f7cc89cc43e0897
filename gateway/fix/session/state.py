"""The state that the parts of a session share: its state machine, as a table, and its sequence numbers.

All transitions are defined here. Sending and receiving a Logon or Logout are separate triggers, so the same table
serves the acceptor and the initiator.

A connection opens, both sides send Logon in either order, and the session is established. Both sides then send Logout
in either order, and the connection closes. A Logon on an established session resets the sequence numbers (FIX 4.4 vol.
2, ResetSeqNumFlag) and is answered like the first. The session can fail or lose its connection at any point.
"""

from collections import Counter
from collections.abc import Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, DeadlineNs, Instant, MonotonicNs
from gateway.fix.codec.fields import parse_seq_num
from gateway.fix.dictionary.tags import Tag
from gateway.fix.reject_reasons import Reason
from gateway.fix.session.acknowledgements import AckTracker
from gateway.fix.session.events import Event, MessageQueued, MessageReceived, ResendRequested
from gateway.fix.session.inbound_gap import InboundGap, InboundMessage
from gateway.fix.session.outbound_gap import OutboundGap, PeerPosition
from gateway.fix.session.sent_messages import Resends, SentEntry, SeqNumsReset
from gateway.fix.session.settings import SessionSettings


class SessionPhase(Enum):
    """The protocol state of a session."""

    DISCONNECTED = auto()
    CONNECTED = auto()
    LOGON_SENT = auto()
    LOGON_RECEIVED = auto()
    ESTABLISHED = auto()
    LOGOUT_SENT = auto()
    LOGOUT_EXCHANGED = auto()
    CLOSING = auto()


class SessionTrigger(Enum):
    """An input to the state machine."""

    CONNECTION_MADE = auto()
    LOGON_SENT = auto()
    LOGON_RECEIVED = auto()
    LOGOUT_SENT = auto()
    LOGOUT_RECEIVED = auto()
    LOGOUT_ANSWERED = auto()
    FAILED = auto()
    CONNECTION_LOST = auto()


class IllegalTriggerError(Exception):
    """The trigger is not valid in the current state. This is a bug in the driver; the peer cannot cause it."""


TRANSITIONS: dict[SessionPhase, dict[SessionTrigger, SessionPhase]] = {
    SessionPhase.DISCONNECTED: {
        SessionTrigger.CONNECTION_MADE: SessionPhase.CONNECTED,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.CONNECTED: {
        SessionTrigger.LOGON_SENT: SessionPhase.LOGON_SENT,
        SessionTrigger.LOGON_RECEIVED: SessionPhase.LOGON_RECEIVED,
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.LOGON_SENT: {
        SessionTrigger.LOGON_RECEIVED: SessionPhase.ESTABLISHED,
        # This Logout rejects our Logon. No session was established, so the Logout needs no reply.
        SessionTrigger.LOGOUT_RECEIVED: SessionPhase.CLOSING,
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.LOGON_RECEIVED: {
        SessionTrigger.LOGON_SENT: SessionPhase.ESTABLISHED,
        SessionTrigger.LOGOUT_SENT: SessionPhase.CLOSING,
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.ESTABLISHED: {
        SessionTrigger.LOGON_RECEIVED: SessionPhase.LOGON_RECEIVED,
        SessionTrigger.LOGOUT_SENT: SessionPhase.LOGOUT_SENT,
        SessionTrigger.LOGOUT_ANSWERED: SessionPhase.LOGOUT_EXCHANGED,
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.LOGOUT_SENT: {
        # The side that initiated the Logout closes the connection (FIX 4.4 vol. 2, Logout).
        SessionTrigger.LOGOUT_RECEIVED: SessionPhase.CLOSING,
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.LOGOUT_EXCHANGED: {
        SessionTrigger.FAILED: SessionPhase.CLOSING,
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
    SessionPhase.CLOSING: {
        SessionTrigger.CONNECTION_LOST: SessionPhase.DISCONNECTED,
    },
}


def next_state(state: SessionPhase, trigger: SessionTrigger) -> SessionPhase:
    """Return the next state. Raises IllegalTriggerError if the table has no such transition."""
    following = TRANSITIONS[state].get(trigger)
    if following is None:
        raise IllegalTriggerError(f"{trigger.name} in {state.name}")
    return following


RECEIVING_STATES = frozenset({SessionPhase.ESTABLISHED, SessionPhase.LOGOUT_SENT})
"""States in which inbound messages are processed. The peer may still request resends after our Logout."""


FIRST_OLD_LOGON: Final = 2
"""The lowest MsgSeqNum with which a Logon shows that the peer has missed our sequence reset.

A peer that has applied the reset logs on with MsgSeqNum 1.
"""


class SequenceState(NamedTuple):
    """The sequence numbers that a driver stores to resume a session.

    - `sequence_index` increases by one with each reset.
    - `next_in` and `next_out` are the next inbound and outbound MsgSeqNum.
    - `acked_seq_num` is the last MsgSeqNum that the peer acknowledged.
    - `last_application` is the MsgSeqNum of the last application message sent.
    - `old_logons_from` is a threshold that applies after a driver has reset the sequence numbers. A Logon with at least
      this MsgSeqNum is taken to use the old numbers, and is answered with ResetSeqNumFlag(141)=Y. The threshold starts
      at FIRST_OLD_LOGON, and each such Logon raises it to its own MsgSeqNum. It is 0 if there has been no reset. It
      returns to 0 once the peer uses the new numbers.
    """

    sequence_index: int = 0
    next_in: int = 1
    next_out: int = 1
    acked_seq_num: int = 0
    last_application: int = 0
    old_logons_from: int = 0


class SessionProgress(Protocol):
    """A read-only view of ProtocolState."""

    @property
    def next_in(self) -> int:
        """The next MsgSeqNum expected from the peer."""

    @property
    def next_out(self) -> int:
        """The MsgSeqNum of the next outbound message."""

    @property
    def is_closing(self) -> bool:
        """Whether the driver must close the connection."""

    @property
    def sent(self) -> Sequence[SentEntry]:
        """The entries that `Session.drain_sent` has yet to return."""

    @property
    def acks(self) -> AckTracker:
        """What the peer has acknowledged, and when it is asked next."""

    @property
    def gap(self) -> InboundGap:
        """The messages from the peer that wait for a sequence gap to be filled."""

    @property
    def outbound_gap(self) -> OutboundGap:
        """The messages that the peer may lack."""


class ProtocolState:
    """A session's sequence numbers and its phase in the state machine."""

    def __init__(self, settings: SessionSettings, numbers: SequenceState) -> None:
        self._settings = settings
        self.sequence_index, self.next_in, self.next_out = numbers.sequence_index, numbers.next_in, numbers.next_out
        self.last_application = numbers.last_application
        self.last_report = numbers.last_application
        """The MsgSeqNum of the last application message that can be resent. Transient messages do not count."""
        self.old_logons_from = numbers.old_logons_from
        """The lowest MsgSeqNum at which a Logon is taken to use the numbers from before our sequence reset.

        The value 0 means that no reset awaits the peer's confirmation. See SequenceState.
        """
        early_delay_ms = settings.limits.ack_delay_ms if settings.repeats_unacked else 0
        self.acks = AckTracker(numbers.acked_seq_num, early_delay_ms * MILLISECOND_NS)
        self.resends = Resends()
        self.gap = self._create_gap()
        self.outbound_gap = self._create_outbound_gap()
        self.generation = 0
        """A counter that increases whenever the resends in progress are abandoned. See ResendRange."""
        self.phase = SessionPhase.DISCONNECTED
        # These three flags follow from `phase`. They are stored for speed, because every read and write tests them.
        self.is_established = self.is_receiving = self.is_closing = False
        self.close_reason = ""
        self.has_peer_left_in_order = False
        self.handshake_deadline: DeadlineNs = 0
        """When the Logon or Logout exchange times out."""
        self.heart_bt_int = 0
        self.last_sent = self.last_received = MonotonicNs(0)
        self.events: list[Event] = []
        self.sent: list[SentEntry] = []
        self.rejections: Counter[str] = Counter()

    @property
    def has_unacked_messages(self) -> bool:
        """Whether any application message sent since the last reset is unacknowledged."""
        return self.last_application > self.acks.acked_seq_num

    @property
    def has_unacked_reports(self) -> bool:
        """Whether a sequence reset would cause any report to be sent again.

        That is so if `repeats_unacked` is set and a report is unacknowledged.
        """
        return self._settings.repeats_unacked and self.last_report > self.acks.acked_seq_num

    @property
    def is_reset_unconfirmed(self) -> bool:
        """Whether we reset the sequence numbers and the peer has not yet used the new ones."""
        return self.old_logons_from > 0 and self.next_in == 1

    def transition(self, trigger: SessionTrigger) -> None:
        """Advance the state machine. Raises IllegalTriggerError."""
        self.phase = next_state(self.phase, trigger)
        self.is_established = self.phase is SessionPhase.ESTABLISHED
        self.is_receiving = self.phase in RECEIVING_STATES
        self.is_closing = self.phase is SessionPhase.CLOSING

    def close(self, text: str, trigger: SessionTrigger = SessionTrigger.FAILED) -> None:
        """Ask the driver to close the connection."""
        self.transition(trigger)
        self.resends.clear()
        self.close_reason = text

    def close_silently(self, reason: Reason) -> None:
        """Close without a Logout, and count the reason."""
        self.rejections[reason.code.name] += 1
        self.close(reason.text)

    def on_connected(self) -> None:
        """Initialize the state for a new connection."""
        self.transition(SessionTrigger.CONNECTION_MADE)
        self.acks.on_connected()
        self.outbound_gap = self._create_outbound_gap()
        self.has_peer_left_in_order = False

    def on_disconnected(self) -> None:
        """Clear the state of the connection."""
        self.transition(SessionTrigger.CONNECTION_LOST)
        self.abandon_resends()
        self.gap = self._create_gap()
        self.events = []
        self.close_reason = ""
        self.heart_bt_int = 0

    def abandon_resends(self) -> None:
        """Drop the peer's ResendRequests, including the one that the driver is serving."""
        self.generation += 1
        self.resends.clear()

    def reset_seq_nums(self) -> int:
        """Reset both sequence numbers to 1. Return the last MsgSeqNum that the peer acknowledged."""
        acked_seq_num = self.acks.acked_seq_num
        self.next_in = self.next_out = 1
        self.last_application = self.last_report = self.old_logons_from = 0
        self.sequence_index += 1
        self.acks.clear()
        self.abandon_resends()
        self.gap = self._create_gap()
        self.outbound_gap = self._create_outbound_gap()
        self.sent.append(SeqNumsReset(self.sequence_index, acked_seq_num))
        return acked_seq_num

    def renumber(self, next_in: int, next_out: int, starts_sequence: bool) -> None:
        """Change the sequence numbers without telling the peer. See `Session.renumber`."""
        if next_in != self.next_in:
            self.gap = self._create_gap()
        self.next_in, self.next_out = next_in, next_out
        if starts_sequence:
            self.sequence_index += 1
            self.last_application = self.last_report = 0
            self.acks.clear()
            self.acks.acknowledge(next_out - 1)
            self.abandon_resends()
            self.outbound_gap = self._create_outbound_gap()

    def consume(self, message: InboundMessage) -> None:
        """Advance past the message that has the expected MsgSeqNum."""
        self.next_in += 1
        self.report(message, in_sequence=True)

    def report(self, message: InboundMessage, in_sequence: bool = False) -> None:
        """Emit MessageReceived, if the settings ask for it."""
        if self._settings.report_messages:
            number = parse_seq_num(message.fields, Tag.MSG_SEQ_NUM)
            self.events.append(MessageReceived(self.sequence_index, number, in_sequence, message.frame, message.fields))

    def report_gap(self, event: Event) -> None:
        """Emit an event about irregular sequence numbers, if the settings ask for it."""
        if self._settings.report_gaps:
            self.events.append(event)

    def enqueue(self, msg_seq_num: int, message: InboundMessage) -> None:
        """Hold a message until the gap before it closes."""
        self.gap.enqueue(msg_seq_num, message)
        msg_type, text = message.fields.get(Tag.MSG_TYPE, b""), message.fields.get(Tag.TEXT, b"")
        self.report_gap(MessageQueued(self.sequence_index, msg_seq_num, msg_type, text))

    def queue_resend(self, begin: int, end: int, open_ended: bool = False) -> None:
        """Ask the driver to resend an inclusive range."""
        has_crossed_reject = self.outbound_gap.has_crossed_reject(begin)
        self.acks.on_resend_request(begin)
        self.resends.add(begin, end, open_ended)
        self.outbound_gap.on_resend_request(end, self.last_application)
        self.events.append(ResendRequested(begin, end, has_crossed_reject))

    def acknowledge(self, processed: int) -> None:
        """Record an acknowledgement up to `processed`. Values below 1 or above the last MsgSeqNum sent are ignored."""
        if processed < self.next_out:
            self.acks.acknowledge(processed)

    def schedule_ack_request(self, now: Instant) -> None:
        """Schedule a TestRequest at most one heartbeat interval from now, to obtain an acknowledgement."""
        wait_s = min(self.heart_bt_int, self._settings.ack_interval_s or self.heart_bt_int)
        self.acks.request_at = now.monotonic + wait_s * SECOND_NS

    def schedule_early_request(self, now: Instant) -> None:
        """Schedule an early TestRequest (see AckTracker) for unacknowledged reports, unless the peer has a gap."""
        if self.has_unacked_reports and self.outbound_gap.position is not PeerPosition.BEHIND:
            self.acks.schedule_early_request(self.heart_bt_int, now.monotonic)

    def repeat_ack_request(self, now: Instant) -> None:
        """Schedule a repeat of the TestRequest just sent, if `ack_interval_s` is set and a message is unacknowledged.

        The answer to the first TestRequest may be lost for good. It is a Heartbeat, so if we miss it, the peer
        gap-fills it instead of resending it.
        """
        if self._settings.ack_interval_s and self.has_unacked_messages:
            self.schedule_ack_request(now)

    def _create_outbound_gap(self) -> OutboundGap:
        return OutboundGap(self.acks, self.resends, self.next_out, self.last_application)

    def _create_gap(self) -> InboundGap:
        limits = self._settings.limits
        return InboundGap(limits.gap_queue_messages, limits.gap_queue_bytes, self._settings.resend_request_messages)
