"""Builds the responses to a session's mass cancel and mass status requests. Sans-I/O.

A request has one or more *targets*: the symbol partitions to which it is published. Each target reports the affected
orders, and then their count in a MassCanceled or MassStatusReported. When the last target has answered, the gateway
sends one response with the sum of the counts. The counts come from the log, so every gateway computes the same
response. If the targets take longer than `mass_timeout_s`, a partial response is sent first.

A mass status response ends with a separate report that has LastRptRequested(912)=Y and describes no order. The flag is
not set on the last order's report, for two reasons. That report, and all later ones, would have to wait until every
target had answered. And a resend could not reproduce the flag, because the order's record does not show that it was the
last.

A session can be configured to get a list of its live orders at each Logon. The gateway then issues a mass status
request itself. This request ends with the connection: if it is still open then, it gets no final response, and the next
Logon issues a new one.
"""

from collections.abc import Mapping

import msgspec

from exchange.records.codec import encode
from exchange.records.trading.ids import format_order_id
from exchange.records.trading.order_entry import MassCancel, MassScope, MassStatusRequest
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import MassCanceled, MassStatusReported
from exchange.runtime.times import SECOND_NS, DeadlineNs, MonotonicNs
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import EXECUTION_REPORT, ORDER_MASS_CANCEL_REPORT
from gateway.fix.reject_reasons import OTHER
from gateway.limits import DEFAULT_GATEWAY_LIMITS
from gateway.messages.rejects import format_request_reject

MAX_STATE_BYTES = 32_768
"""The most bytes that open requests may take in a journal's state record.

A limit is needed because a session can have thousands of open requests.
"""
# The MassCancelRejectReason(532) for a reject: 0 means not supported, and 1 means unknown security (FIX 4.4 vol. 4,
# OrderMassCancelReport).
_MASS_CANCEL_REJECT_REASONS: Mapping[int | None, int] = {
    int(RejectReason.UNSUPPORTED_SCOPE): 0,
    int(RejectReason.UNSUPPORTED_SIDE): 0,
    int(RejectReason.UNSUPPORTED_TERM): 0,
    int(RejectReason.UNKNOWN_SYMBOL): 1,
}
_NO_SYMBOL = "[N/A]"
_SIDE_UNDISCLOSED = 7
_Request = MassCancel | MassStatusRequest
_Response = MassCanceled | MassStatusReported


class _SavedRequest(msgspec.Struct, array_like=True, frozen=True):
    """An open request as stored in the session's journal."""

    request: _Request
    is_partly_answered: bool
    responses: dict[str, _Response]


_decode_state = msgspec.msgpack.Decoder(list[_SavedRequest]).decode


class _OpenRequest:
    """A request and its responses so far, by target.

    `requested_at` is when the request's timeout started. It is None once a partial response has been sent.
    """

    def __init__(self, request: _Request, requested_at: MonotonicNs | None) -> None:
        self.request = request
        self.requested_at = requested_at
        self.responses: dict[str, _Response] = {}

    @property
    def pending(self) -> list[str]:
        return [target for target in self.request.targets if target not in self.responses]

    def message(self) -> Message:
        """Build the response, which is partial if a target is pending."""
        responses = [(target, self.responses[target]) for target in self.request.targets if target in self.responses]
        text, reject_reason = self._text(responses)
        orders = sum(response.orders for _, response in responses)
        time = max((response.transact_time for _, response in responses), default=None)
        end = (b"" if time is None else b"60=%b\x01" % timestamp_text(time)) + text
        route = self.request.route
        if isinstance(self.request, MassCancel):
            return ORDER_MASS_CANCEL_REPORT, route + self._mass_cancel_report(responses, orders, reject_reason) + end
        return EXECUTION_REPORT, route + self._last_status(orders, reject_reason) + end

    def _text(self, responses: list[tuple[str, _Response]]) -> tuple[bytes, int | None]:
        """Return the Text(58) field, which may be empty, and the reject reason, if any."""
        if self.pending:
            return b"58=PARTIAL: %b pending\x01" % ", ".join(self.pending).encode("latin-1"), None
        rejected = [(target, response) for target, response in responses if response.reject_reason is not None]
        if not rejected and self.request.scope == MassScope.AT_LOGON:
            # Put the number of orders in Text(58) too. A FIX 4.2 client has no other way to recognize the end of the
            # list, because that version lacks MassStatusReqID, TotNumReports and LastRptRequested.
            return b"58=LISTED: live orders of the session: %d\x01" % sum(
                response.orders for _, response in responses
            ), None
        if not rejected:
            return b"", None
        _, first_reject = rejected[0]
        reject_reason, detail = first_reject.reject_reason, first_reject.detail
        assert reject_reason is not None
        # Only some targets rejected the request, and the others executed it. Name those that rejected it.
        if len(rejected) < len(responses):
            detail = ", ".join(target for target, _ in rejected)
        text = format_request_reject(reject_reason, detail).encode("latin-1", "replace").replace(b"\x01", b" ")
        return b"58=%b\x01" % text, reject_reason

    def _mass_cancel_report(
        self, responses: list[tuple[str, _Response]], orders: int, reject_reason: int | None
    ) -> bytes:
        request = self.request
        report_id = "NONE"
        if responses:
            partition, first_response = responses[0]
            report_id = format_order_id(partition, first_response.cause)
        done = reject_reason is None and not self.pending
        reason = b"" if done else b"532=%d\x01" % _MASS_CANCEL_REJECT_REASONS.get(reject_reason, OTHER)
        return b"37=%b\x0111=%b\x01530=%X\x01531=%d\x01%b533=%d\x01%b%b" % (
            report_id.encode("latin-1"),
            request.request_id.encode("latin-1"),
            request.scope,
            request.scope if done else 0,
            reason,
            orders,
            b"" if request.symbol is None else b"55=%b\x01" % request.symbol.encode("latin-1"),
            b"" if request.side is None else b"54=%d\x01" % request.side,
        )

    def _last_status(self, orders: int, reject_reason: int | None) -> bytes:
        # This report describes no order, but FIX requires Symbol and Side, so placeholders are used if the request has
        # none. OrdStatus(39)=8 (rejected) keeps the client from taking the report for a live order.
        request = self.request
        return (
            b"37=NONE\x0117=0\x01150=I\x0139=8\x01%b584=%b\x01911=%d\x01912=Y\x0155=%b\x0154=%d\x01151=0\x0114=0\x016=0\x01"
        ) % (
            b"" if reject_reason is None else b"103=%d\x01" % OTHER,
            request.request_id.encode("latin-1"),
            orders,
            (request.symbol or _NO_SYMBOL).encode("latin-1"),
            request.side or _SIDE_UNDISCLOSED,
        )


class MassRequests:
    """The open requests of one session."""

    def __init__(self, session: str, answer_s: int = DEFAULT_GATEWAY_LIMITS.mass_timeout_s) -> None:
        self._session = session
        self._timeout_ns = answer_s * SECOND_NS
        self._open: dict[tuple[int, int], _OpenRequest] = {}
        self._at_logon: _OpenRequest | None = None
        """The mass status request that the gateway has issued itself, to list the live orders after this Logon."""

    def track(self, request: _Request, now: MonotonicNs) -> None:
        """Track a request that is being published to its targets. Idempotent."""
        key = request.sequence_index, request.msg_seq_num
        if key not in self._open:
            self._open[key] = _OpenRequest(request, now)

    def count_open(self) -> int:
        """Return the number of the client's requests that have no final response yet."""
        return len(self._open)

    def track_logon_request(self, request: _Request, now: MonotonicNs) -> None:
        """Track the gateway's own request for the session's live orders, which is being published to its targets."""
        self._at_logon = _OpenRequest(request, now)

    @property
    def awaits_order_list(self) -> bool:
        """Whether later reports must wait for the list of live orders that is sent after a Logon.

        The wait ends when every partition has answered, or when the request times out and a partial response is sent.
        """
        return self._at_logon is not None and self._at_logon.requested_at is not None

    def has_listed(self, symbol_partition: str) -> bool:
        """Return whether a partition has reported all its live orders for the list that follows the Logon."""
        return self._at_logon is not None and symbol_partition in self._at_logon.responses

    def on_record(self, symbol_partition: str, response: _Response, now: MonotonicNs) -> Message | None:
        """Handle the response of `symbol_partition`, after the reports that precede it have been sent.

        Return the final response if this was the last pending target. If the request is not being tracked, for example
        after a failover, it is reconstructed from this response.
        """
        if response.session != self._session:
            return None
        if response.scope == MassScope.AT_LOGON:
            return self._on_logon_response(symbol_partition, response)
        key = response.sequence_index, response.msg_seq_num
        request = self._open.get(key)
        if request is None:
            request = self._open[key] = _OpenRequest(_request_of(response), now)
        request.responses[symbol_partition] = response
        if request.pending:
            return None
        del self._open[key]
        return request.message()

    def _on_logon_response(self, symbol_partition: str, response: _Response) -> Message | None:
        open_request = self._at_logon
        if open_request is None or _identify(open_request.request) != _identify(response):
            return None
        open_request.responses[symbol_partition] = response
        if open_request.pending:
            return None
        self._at_logon = None
        return open_request.message()

    def next_deadline(self) -> DeadlineNs | None:
        """Return when to call `overdue` next, or None if no request can time out."""
        if not self._open and self._at_logon is None:
            return None
        times = [request.requested_at for request in self._unanswered() if request.requested_at is not None]
        return min(times) + self._timeout_ns if times else None

    def restart_timeouts(self, now: MonotonicNs) -> None:
        """Restart the timeout of each request that has not timed out yet."""
        for request in self._unanswered():
            if request.requested_at is not None:
                request.requested_at = now

    def overdue(self, now: MonotonicNs) -> list[Message]:
        """Return a partial response for each request that has newly timed out. The final response still follows."""
        messages = []
        for request in self._unanswered():
            if request.requested_at is not None and now - request.requested_at >= self._timeout_ns:
                request.requested_at = None
                messages.append(request.message())
        return messages

    def _unanswered(self) -> list[_OpenRequest]:
        requests = list(self._open.values())
        if self._at_logon is not None:
            requests.append(self._at_logon)
        return requests

    def state(self, max_bytes: int = MAX_STATE_BYTES) -> bytes:
        """Encode the open requests, for failover. The result is empty if there are none.

        The newest requests are omitted if they do not fit into `max_bytes`. For an omitted request, the next owner does
        not know of the responses that have arrived so far, and counts only the later ones.
        """
        kept: list[_SavedRequest] = []
        for request in self._open.values():
            saved = _SavedRequest(request.request, request.requested_at is None, request.responses)
            max_bytes -= len(msgspec.msgpack.encode(saved))
            if max_bytes < 0:
                break
            kept.append(saved)
        return encode(kept) if kept else b""

    def restore(self, state: bytes, now: MonotonicNs) -> None:
        """Restore the open requests that the method `state` encoded. Their timeouts restart at `now`."""
        if not state:
            return
        for saved in _decode_state(state):
            request = _OpenRequest(saved.request, None if saved.is_partly_answered else now)
            request.responses = saved.responses
            self._open[saved.request.sequence_index, saved.request.msg_seq_num] = request


def _identify(record: _Request | _Response) -> tuple[int, int, str]:
    return record.sequence_index, record.msg_seq_num, record.request_id


def _request_of(response: _Response) -> _Request:
    """Reconstruct a request from a response.

    The reject reason is copied only if there is a single target. A request that the gateway itself found invalid always
    has just one. With several targets, the reason came from a matcher, and was not part of the request.
    """
    has_one_target = len(response.targets) == 1
    reject_reason, detail = (response.reject_reason, response.detail) if has_one_target else (None, "")
    schema: type[_Request] = MassCancel if isinstance(response, MassCanceled) else MassStatusRequest
    return schema(
        sequence_index=response.sequence_index,
        msg_seq_num=response.msg_seq_num,
        route=response.route,
        request_id=response.request_id,
        scope=response.scope,
        symbol=response.symbol,
        side=response.side,
        whole_participant=response.whole_participant,
        targets=response.targets,
        reject_reason=reject_reason,
        detail=detail,
    )
