"""Queues out-of-sequence messages and tracks our ResendRequest (FIX 4.4 vol. 2, message recovery)."""

from collections import deque
from typing import NamedTuple

from exchange.runtime.times import MonotonicNs
from gateway.fix.codec.fields import Fields, FieldViolation
from gateway.fix.dictionary.tags import Tag

_TRANSMISSION_TAGS = frozenset(
    (Tag.BODY_LENGTH, Tag.CHECK_SUM, Tag.POSS_DUP_FLAG, Tag.SENDING_TIME, Tag.POSS_RESEND, Tag.ORIG_SENDING_TIME)
)
"""Tags that may differ between two transmissions of the same message."""
_RECENT_REQUESTS = 16


class InboundMessage(NamedTuple):
    """A parsed inbound message.

    `violation` is the error that the parser found, if any. `frame` has the raw bytes if `report_messages` is set, and
    is otherwise empty. `handled` means that the message was answered on arrival, and is queued only to consume its
    MsgSeqNum.
    """

    fields: Fields
    violation: FieldViolation | None = None
    frame: bytes = b""
    handled: bool = False

    @property
    def size(self) -> int:
        """The size on the wire, in bytes."""
        if self.frame:
            return len(self.frame)
        delimiters = 2 * len(self.fields)
        return delimiters + sum(map(len, self.fields)) + sum(map(len, self.fields.values()))


class InboundGap:
    """A connection's inbound sequence gap: the messages queued behind it, and our ResendRequest to fill it."""

    __slots__ = (
        "_capacity",
        "_capacity_bytes",
        "_highest_queued",
        "_last_expected",
        "_processed_digests",
        "_queue",
        "_queued_bytes",
        "_request_messages",
        "_requested_from",
        "highest",
        "is_request_deferred",
        "progress_at",
        "recent_requests",
        "request_seq_num",
        "requested_until",
    )

    def __init__(self, capacity: int, capacity_bytes: int, request_messages: int = 0) -> None:
        self._request_messages = request_messages
        self._capacity = capacity
        self._capacity_bytes = capacity_bytes
        self._queued_bytes = 0
        self._queue: dict[int, InboundMessage] = {}
        self._processed_digests: dict[int, int] = {}
        self._last_expected = 0
        self._requested_from = self._highest_queued = 0
        self.requested_until = 0
        """The last missing MsgSeqNum that our outstanding ResendRequest asks for; 0 if no request is outstanding."""
        self.request_seq_num = 0
        """MsgSeqNum(34) of our outstanding ResendRequest.

        It is 0 if the request has not been sent yet. It also returns to 0 if one of our gap fills covers the request's
        MsgSeqNum, because the peer may then drop the request.
        """
        self.recent_requests: deque[int] = deque(maxlen=_RECENT_REQUESTS)
        """The MsgSeqNum(34) of each of our latest ResendRequests."""
        self.highest = 0
        """The highest MsgSeqNum received out of sequence; 0 if there is no gap."""
        self.is_request_deferred = False
        """Whether the ResendRequest is delayed briefly, because the peer may resend a garbled message unprompted."""
        self.progress_at = MonotonicNs(0)
        """When our ResendRequest was sent, or when the gap last shrank. The request's timeout runs from this time."""

    def enqueue(self, msg_seq_num: int, message: InboundMessage) -> None:
        """Queue a message. If the queue is full, drop the message; it is requested again later."""
        if not self.highest:
            self._processed_digests.clear()
        self.highest = self._highest_queued = max(self.highest, msg_seq_num)
        if msg_seq_num in self._queue or len(self._queue) >= self._capacity:
            return
        size = message.size
        if self._queued_bytes + size <= self._capacity_bytes:
            self._queue[msg_seq_num] = message
            self._queued_bytes += size

    def pop(self, msg_seq_num: int) -> InboundMessage | None:
        """Remove and return the queued message with this MsgSeqNum, if any."""
        message = self._queue.pop(msg_seq_num, None)
        if message is not None:
            self._queued_bytes -= message.size
            if len(self._processed_digests) < self._capacity:
                self._processed_digests[msg_seq_num] = _digest(message.fields)
        return message

    def advance(self, expected: int, now: MonotonicNs) -> None:
        """Note the next expected MsgSeqNum.

        The outstanding request ends once `expected` is above `requested_until`. The gap ends once `expected` is above
        `highest`.
        """
        if expected > self._last_expected:
            self._last_expected = expected
            self.progress_at = now
        if expected > self.highest:
            self._queue.clear()
            self._queued_bytes = 0
            self.highest = 0
        if expected > self.requested_until:
            self.requested_until = 0

    def discard_before(self, expected: int) -> list[InboundMessage]:
        """Remove and return the queued messages that a gap fill or reset to `expected` has skipped."""
        skipped = [self._queue.pop(number) for number in sorted(self._queue) if number < expected]
        self._queued_bytes -= sum(message.size for message in skipped)
        return skipped

    def start_request(self, expected: int, now: MonotonicNs) -> bool:
        """Return whether a new ResendRequest from `expected` is needed, and if so mark it as outstanding.

        Only one request is outstanding at a time.
        """
        if self.highest < expected or self.requested_until:
            return False
        self.requested_until = min(self._queue, default=self.highest + 1) - 1
        if self._request_messages:
            self.requested_until = min(self.requested_until, expected + self._request_messages - 1)
        self._requested_from = self._requested_from or expected
        self.progress_at = now
        return True

    def was_requested(self, msg_seq_num: int) -> bool:
        """Whether the peer may have resent this MsgSeqNum in answer to our ResendRequests.

        That range runs from the start of our first request to the highest MsgSeqNum received out of sequence. It
        includes messages that we had already received, because a request with EndSeqNo(16)=0 has no upper limit.
        """
        return self._requested_from <= msg_seq_num <= self._highest_queued

    def is_duplicate(self, msg_seq_num: int, fields: Fields) -> bool:
        """Whether this is a copy of a message that was queued behind the latest gap and has since been processed.

        All fields must be equal, apart from _TRANSMISSION_TAGS.
        """
        return self._processed_digests.get(msg_seq_num) == _digest(fields)


def _digest(fields: Fields) -> int:
    return hash(frozenset(field for field in fields.items() if field[0] not in _TRANSMISSION_TAGS))
