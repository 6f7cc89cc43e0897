"""Measures how long each inbound message was delayed, even if the peer's clock is wrong. Sans-I/O.

SendingTime(52) comes from the peer's clock. So arrival time minus SendingTime is the message's delay plus an unknown
*offset* between the two clocks. The smallest such difference on a connection is taken as the offset. For example, if
the smallest difference is 3.0 s, a message with a difference of 3.4 s was delayed by 0.4 s. It may have waited in the
peer's socket, in the network or in our own queue.

If the peer's clock is stepped back, all its later messages look delayed. Two things distinguish a step from a delay:
- We send a TestRequest. The peer stamps its answer after we sent the request, however late the answer arrives. So the
  time of the request minus the answer's SendingTime is a lower bound for the offset.
- The peer might not answer, so we also watch for a SendingTime that goes backwards, which a delay cannot cause. If
  SendingTime jumps forward again within a second, a single message had an old timestamp. If it does not, the clock was
  stepped.
"""

import re
from typing import NamedTuple

from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, DeadlineNs, Instant, MonotonicNs, UtcNs
from gateway.fix.codec.fields import encode_fields
from gateway.fix.dictionary.tags import TEST_REQUEST, Tag
from gateway.fix.session.writer import MessageWriter

_ASK_AGAIN_NS = 2 * SECOND_NS
_CONFIRM_STEP_NS = SECOND_NS
_RESOLUTION_NS = SECOND_NS
"""The error that is tolerated in a SendingTime.

A SendingTime may have only whole seconds, and the threads of an engine may stamp their messages out of order.
"""
_TEST_REQ_ID = re.compile(rb"CLOCK-([0-9]{1,15})")
"""The TestReqID(112) of a clock check. Its number is when we sent the request, in milliseconds since the Logon."""


class _Step(NamedTuple):
    """A suspected backward step of the peer's clock.

    `from_time` is the latest SendingTime before the step, and `size_ns` is the size of the step. That size is added to
    the offset at `confirm_at`, unless SendingTime has jumped forward again by then.
    """

    confirm_at: DeadlineNs
    from_time: UtcNs
    size_ns: int


class PeerClock:
    """Estimates the offset of the peer's clock from the messages of one connection."""

    def __init__(self, writer: MessageWriter) -> None:
        self.ask_above_ns: int | None = None
        """The delay above which a TestRequest checks the peer's clock, or None for never. The peer need not answer."""
        self._writer = writer
        self._offset_ns: int | None = None
        """The estimated offset: our monotonic time minus the peer's time. None before the first message."""
        self._own_offset_ns = 0
        """Our monotonic time minus our wall time. It changes when our own clock is stepped."""
        self._latest: UtcNs = 0
        self._last_offset_ns = 0
        self._step: _Step | None = None
        self._connected_at = MonotonicNs(0)
        self._next_request_at: DeadlineNs = 0

    def on_connected(self, now: Instant) -> None:
        """Forget the previous connection."""
        self._offset_ns = self._step = None
        self._latest, self._connected_at, self._next_request_at = 0, now.monotonic, 0

    def measure_delay(self, sending_time: UtcNs, now: Instant) -> int:
        """Return a message's delay in nanoseconds, compared with the fastest message on this connection.

        A SendingTime of whole seconds may have been rounded down, so up to a second of its delay is not counted.
        """
        offset_ns = now.monotonic - sending_time
        before_ns, self._own_offset_ns = self._own_offset_ns, now.monotonic - now.wall
        if (own_step_ns := self._own_offset_ns - before_ns) > _RESOLUTION_NS and self._offset_ns is not None:
            # Our own clock was stepped back. The peer may run on this host and share the clock, so raise the offset by
            # the same step. If the peer's clock did not step, its next undelayed message lowers the offset again.
            self._offset_ns += own_step_ns
            self._latest -= own_step_ns
        if sending_time > self._latest:
            self._latest = sending_time
        elif sending_time < self._latest - _RESOLUTION_NS:
            self._step = _Step(now.monotonic + _CONFIRM_STEP_NS, self._latest, offset_ns - self._last_offset_ns)
            self._latest = sending_time
        self._last_offset_ns = offset_ns
        if self._step is not None:
            self._follow_step(self._step, sending_time, now)
        if self._offset_ns is None or offset_ns <= self._offset_ns:
            self._offset_ns = offset_ns
            return 0
        delay_ns = offset_ns - self._offset_ns
        if not sending_time % SECOND_NS:
            delay_ns = max(0, delay_ns - _RESOLUTION_NS)
        return delay_ns

    def _follow_step(self, step: _Step, sending_time: UtcNs, now: Instant) -> None:
        """Dismiss a suspected step if SendingTime has jumped forward again. Otherwise apply it at `confirm_at`.

        The offset grows only by the size of the step. Messages that were already delayed thus still count as delayed.
        """
        if sending_time >= step.from_time - _RESOLUTION_NS:
            self._step = None
        elif now.monotonic >= step.confirm_at and self._offset_ns is not None:
            self._offset_ns += step.size_ns
            self._step = None

    def ask_if_late(self, delay_ns: int, now: Instant) -> None:
        """Send a TestRequest if a delay exceeds `ask_above_ns`. The answer shows whether the peer's clock stepped.

        At most one such request is sent every _ASK_AGAIN_NS.
        """
        if self.ask_above_ns is not None and delay_ns > self.ask_above_ns and now.monotonic >= self._next_request_at:
            self._next_request_at = now.monotonic + _ASK_AGAIN_NS
            test_req_id = b"CLOCK-%d" % ((now.monotonic - self._connected_at) // MILLISECOND_NS)
            self._writer.send(TEST_REQUEST, encode_fields((Tag.TEST_REQ_ID, test_req_id)), now)

    def on_heartbeat(self, test_req_id: bytes, sending_time: UtcNs) -> None:
        """Correct the offset if a Heartbeat answers one of our requests."""
        if self._offset_ns is not None and (match := _TEST_REQ_ID.fullmatch(test_req_id)):
            asked_at = self._connected_at + int(match[1]) * MILLISECOND_NS
            # The peer could have made up the TestReqID, so ignore a time that is later than our last request.
            if asked_at <= self._next_request_at - _ASK_AGAIN_NS:
                self._offset_ns, self._step = max(self._offset_ns, asked_at - sending_time), None

    def is_only_delayed(self, sending_time: UtcNs, max_skew_ns: int, now: Instant) -> bool:
        """Return whether a SendingTime is old only because its message was delayed.

        Both of these must hold:
        - The peer's clock, as estimated from the offset, is at most `max_skew_ns` behind ours.
        - No earlier message had a SendingTime more than _RESOLUTION_NS later. A delay does not reorder messages.
        """
        if self._offset_ns is None or sending_time < self._latest - _RESOLUTION_NS:
            return False
        peer_time = now.monotonic - self._offset_ns
        return now.wall - peer_time <= max_skew_ns
