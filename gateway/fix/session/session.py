"""A sans-I/O FIX session, for both an acceptor and an initiator.

The *driver* is the code that owns the socket and the clock. For each read, it calls `receive`, writes `data_to_send()`,
handles the events and closes the socket if `close_expected`, in that order. It calls `on_time` when `next_deadline` has
passed.

Acceptor, per connection:
    connection = UnidentifiedConnection(dictionaries, limits, now)
    logon = connection.receive(data, now)              # None: more bytes are needed, or close_reason is set
    session = sessions.get(logon.sender_comp_id)
    ... close silently if the session is unknown or already connected, or if the TargetCompID or the port is wrong ...
    session.connect(connection, logon, now)            # stop reading the socket
    ... check logon.username and logon.password in a thread ...
    events = session.accept_logon(now)                 # or session.reject_logon(reason, now)
    events += session.receive(b"", now)                # process buffered input, then resume reading
Initiator, per connection:
    session.start(now, heart_bt_int=30, username=..., password=..., reset=True)

Both call `disconnected()` when either side closes the socket.
A rejected Logon changes only the next outbound sequence number, because the Logout that rejects it consumes a number.
The driver stores the entries from `drain_sent` and uses them to serve the peer's ResendRequests.
"""

from collections.abc import Sequence

from exchange.runtime.times import SECOND_NS, DeadlineNs, Instant, MonotonicNs, UtcNs
from gateway.fix.codec.fields import Fields, FieldViolation, encode_fields, parse_timestamp
from gateway.fix.codec.framing import Framing
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import HEARTBEAT, TEST_REQUEST, Tag
from gateway.fix.reject_reasons import Reason, SessionRejectReason
from gateway.fix.session.events import Event, LogonReceived, MessageRejected, ResendRange
from gateway.fix.session.handshake import LOGOUT_TIMEOUT_S, Handshake, UnidentifiedConnection
from gateway.fix.session.inbound_gap import InboundMessage
from gateway.fix.session.peer_clock import PeerClock
from gateway.fix.session.receiver import MessageReceiver
from gateway.fix.session.sent_messages import AdministrativeSent, ReportsSent, SentEntry, StoredMessageSent
from gateway.fix.session.settings import Limits, SessionSettings
from gateway.fix.session.state import ProtocolState, SequenceState, SessionPhase, SessionProgress
from gateway.fix.session.validator import MessageValidator
from gateway.fix.session.writer import MessageWriter

_GRACE_NS = SECOND_NS * 6 // 5
"""How long a peer may be silent for each second of HeartBtInt(108): 1.2 s, which allows 20% for transmission.

With a HeartBtInt of 30, a silent peer gets a TestRequest after 36 s, and is disconnected after another 36 s.
"""
PROBE_TIMEOUT_S = 2
"""The seconds in which an idle peer must answer a probe.

A probe is a TestRequest that is sent because another connection tries to log on to the session. Without an answer, the
idle connection is closed, so that the next Logon succeeds.
"""


class HeartbeatTimer:
    """The liveness timers of an established session."""

    def __init__(self, limits: Limits, state: ProtocolState, writer: MessageWriter) -> None:
        self._limits = limits
        self._state = state
        self._writer = writer
        self._test_request_at = MonotonicNs(-1)
        """When we sent the first TestRequest to a silent peer. If `last_received` is later, the peer has responded."""
        self._probe_deadline: DeadlineNs = 0
        """The deadline for the reply to a probe; 0 if no probe is outstanding."""

    def on_connected(self, now: Instant) -> None:
        """Start the timers of a new connection."""
        self._state.last_received = now.monotonic
        self._probe_deadline = 0

    def next_deadline(self) -> DeadlineNs:
        """Return the next deadline at which `check_peer` or `send_due` must be called."""
        state = self._state
        # This runs after every read and write, so it uses comparisons, which are much faster than min().
        if self._test_request_at > state.last_received:
            deadline = self._find_reply_deadline()
        else:
            silent_at = state.last_received + state.heart_bt_int * _GRACE_NS
            heartbeat_at = state.last_sent + state.heart_bt_int * SECOND_NS
            deadline = silent_at if silent_at < heartbeat_at else heartbeat_at
        if 0 < state.acks.request_at < deadline:
            deadline = state.acks.request_at
        if 0 < state.acks.early_request_at < deadline:
            deadline = state.acks.early_request_at
        return self._probe_deadline if 0 < self._probe_deadline < deadline else deadline

    def _find_reply_deadline(self) -> DeadlineNs:
        """Return the deadline at which a silent peer is disconnected.

        The peer gets the full time to answer, even if our TestRequest was sent late.
        """
        grace_ns = self._state.heart_bt_int * _GRACE_NS
        return max(self._state.last_received + grace_ns, self._test_request_at) + grace_ns

    def check_peer(self, now: Instant) -> Reason | None:
        """Return the reason to disconnect if the peer has been silent for too long."""
        state = self._state
        if state.last_received > self._probe_deadline - PROBE_TIMEOUT_S * SECOND_NS:
            self._probe_deadline = 0
        if state.resends.active and state.acks.request_at:
            # Postpone the request for an acknowledgement. The peer cannot give one until our resend is complete.
            state.schedule_ack_request(now)
        if self._test_request_at > state.last_received and now.monotonic >= self._find_reply_deadline():
            return SessionRejectReason.PEER_SILENT.format(state.heart_bt_int)
        if 0 < self._probe_deadline <= now.monotonic:
            return SessionRejectReason.PROBE_UNANSWERED.format(PROBE_TIMEOUT_S)
        return None

    def send_due(self, now: Instant) -> None:
        """Send a TestRequest or a Heartbeat if one is due."""
        state = self._state
        if not state.has_unacked_messages:
            state.acks.request_at = 0
        awaits_reply = self._test_request_at > state.last_received
        is_silent = now.monotonic - state.last_received >= state.heart_bt_int * _GRACE_NS
        if (is_silent and not awaits_reply) or 0 < state.acks.request_at <= now.monotonic:
            self._send_test_request(now)
        elif 0 < state.acks.early_request_at <= now.monotonic:
            # An early request only asks for an acknowledgement. The peer is not disconnected for ignoring it.
            state.acks.reset_early_request()
            if state.has_unacked_reports:
                self._writer.request_ack(now)
        elif now.monotonic - state.last_sent >= state.heart_bt_int * SECOND_NS and not awaits_reply:
            self._writer.send(HEARTBEAT, b"", now)

    def probe(self, now: Instant) -> None:
        """Send a TestRequest with a short timeout if the peer is idle."""
        is_idle = now.monotonic - self._state.last_received >= self._limits.probe_after_s * SECOND_NS
        if self._state.is_established and is_idle and not self._probe_deadline:
            self._probe_deadline = now.monotonic + PROBE_TIMEOUT_S * SECOND_NS
            self._send_test_request(now)

    def _send_test_request(self, now: Instant) -> None:
        """Send a TestRequest. Except during a resend, the reply also acknowledges any unacknowledged messages."""
        if self._test_request_at <= self._state.last_received:
            self._test_request_at = now.monotonic
        if self._state.has_unacked_messages and not self._state.resends.active:
            self._writer.request_ack(now)
        else:
            self._writer.send(TEST_REQUEST, encode_fields((Tag.TEST_REQ_ID, b"TEST")), now)


class Session:
    """The driver's interface to one FIX session, which has at most one connection at a time.

    It routes each call to the part responsible: MessageReceiver, MessageWriter, Handshake or HeartbeatTimer. Sequence
    numbers survive a reconnect. To keep them across a restart, the driver must store `numbers`.
    """

    def __init__(self, settings: SessionSettings, numbers: SequenceState = SequenceState()) -> None:  # noqa: B008
        self.settings = settings
        # None of these objects refers back to the session. With no reference cycle, the session is freed without the
        # garbage collector.
        self._state = state = ProtocolState(settings, numbers)
        self.progress: SessionProgress = state
        """Direct access to the state that a driver reads for every message. It is faster than the properties below."""
        self._writer = writer = MessageWriter(settings, state)
        self._clock = PeerClock(writer)
        if not settings.allow_late_messages:
            self.check_clock_above(settings.limits.sending_time_skew_s * SECOND_NS // 2)
        self._validator = validator = MessageValidator(settings, self._clock)
        self._heartbeats = HeartbeatTimer(settings.limits, state, writer)
        self._handshake = Handshake(settings, state, writer, validator)
        self._receiver = MessageReceiver(settings, state, writer, validator, self._handshake, self._clock)
        self.measure_delay = self._receiver.measure_delay
        """Return a message's delay in nanoseconds. It is the receiver's own method, which saves a call per order."""
        self.rejections = state.rejections
        """The number of rejects and disconnects, by code. Rejected Logons are not included: the driver counts those."""

    # State queries.

    @property
    def numbers(self) -> SequenceState:
        """The sequence numbers from which another Session can resume."""
        state = self._state
        return SequenceState(
            state.sequence_index,
            state.next_in,
            state.next_out,
            state.acks.acked_seq_num,
            state.last_application,
            state.old_logons_from if state.is_reset_unconfirmed else 0,
        )

    @property
    def sequence_index(self) -> int:
        """A number that increases by one with each sequence reset."""
        return self._state.sequence_index

    @property
    def next_in(self) -> int:
        """The next MsgSeqNum expected from the peer."""
        return self._state.next_in

    @property
    def next_out(self) -> int:
        """The MsgSeqNum of the next outbound message."""
        return self._state.next_out

    @property
    def acked_seq_num(self) -> int:
        """The last MsgSeqNum that the peer acknowledged; 0 if there is none."""
        return self._state.acks.acked_seq_num

    @property
    def trusted_seq_num(self) -> int:
        """The last MsgSeqNum that the peer is assumed to have processed, because both sides have sent a Logout.

        It is 0 if the peer may still lack a message. Without a call of `trust_logout`, it is always 0.
        """
        return self._state.outbound_gap.trusted_seq_num

    @property
    def has_unacked_messages(self) -> bool:
        """Whether any application message sent since the last reset is unacknowledged."""
        return self._state.has_unacked_messages

    @property
    def connected(self) -> bool:
        """Whether a connection is attached, whatever its state."""
        return self._state.phase is not SessionPhase.DISCONNECTED

    @property
    def established(self) -> bool:
        """Whether the session is logged on: Logons have been exchanged, and neither side has sent a Logout."""
        return self._state.is_established

    @property
    def close_expected(self) -> bool:
        """Whether the driver must close the connection, after writing `data_to_send()`."""
        return self._state.is_closing

    @property
    def close_reason(self) -> str:
        """Why `close_expected` is set, for the log."""
        return self._state.close_reason

    @property
    def has_peer_left_in_order(self) -> bool:
        """Whether the peer initiated a Logout on the latest connection, and did not complain about a MsgSeqNum."""
        return self._state.has_peer_left_in_order

    @property
    def is_delivery_in_doubt(self) -> bool:
        """Whether the peer may lose a message by counting our Logout or Reject in its place. See OutboundGap.

        If this is true when the connection ends, the driver must send the unacknowledged messages again, with
        PossResend(97)=Y.
        """
        return self._state.outbound_gap.is_delivery_in_doubt

    @property
    def has_inbound_gap(self) -> bool:
        """Whether messages from the peer are waiting for a sequence gap to be filled."""
        return self._state.gap.highest > 0

    @property
    def requested_until(self) -> int:
        """The last missing MsgSeqNum that our latest ResendRequest asked for. It is kept across reconnects."""
        return self._receiver.requested_until

    @property
    def resending(self) -> bool:
        """Whether a resend is in progress. The driver holds back live application messages until it completes."""
        return self._state.resends.active

    @property
    def heart_bt_int(self) -> int:
        """HeartBtInt(108) of the connection, in seconds; 0 before a logon."""
        return self._state.heart_bt_int

    # Connection lifecycle.

    def connect(self, connection: UnidentifiedConnection, logon: LogonReceived, now: Instant) -> None:
        """Attach an accepted connection whose Logon names this session, without validating or answering the Logon.

        Raises IllegalTriggerError if the session is already connected.
        """
        self._attach(connection.framing, now)
        self._clock.measure_delay(parse_timestamp(logon.fields[Tag.SENDING_TIME]), connection.received_at)
        frame = connection.framing.last_frame if self.settings.report_messages else b""
        self._handshake.on_first_logon(InboundMessage(logon.fields, frame=frame), connection.next_deadline)

    def confirm_reset(self) -> None:
        """Note that the peer has applied our sequence reset, so that its next Logon is not answered with 141=Y.

        The driver calls this if it finds a stored message from the peer that has the new sequence numbers.
        """
        self._state.old_logons_from = 0

    def renumber(self, next_in: int, next_out: int, starts_sequence: bool) -> None:
        """Change the sequence numbers without telling the peer. Only a sandbox does this.

        With `starts_sequence`, a new sequence index begins, and all earlier messages count as acknowledged.
        """
        self._state.renumber(next_in, next_out, starts_sequence)

    def validate_logon(self, logon: LogonReceived, now: Instant) -> Reason | None:
        """Return the reason for which `accept_logon` would reject a Logon, if any."""
        return self._handshake.validate(logon.fields, now)

    def accept_logon(self, now: Instant) -> list[Event]:
        """Validate and answer an authenticated Logon. Call `receive` afterwards to process buffered input.

        Return no events if the Logon is rejected or the connection has closed.
        """
        if self._handshake.accept(now):
            self._receiver.process_gap(now)
        events, self._state.events = self._state.events, []
        return events

    def reject_logon(self, reason: Reason, now: Instant, has_backlog: bool = False) -> None:
        """Reject the Logon, normally with a Logout, which consumes an outbound MsgSeqNum. See Handshake.reject."""
        self._handshake.reject(reason, now, has_backlog)

    def start(
        self,
        now: Instant,
        heart_bt_int: int,
        username: bytes | None = None,
        password: bytes | None = None,
        reset: bool = False,
        extra_fields: bytes = b"",
    ) -> None:
        """Send the initiator's Logon on a new connection, with the encoded `extra_fields` in its body.

        `heart_bt_int` is in seconds. `reset` restarts both sequence numbers at 1.
        """
        limits = self.settings.limits
        self._attach(Framing(self.settings.dictionary.begin_string, limits.message_bytes, limits.garbled_messages), now)
        credentials = encode_fields((Tag.USERNAME, username), (Tag.PASSWORD, password))
        self._handshake.start(heart_bt_int, reset, credentials + extra_fields, now)

    def _attach(self, framing: Framing, now: Instant) -> None:
        self._state.on_connected()
        self._receiver.on_connected(framing)
        self._heartbeats.on_connected(now)
        self._clock.on_connected(now)

    def logout(
        self, reason: Reason | None, now: Instant, acknowledge: bool = False, timeout_s: int = LOGOUT_TIMEOUT_S
    ) -> None:
        """Send a Logout. `close_expected` is set when the reply arrives, or after `timeout_s`.

        With `acknowledge`, the Logout carries LastMsgSeqNumProcessed(369).

        In two cases, the connection closes at once without a Logout: before the session is established, and while the
        peer is recovering a gap, such as during a resend.
        """
        self._handshake.logout(reason, acknowledge, timeout_s, now)

    def extend_logout(self, now: Instant) -> None:
        """Extend the Logout timeout. Call this while the peer is still reading the output that preceded our Logout."""
        self._handshake.extend_logout(now)

    def close(self, reason: Reason) -> None:
        """Have the driver close the connection without a Logout."""
        self._state.close_silently(reason)

    def trust_logout(self) -> None:
        """Treat an orderly exchange of Logouts as an acknowledgement of all reports.

        The session then sends no TestRequest soon after a report or before a Logout. This can lose a report, so it is
        only for demos and sandboxes (decision 261). The driver must read `trusted_seq_num` before it calls
        `disconnected`.
        """
        self._state.acks.trust_logout()

    def disconnected(self) -> None:
        """Clear the connection state after either side has closed the socket. Sequence numbers are kept."""
        self._state.on_disconnected()
        self._handshake.on_disconnected()
        self._receiver.framing = None
        self._writer.chunks.clear()

    # Messages.

    def receive(self, data: bytes, now: Instant) -> list[Event]:
        """Process received bytes. While a Logon awaits `accept_logon`, only buffer them, up to `logon_buffer_bytes`."""
        self._receiver.receive(data, now)
        events, self._state.events = self._state.events, []
        return events

    def data_to_send(self) -> bytes:
        """Return and clear the output buffer. A disconnect discards the buffer."""
        chunks = self._writer.chunks
        if not chunks:
            return b""
        data = b"".join(chunks)
        chunks.clear()
        return data

    def drain_sent(self) -> list[SentEntry]:
        """Return entries for all messages sent and all sequence resets since the last call, in order.

        One ReportsSent entry can cover several messages.
        """
        entries, self._state.sent = self._state.sent, []
        return entries

    def send_applications(
        self,
        stream: int,
        positions: Sequence[int],
        messages: Sequence[Message],
        now: Instant,
        poss_resend: bool = False,
        replayed: bool = False,
    ) -> None:
        """Send application messages, given as (MsgType, body) pairs. A body is everything after the header.

        `stream` and `positions` locate the source records for a resend. `poss_resend` means that the bodies carry
        PossResend(97)=Y. `replayed` means that the peer has asked for a replay of these records.

        Sequence numbers are consumed even while the peer is disconnected. The peer detects the gap at its next Logon,
        and requests a resend.
        """
        if messages:
            entry = ReportsSent(self._state.next_out, now.wall, stream, positions, poss_resend, replayed)
            self._writer.send_applications(entry, messages, now)

    def send_stored(self, msg_type: bytes, body: bytes, now: Instant) -> int:
        """Send an application message whose bytes the driver stores for a resend. Return its MsgSeqNum."""
        entry = StoredMessageSent(self._state.next_out, now.wall, msg_type, body)
        self._writer.send_applications(entry, ((msg_type, body),), now)
        return entry.msg_seq_num

    def send_transient(self, msg_type: bytes, body: bytes, now: Instant) -> None:
        """Send an application message that is never resent, because the next one supersedes it."""
        self._writer.send_applications(AdministrativeSent(self._state.next_out, now.wall), ((msg_type, body),), now)

    def reject(
        self,
        msg_seq_num: int,
        fields: Fields,
        reject_reason: SessionRejectReason,
        tag: bytes,
        detail: str,
        now: Instant,
    ) -> MessageRejected:
        """Send a Reject(3) for an inbound message. `tag` is RefTagID(371). `tag` and `detail` may be empty."""
        return self._writer.send_reject(msg_seq_num, FieldViolation(reject_reason, tag, detail, fields), now)

    def next_resend(self) -> ResendRange | None:
        """Return the remainder of the range being resent; None if no resend is in progress."""
        requested = self._state.resends.current
        return None if requested is None else ResendRange(self._state.generation, *requested)

    def resend(
        self, generation: int, msg_seq_num: int, sending_time: UtcNs, msg_type: bytes, body: bytes, now: Instant
    ) -> bool:
        """Resend one message of the range from `next_resend`, preceded by a gap fill if needed.

        Pass the range's `generation`. Pass the message as it was first transmitted: `translate` is not applied.

        Return False if no resend is in progress, or if a disconnect or a sequence reset has abandoned the range. Raises
        ValueError if the message is out of order.
        """
        if generation != self._state.generation or not self._state.resends.active:
            return False
        self._writer.resend(msg_seq_num, sending_time, msg_type, body, now)
        return True

    def end_resend(self, generation: int, now: Instant) -> None:
        """Complete the range from `next_resend` by gap-filling its remainder."""
        if generation == self._state.generation and self._state.resends.active:
            self._writer.end_resend(now)

    # Timers.

    @property
    def next_deadline(self) -> DeadlineNs | None:
        """When `on_time` is due; None if no timer is running."""
        state = self._state
        if not state.is_established:
            return state.handshake_deadline if self.connected and not state.is_closing else None
        deadline = self._heartbeats.next_deadline()
        return min(deadline, self._receiver.gap_deadline()) if state.gap.requested_until else deadline

    def on_time(self, now: Instant) -> None:
        """Run the timers that are due: Heartbeat, TestRequest, and the peer, resend and handshake timeouts."""
        state = self._state
        if not state.is_established:
            if self.connected and not state.is_closing:
                self._handshake.on_time(now)
        elif reason := self._heartbeats.check_peer(now):
            state.close_silently(reason)
        elif state.gap.requested_until and now.monotonic >= self._receiver.gap_deadline():
            self._receiver.on_gap_timeout(now)
        else:
            self._heartbeats.send_due(now)

    def probe(self, now: Instant) -> None:
        """Send a TestRequest if the peer is idle. Call this when another connection tries to log on to the session."""
        self._heartbeats.probe(now)

    def on_output_taken(self, now: Instant) -> None:
        """Note that the peer has read some of our buffered output, and restart its heartbeat timeout.

        Reading shows that the peer is alive. Our TestRequest may still be in the unread output, so a missing answer
        does not count against the peer.
        """
        self._state.last_received = now.monotonic

    def on_input_held(self, alive_at: MonotonicNs, now: Instant) -> None:
        """Adjust the timeouts while the driver delays input, so that the peer is not blamed for that delay.

        Call this after `receive` and before `on_time`. It changes two timeouts:

        - The heartbeat timeout runs from `alive_at`, when the driver last saw a sign of life from the peer. It must not
          run from when a delayed message was processed, because the peer may have died since sending that message.
        - The timeout of our ResendRequest restarts, because the resent messages may be among the delayed input.
        """
        state = self._state
        state.last_received = alive_at
        if state.gap.requested_until and not state.gap.is_request_deferred:
            state.gap.progress_at = now.monotonic

    @property
    def accepted_types(self) -> frozenset[bytes] | None:
        """The application MsgTypes that are accepted now. At first, these are the setting `application_types`."""
        return self._validator.application_types

    def accept_types(self, msg_types: frozenset[bytes]) -> None:
        """Accept only these application MsgTypes, from the next message on."""
        self._receiver.accept_types(msg_types)

    def check_clock_above(self, delay_ns: int) -> None:
        """Check the peer's clock with a TestRequest whenever a message seems delayed by more than `delay_ns`.

        If a lower threshold is already set, it stays in force.
        """
        self._clock.ask_above_ns = min(delay_ns, self._clock.ask_above_ns or delay_ns)
