"""Finds out which of our messages the peer has processed, so that they need not be sent again after a sequence reset.

FIX has no acknowledgement, and neither a socket write nor a Logout shows that a message was read. But an engine
processes messages in order, so its answer to a TestRequest proves that it has processed all earlier messages. A session
that delivers reports therefore sends a TestRequest soon after a report, and another directly before a Logout (decision
261).

An answer is ignored if the peer had a sequence gap at the time, because some engines answer before the gap is filled.
Ignoring it is the safe choice: a wrong acknowledgement loses reports, while a missing one only repeats them.
"""

from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs

ACK_REQUEST_PREFIX = b"TEST-"
"""The start of the TestReqID(112) of each TestRequest that asks for an acknowledgement."""
_MAX_OPEN_REQUESTS = 128
"""The number of unanswered TestRequests that are remembered, so that a slow peer's late answer still counts."""
_EARLY_INTERVAL_NS = 5 * SECOND_NS
"""The minimum time from one request for an acknowledgement to the next early request (see AckTracker).

It limits the load on the journal, in which each request costs two records.
"""
_USUAL_HEART_BT_INT_S = 30
"""The usual HeartBtInt(108), in seconds.

If the peer's HeartBtInt is N times as long, the delay of an early request is N times as long too. N is rounded down,
and is at least 1. For example, a HeartBtInt of 90 triples the delay. A peer that chooses a long interval, such as a
test script, wants few session messages.
"""


class AckTracker:
    """Tracks which outbound messages the peer has acknowledged, and when to send a TestRequest to find out.

    There are two kinds of request:
    - An *early* request is sent at least `early_delay_ns` after a report, and only once all previous requests have been
      answered. A delay of 0 disables early requests.
    - A *regular* request is sent up to a heartbeat interval after any application message, even if a previous request
      is unanswered.

    The counter in TestReqID(112) continues across sequence resets, so that a late answer cannot acknowledge messages
    that were sent after a reset.
    """

    def __init__(self, acked_seq_num: int = 0, early_delay_ns: int = 0) -> None:
        self._early_delay_ns = early_delay_ns
        self._request_count = 0
        self.acked_seq_num = acked_seq_num
        """The last acknowledged MsgSeqNum."""
        self.trusts_logout = False
        self.on_connected()

    def trust_logout(self) -> None:
        """Treat an orderly Logout as an acknowledgement, and stop early requests. See `Session.trust_logout`."""
        self.trusts_logout, self._early_delay_ns = True, 0
        self.reset_early_request()

    def clear(self) -> None:
        """Clear the state after a sequence reset."""
        self.acked_seq_num = 0
        self.on_connected()

    def on_connected(self) -> None:
        """Discard the previous connection's outstanding TestRequests."""
        self.request_at: DeadlineNs = 0
        """When the next regular TestRequest for an acknowledgement is due, or 0 for never."""
        self.early_request_at: DeadlineNs = 0
        """When the early TestRequest that follows a report is due, or 0 for never."""
        self.may_ask_early = self._early_delay_ns > 0
        """Whether an early request may be scheduled.

        It is False if early requests are disabled, if one is already scheduled, or if any request awaits its answer.
        """
        self._pause_until: DeadlineNs = 0
        self._requests: dict[bytes, int] = {}
        """The MsgSeqNum of each unanswered TestRequest, by TestReqID, oldest first."""
        self._resend_requested = False

    @property
    def awaits_answer(self) -> bool:
        """Whether any request for an acknowledgement is still unanswered."""
        return bool(self._requests)

    def schedule_early_request(self, heart_bt_int: int, now: MonotonicNs) -> None:
        """Schedule an early request, because a report is unacknowledged. `heart_bt_int` is in seconds."""
        if self.may_ask_early:
            self.may_ask_early = False
            delay_ns = self._early_delay_ns * max(1, heart_bt_int // _USUAL_HEART_BT_INT_S)
            self.early_request_at = max(now + delay_ns, self._pause_until)

    def reset_early_request(self) -> None:
        """Cancel any scheduled early request. Another may be scheduled once all requests have been answered."""
        self.early_request_at = 0
        self.may_ask_early = self._early_delay_ns > 0 and not self._requests

    def start_request(self, msg_seq_num: int, now: MonotonicNs) -> bytes:
        """Register a TestRequest with this MsgSeqNum and return its TestReqID(112)."""
        self._request_count += 1
        if len(self._requests) == _MAX_OPEN_REQUESTS:
            del self._requests[next(iter(self._requests))]
        test_req_id = ACK_REQUEST_PREFIX + b"%d" % self._request_count
        self._requests[test_req_id] = msg_seq_num
        self.request_at = 0
        self._pause_until = now + _EARLY_INTERVAL_NS
        self.reset_early_request()
        return test_req_id

    def on_answer(self, test_req_id: bytes, last_application: int) -> None:
        """Handle a Heartbeat's TestReqID(112). The request with that ID, and all earlier ones, count as answered."""
        if answered := self._requests.get(test_req_id):
            self._requests = {name: number for name, number in self._requests.items() if number > answered}
            self.acknowledge(answered)
            self._resend_requested = False
            self.reset_early_request()
            if self.acked_seq_num >= last_application:
                self.request_at = 0

    def acknowledge(self, msg_seq_num: int) -> None:
        """Acknowledge all messages up to and including `msg_seq_num`."""
        self.acked_seq_num = max(self.acked_seq_num, msg_seq_num)

    def on_resend_request(self, msg_seq_num: int) -> None:
        """Handle the peer's ResendRequest, whose BeginSeqNo(7) is `msg_seq_num`.

        The first ResendRequest of a recovery acknowledges all messages before `msg_seq_num`. Later requests acknowledge
        nothing. A peer may request each of several gaps separately, so a later request does not show that the earlier
        gaps are filled.
        """
        if not self._resend_requested:
            self.acknowledge(msg_seq_num - 1)
        self._resend_requested = True
        self.discard_requests()

    def discard_requests(self) -> None:
        """Forget the unanswered requests. The peer has a sequence gap, so its answers to them would prove nothing."""
        self._requests.clear()
        self.reset_early_request()
