"""Applies the gateway's admission checks to a request: its age, the session's throttle and any stall. Sans-I/O.

A request that fails a check is still sequenced, and the matcher rejects it (architecture, rejections). This matters
because the checks depend on timing, so a resend of the same request might pass them. With the original in the log, the
resend is recognized as a duplicate, and is not executed.

The session sends a Reject(3) only for a FIX protocol violation.
"""

from collections.abc import Collection
from enum import Enum, auto
from typing import NamedTuple

from exchange.fairness.allowance import Allowance
from exchange.records.trading.entities import Session
from exchange.records.trading.order_entry import OrderStreamPayload
from exchange.records.trading.reject_reasons import RejectReason
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS, DeadlineNs, MonotonicNs
from gateway.fix.codec.fields import parse_timestamp
from gateway.fix.codec.messages import ApplicationMessage, Message, encode_reply_routing
from gateway.fix.dictionary.tags import NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST, Tag
from gateway.limits import DEFAULT_GATEWAY_LIMITS, GatewayLimits
from gateway.order_entry.converter import MASS_REQUEST_TYPES, RequestConverter, SessionReject
from gateway.sessions.delivery.stall_detector import StallDetector

_ORDERS = (NEW_ORDER_SINGLE, ORDER_CANCEL_REPLACE_REQUEST)
ELECTION_TIMEOUT_S = 15
"""The minimum timeout of the `CutOffDetector` on JetStream, where writes pause during a leader election."""
THROTTLE_BAN_S = 10
"""Time for which a session's Logons are rejected after it exceeds `throttle_breaches`."""


class Verdict(Enum):
    """The throttle's decision on a message."""

    ADMITTED = auto()
    REJECTED = auto()
    """The message goes to the matcher, to be rejected as THROTTLED."""
    REJECTED_WITH_LOGOUT = auto()
    """As REJECTED, and the session is logged out with TOO_MANY_BREACHES."""


class Throttle:
    """Limits the order rate of one session, over all its connections.

    Cancels, status requests and mass requests are never throttled here, because a member in trouble needs them. Resends
    that the gateway has requested are exempt too. They arrive in one burst, although the orders were first sent at a
    permitted rate (decision 93).

    Each throttled order counts as a *breach*. The count restarts after `throttle_window_ms` without a breach.
    """

    def __init__(self, limits: GatewayLimits = DEFAULT_GATEWAY_LIMITS) -> None:
        self._window_ns = limits.throttle_window_ms * MILLISECOND_NS
        interval = self._window_ns // limits.throttle_orders
        self._orders = Allowance(
            limits.throttle_orders, self._window_ns, burst_ns=interval * (limits.throttle_burst - 1)
        )
        self._breaches_allowed = limits.throttle_breaches
        self._breaches = 0
        self._last_breach = 0
        self._ban_ends: DeadlineNs = 0

    def check(self, msg_type: bytes, is_resend: bool, now: MonotonicNs, held_ns: int = 0) -> Verdict:
        """Count a message and return the decision.

        `is_resend` means that the message is a resend that the gateway has requested. `held_ns` is how long the gateway
        has held the message. The throttle uses the time of arrival, so that orders that queued up in the gateway do not
        look like a burst.
        """
        if is_resend or msg_type not in _ORDERS:
            return Verdict.ADMITTED
        arrival = MonotonicNs(now - held_ns)
        if self._orders.wait_ns(arrival):
            return self._breach(now)
        self._orders.charge(1, arrival)
        return Verdict.ADMITTED

    def _breach(self, now: MonotonicNs) -> Verdict:
        if now - self._last_breach > self._window_ns:
            self._breaches = 0
        self._last_breach = now
        self._breaches += 1
        if self._breaches <= self._breaches_allowed:
            return Verdict.REJECTED
        self._breaches = 0
        self._ban_ends = now + THROTTLE_BAN_S * SECOND_NS
        return Verdict.REJECTED_WITH_LOGOUT

    def ban_left_s(self, now: MonotonicNs) -> int:
        """Return the seconds left, rounded up, in which Logons are rejected as BANNED_FOR_BREACHES.

        The result is 0 if the session is not banned.
        """
        return max(0, self._ban_ends - now + SECOND_NS - 1) // SECOND_NS


STALL_CHECK_MS = 250
"""The longest interval between the gateway's checks for stalls, which call each `StallGate` and `CutOffDetector`."""


class StallGate:
    """Decides how stalled partitions affect one connection (decision 38).

    After a stall, the gate stays closed until the input that waited during the stall has been processed.
    """

    def __init__(self, detector: StallDetector) -> None:
        self._detector = detector
        self._announced: list[str] = []
        self.delayed_since: MonotonicNs | None = None
        """The time since which the oldest unprocessed input may have been waiting, or None if no input waits."""
        self._was_delayed = False
        """Whether input has waited since the previous check."""

    def on_input_delayed(self, since: MonotonicNs) -> None:
        """Note that input is held by the connection, or waits for a MsgSeqNum gap to be filled."""
        self._was_delayed = True
        if self.delayed_since is None:
            self.delayed_since = since

    def on_input_processed(self, sent_at: MonotonicNs) -> None:
        """Advance `delayed_since` to the sending time of the last processed message.

        All input that still waits was sent later. Without this step, a member that always has some input queued would
        seem to have been waiting since the stall, and its gate would never reopen.
        """
        if self.delayed_since is not None and sent_at > self.delayed_since:
            self.delayed_since = sent_at

    def closed_partitions(self, now: MonotonicNs, age_ns: int | None = None) -> list[str]:
        """Return the partitions for which an order must be rejected.

        These are the partitions that are stalled or still recovering, or were so while the order waited. For a resent
        order, `age_ns` is the time from its first sending to the resend. That time counts as waiting too.
        """
        since = self.delayed_since if age_ns is None else MonotonicNs((self.delayed_since or now) - age_ns)
        return self._detector.stalled_partitions(now, since)

    def is_closed(self, now: MonotonicNs) -> bool:
        """Return whether the gate is closed to at least one partition. `closed_partitions` says which."""
        if self.delayed_since is None:
            return self._detector.is_any_stalled(now)
        return bool(self.closed_partitions(now))

    def check(self, is_input_delayed: bool, now: MonotonicNs) -> list[Message]:
        """Return a News for each partition that has stalled or recovered. Call this at each check for stalls.

        `is_input_delayed` says whether input is waiting now. If none has waited since the previous check,
        `delayed_since` is cleared.
        """
        if not self._was_delayed:
            self.delayed_since = None
        self._was_delayed = is_input_delayed
        before, self._announced = self._announced, self.closed_partitions(now)
        if before == self._announced:
            return []
        changed = sorted(set(before) ^ set(self._announced))
        return [self._detector.build_news(partition, partition in self._announced) for partition in changed]


class CutOffDetector:
    """Detects that a gateway cannot write to any session journal, and so cannot send its clients anything.

    The gateway then disconnects the waiting clients, so that they can use another gateway. All journals share one
    queue. So if any of them makes progress, the log is only busy, and the gateway is not cut off.
    """

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._blocked_ms = 0

    def check(self, is_waiting: bool, has_progressed: bool, interval_ms: int) -> bool:
        """Return whether output has waited for too long without any progress.

        `interval_ms` is the time that the caller has planned between the previous check and this one.
        """
        # Add up the planned intervals rather than the elapsed time. A gateway that was suspended would otherwise time
        # out at once, before it had read the acknowledgements that wait for it.
        self._blocked_ms = self._blocked_ms + interval_ms if is_waiting and not has_progressed else 0
        return self._blocked_ms >= self._timeout_ms


class Delay(NamedTuple):
    """How long ago a message was sent.

    `total_ns` is measured from its SendingTime(52). `held_ns` is the part that it spent waiting in the gateway.
    """

    total_ns: int = 0
    held_ns: int = 0


_NO_DELAY = Delay()
RoutedRequest = tuple[tuple[str, ...], OrderStreamPayload]
"""The symbol partitions to which a request is published, and its record."""


def admit(
    converter: RequestConverter,
    entry: Session,
    throttle: Throttle | None,
    message: ApplicationMessage,
    resend_end: int,
    now: MonotonicNs,
    stalled: Collection[str] = (),
    echo_tags: Collection[bytes] = (),
    delay: Delay = _NO_DELAY,
) -> tuple[RoutedRequest | SessionReject, bool]:
    """Apply the admission checks to a message, and convert it.

    Return a pair. Its first item is the record with its partitions, or a session reject. Its second item says whether
    to log the client out for too many throttle breaches.

    An order or replace fails admission if it is throttled, if it is for a partition in `stalled`, or if it has become
    older than the session's `stale_after_s`. Its record then makes the matcher reject it.

    `resend_end` is the last MsgSeqNum that the member was asked to resend. `echo_tags` are the extra tags that an order
    or replace may carry, and that its reports echo.
    """
    verdict = Verdict.ADMITTED
    if throttle is not None:
        # Count a message as a resend only if the gateway has asked for its MsgSeqNum. Resends are not throttled, so any
        # order could otherwise bypass the throttle by setting PossDupFlag(43)=Y.
        is_resend = message.msg_seq_num <= resend_end and message.fields.get(Tag.POSS_DUP_FLAG) == b"Y"
        verdict = throttle.check(message.msg_type, is_resend, now, delay.held_ns)
    must_log_out = verdict is Verdict.REJECTED_WITH_LOGOUT
    home, route = entry.home_partition, encode_reply_routing(message.fields)
    request: RoutedRequest | SessionReject
    if message.msg_type in MASS_REQUEST_TYPES:
        request = converter.convert_mass_request(home, message, entry.mass_cancel == "participant", route)
    else:
        reject_reason = None
        if verdict is not Verdict.ADMITTED:
            reject_reason = RejectReason.THROTTLED
        elif stalled and message.msg_type in _ORDERS:
            routed = converter.convert(home, message)
            if not isinstance(routed, SessionReject) and routed[0] in stalled:
                reject_reason = RejectReason.GATE_CLOSED
        if reject_reason is None and message.msg_type in _ORDERS and _has_gone_stale(entry, message, delay.total_ns):
            reject_reason = RejectReason.STALE_ORDER
        outcome = converter.convert_slow_path(home, message, entry.stale_after_s, reject_reason, route, echo_tags)
        if isinstance(outcome, SessionReject):
            return outcome, must_log_out
        partition, payload = outcome
        request = (partition,), payload
    if isinstance(request, SessionReject):
        return request, must_log_out
    if route and (routing_reject := converter.validate_routing(message.fields)):
        return routing_reject, must_log_out
    return request, must_log_out


def find_resend_age(message: ApplicationMessage) -> int | None:
    """Return the nanoseconds from the first sending of a message to its resend, or None if it is not a resend."""
    fields = message.fields
    if fields.get(Tag.POSS_DUP_FLAG) != b"Y":
        return None
    return parse_timestamp(fields[Tag.SENDING_TIME]) - parse_timestamp(fields[Tag.ORIG_SENDING_TIME])


def _has_gone_stale(entry: Session, message: ApplicationMessage, delay_ns: int) -> bool:
    """Return whether an order's age has passed `stale_after_s` during the `delay_ns` since it was sent.

    The age of a resend counts from its first sending. The result is False for a resend that was already too old when
    the client resent it, because the matcher makes that check. It is always False if `stale_after_s` is 0.
    """
    age_ns = find_resend_age(message) or 0
    return entry.stale_after_s > 0 and age_ns <= entry.stale_after_s * SECOND_NS < age_ns + delay_ns
