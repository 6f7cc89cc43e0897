"""Decides which reports a drop-copy session receives, by the scope in effect at the time of each event."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple, TypeGuard, get_args

from exchange.records.trading.entities import find_recipient
from exchange.records.trading.reference_data import SessionSet
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS
from exchange.records.trading.trade_tape import (
    CancelReason,
    CancelRejected,
    ContractSettled,
    OrderAccepted,
    OrderCanceled,
    OrderCapped,
    OrderExpired,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    OrderRestated,
    OrderRestricted,
    OrderRetreated,
    OrderTriggered,
    ReplaceRejected,
    ScriptedMessage,
)
from exchange.records.trading.user_stream import Fill, FillAmended, UserStreamPayload
from exchange.runtime.times import UtcNs

OrderEvent = (
    Fill
    | FillAmended
    | OrderAccepted
    | OrderCanceled
    | OrderReplaced
    | OrderExpired
    | OrderRestated
    | OrderTriggered
    | OrderReduced
    | OrderCapped
    | OrderRestricted
    | OrderRetreated
    | OrderRejected
    | CancelRejected
    | ReplaceRejected
    | ScriptedMessage
)
"""The records that have drop copies. Status responses go only to the requester."""

_ALWAYS_COPIED = frozenset(schema for schema in get_args(OrderEvent) if issubclass(schema, OrderReport)) - {
    OrderCanceled
}
"""The order events that are copied whenever their order is in scope.

Cancels, rejects and ScriptedMessages are not among them. Whether those are copied also depends on their reason, or on
`is_copied`.
"""
_TAKEN_OVER = CancelReason.TAKEN_OVER


class OwnedName(NamedTuple):
    """An account or session with its owner."""

    name: str
    participant: str


@dataclass(frozen=True, slots=True)
class Scope:
    """A drop-copy scope. An event is in scope if its participant, its account or its session is listed.

    Each account and session is paired with the participant that owns it.
    """

    participants: frozenset[str]
    accounts: frozenset[OwnedName] = frozenset()
    sessions: frozenset[OwnedName] = frozenset()

    @classmethod
    def of(cls, record: SessionSet) -> Scope:
        """Return the scope of a drop-copy session. If its settings list nothing, the scope is the session's owner."""
        session = record.session
        accounts = frozenset(map(OwnedName, session.scope_accounts, record.account_owners, strict=True))
        sessions = frozenset(map(OwnedName, session.scope_sessions, record.session_owners, strict=True))
        default = () if accounts or sessions else (session.participant,)
        return cls(frozenset(session.scope_participants or default), accounts, sessions)

    def reads(self, stream: str) -> bool:
        """Return whether a user stream may contain events in scope."""
        _, _, participant = stream.partition("/")
        return participant in self.owners()

    def owners(self) -> frozenset[str]:
        """Return the participants that own anything in scope."""
        return self.participants.union(owner for _, owner in (*self.accounts, *self.sessions))

    def adds_to(self, earlier: Scope, participant: str) -> bool:
        """Return whether this scope may have events of a participant that `earlier` has not."""
        if participant in earlier.participants:
            return False
        added = (*(self.accounts - earlier.accounts), *(self.sessions - earlier.sessions))
        return participant in self.participants or any(owner == participant for _, owner in added)

    def has_session(self, session: str, participant: str) -> bool:
        """Return whether all of a session's order events are in scope."""
        return participant in self.participants or (session, participant) in self.sessions

    def reporting_session(self, event: OrderEvent) -> str | None:
        """Return the session whose report of this event is copied, or None if the event is out of scope.

        Normally that is the session that entered the order, or that sent the rejected request. But another session may
        cancel or replace the order. If only that requesting session is in scope, it is returned instead.
        """
        if type(event) is Fill or type(event) is OrderAccepted:
            account = event.attributes.account
        elif isinstance(event, OrderReport):
            if type(event) is OrderCanceled and event.reason is _TAKEN_OVER:
                return None
            account = event.attributes.account
        elif isinstance(event, ScriptedMessage):
            return event.session if event.is_copied and self.has_session(event.session, event.participant) else None
        elif event.reject_reason in ADMISSION_REJECTS:
            return None  # a request that failed admission never became an order
        else:
            account = event.account
        participant, session = event.participant, event.session
        if participant in self.participants:  # the usual case
            return session
        if (find_recipient(session), participant) in self.sessions or (account, participant) in self.accounts:
            return session
        requester = event.requester if type(event) is OrderCanceled or type(event) is OrderReplaced else None
        if requester is not None and (requester.session, participant) in self.sessions:
            return requester.session
        return None


class ScopeHistory:
    """The scopes of one drop-copy session, each effective from its sequencing time.

    An event is filtered by the scope in effect when it occurred, not when it is sent. A resend therefore matches the
    original, and a scope change does not alter the backlog. Events before the first scope are not copied.
    """

    __slots__ = ("_scopes", "_since", "latest")

    def __init__(self, scopes: Sequence[tuple[UtcNs, Scope]]) -> None:
        self._scopes = ((0, Scope(frozenset())), *scopes)
        self._since, self.latest = self._scopes[-1]

    def at(self, time: UtcNs) -> Scope:
        """Return the scope in effect at `time`."""
        if time >= self._since:
            return self.latest
        return next(scope for since, scope in reversed(self._scopes) if since <= time)

    def has_all(self, records: Sequence[UserStreamPayload], participant: str) -> TypeGuard[Sequence[OrderEvent]]:
        """Return True if a fast check shows that every record of a batch from a user stream gets a drop copy.

        The check covers the usual case, in which the stream's whole `participant` is in scope. Each copy then names the
        record's own session. False only means that the records must be checked one by one.
        """
        scope = self.latest
        if participant not in scope.participants or not records:
            return False
        for record in records:
            # Check the time of every record, and not just the first, because venue time can be set back. A record
            # without a `transact_time`, such as a heartbeat, fails this check.
            if getattr(record, "transact_time", -1) < self._since:
                return False
            if type(record) in _ALWAYS_COPIED or (type(record) is OrderCanceled and record.reason is not _TAKEN_OVER):
                continue
            if not self.in_scope(record):
                return False
        return True

    def reporting_session(self, event: OrderEvent) -> str | None:
        """Apply `Scope.reporting_session` as of the event's time."""
        scope = self.latest if event.transact_time >= self._since else self.at(event.transact_time)
        return scope.reporting_session(event)

    def in_scope(self, record: UserStreamPayload) -> bool:
        """Whether a record is an order event that was in scope at its own time."""
        return isinstance(record, OrderEvent) and self.reporting_session(record) is not None

    def has_settlement(self, record: UserStreamPayload, stream: str) -> TypeGuard[ContractSettled]:
        """Whether a record is a ContractSettled that gets a drop copy.

        It gets one if the scope at the record's time listed the participant that owns `stream`, or any of that
        participant's accounts or sessions.
        """
        return isinstance(record, ContractSettled) and self.at(record.transact_time).reads(stream)

    def reads(self, stream: str) -> bool:
        """Whether a user stream may contain events of any scope in the history."""
        return any(scope.reads(stream) for _, scope in self._scopes)

    def owners(self) -> frozenset[str]:
        """Return the participants whose user streams may contain events of any scope in the history."""
        return frozenset().union(*(scope.owners() for _, scope in self._scopes))

    def reads_since(self, stream: str) -> UtcNs:
        """Return the time from which a user stream may contain events in scope. Call this only if `reads` is true."""
        return next(since for since, scope in self._scopes if scope.reads(stream))

    def grown_at(self, stream: str) -> UtcNs:
        """Return when the scope last gained events of a user stream. Call this only if `reads` is true."""
        _, _, participant = stream.partition("/")
        changes = pairwise(self._scopes)
        return max(since for (_, earlier), (since, scope) in changes if scope.adds_to(earlier, participant))

    def sent_as(self, event: OrderEvent) -> str:
        """Return the order-entry session to name in a resent drop copy. It must be the same as in the original.

        The scope at the event's time normally decides the session. But a gateway learns of a new scope with a short
        delay, so it may have sent the original under another scope. So if the event is outside the scope of its time,
        the other scopes are tried too.
        """
        for scope in (self.at(event.transact_time), *(scope for _, scope in self._scopes)):
            if (session := scope.reporting_session(event)) is not None:
                return session
        return event.session
