"""What becomes of a member's message before it is written: which partitions get which record, or why none does. Pure.

Whatever is rejected here could be judged differently when it comes again, so it is a record that the matcher rejects
(architecture, sessions: rejections). Only a message that breaks FIX is answered by the session, with Reject(3).
"""

from collections.abc import Collection

from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.routes import with_route
from gateway.fix.codec.messages import ApplicationMessage, SlowPathRequest
from gateway.fix.codec.routing import routed_back
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST
from gateway.order_entry.converter import MASS_REQUEST_TYPES, OrderEntry, SessionReject
from gateway.sessions.context import SessionContext
from gateway.sessions.throttle import Verdict

Record = tuple[tuple[str, ...], bytes]
"""The symbol partitions that are to get it, and its payload."""


def admit(
    order_entry: OrderEntry,
    session: SessionContext,
    message: ApplicationMessage,
    asked_until: int,
    now: int,
    has_room: bool,
    stalled: Collection[str] = (),
) -> tuple[Record | SessionReject, bool]:
    """What the message becomes, and whether the session is to be logged out behind it: it has sent far too much.

    Up to `asked_until` the member was asked to send again. `now` in monotonic nanoseconds. `has_room` is False for a
    mass status request above `mass_status_requests`. Orders and replaces for `stalled` partitions are rejected.
    """
    verdict = Verdict.PASSES
    if session.throttle is not None:
        # PossDupFlag(43) alone would let anybody through.
        is_resend = message.msg_seq_num <= asked_until and message.fields.get(b"43") == b"Y"
        verdict = session.throttle.judge(message.msg_type, is_resend, now)
    passes = verdict is Verdict.PASSES and has_room
    reject_reason = None if passes else RejectReason.THROTTLED
    home = session.entry.home_partition
    if message.msg_type in MASS_REQUEST_TYPES:
        of_all = session.entry.options.mass_cancel == "participant"
        asked = order_entry.convert_mass_request(home, message, of_all, reject_reason)
        return _with_way_back(order_entry, message, asked), False
    if stalled and reject_reason is None and message.msg_type in (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST):
        routed = order_entry.convert(home, message)
        if not isinstance(routed, SessionReject) and routed[0] in stalled:
            reject_reason = RejectReason.GATE_CLOSED
    if isinstance(message, SlowPathRequest):
        outcome = order_entry.convert_unusual(home, message, session.entry.options.stale_after_s, reject_reason)
    elif reject_reason is not None:
        outcome = order_entry.reject(home, message, reject_reason)
    else:
        outcome = order_entry.convert(home, message)
    if isinstance(outcome, SessionReject):
        return outcome, False
    record = (outcome[0],), outcome[1]
    return _with_way_back(order_entry, message, record), verdict is Verdict.REJECTED_WITH_LOGOUT


def _with_way_back(
    order_entry: OrderEntry, message: ApplicationMessage, outcome: Record | SessionReject
) -> Record | SessionReject:
    """Whoever is named in the message's header beside its session is to be named in what answers it."""
    route = routed_back(message.fields)
    if not route or isinstance(outcome, SessionReject):
        return outcome
    targets, payload = outcome
    return order_entry.fault_of_route(message.fields) or (targets, with_route(payload, route))
