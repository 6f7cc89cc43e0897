"""The scopes that a drop-copy session has had. Pure."""

from collections.abc import Sequence
from typing import Any

from exchange.symbol_partition.drop_copy_scope import COPIED_KINDS, NO_SCOPE, Scope
from gateway.reports.recipients import REJECTED_AT

_TIME = 3
_SESSION = 5


class ScopeHistory:
    """The scopes of one drop-copy session, each from the time on at which it was sequenced (nanoseconds UTC).

    An event is copied by the scope of its own time, whenever it is sent: so that a copy which is sent again is what it
    was, and what was owed before a change stays owed. Before the first scope nothing is copied.
    """

    __slots__ = ("_latest", "_on", "_scopes", "_since")

    def __init__(self, scopes: Sequence[tuple[int, Scope]]) -> None:
        self._scopes = ((0, NO_SCOPE), *scopes)
        self._on: dict[str, ScopeHistory] = {}
        self._since, self._latest = self._scopes[-1]

    @property
    def since(self) -> int:
        """When the latest scope began."""
        return self._since

    @property
    def latest(self) -> Scope:
        """The scope of what happens now."""
        return self._latest

    @property
    def had_projections(self) -> bool:
        """Whether projections were ever read, which lack answers."""
        return any(scope.projections for _, scope in self._scopes)

    def at(self, time: int) -> Scope:
        """The scope of what happened then."""
        if time >= self._since:
            return self._latest
        return next(scope for since, scope in reversed(self._scopes) if since <= time)

    def on(self, stream: str) -> "ScopeHistory":
        """As Scope.on, for each of them."""
        scopes = self._on.get(stream)
        if scopes is None:
            scopes = self._on[stream] = ScopeHistory([(since, scope.on(stream)) for since, scope in self._scopes])
        return scopes

    def has_all(self, participant: str, records: Sequence[tuple[Any, ...]]) -> bool:
        """Whether of each of these records of a participant's user stream its own session's report is copied.

        False may also mean that it takes a closer look: this is what can be said of many records at once.
        """
        scope = self._latest
        if participant not in scope.participants or scope.projections:
            return False
        # The first is the oldest: in a stream time does not go back.
        if not records or not {fields[0] for fields in records} <= COPIED_KINDS or records[0][_TIME] < self._since:
            return False
        return all(scope.in_scope(fields) for fields in records if fields[0] in REJECTED_AT)

    def told_as(self, fields: tuple[Any, ...]) -> str | None:
        """As Scope.told_as, by the scope of the record's time; but of a projection all was sent that it has."""
        if fields[0] not in COPIED_KINDS:
            return None
        scope = self.at(fields[_TIME])
        told = scope.told_as(fields)
        return self._told_by_any(fields) if told is None and scope.projections else told

    def in_scope(self, fields: tuple[Any, ...]) -> bool:
        """As Scope.in_scope, by the scope of the record's time."""
        return self.told_as(fields) is not None

    def reads(self, stream: str) -> bool:
        """Whether a user stream can hold anything that was ever in scope."""
        return any(scope.reads(stream) for _, scope in self._scopes)

    def read_participants(self) -> frozenset[str]:
        """The participants whose user streams can hold anything that was ever in scope."""
        return frozenset().union(*(scope.read_participants() for _, scope in self._scopes))

    def reads_since(self, stream: str) -> int:
        """From when on a user stream can hold what is in scope."""
        return next(since for since, scope in self._scopes if scope.reads(stream))

    def sent_as(self, fields: tuple[Any, ...]) -> str:
        """The session whose report a copy was that has been sent.

        A gateway learns of a new scope a moment after it counts: what was sent meanwhile was sent by the old one.
        """
        told = self.told_as(fields)
        return self._told_by_any(fields) if told is None else told

    def _told_by_any(self, fields: tuple[Any, ...]) -> str:
        told = (scope.told_as(fields) for _, scope in self._scopes)
        return next(filter(None, told), fields[_SESSION])
