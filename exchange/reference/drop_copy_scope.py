"""Decides which reports a drop-copy session receives. Gateways and projections share this filter."""

from collections.abc import Iterable
from dataclasses import dataclass

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.platform.projection import projected_user_stream
from ordinal.exchange.records.trading.reference_data import OwnedName
from ordinal.exchange.records.trading.reject_reasons import ADMISSION_REJECTS
from ordinal.exchange.records.trading.trade_tape import (
    CancelRejected,
    MassCanceled,
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderReduced,
    OrderRejected,
    OrderReplaced,
    OrderReport,
    OrderRestated,
    OrderTriggered,
    ReplaceRejected,
)
from ordinal.exchange.records.trading.user_feed import Fill, FillAmended, NotDelivered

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
    | OrderRejected
    | CancelRejected
    | ReplaceRejected
)
"""The records that have drop copies. Status responses go only to the requester."""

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

    def in_scope(self, record: Payload) -> bool:
        """Return whether a record is an order event in scope."""
        return isinstance(record, OrderEvent) and self.reporting_session(record) is not None

    def reporting_session(self, event: OrderEvent) -> str | None:
        """Return the session whose report of this event is copied, or None if the event is out of scope.

        This is the session that entered the order or sent the rejected request. If only the requester of a cancel or
        replace is in scope, it is the requester.
        """
        if type(event) is Fill or type(event) is OrderAccepted or isinstance(event, OrderReport):
            account = event.attributes.account
        elif event.reject_reason in ADMISSION_REJECTS:
            return None  # a request that failed admission never became an order
        else:
            account = event.account
        participant, session = event.participant, event.session
        if participant in self.participants:  # the usual case
            return session
        if (session, participant) in self.sessions or (account, participant) in self.accounts:
            return session
        requester = event.requester if type(event) is OrderCanceled or type(event) is OrderReplaced else None
        if requester is not None and (requester.session, participant) in self.sessions:
            return requester.session
        return None

    def is_relevant(self, record: Payload) -> bool:
        """Return whether a drop-copy session needs a user stream record, to copy it or for another report.

        Mass cancel responses are combined into one report for all partitions. NotDelivered is always relevant, because
        its recipient is unknown.
        """
        if type(record) is MassCanceled:
            return self.has_session(record.session, record.participant)
        return type(record) is NotDelivered or self.in_scope(record)


NO_SCOPE = Scope(frozenset())


def _to_owned_name(pair: Iterable[str]) -> OwnedName:
    return OwnedName(*pair)


def _sort_pairs(pairs: frozenset[OwnedName]) -> tuple[OwnedName, ...]:
    return tuple(sorted(pairs))
