"""Applies the throttle and stall checks to a request, and converts it to a record for its partitions. Sans-I/O.

These checks could give a different result for a resend, so a failed request is still sequenced and the matcher rejects
it (architecture, rejections). The session sends a Reject(3) only for a FIX protocol violation.
"""

from collections.abc import Collection

from ordinal.exchange.hosting.process_config import SessionEntry
from ordinal.exchange.records.trading.order_stream import OrderStreamPayload
from ordinal.exchange.records.trading.reject_reasons import RejectReason
from ordinal.gateway.fix.codec.messages import ApplicationMessage
from ordinal.gateway.fix.codec.routing import encode_reply_routing
from ordinal.gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST
from ordinal.gateway.order_entry.converter import MASS_REQUEST_TYPES, RequestConverter, SessionReject
from ordinal.gateway.order_entry.throttle import Throttle, Verdict

RoutedRequest = tuple[tuple[str, ...], OrderStreamPayload]
"""(target symbol partitions, record)."""


def admit(
    converter: RequestConverter,
    entry: SessionEntry,
    throttle: Throttle | None,
    message: ApplicationMessage,
    resend_end: int,
    now: int,
    stalled: Collection[str] = (),
) -> tuple[RoutedRequest | SessionReject, bool]:
    """Return the record or session reject for a message, and whether to log out for too many throttle breaches.

    `resend_end` is the last MsgSeqNum that the member was asked to resend. `now` is in monotonic nanoseconds.
    Orders and replaces for `stalled` partitions are rejected.
    """
    verdict = Verdict.ADMITTED
    if throttle is not None:
        # Check the range too, or a client could bypass the throttle by setting PossDupFlag(43).
        is_resend = message.msg_seq_num <= resend_end and message.fields.get(b"43") == b"Y"
        verdict = throttle.check(message.msg_type, is_resend, now)
    reject_reason = None if verdict is Verdict.ADMITTED else RejectReason.THROTTLED
    home, route = entry.home_partition, encode_reply_routing(message.fields)
    routing_reject = converter.validate_routing(message.fields) if route else None
    if message.msg_type in MASS_REQUEST_TYPES:
        whole_participant = entry.options.mass_cancel == "participant"
        request = converter.convert_mass_request(home, message, whole_participant, route)
        if isinstance(request, SessionReject) or routing_reject is None:
            return request, False
        return routing_reject, False
    if stalled and reject_reason is None and message.msg_type in (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST):
        routed = converter.convert(home, message)
        if not isinstance(routed, SessionReject) and routed[0] in stalled:
            reject_reason = RejectReason.GATE_CLOSED
    outcome = converter.convert_slow_path(home, message, entry.options.stale_after_s, reject_reason, route)
    if isinstance(outcome, SessionReject):
        return outcome, False
    partition, record = outcome
    return routing_reject or ((partition,), record), verdict is Verdict.REJECTED_WITH_LOGOUT
