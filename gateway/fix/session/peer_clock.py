"""Tells how long a message was on its way, although the peer's clock may be wrong. Sans-I/O.

SendingTime(52) is by the peer's clock, so the time of arrival minus SendingTime is the delay plus an unknown offset.
The smallest such difference on a connection is that of its promptest message. Whatever another message has above that
is its delay, wherever it waited: in the peer's socket, in the network or in our own queue.

A clock that is stepped back looks like a delay, and a question tells them apart. The answer to a TestRequest was sent
after the request, so its SendingTime gives a lower bound for the offset, however late the answer arrives.

A peer may not answer. But messages keep their order, so a SendingTime that goes back also suggests a step. It is
believed if it is still back a second later. Otherwise only one old message was out of place.
"""

import re
from typing import NamedTuple

from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, DeadlineNs, Instant, MonotonicNs, UtcNs
from gateway.fix.codec.fields import encode_fields
from gateway.fix.dictionary.tags import TEST_REQUEST, Tag
from gateway.fix.session.writer import MessageWriter

_ASK_AGAIN_NS = 2 * SECOND_NS
_BELIEVE_STEP_NS = SECOND_NS
_RESOLUTION_NS = SECOND_NS
"""SendingTime may have only whole seconds, and the threads of an engine may stamp their messages out of order."""
_TEST_REQ_ID = re.compile(rb"CLOCK-([0-9]{1,15})")
"""The number is the time of the request, in milliseconds since the Logon."""


class _Step(NamedTuple):
    """A SendingTime that has gone back from `from_time`, and by how much that has raised the offset."""

    believed_at: DeadlineNs
    from_time: UtcNs
    size_ns: int


class PeerClock:
    """What one connection has shown of the peer's clock."""

    def __init__(self, writer: MessageWriter) -> None:
        self.ask_above_ns: int | None = None
        """The delay above which the peer is asked for its time, or None for never. It need not answer."""
        self._writer = writer
        self._offset_ns: int | None = None
        """Monotonic time minus the peer's time."""
        self._own_offset_ns = 0
        """Monotonic time minus our own wall time."""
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
        """Return the nanoseconds by which a message that is processed now is later than the promptest one."""
        offset_ns = now.monotonic - sending_time
        before_ns, self._own_offset_ns = self._own_offset_ns, now.monotonic - now.wall
        if (own_step_ns := self._own_offset_ns - before_ns) > _RESOLUTION_NS and self._offset_ns is not None:
            # Our clock has gone back, and the peer may share it. If not, its next prompt message undoes this.
            self._offset_ns += own_step_ns
            self._latest -= own_step_ns
        if sending_time > self._latest:
            self._latest = sending_time
        elif sending_time < self._latest - _RESOLUTION_NS:
            self._step = _Step(now.monotonic + _BELIEVE_STEP_NS, self._latest, offset_ns - self._last_offset_ns)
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
        """Add only the step to the offset, and not the delay that the messages before it already had."""
        if sending_time >= step.from_time - _RESOLUTION_NS:
            self._step = None
        elif now.monotonic >= step.believed_at and self._offset_ns is not None:
            self._offset_ns += step.size_ns
            self._step = None

    def ask_if_late(self, delay_ns: int, now: Instant) -> None:
        """Send a TestRequest if a delay is so long that a step of the peer's clock would soon have consequences."""
        if self.ask_above_ns is not None and delay_ns > self.ask_above_ns and now.monotonic >= self._next_request_at:
            self._next_request_at = now.monotonic + _ASK_AGAIN_NS
            test_req_id = b"CLOCK-%d" % ((now.monotonic - self._connected_at) // MILLISECOND_NS)
            self._writer.send(TEST_REQUEST, encode_fields((Tag.TEST_REQ_ID, test_req_id)), now)

    def on_heartbeat(self, test_req_id: bytes, sending_time: UtcNs) -> None:
        """Correct the offset if a Heartbeat answers one of our requests."""
        if self._offset_ns is not None and (match := _TEST_REQ_ID.fullmatch(test_req_id)):
            asked_at = self._connected_at + int(match[1]) * MILLISECOND_NS
            if asked_at <= self._next_request_at - _ASK_AGAIN_NS:  # or we have not asked this
                self._offset_ns, self._step = max(self._offset_ns, asked_at - sending_time), None

    def is_only_delayed(self, sending_time: UtcNs, max_skew_ns: int, now: Instant) -> bool:
        """Return whether an old SendingTime can be due to a delay, and not to a clock that is too far behind.

        Messages keep their order, so a delayed one is no older than those before it.
        """
        if self._offset_ns is None or sending_time < self._latest - _RESOLUTION_NS:
            return False
        peer_time = now.monotonic - self._offset_ns
        return now.wall - peer_time <= max_skew_ns
