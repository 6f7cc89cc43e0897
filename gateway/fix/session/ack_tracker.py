"""Tracks which outbound messages the peer has acknowledged (architecture, sessions).

A reply to our TestRequest acknowledges all earlier messages, unless the peer requested a resend in between. The peer's
first ResendRequest acknowledges all messages before its range. LastMsgSeqNumProcessed(369), and
NextExpectedMsgSeqNum(789) in a Logon, are explicit acknowledgements.

Neither a socket write nor a Logout is an acknowledgement: the peer may never have read the messages.
"""


class AckTracker:
    """The acknowledgement state of one session.

    `acked_seq_num` is the last acknowledged MsgSeqNum. `request_at` is when to request an acknowledgement, in monotonic
    nanoseconds, or 0 for never. TestReqIDs keep counting across sequence resets, so that a late reply cannot
    acknowledge messages sent after a reset.
    """

    __slots__ = ("_request_count", "_request_seq_num", "_resend_requested", "acked_seq_num", "request_at")

    def __init__(self, acked_seq_num: int = 0) -> None:
        self._request_count = 0
        self.clear()
        self.acked_seq_num = acked_seq_num

    def clear(self) -> None:
        """Clear the state after a sequence reset."""
        self.acked_seq_num = 0
        self.on_connected()

    def on_connected(self) -> None:
        """Discard the previous connection's outstanding TestRequest."""
        self.request_at = 0
        self._request_seq_num = 0
        self._resend_requested = False

    def start_request(self, msg_seq_num: int) -> bytes:
        """Register a TestRequest with this MsgSeqNum and return its TestReqID(112)."""
        self._request_count += 1
        self._request_seq_num = msg_seq_num
        self.request_at = 0
        return self._test_req_id

    @property
    def _test_req_id(self) -> bytes:
        return b"TEST-%d" % self._request_count

    def on_heartbeat(self, test_req_id: bytes) -> None:
        """Handle a Heartbeat. `test_req_id` is empty if it had no TestReqID."""
        if self._request_seq_num and test_req_id == self._test_req_id:
            self.acknowledge(self._request_seq_num)
            self._request_seq_num = 0
            self._resend_requested = False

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
        self._request_seq_num = 0
