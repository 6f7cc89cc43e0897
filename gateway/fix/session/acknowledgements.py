"""Finds out which of our messages the peer has processed, so that a sequence reset need not repeat them.

FIX has no acknowledgement, and neither a socket write nor a Logout shows that a message was read. But an engine
processes messages in order, so its answer to a TestRequest proves that it has processed all earlier ones. A session
that delivers reports asks that question soon after a report, and once more directly before a Logout (decision 261).

A wrong acknowledgement loses reports, and a missing one only repeats them. An answer therefore proves nothing if the
peer was recovering messages at the time, because some engines answer before their gap is filled.
"""

from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs

ACK_REQUEST_PREFIX = b"TEST-"
"""The start of the TestReqID(112) of each TestRequest that asks for an acknowledgement."""
_MAX_OPEN_REQUESTS = 128
"""Maximum unanswered TestRequests that are remembered. A slow peer's reply still counts after newer requests."""
_EARLY_INTERVAL_NS = 5 * SECOND_NS
"""The least time from one request to the next early one. Each costs the driver two journal records."""
_USUAL_HEART_BT_INT_S = 30
"""A peer with a multiple of this interval wants fewer session messages, as a test script does, and is asked later."""


class AckTracker:
    """Tracks which outbound messages the peer has acknowledged, and when to ask it.

    An *early* request follows a report within seconds. A *regular* one follows any application message after a
    heartbeat interval, and so also reaches a peer that has left an earlier request unanswered.

    TestReqIDs keep counting across sequence resets, so that a late reply cannot acknowledge messages sent after a
    reset. `early_delay_ns` is the time from a report to the request that follows it, or 0 for no such requests.
    """

    def __init__(self, acked_seq_num: int = 0, early_delay_ns: int = 0) -> None:
        self._early_delay_ns = early_delay_ns
        self._request_count = 0
        self.acked_seq_num = acked_seq_num
        """The last acknowledged MsgSeqNum."""
        self.trusts_logout = False
        self.on_connected()

    def trust_logout(self) -> None:
        """See Session."""
        self.trusts_logout, self._early_delay_ns = True, 0
        self.reset_early_request()

    def clear(self) -> None:
        """Clear the state after a sequence reset."""
        self.acked_seq_num = 0
        self.on_connected()

    def on_connected(self) -> None:
        """Discard the previous connection's outstanding TestRequests."""
        self.request_at: DeadlineNs = 0
        """When the next regular request is due, or 0 for never."""
        self.early_request_at: DeadlineNs = 0
        """When an early request is due, or 0 for never."""
        self.may_ask_early = self._early_delay_ns > 0
        """False while an early request is scheduled, and while the peer has yet to answer the latest request."""
        self._pause_until: DeadlineNs = 0
        self._requests: dict[bytes, int] = {}
        """The MsgSeqNum of each unanswered TestRequest, by TestReqID, oldest first."""
        self._resend_requested = False

    @property
    def awaits_answer(self) -> bool:
        """Whether an answer could still acknowledge anything."""
        return bool(self._requests)

    def schedule_early_request(self, heart_bt_int: int, now: MonotonicNs) -> None:
        """Schedule an early request, because a report is unacknowledged. `heart_bt_int` is in seconds."""
        if self.may_ask_early:
            self.may_ask_early = False
            delay_ns = self._early_delay_ns * max(1, heart_bt_int // _USUAL_HEART_BT_INT_S)
            self.early_request_at = max(now + delay_ns, self._pause_until)

    def reset_early_request(self) -> None:
        """Drop any scheduled early request. The next one may be scheduled once no request is unanswered."""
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
        """Handle the TestReqID(112) of a Heartbeat. An answer also stands for those to all earlier requests."""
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
        """Handle a request to resend from `msg_seq_num`, which acknowledges the messages before that.

        Only the first request is an acknowledgement, because the peer may request each gap separately.
        """
        if not self._resend_requested:
            self.acknowledge(msg_seq_num - 1)
        self._resend_requested = True
        self.discard_requests()

    def discard_requests(self) -> None:
        """Ignore the answers to the requests so far, which the peer will read during a gap."""
        self._requests.clear()
        self.reset_early_request()
