"""Encodes drop copies and validates the requests of drop-copy sessions. Sans-I/O.

A drop copy is the order-entry report, followed by CopyMsgIndicator(797) if the message type has that field. Three
fields in front of the report identify its source:

- OnBehalfOfCompID(115) is the session that received the report.
- ApplID(1180) is the name of the user stream.
- ApplSeqNum(1181) is the record's stream position + 1.

FIX 4.4 lacks ApplID and ApplSeqNum, so only the extended dialect uses these tags. For the other dialects, this module
puts their values in HopCompID(628) and HopRefID(630).
"""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from exchange.records.trading.order_entry import (
    MassScope,
    MassStatusRequest,
    OrderStreamPayload,
    ScopedStatusRequest,
    StatusRequest,
)
from exchange.records.trading.trade_tape import MassCanceled, Report
from exchange.reference.drop_copy_scope import Scope
from exchange.runtime.times import MonotonicNs
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import ApplicationMessage, Message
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
    Tag,
)
from gateway.fix.session.writer import encode_business_reject, encode_text
from gateway.messages.dictionary.echo import restrict_to_fix_4_4
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.execution_report import TRANSLATED_MESSAGE, VERBATIM_MESSAGE, render
from gateway.messages.rejects import GatewayRejectReason
from gateway.messages.value_texts import UTC_DATES, TradeDates
from gateway.sessions.delivery.mass_requests import MAX_STATE_BYTES, MassRequests

DROP_COPY_REQUEST_TYPES: Final = frozenset(
    (TRADE_CAPTURE_REPORT_REQUEST, APPLICATION_MESSAGE_REQUEST, ORDER_STATUS_REQUEST, ORDER_MASS_STATUS_REQUEST)
)
"""Message types that a drop-copy session supports. Other FIX 4.4 types are rejected as NOT_ON_A_DROP_COPY.

ApplicationMessageRequest requires the extended dialect. In every other dialect, the session layer rejects it.
"""

_COPY_INDICATOR = b"797=Y\x01"
_SUFFIXES: Mapping[bytes, bytes] = {
    EXECUTION_REPORT: _COPY_INDICATOR,
    TRADE_CAPTURE_REPORT: _COPY_INDICATOR,
    # FIX 4.4 defines no CopyMsgIndicator for the next two types (vol. 4 and 5). The client knows that they are copies
    # because they arrive on a drop-copy session.
    ORDER_CANCEL_REJECT: b"",
    ORDER_MASS_CANCEL_REPORT: b"",
    VERBATIM_MESSAGE: b"",
    TRANSLATED_MESSAGE: b"",
}
"""The bytes appended to the body, by MsgType."""
_SCRIPTED_TYPES = (VERBATIM_MESSAGE, TRANSLATED_MESSAGE)
"""The MsgTypes of a sandbox's scripted messages. The sandbox's proxy converts these to drop copies.

Their bodies must not be edited here, because each embeds a message with a stated length.
"""


_STANDARD_SEQUENCE_FIELDS: Final = b"\x01627=1\x01628=%b\x01630="
_EXTENDED_SEQUENCE_FIELDS: Final = b"\x011180=%b\x011181="
"""The templates for a drop copy's ApplID and ApplSeqNum, by dialect. The caller appends the ApplSeqNum's value."""


class DropCopyEncoder:
    """Encodes the drop copies of one user stream, `<symbol partition>/<participant>`, in one dialect."""

    __slots__ = ("_dates", "_heads", "_is_strict", "_sequence_fields", "name", "participant", "symbol_partition")

    def __init__(self, name: str, dialect: str = Dialect.STRICT, dates: TradeDates = UTC_DATES) -> None:
        self._dates = dates
        self.name = name
        self.symbol_partition, _, self.participant = name.partition("/")
        self._is_strict = dialect != Dialect.EXTENDED
        self._heads: dict[str, bytes] = {}
        template = _EXTENDED_SEQUENCE_FIELDS if dialect == Dialect.EXTENDED else _STANDARD_SEQUENCE_FIELDS
        self._sequence_fields = template % name.encode("latin-1")

    def report(self, record: Report, session: str) -> Message:
        """Render a record as order entry reports it to `session`, but without the reply routing fields.

        They are left out because a drop copy needs OnBehalfOfCompID(115), a routing field, to name the originating
        session.
        """
        return render(record, self.symbol_partition, session, False, self._dates)  # noqa: FBT003 - positional, for speed

    def add_sequence_fields(self, position: int, message: Message) -> Message:
        """Add ApplID and ApplSeqNum to a message that is not a session's report."""
        msg_type, body = message
        return msg_type, b"%b%d\x01%b" % (self._sequence_fields[1:], position + 1, body)

    def wrap(self, position: int, session: str, report: Message) -> Message:
        """Wrap a report to `session` as a drop copy. Its MsgType must be a key of _SUFFIXES."""
        msg_type, body = report
        if self._is_strict and (b"\x01453=" in body or b"\x012362=" in body) and msg_type not in _SCRIPTED_TYPES:
            body = restrict_to_fix_4_4(body)
        head = self._heads.get(session)
        if head is None:
            head = self._heads[session] = b"115=%b%b" % (session.encode("latin-1"), self._sequence_fields)
        return msg_type, b"%b%d\x01%b%b" % (head, position + 1, body, _SUFFIXES[msg_type])


class MassCancelCopies:
    """Builds the OrderMassCancelReports(r) of one drop-copy session.

    A report combines the responses of several symbol partitions and is sent when the last one arrives.
    """

    def __init__(self) -> None:
        self._by_session: dict[str, MassRequests] = {}

    def on_record(self, stream: DropCopyEncoder, position: int, response: MassCanceled, scope: Scope) -> Message | None:
        """Process one symbol partition's response. Return the drop copy of the resulting report, if any."""
        session = response.session
        if not scope.has_session(session, response.participant):
            return None
        if response.scope > MassScope.ALL:
            # Send no copy. The request was rejected for a MassCancelRequestType(530) that exists only in FIX 5.0 SP2.
            # The report would repeat that value, and so be invalid on a FIX 4.4 drop copy.
            return None
        requests = self._by_session.setdefault(session, MassRequests(session))
        report = requests.on_record(stream.symbol_partition, replace(response, route=b""), MonotonicNs(0))
        return None if report is None else stream.wrap(position, session, report)

    def state(self) -> dict[str, bytes]:
        """Encode the mass cancels that still await responses, by the session that requested them.

        Each session gets an equal share of MAX_STATE_BYTES. Its newest requests are omitted if they do not fit.
        """
        budget = MAX_STATE_BYTES // max(1, len(self._by_session))
        states = ((session, requests.state(budget)) for session, requests in self._by_session.items())
        return {session: state for session, state in states if state}

    def restore(self, state: dict[str, bytes]) -> None:
        """Restore from the result of `state`."""
        for session, requests in state.items():
            self._by_session[session] = MassRequests(session)
            self._by_session[session].restore(requests, MonotonicNs(0))


def resolve_participant(fields: Fields, scope: Scope) -> str | GatewayRejectReason:
    """Return the participant that a status request (H or AF) refers to, or the reject reason.

    The participant must be in the scope, or own an account or a session that is in the scope. If several participants
    qualify, DeliverToCompID(128) must name one.
    """
    owners = scope.owners()
    deliver_to = fields.get(Tag.DELIVER_TO_COMP_ID)
    if deliver_to is None and len(owners) == 1:
        return next(iter(owners))
    participant = "" if deliver_to is None else deliver_to.decode("latin-1")
    return participant if participant in owners else GatewayRejectReason.NOT_IN_SCOPE


def restrict_to_scope(participant: str, scope: Scope, request: StatusRequest | MassStatusRequest) -> OrderStreamPayload:
    """Limit a status request to the scope's accounts and sessions, unless the scope has the whole participant."""
    if participant in scope.participants:
        return request
    accounts = tuple(sorted(account for account, owner in scope.accounts if owner == participant))
    sessions = tuple(sorted(session for session, owner in scope.sessions if owner == participant))
    return ScopedStatusRequest(accounts, sessions, request)


def build_business_reject(message: ApplicationMessage, reject_reason: GatewayRejectReason) -> Message:
    """Build the BusinessMessageReject(j) for an unsupported or unauthorized message."""
    body = encode_business_reject(message.msg_seq_num, message.fields, reject_reason.reason)
    return BUSINESS_MESSAGE_REJECT, body + encode_text(reject_reason.format())
