"""Sends Heartbeats and TestRequests, and detects a silent peer (FIX 4.4 vol. 2, Heartbeat and Test Request)."""

from ordinal.gateway.fix.codec.fields import encode_fields
from ordinal.gateway.fix.dictionary.tags import HEARTBEAT, TEST_REQUEST, Tag
from ordinal.gateway.fix.instant import NANOSECONDS_PER_SECOND, Instant
from ordinal.gateway.fix.limits import Limits
from ordinal.gateway.fix.reject_reasons import Reason, SessionRejectReason
from ordinal.gateway.fix.session.state import ProtocolState
from ordinal.gateway.fix.session.writer import MessageWriter

_GRACE = NANOSECONDS_PER_SECOND * 6 // 5
"""Silence allowed per second of HeartBtInt, with 20% for transmission. A TestRequest's reply gets as long again."""
PROBE_TIMEOUT_S = 2
"""Time to answer the TestRequest of a probe. The idle connection is then closed, so that the next Logon succeeds."""


class HeartbeatTimer:
    """The liveness timers of an established session. Times are in monotonic nanoseconds."""

    def __init__(self, limits: Limits, state: ProtocolState, writer: MessageWriter) -> None:
        self._limits = limits
        self._state = state
        self._writer = writer
        self._test_request_at = -1
        self._probe_deadline = 0
        """The deadline for the reply to a probe; 0 if no probe is outstanding."""

    def on_connected(self, now: Instant) -> None:
        """Start the timers of a new connection."""
        self._state.last_received = now.monotonic
        self._probe_deadline = 0

    def next_deadline(self) -> int:
        """Return when `check_peer` or `send_due` next has work."""
        state = self._state
        # This runs after every read and write, and a comparison costs a fraction of min().
        if self._test_request_at > state.last_received:
            deadline = state.last_received + 2 * state.heart_bt_int * _GRACE
        else:
            silent_at = state.last_received + state.heart_bt_int * _GRACE
            heartbeat_at = state.last_sent + state.heart_bt_int * NANOSECONDS_PER_SECOND
            deadline = silent_at if silent_at < heartbeat_at else heartbeat_at
        if 0 < state.acks.request_at < deadline:
            deadline = state.acks.request_at
        return self._probe_deadline if 0 < self._probe_deadline < deadline else deadline

    def check_peer(self, now: Instant) -> Reason | None:
        """Return the reason to disconnect if the peer has been silent for too long."""
        state = self._state
        if state.last_received > self._probe_deadline - PROBE_TIMEOUT_S * NANOSECONDS_PER_SECOND:
            self._probe_deadline = 0
        if state.resends.active and state.acks.request_at:
            state.schedule_ack_request(now)  # the peer cannot acknowledge until the resend completes
        if now.monotonic - state.last_received >= 2 * state.heart_bt_int * _GRACE:
            return SessionRejectReason.PEER_SILENT.format(state.heart_bt_int)
        if 0 < self._probe_deadline <= now.monotonic:
            return SessionRejectReason.PROBE_UNANSWERED.format(PROBE_TIMEOUT_S)
        return None

    def send_due(self, now: Instant) -> None:
        """Send a TestRequest or a Heartbeat if one is due."""
        state = self._state
        awaits_reply = self._test_request_at > state.last_received
        is_silent = now.monotonic - state.last_received >= state.heart_bt_int * _GRACE
        if (is_silent and not awaits_reply) or 0 < state.acks.request_at <= now.monotonic:
            self._send_test_request(now)
        elif now.monotonic - state.last_sent >= state.heart_bt_int * NANOSECONDS_PER_SECOND and not awaits_reply:
            self._writer.send(HEARTBEAT, b"", now)

    def probe(self, now: Instant) -> None:
        """Send a TestRequest with a short timeout if the peer is idle."""
        is_idle = now.monotonic - self._state.last_received >= self._limits.probe_after_s * NANOSECONDS_PER_SECOND
        if self._state.is_established and is_idle and not self._probe_deadline:
            self._probe_deadline = now.monotonic + PROBE_TIMEOUT_S * NANOSECONDS_PER_SECOND
            self._send_test_request(now)

    def _send_test_request(self, now: Instant) -> None:
        """Send a TestRequest. The reply also acknowledges any unacknowledged messages."""
        self._test_request_at = now.monotonic
        test_req_id = self._state.acks.start_request(self._state.next_out)
        body = encode_fields((Tag.TEST_REQ_ID, test_req_id if self._state.has_unacked_messages else b"TEST"))
        self._writer.send(TEST_REQUEST, body, now)
