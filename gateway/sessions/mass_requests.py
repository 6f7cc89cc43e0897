"""What a session is answered when its mass cancels and mass status requests have been dealt with. Pure.

Each target, a symbol partition, reports the orders and then says how many they were, in a MassCanceled or a
MassStatusReported. This adds those up from the user partition's records, so that any gateway comes to the same answer: when
the last target has answered, or in part when one has not for `mass_answer_s`, and again when it has.

The last report of a mass status request, with LastRptRequested(912)=Y, is one of its own and about no order. To put 912
on the last order's report, that one would have to be held back until every partition has answered, with all that comes
behind it; and what is sent again is made from its record, which cannot know that it was the last.

A session may be told of its live orders at each Logon. The gateway asks for that as a member would. It belongs to the
connection: whoever answers the next Logon asks anew, and what was asked for before is answered no more.
"""

from collections.abc import Mapping
from typing import Any

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassRequest, MassScope
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE, RejectReason
from exchange.records.trading.routes import Route, split_route
from exchange.records.trading.trade_tape import MassAnswer
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import EXECUTION_REPORT, ORDER_MASS_CANCEL_REPORT
from gateway.fix.limits import DEFAULT_LIMITS
from gateway.fix.reject_reasons import OTHER
from gateway.messages.order_rejects import request_rejection_text

_SECOND = 1_000_000_000
KEPT_BYTES = 32_768
"""Of open requests so much is kept with the session, whose state is one record: members may ask for thousands."""
_REQUESTS = {
    int(Kind.MASS_CANCELED): int(Kind.MASS_CANCEL),
    int(Kind.MASS_STATUS_REPORTED): int(Kind.MASS_STATUS_REQUEST),
}
"""Kind of an answer to that of its request."""
# MassCancelRejectReason(532): 0 not supported, 1 unknown security (FIX 4.4 vol. 4, OrderMassCancelReport).
_MASS_CANCEL_REJECT_REASONS: Mapping[int | None, int] = {
    int(RejectReason.UNSUPPORTED_SCOPE): 0,
    int(RejectReason.UNSUPPORTED_SIDE): 0,
    int(RejectReason.UNSUPPORTED_TERM): 0,
    int(RejectReason.UNKNOWN_SYMBOL): 1,
}
_NO_SYMBOL = "[N/A]"
_SIDE_UNDISCLOSED = 7


class _OpenRequest:
    """A request and the answers that have come, by target. `asked_at` is None once it has been answered in part."""

    def __init__(self, request: MassRequest, asked_at: int | None, route: Route = b"") -> None:
        self.request = request
        self.asked_at = asked_at
        self.route = route
        self.answers: dict[str, MassAnswer] = {}

    @property
    def pending(self) -> list[str]:
        return [target for target in self.request.targets if target not in self.answers]

    def message(self) -> Message:
        """What can be said now."""
        answers = [(target, self.answers[target]) for target in self.request.targets if target in self.answers]
        text, reject_reason = self._text(answers)
        orders = sum(answer.orders for _, answer in answers)
        time = max((answer.transact_time for _, answer in answers), default=None)
        end = (b"" if time is None else b"60=%b\x01" % timestamp_text(time)) + text
        if self.request.kind == Kind.MASS_CANCEL:
            return ORDER_MASS_CANCEL_REPORT, self.route + self._mass_cancel_report(answers, orders, reject_reason) + end
        return EXECUTION_REPORT, self.route + self._last_status(orders, reject_reason) + end

    def _text(self, answers: list[tuple[str, MassAnswer]]) -> tuple[bytes, int | None]:
        """Text(58) if there is something to say, and the rejection behind it."""
        if self.pending:
            return b"58=PARTIAL: %b pending\x01" % ", ".join(self.pending).encode("latin-1"), None
        rejected = [(target, answer) for target, answer in answers if answer.reject_reason is not None]
        if not rejected and self.request.scope == MassScope.AT_LOGON:
            # FIX 4.2 has none of 584, 911 and 912.
            return b"58=LISTED: live orders of the session: %d\x01" % sum(answer.orders for _, answer in answers), None
        if not rejected:
            return b"", None
        reject_reason, detail = rejected[0][1].reject_reason, rejected[0][1].detail
        assert reject_reason is not None
        if len(rejected) < len(answers):  # the others have done what was asked
            detail = ", ".join(target for target, _ in rejected)
        text = request_rejection_text(reject_reason, detail).encode("latin-1", "replace").replace(b"\x01", b" ")
        return b"58=%b\x01" % text, reject_reason

    def _mass_cancel_report(
        self, answers: list[tuple[str, MassAnswer]], orders: int, reject_reason: int | None
    ) -> bytes:
        request = self.request
        report_id = f"{answers[0][0]}-{answers[0][1].cause}" if answers else "NONE"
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
        # Symbol and Side are required, and 39=8 keeps an engine from taking this for an order that lives.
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
    """The open requests of one session. Times are monotonic nanoseconds."""

    def __init__(self, session: str, answer_s: int = DEFAULT_LIMITS.mass_answer_s) -> None:
        self._session = session
        self._patience = answer_s * _SECOND
        self._open: dict[tuple[int, int], _OpenRequest] = {}
        self._listed: dict[tuple[int, int], int] = {}
        """When lists of orders were asked for that have not come."""
        self._at_logon: _OpenRequest | None = None
        """What the gateway has asked for since the last Logon."""

    def list_asked_for(self, request: tuple[int, int], now: int) -> None:
        """A mass status request was let through; it is named by its session epoch and MsgSeqNum."""
        self._listed[request] = now

    def list_not_asked_for(self, request: tuple[int, int]) -> None:
        """It was let through, and no list is made for it after all."""
        self._listed.pop(request, None)

    def being_listed(self, now: int) -> int:
        """How many lists of orders are being made. One that should have come long ago may never come."""
        while self._listed and now - next(iter(self._listed.values())) >= self._patience:
            del self._listed[next(iter(self._listed))]
        return len(self._listed)

    def ask(self, payload: bytes, now: int) -> None:
        """The session has asked, and `payload` is being written to each target. Asking again changes nothing."""
        fields, route = split_route(decode(payload))
        request = MassRequest(*fields)
        key = request.session_epoch, request.msg_seq_num
        if key not in self._open:
            self._add(key, _OpenRequest(request, now, route))

    def ask_at_logon(self, request: MassRequest, now: int) -> None:
        """The gateway asks for the session's live orders, of itself: `request` is being written to each target."""
        self._at_logon = _OpenRequest(request, now)

    @property
    def awaits_orders(self) -> bool:
        """Whether the session's live orders are being listed since its Logon: what came later waits for that.

        Not longer than for any answer: what is told in part is told.
        """
        return self._at_logon is not None and self._at_logon.asked_at is not None

    def has_listed(self, symbol_partition: str) -> bool:
        """Whether this partition has said all that it has to say of the orders that are awaited."""
        return self._at_logon is not None and symbol_partition in self._at_logon.answers

    def _add(self, key: tuple[int, int], added: _OpenRequest) -> None:
        self._open[key] = added
        request = added.request
        if request.kind == Kind.MASS_STATUS_REQUEST and request.reject_reason is None and added.asked_at is not None:
            self.list_asked_for(key, added.asked_at)

    def take(self, symbol_partition: str, fields: tuple[Any, ...], now: int) -> Message | None:
        """A record of the participant's stream from `symbol_partition`; its report, if any, has been sent.

        Returns the final answer when this was the last to wait for. A request that nobody has told this gateway of is
        known from its first answer.
        """
        if fields[0] not in _REQUESTS or fields[5] != self._session:
            return None
        fields, route = split_route(fields)
        answer = MassAnswer(*fields)
        if answer.scope == MassScope.AT_LOGON:
            return self._take_at_logon(symbol_partition, answer)
        key = answer.session_epoch, answer.msg_seq_num
        request = self._open.get(key)
        if request is None:
            request = self._open[key] = _OpenRequest(_request_of(answer), now, route)
        request.answers[symbol_partition] = answer
        if request.pending:
            return None
        del self._open[key]
        self._listed.pop(key, None)
        return request.message()

    def _take_at_logon(self, symbol_partition: str, answer: MassAnswer) -> Message | None:
        asked = self._at_logon
        if asked is None or asked.request[1:4] != (answer.session_epoch, answer.msg_seq_num, answer.request_id):
            return None
        asked.answers[symbol_partition] = answer
        if asked.pending:
            return None
        self._at_logon = None
        return asked.message()

    def in_part(self, fields: tuple[Any, ...]) -> Message:
        """What is known by now of the request that this record answers, while others are to come."""
        answer = MassAnswer(*fields)
        return self._open[answer.session_epoch, answer.msg_seq_num].message()

    def next_deadline(self) -> int | None:
        """When `overdue` is to be asked next; None while nothing can become overdue."""
        times = [request.asked_at for request in self._unanswered() if request.asked_at is not None]
        return min(times) + self._patience if times else None

    def overdue(self, now: int) -> list[Message]:
        """Partial answers to requests that have waited too long, one for each; the final one still follows."""
        messages = []
        for request in self._unanswered():
            if request.asked_at is not None and now - request.asked_at >= self._patience:
                request.asked_at = None
                messages.append(request.message())
        return messages

    def _unanswered(self) -> list[_OpenRequest]:
        return [*self._open.values(), *(() if self._at_logon is None else (self._at_logon,))]

    def state(self, room: int = KEPT_BYTES) -> tuple[Any, ...]:
        """All that another gateway needs to go on, as a payload's fields.

        Where it takes more than `room` bytes, the newest requests are left out: of these the other gateway counts only
        the answers that are still to come.
        """
        kept: list[tuple[Any, ...]] = []
        for request in self._open.values():
            fields: tuple[Any, ...] = tuple(request.request), request.asked_at is None, tuple(request.answers.items())
            if request.route:
                fields += (request.route,)
            room -= len(encode(fields))
            if room < 0:
                break
            kept.append(fields)
        return tuple(kept)

    def restore(self, state: tuple[Any, ...], now: int) -> None:
        """Take what `state` gave elsewhere. Who waits for an answer has `mass_answer_s` from now on."""
        for fields, is_told, answers, *route in state:
            request = _OpenRequest(MassRequest(*fields), None if is_told else now, *route)
            request.answers = {target: MassAnswer(*answer) for target, answer in answers}
            self._add((request.request.session_epoch, request.request.msg_seq_num), request)


def _request_of(answer: MassAnswer) -> MassRequest:
    """The request as it was written to each target: of its own rejections a gateway writes only these to several."""
    is_written = len(answer.targets) == 1 or answer.reject_reason in REJECTED_AT_THE_GATE
    rejected = (answer.reject_reason, answer.detail) if is_written else (None, "")
    return MassRequest(_REQUESTS[answer.kind], *answer[6:14], *rejected)
