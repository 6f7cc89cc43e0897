"""The recorder's application-level requests on one connection: the subscription and the probes. Sans-I/O.

An answer proves that the feed was current at the time when its request was sent. A late answer therefore proves only
that earlier time.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from exchange.runtime.times import MICROSECOND_NS, SECOND_NS, UtcNs
from gateway.fix.codec.fields import Fields, encode_fields, parse_seq_num
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    REJECT,
    TRADE_CAPTURE_REPORT,
    TRADE_CAPTURE_REPORT_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST_ACK,
    Tag,
)
from ordinal.dropcopy.config import DropCopyConfig, encode_values

PROBES_PER_LIMIT = 3
"""The number of probes per `staleness_limit_s` on a quiet feed. One slow answer must not close the order gate."""
_ID_PREFIX = b"DC-"
_RESUBSCRIBE_AFTER_NS = 30 * SECOND_NS

Send = Callable[[bytes, bytes], int | None]
"""Queues a MsgType and body, and returns the MsgSeqNum; None if the session is not logged on."""


@dataclass
class _Request:
    id_tag: bytes
    id: bytes
    msg_seq_num: int | None
    sent_at: UtcNs
    reports_due: int | None = None
    """How many announced trade reports have yet to arrive; None before the first answer."""
    has_total: bool = False
    is_rejected: bool = False


def is_rejection(msg_type: bytes, fields: Fields) -> bool:
    """Return whether a message is a Reject(3), a BusinessMessageReject(j) or a negative acknowledgement (AQ)."""
    if msg_type == TRADE_CAPTURE_REPORT_REQUEST_ACK:
        return fields.get(Tag.TRADE_REQUEST_STATUS) == b"2" or fields.get(Tag.TRADE_REQUEST_RESULT, b"0") != b"0"
    return msg_type in (REJECT, BUSINESS_MESSAGE_REJECT)


class Requests:
    """Sends the requests of the profile, and matches their answers."""

    def __init__(self, config: DropCopyConfig) -> None:
        self._profile = config.profile
        self._interval_ns = round(config.monitoring.staleness_limit_s * SECOND_NS / PROBES_PER_LIMIT)
        self._subscription: _Request | None = None
        # answers to older probes are too stale to matter
        self._probes: deque[_Request] = deque(maxlen=PROBES_PER_LIMIT + 1)

    @property
    def subscription_problem(self) -> str | None:
        """Why the subscription does not deliver every trade yet; None if it does, or if the profile has none."""
        request = self._subscription
        if self._profile.subscription is None:
            return None
        if request and request.is_rejected:
            return "the subscription was rejected; check profile.subscription"
        if request is None or request.reports_due is None:
            return "waiting for the venue to acknowledge the subscription"
        return f"waiting for {request.reports_due} trade reports of the subscription" if request.reports_due else None

    def send_due(self, send: Send, current_at: UtcNs | None, now: UtcNs) -> None:
        """Send the subscription and a probe after the Logon, and another probe whenever `current_at` gets old."""
        fields, probe, last = self._profile.subscription, self._profile.probe, self._subscription
        if fields is not None and (
            last is None or (last.is_rejected and abs(now - last.sent_at) >= _RESUBSCRIBE_AFTER_NS)
        ):
            all_trades = {int(Tag.TRADE_REQUEST_TYPE): "0", int(Tag.SUBSCRIPTION_REQUEST_TYPE): "1"}
            id_tag = int(Tag.TRADE_REQUEST_ID)
            self._subscription = _send(send, TRADE_CAPTURE_REPORT_REQUEST, id_tag, all_trades | fields, b"S", now)
        if probe and (
            not self._probes or abs(now - max(self._probes[-1].sent_at, current_at or 0)) >= self._interval_ns
        ):
            self._probes.append(_send(send, probe.msg_type.encode(), probe.request_id_tag, probe.fields, b"P", now))

    def is_probe_answer(self, fields: Fields) -> bool:
        """Return whether a message answers any probe, even one of an earlier connection."""
        probe = self._profile.probe
        return probe is not None and fields.get(b"%d" % probe.request_id_tag, b"").startswith(_ID_PREFIX + b"P")

    def on_rejection(self, fields: Fields) -> None:
        """Mark the request that a rejection refers to as rejected.

        A rejection never proves the feed current, because a venue's gateway can send one while its feed is down.
        """
        number = parse_seq_num(fields, Tag.REF_SEQ_NUM)
        for request in self._list_requests():
            request_id = fields.get(request.id_tag) or fields.get(Tag.BUSINESS_REJECT_REF_ID)
            # A rejection that names no message may have ended the subscription.
            is_implied = request is self._subscription and number < 0 and request_id is None
            if request_id == request.id or number == request.msg_seq_num or is_implied:
                request.is_rejected = True

    def on_message(self, msg_type: bytes, fields: Fields) -> int | None:
        """Process a new application message. If it completes an answer, return when the request was sent."""
        if not self._subscription and not self._probes:
            return None
        answered_at = None
        for request in self._list_requests():
            request_id = fields.get(request.id_tag)
            # A trade report without a request ID counts toward the subscription. Some venues echo the ID only in the
            # acknowledgement, or not at all.
            is_implied = request is self._subscription and request_id is None and msg_type == TRADE_CAPTURE_REPORT
            is_implied = is_implied and fields.get(Tag.POSS_DUP_FLAG) != b"Y"
            if request.is_rejected or not (request_id == request.id or is_implied):
                continue
            # Either the acknowledgement or the first report may announce the total.
            if not request.has_total and (total := parse_seq_num(fields, Tag.TOT_NUM_TRADE_REPORTS)) >= 0:
                request.reports_due, request.has_total = total, True
            elif request.reports_due == 0:
                continue
            request.reports_due = request.reports_due or 0
            if msg_type == TRADE_CAPTURE_REPORT:
                request.reports_due = max(0, request.reports_due - 1)
            if not request.reports_due:
                answered_at = request.sent_at
        return answered_at

    def _list_requests(self) -> list[_Request]:
        return [self._subscription, *self._probes] if self._subscription else list(self._probes)


def _send(send: Send, msg_type: bytes, id_tag: int, fields: dict[int, str], kind: bytes, now: UtcNs) -> _Request:
    tag, request_id = (
        b"%d" % id_tag,
        b"%b%b%d" % (_ID_PREFIX, kind, now // MICROSECOND_NS),
    )  # 20 bytes, a common limit for IDs
    body = encode_fields((tag, request_id), *encode_values(fields).items())
    return _Request(tag, request_id, send(msg_type, body), now)
