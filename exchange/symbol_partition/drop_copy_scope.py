"""Decides which reports a drop-copy session receives. Gateways and projections share this filter."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from exchange.records.kinds import Kind
from exchange.records.platform.projection import projected_user_stream
from exchange.records.trading.reference_data import OwnedName
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS
from exchange.records.trading.routes import split_route
from exchange.records.trading.trade_tape import (
    CancelRejected,
    MassCanceled,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    OrderReplaced,
    OrderRestated,
    ReplaceRejected,
)
from exchange.records.trading.user_feed import Fill, NotDelivered

_PARTICIPANT = 4
_SESSION = 5
_REQUESTER = 6
_COPIED: Mapping[int, Any] = {
    int(Kind.ORDER_ACCEPTED): OrderAccepted,
    int(Kind.ORDER_REJECTED): OrderRejected,
    int(Kind.ORDER_REPLACED): OrderReplaced,
    int(Kind.ORDER_CANCELED): OrderCanceled,
    int(Kind.ORDER_EXPIRED): OrderExpired,
    int(Kind.ORDER_RESTATED): OrderRestated,
    int(Kind.FILL): Fill,
    int(Kind.CANCEL_REJECTED): CancelRejected,
    int(Kind.REPLACE_REJECTED): ReplaceRejected,
}
"""The order events. Status responses go only to the requester, and feed heartbeats are not order events."""
COPIED_KINDS = frozenset(_COPIED)
_ACCOUNT_INDEXES = {kind: record._fields.index("account") for kind, record in _COPIED.items()}
"""The index of the account field, by record kind."""
_REJECT_REASON_INDEXES = {
    kind: record._fields.index("reject_reason") for kind, record in _COPIED.items() if "reject_reason" in record._fields
}
_KINDS_WITH_REQUESTER = frozenset((int(Kind.ORDER_CANCELED), int(Kind.ORDER_REPLACED)))
"""The record kinds whose requester may differ from the session that entered the order."""
_MASS_CANCELED = int(Kind.MASS_CANCELED)
_NOT_DELIVERED = int(Kind.NOT_DELIVERED)
_FIELD_COUNTS = {kind: len(record._fields) for kind, record in _COPIED.items()} | {
    _MASS_CANCELED: len(MassCanceled._fields),
    _NOT_DELIVERED: len(NotDelivered._fields),
}
"""The field count of each record kind that is relevant to drop copy."""

EncodedScope = tuple[tuple[str, ...], tuple[OwnedName, ...], tuple[OwnedName, ...], tuple[OwnedName, ...]]
"""A scope in record form: participants, accounts, sessions and projections, each sorted."""


@dataclass(frozen=True, slots=True)
class Scope:
    """A drop-copy scope: the union of participants, accounts and sessions (the last two paired with their owners).

    If `projections` is set, the session reads those projections instead of the user streams.
    """

    participants: frozenset[str]
    accounts: frozenset[OwnedName] = frozenset()
    sessions: frozenset[OwnedName] = frozenset()
    projections: frozenset[OwnedName] = frozenset()

    @classmethod
    def of(
        cls,
        participants: Iterable[str],
        accounts: Iterable[Iterable[str]],
        sessions: Iterable[Iterable[str]],
        projections: Iterable[Iterable[str]] = (),
    ) -> "Scope":
        """Build a scope from the fields of a DropCopyScopeSet or the result of `encoded`."""
        owned = (frozenset(map(_to_owned_name, pairs)) for pairs in (accounts, sessions, projections))
        return cls(frozenset(participants), *owned)

    def encoded(self) -> EncodedScope:
        """Return the scope in a form that msgpack can encode. Equal scopes give equal bytes."""
        accounts, sessions, projections = map(_sort_pairs, (self.accounts, self.sessions, self.projections))
        return tuple(sorted(self.participants)), accounts, sessions, projections

    def reads(self, stream: str) -> bool:
        """Return whether a session with this scope reads the given stream of a user partition."""
        return stream.partition("/")[2] in self.read_participants()

    def on(self, stream: str) -> "Scope":
        """Return the scope that applies to `stream`: NO_SCOPE if the session reads its events from other streams."""
        return self if self.reads(stream) else NO_SCOPE

    def read_participants(self) -> frozenset[str]:
        """Return the participant part of each stream name to read: `ACME`, or `ACME/desk` for projection `desk`."""
        if self.projections:
            return frozenset(projected_user_stream(participant, name) for name, participant in self.projections)
        return self.owners()

    def owners(self) -> frozenset[str]:
        """Return the participants that own anything in scope."""
        return self.participants.union(owner for _, owner in (*self.accounts, *self.sessions))

    def has_session(self, session: str, participant: str) -> bool:
        """Return whether all of a session's order events are in scope."""
        return participant in self.participants or (session, participant) in self.sessions

    def in_scope(self, fields: tuple[Any, ...]) -> bool:
        """Return whether a decoded user stream record is in scope."""
        return self.reporting_session(fields) is not None

    def reporting_session(self, fields: tuple[Any, ...]) -> str | None:
        """Return the session whose report of this record is copied, or None if the record is out of scope.

        This is the session that entered the order or sent the rejected request. If only the requester of a cancel or
        replace is in scope, it is the requester.
        """
        kind = fields[0]
        account_index = _ACCOUNT_INDEXES.get(kind)
        if account_index is None or (
            kind in _REJECT_REASON_INDEXES and fields[_REJECT_REASON_INDEXES[kind]] in ADMISSION_REJECTS
        ):
            return None  # a request that failed admission never became an order
        participant: str = fields[_PARTICIPANT]
        session: str = fields[_SESSION]
        if participant in self.participants:  # the usual case
            return session
        if self.has_session(session, participant) or (fields[account_index], participant) in self.accounts:
            return session
        if kind in _KINDS_WITH_REQUESTER and (fields[_REQUESTER], participant) in self.sessions:
            return str(fields[_REQUESTER])
        return None

    def is_relevant(self, fields: tuple[Any, ...]) -> bool:
        """Return whether a drop-copy session needs a user stream record, to copy it or for another report.

        Mass cancel responses are combined into one report for all partitions. NotDelivered is always relevant, because
        its recipient is unknown. Returns False for a malformed record.
        """
        fields, _ = split_route(fields)
        kind = fields[0]
        if len(fields) != _FIELD_COUNTS.get(kind):
            return False
        try:
            if kind == _MASS_CANCELED:
                return self.has_session(fields[_SESSION], fields[_PARTICIPANT])
            return kind == _NOT_DELIVERED or self.in_scope(fields)
        except TypeError:  # a malformed record has an unhashable value in place of a name
            return False


NO_SCOPE = Scope(frozenset())


def _to_owned_name(pair: Iterable[str]) -> OwnedName:
    return OwnedName(*pair)


def _sort_pairs(pairs: frozenset[OwnedName]) -> tuple[OwnedName, ...]:
    return tuple(sorted(pairs))
