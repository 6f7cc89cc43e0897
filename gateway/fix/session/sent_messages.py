"""What a session has sent: the use of each MsgSeqNum, and which ones the peer has acknowledged or requested again.

The driver stores each SentEntry, so that it can serve resends (architecture, sessions).
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from ordinal.runtime.times import DeadlineNs, UtcNs

_MAX_OPEN_REQUESTS = 128
"""Maximum unanswered TestRequests that are remembered. A slow peer's reply still counts after newer requests."""


class ReportsSent(msgspec.Struct, frozen=True, gc=False):
    """Messages rendered from records of one stream, numbered consecutively from `msg_seq_num`.

    The driver defines `stream` and `positions`. `poss_resend` means that the messages carried PossResend(97)=Y, and
    `replayed` that the peer requested these records.
    """

    msg_seq_num: int
    sending_time: UtcNs
    stream: int
    positions: Sequence[int]
    poss_resend: bool
    replayed: bool = False


class StoredMessageSent(NamedTuple):
    """A message without a source record, such as a Reject. Its bytes must be stored for a resend."""

    msg_seq_num: int
    sending_time: UtcNs
    msg_type: bytes
    body: bytes


class AdministrativeSent(NamedTuple):
    """A message that is gap-filled instead of resent (FIX 4.4 vol. 2, Resend Request)."""

    msg_seq_num: int
    sending_time: UtcNs


class SeqNumsReset(NamedTuple):
    """Both sequence numbers were reset to 1. `acked_seq_num` is the peer's last acknowledgement before the reset."""

    sequence_index: int
    acked_seq_num: int


SentEntry = ReportsSent | StoredMessageSent | AdministrativeSent | SeqNumsReset


class AckTracker:
    """Tracks which outbound messages the peer has acknowledged.

    A reply to our TestRequest acknowledges all earlier messages, unless the peer requested a resend in between. The
    peer's first ResendRequest acknowledges all messages before its range. LastMsgSeqNumProcessed(369), and
    NextExpectedMsgSeqNum(789) in a Logon, are explicit acknowledgements. Neither a socket write nor a Logout is an
    acknowledgement: the peer may never have read the messages.

    `acked_seq_num` is the last acknowledged MsgSeqNum. `request_at` is when to request an acknowledgement, in monotonic
    nanoseconds, or 0 for never. TestReqIDs keep counting across sequence resets, so that a late reply cannot
    acknowledge messages sent after a reset.
    """

    __slots__ = ("_request_count", "_requests", "_resend_requested", "acked_seq_num", "request_at")

    def __init__(self, acked_seq_num: int = 0) -> None:
        self._request_count = 0
        self.clear()
        self.acked_seq_num = acked_seq_num

    def clear(self) -> None:
        """Clear the state after a sequence reset."""
        self.acked_seq_num = 0
        self.on_connected()

    def on_connected(self) -> None:
        """Discard the previous connection's outstanding TestRequests."""
        self.request_at: DeadlineNs = 0
        self._requests: dict[bytes, int] = {}
        """The MsgSeqNum of each unanswered TestRequest, by TestReqID, oldest first."""
        self._resend_requested = False

    def start_request(self, msg_seq_num: int) -> bytes:
        """Register a TestRequest with this MsgSeqNum and return its TestReqID(112)."""
        self._request_count += 1
        if len(self._requests) == _MAX_OPEN_REQUESTS:
            del self._requests[next(iter(self._requests))]
        test_req_id = b"TEST-%d" % self._request_count
        self._requests[test_req_id] = msg_seq_num
        self.request_at = 0
        return test_req_id

    def on_heartbeat(self, test_req_id: bytes, last_application: int) -> None:
        """Handle a Heartbeat. `test_req_id` is empty if it had no TestReqID."""
        if msg_seq_num := self._requests.pop(test_req_id, 0):
            self.acknowledge(msg_seq_num)
            self._resend_requested = False
            if self.acked_seq_num >= last_application:
                self.request_at = 0

    def acknowledge(self, msg_seq_num: int) -> None:
        """Acknowledge all messages up to and including `msg_seq_num`."""
        self.acked_seq_num = max(self.acked_seq_num, msg_seq_num)

    def on_resend_request(self, msg_seq_num: int) -> None:
        """Handle a request to resend from `msg_seq_num`.

        Only the first request is an acknowledgement, because the peer may request each gap separately.
        """
        if not self._resend_requested:
            self.acknowledge(msg_seq_num - 1)
        self._resend_requested = True
        self._requests.clear()


class GapFill(NamedTuple):
    """The sequence numbers [begin, new_seq_no), which are skipped instead of resent."""

    begin: int
    new_seq_no: int


class Resends:
    """The ranges of the peer's ResendRequests. Messages are resent in order, with gap fills between them."""

    __slots__ = ("_open_end", "_ranges")

    def __init__(self) -> None:
        self._ranges: deque[tuple[int, int]] = deque()
        self._open_end = 0
        """The last MsgSeqNum that the newest range covers if it is open-ended, otherwise 0."""

    @property
    def active(self) -> bool:
        """Whether any range is incomplete."""
        return bool(self._ranges)

    @property
    def waiting(self) -> int:
        """The number of ranges queued after the current one."""
        return max(0, len(self._ranges) - 1)

    @property
    def current(self) -> tuple[int, int] | None:
        """The first and last MsgSeqNum remaining in the current range."""
        return self._ranges[0] if self._ranges else None

    def clear(self) -> None:
        """Discard all ranges after a disconnect or a sequence reset."""
        self._ranges.clear()

    def add(self, begin: int, end: int, open_ended: bool = False) -> None:
        """Queue an inclusive range of sequence numbers that have been sent. `open_ended` means EndSeqNo(16)=0."""
        self._ranges.append((begin, end))
        self._open_end = end if open_ended else 0

    def on_resend_request_sent(self, msg_seq_num: int) -> None:
        """Extend the final gap fill of an open-ended range over our own ResendRequest, if that directly follows it.

        QuickFIX answers a ResendRequest that arrives during a gap, but does not count its MsgSeqNum as received. If the
        resend stops short of that number, QuickFIX can wait for it forever.
        """
        if self._open_end == msg_seq_num - 1:
            self._open_end = msg_seq_num

    def advance_past(self, msg_seq_num: int) -> GapFill | None:
        """Advance past `msg_seq_num`, and return the gap fill that must precede the message, if any.

        Raises ValueError if the number is not in the remainder of the current range.
        """
        begin, end = self._ranges[0] if self._ranges else (1, 0)
        if not begin <= msg_seq_num <= end:
            raise ValueError(f"message {msg_seq_num} is not the next one to resend")
        self._ranges[0] = (msg_seq_num + 1, end)
        return GapFill(begin, msg_seq_num) if begin < msg_seq_num else None

    def finish(self) -> GapFill | None:
        """Complete the current range, and return the gap fill for its remainder, if any."""
        begin, end = self._ranges.popleft()
        if not self._ranges:
            end = max(end, self._open_end)
        return GapFill(begin, end + 1) if begin <= end else None
