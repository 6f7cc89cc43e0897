"""Copies of reports for drop-copy sessions, and what such a session may ask. Pure.

A copy is the report as order entry gets it, byte for byte, between a header that says whose it is and where it lies and
CopyMsgIndicator(797). OnBehalfOfCompID(115) is the session that got the report, ApplID(1180) the user stream's name and
ApplSeqNum(1181) the record's position in it + 1. FIX 4.4 does not have these two: in the strict dialect they stand in
HopCompID(628) and HopRefID(630).
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from exchange.records.codec import encode
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassScope, scoped_status_request
from exchange.records.trading.routes import split_route
from exchange.records.trading.trade_tape import MassAnswer
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import (
    APPLICATION_MESSAGE_REQUEST,
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    ORDER_CANCEL_REJECT,
    ORDER_MASS_CANCEL_REPORT,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
    TRADE_CAPTURE_REPORT,
    TRADE_CAPTURE_REPORT_REQUEST,
)
from gateway.fix.reject_reasons import SessionRejectReason
from gateway.messages.execution_report import RENDERERS
from gateway.sessions.mass_requests import KEPT_BYTES, MassRequests

APPLICATION_TYPES: Final = frozenset(
    (TRADE_CAPTURE_REPORT_REQUEST, APPLICATION_MESSAGE_REQUEST, ORDER_STATUS_REQUEST, ORDER_MASS_STATUS_REQUEST)
)
"""What a drop-copy session takes. Anything else that FIX 4.4 has is rejected as NOT_ON_A_DROP_COPY.

An ApplicationMessageRequest comes only in the extended dialect: in the strict one the session rejects it itself.
"""

_SESSION = 5
_MASS_CANCELED = int(Kind.MASS_CANCELED)
_MARK = b"797=Y\x01"
_MARKS: Mapping[bytes, bytes] = {
    EXECUTION_REPORT: _MARK,
    TRADE_CAPTURE_REPORT: _MARK,
    # FIX 4.4 has no CopyMsgIndicator in these (vol. 4 and 5): that they come on a drop copy says it.
    ORDER_CANCEL_REJECT: b"",
    ORDER_MASS_CANCEL_REPORT: b"",
}
"""By MsgType that is copied: what stands behind the body."""


_PLACES: Mapping[str, bytes] = {
    Dialect.STRICT: b"\x01627=1\x01628=%b\x01630=",
    Dialect.EXTENDED: b"\x011180=%b\x011181=",
}
"""By dialect: ApplID and ApplSeqNum, behind what a copy begins with and before the number."""


class CopiedStream:
    """One user stream, `<symbol partition>/<participant>`, as drop copies of a dialect get it."""

    __slots__ = ("_heads", "_partition_text", "_place", "name", "participant", "symbol_partition")

    def __init__(self, name: str, dialect: str = Dialect.STRICT) -> None:
        self.name = name
        self.symbol_partition, _, self.participant = name.partition("/")
        self._partition_text = self.symbol_partition.encode("latin-1")
        self._heads: dict[str, bytes] = {}
        self._place = _PLACES[dialect] % name.encode("latin-1")

    def copy(self, position: int, fields: tuple[Any, ...], scope: Scope, reports: dict[str, Message]) -> Message | None:
        """The copy of the record at a stream position, kind first; None where the scope has none.

        `reports` holds this record's reports by session, as far as they are rendered: what is missing is added, so that
        order entry and all copies of a record share one rendering. To send a copy again as it was, give the scope that
        it was sent with.
        """
        session = scope.told_as(fields)
        if session is None:
            return None
        report = reports.get(session)
        if report is None:
            report = reports[session] = self.report(fields, session)
        return self.copied(position, session, report)

    def copies(self, first: int, records: Sequence[tuple[Any, ...]], reports: list[Message | None]) -> list[Message]:
        """The copies of records from position `first` on, each of what the record's own session is told.

        `reports` are those reports, as far as they are rendered: what is missing is added, as by `copy`.
        """
        copies = []
        for place, fields in enumerate(records):
            session, report = fields[_SESSION], reports[place]
            if report is None:
                report = reports[place] = self.report(fields, session)
            copies.append(self.copied(first + place, session, report))
        return copies

    def report(self, fields: tuple[Any, ...], session: str) -> Message:
        """A copied record as order entry tells it to `session`, without its way back: that is order entry's own.

        In a copy the same tags say whose it is.
        """
        fields, _ = split_route(fields)
        return RENDERERS[fields[0]](fields, self._partition_text, session)

    def placed(self, position: int, message: Message) -> Message:
        """A message about a record that is no session's report."""
        msg_type, body = message
        return msg_type, b"%b%d\x01%b" % (self._place[1:], position + 1, body)

    def copied(self, position: int, session: str, report: Message) -> Message:
        """The copy of a report that `session` got, of one of the types that are copied: 8, 9, r and AE."""
        msg_type, body = report
        head = self._heads.get(session)
        if head is None:
            head = self._heads[session] = b"115=%b%b" % (session.encode("latin-1"), self._place)
        return msg_type, b"%b%d\x01%b%b" % (head, position + 1, body, _MARKS[msg_type])


class MassCancelCopies:
    """The OrderMassCancelReports(r) of one drop copy.

    Such a report is made of the answers of several symbol partitions: it is copied when the last has come. Before that
    there are reports in part only where a projection is read, so that its places have no gap.
    """

    def __init__(self) -> None:
        self._of_session: dict[str, MassRequests] = {}

    def take(self, stream: CopiedStream, position: int, fields: tuple[Any, ...], scope: Scope) -> Message | None:
        """A record of a user stream, kind first; the copy of the report that it completes, if any."""
        if fields[0] != _MASS_CANCELED:
            return None
        fields, _ = split_route(fields)
        participant, session = fields[4:6]
        if not scope.has_session(session, participant):
            return None
        if MassAnswer(*fields).scope > MassScope.ALL:
            return None  # a rejected scope of FIX 5.0 SP2: the report would be invalid on a FIX 4.4 drop copy
        requests = self._of_session.setdefault(session, MassRequests(session))
        report = requests.take(stream.symbol_partition, fields, 0)
        if report is None and scope.projections:
            report = requests.in_part(fields)
        return None if report is None else stream.copied(position, session, report)

    def state(self) -> tuple[Any, ...]:
        """The answers that wait for others, as msgpack takes them; sessions share the room for them."""
        room = KEPT_BYTES // max(1, len(self._of_session))
        states = ((session, requests.state(room)) for session, requests in self._of_session.items())
        return tuple((session, state) for session, state in states if state)

    def restore(self, state: tuple[Any, ...]) -> None:
        """Go on from what `state` gave elsewhere."""
        for session, requests in state:
            self._of_session[session] = MassRequests(session)
            self._of_session[session].restore(requests, 0)


def asked_participant(fields: Fields, scope: Scope) -> str | SessionRejectReason:
    """The participant whose orders a status request, H or AF, on a drop copy is about; or why it is rejected.

    One of those that anything in scope belongs to. DeliverToCompID(128) names one of several.
    """
    owners = scope.owners()
    named = fields.get(b"128")
    if named is None and len(owners) == 1:
        return next(iter(owners))
    participant = "" if named is None else named.decode("latin-1")
    return participant if participant in owners else SessionRejectReason.NOT_IN_SCOPE


def question_about(participant: str, scope: Scope, asked: ApplicationMessage, payload: bytes) -> bytes:
    """The record of a question, from that of an order-entry session: its answer may tell of what is in scope alone."""
    if participant in scope.participants:
        return payload
    accounts = tuple(sorted(account for account, owner in scope.accounts if owner == participant))
    sessions = tuple(sorted(session for session, owner in scope.sessions if owner == participant))
    return encode(scoped_status_request(asked.session_epoch, asked.msg_seq_num, accounts, sessions, payload))


def rejected(message: ApplicationMessage, reject_reason: SessionRejectReason) -> Message:
    """BusinessMessageReject(j) of a message that a drop copy does not take, or not so."""
    return BUSINESS_MESSAGE_REJECT, b"45=%d\x01372=%b\x01380=%d\x0158=%b\x01" % (
        message.msg_seq_num, message.msg_type, reject_reason.reason, reject_reason.text().encode("latin-1"),
    )  # fmt: skip
