"""Applies the throttle and stall checks to a request, and converts it to a record for its partitions. Sans-I/O.

These checks could give a different result for a resend, so a failed request is still sequenced and the matcher rejects
it (architecture, sessions: rejections). The session sends a Reject(3) only for a FIX protocol violation.
"""

from collections.abc import Collection

from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.routes import with_route
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.codec.routing import encode_reply_routing
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST
from gateway.order_entry.converter import MASS_REQUEST_TYPES, OrderEntry, SessionReject
from gateway.sessions.context import SessionContext
from gateway.sessions.throttle import Verdict

Record = tuple[tuple[str, ...], bytes]
"""(target symbol partitions, payload)."""


def admit(
    order_entry: OrderEntry,
    session: SessionContext,
    message: ApplicationMessage,
    resend_end: int,
    now: int,
    has_room: bool,
    stalled: Collection[str] = (),
) -> tuple[Record | SessionReject, bool]:
    """Return the record or session reject for a message, and whether to log out for too many throttle breaches.

    `resend_end` is the last MsgSeqNum that the member was asked to resend. `now` is in monotonic nanoseconds.
    `has_room` is False for a mass status request above `mass_status_requests`. Orders and replaces for `stalled`
    partitions are rejected.
    """
    verdict = Verdict.ADMITTED
    if session.throttle is not None:
        # Check the range too, or a client could bypass the throttle by setting PossDupFlag(43).
        is_resend = message.msg_seq_num <= resend_end and message.fields.get(b"43") == b"Y"
        verdict = session.throttle.check(message.msg_type, is_resend, now)
    passes = verdict is Verdict.ADMITTED and has_room
    reject_reason = None if passes else RejectReason.THROTTLED
    home = session.entry.home_partition
    if message.msg_type in MASS_REQUEST_TYPES:
        whole_participant = session.entry.options.mass_cancel == "participant"
        request = order_entry.convert_mass_request(home, message, whole_participant, reject_reason)
        return _with_reply_routing(order_entry, message, request), False
    if stalled and reject_reason is None and message.msg_type in (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST):
        routed = order_entry.convert(home, message)
        if not isinstance(routed, SessionReject) and routed[0] in stalled:
            reject_reason = RejectReason.GATE_CLOSED
    if isinstance(message, SlowPathRequest):
        outcome = order_entry.convert_slow_path(home, message, session.entry.options.stale_after_s, reject_reason)
    elif reject_reason is not None:
        outcome = order_entry.reject(home, message, reject_reason)
    else:
        outcome = order_entry.convert(home, message)
    if isinstance(outcome, SessionReject):
        return outcome, False
    record = (outcome[0],), outcome[1]
    return _with_reply_routing(order_entry, message, record), verdict is Verdict.REJECTED_WITH_LOGOUT


def _with_reply_routing(
    order_entry: OrderEntry, message: ApplicationMessage, outcome: Record | SessionReject
) -> Record | SessionReject:
    """Add the reply routing fields from the message's header to the record, so that responses carry them."""
    route = encode_reply_routing(message.fields)
    if not route or isinstance(outcome, SessionReject):
        return outcome
    targets, payload = outcome
    return order_entry.validate_routing(message.fields) or (targets, with_route(payload, route))
