"""Whose reports a drop copy is sent: the one rule by which gateways copy and projections choose."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from exchange.records.kinds import Kind
from exchange.records.platform.projection import projected_user_stream
from exchange.records.trading.reference_data import Owned
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE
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
"""What happens to orders. A status answer tells only whoever asked, and a tick is no event of anybody's."""
COPIED_KINDS = frozenset(_COPIED)
_ACCOUNTS = {kind: record._fields.index("account") for kind, record in _COPIED.items()}
"""By copied kind: where the account stands."""
_REJECTIONS = {
    kind: record._fields.index("reject_reason") for kind, record in _COPIED.items() if "reject_reason" in record._fields
}
_CHANGES = frozenset((int(Kind.ORDER_CANCELED), int(Kind.ORDER_REPLACED)))
"""The kinds that another session than the order's own may have asked for."""
_MASS_CANCELED = int(Kind.MASS_CANCELED)
_NOT_DELIVERED = int(Kind.NOT_DELIVERED)
_LENGTHS = {kind: len(record._fields) for kind, record in _COPIED.items()} | {
    _MASS_CANCELED: len(MassCanceled._fields),
    _NOT_DELIVERED: len(NotDelivered._fields),
}
"""By kind that a drop copy may be told of: how many fields a record has."""

Encoded = tuple[tuple[str, ...], tuple[Owned, ...], tuple[Owned, ...], tuple[Owned, ...]]
"""A scope as records carry it: participants, accounts, sessions and projections, in order."""


@dataclass(frozen=True, slots=True)
class Scope:
    """A drop-copy session gets what concerns any of these; accounts and sessions with their participants.

    With `projections`, each of a participant's streams, it reads those instead of the user streams themselves.
    """

    participants: frozenset[str]
    accounts: frozenset[Owned] = frozenset()
    sessions: frozenset[Owned] = frozenset()
    projections: frozenset[Owned] = frozenset()

    @classmethod
    def of(
        cls,
        participants: Iterable[str],
        accounts: Iterable[Iterable[str]],
        sessions: Iterable[Iterable[str]],
        projections: Iterable[Iterable[str]] = (),
    ) -> "Scope":
        """The scope of a DropCopyScopeSet's fields, or of what `encoded` gave."""
        owned = (frozenset(map(_owned, pairs)) for pairs in (accounts, sessions, projections))
        return cls(frozenset(participants), *owned)

    def encoded(self) -> Encoded:
        """The scope as msgpack takes it; equal scopes give equal bytes."""
        accounts, sessions, projections = map(_in_order, (self.accounts, self.sessions, self.projections))
        return tuple(sorted(self.participants)), accounts, sessions, projections

    def reads(self, stream: str) -> bool:
        """Whether a stream of a user partition can hold anything of this scope that is read there."""
        return stream.partition("/")[2] in self.read_participants()

    def on(self, stream: str) -> "Scope":
        """The scope of what is copied from this stream: none where the same events are read from another one."""
        return self if self.reads(stream) else NO_SCOPE

    def read_participants(self) -> frozenset[str]:
        """The participants whose streams hold what is in scope; `ACME/desk` is ACME as the projection `desk` has it."""
        if self.projections:
            return frozenset(projected_user_stream(participant, name) for name, participant in self.projections)
        return self.owners()

    def owners(self) -> frozenset[str]:
        """The participants whom anything in scope belongs to."""
        return self.participants.union(owner for _, owner in (*self.accounts, *self.sessions))

    def has_session(self, session: str, participant: str) -> bool:
        """Whether everything that a session is told of orders is copied."""
        return participant in self.participants or (session, participant) in self.sessions

    def in_scope(self, fields: tuple[Any, ...]) -> bool:
        """Whether a record of a user stream, kind first, is copied."""
        return self.told_as(fields) is not None

    def told_as(self, fields: tuple[Any, ...]) -> str | None:
        """The session whose report on a record is copied; None: the record is not copied.

        It is the one that entered the order, or that asked for what was rejected. Only a scope that has no more of an
        event than the session that asked for it gets the report of that one.
        """
        kind = fields[0]
        account_at = _ACCOUNTS.get(kind)
        if account_at is None or (kind in _REJECTIONS and fields[_REJECTIONS[kind]] in REJECTED_AT_THE_GATE):
            return None  # what is rejected at the gate never was an order
        participant: str = fields[_PARTICIPANT]
        session: str = fields[_SESSION]
        if participant in self.participants:  # the usual case
            return session
        if self.has_session(session, participant) or (fields[account_at], participant) in self.accounts:
            return session
        if kind in _CHANGES and (fields[_REQUESTER], participant) in self.sessions:
            return str(fields[_REQUESTER])
        return None

    def tells_of(self, fields: tuple[Any, ...]) -> bool:
        """Whether a drop copy is told anything of a record of a user stream that it reads, be it a copy or not.

        Answers to a mass cancel become one report of all partitions, and whom an undelivered record concerned nobody
        knows. False for whatever is no record of ours.
        """
        fields, _ = split_route(fields)
        kind = fields[0]
        if len(fields) != _LENGTHS.get(kind):
            return False
        try:
            if kind == _MASS_CANCELED:
                return self.has_session(fields[_SESSION], fields[_PARTICIPANT])
            return kind == _NOT_DELIVERED or self.in_scope(fields)
        except TypeError:  # a name that is no text, but something that cannot even be looked up
            return False


NO_SCOPE = Scope(frozenset())


def _owned(pair: Iterable[str]) -> Owned:
    name, participant = pair
    return name, participant


def _in_order(pairs: frozenset[Owned]) -> tuple[Owned, ...]:
    return tuple(sorted(pairs))
