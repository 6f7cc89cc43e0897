"""The history of a drop-copy session's scopes. Sans-I/O."""

from collections.abc import Sequence
from typing import TypeGuard, get_args

from ordinal.exchange.records.trading.trade_tape import OrderReport
from ordinal.exchange.records.trading.user_feed import UserFeedPayload
from ordinal.exchange.reference.drop_copy_scope import NO_SCOPE, OrderEvent, Scope

_ALWAYS_COPIED = frozenset(schema for schema in get_args(OrderEvent) if issubclass(schema, OrderReport))
"""The order events other than rejects, whose drop copy depends on the reject reason."""


class ScopeHistory:
    """The scopes of one drop-copy session, each effective from its sequencing time (nanoseconds UTC).

    An event is filtered by the scope in effect when it occurred, not when it is sent. A resend therefore matches the
    original, and a scope change does not alter the backlog. Events before the first scope are not copied.
    """

    __slots__ = ("_by_stream", "_latest", "_scopes", "_since")

    def __init__(self, scopes: Sequence[tuple[int, Scope]]) -> None:
        self._scopes = ((0, NO_SCOPE), *scopes)
        self._by_stream: dict[str, ScopeHistory] = {}
        self._since, self._latest = self._scopes[-1]

    @property
    def since(self) -> int:
        """The time at which the latest scope took effect."""
        return self._since

    @property
    def latest(self) -> Scope:
        """The scope now in effect."""
        return self._latest

    @property
    def had_projections(self) -> bool:
        """Whether any scope reads projections, which contain no status responses."""
        return any(scope.projections for _, scope in self._scopes)

    def at(self, time: int) -> Scope:
        """Return the scope in effect at `time`."""
        if time >= self._since:
            return self._latest
        return next(scope for since, scope in reversed(self._scopes) if since <= time)

    def on(self, stream: str) -> "ScopeHistory":
        """Return the history with each scope restricted to one stream."""
        scopes = self._by_stream.get(stream)
        if scopes is None:
            scopes = self._by_stream[stream] = ScopeHistory(
                [(since, scope.on(stream)) for since, scope in self._scopes]
            )
        return scopes

    def has_all(self, records: Sequence[UserFeedPayload], participant: str) -> TypeGuard[Sequence[OrderEvent]]:
        """Whether all these records of a participant's user stream are copied, each as its own session's report.

        This is a fast check for a whole batch. False may only mean that the records must be checked one by one.
        """
        scope = self._latest
        if participant not in scope.participants or scope.projections or not records:
            return False
        for record in records:
            # Any record can be the oldest, because venue time can be set back. Only reports have a time.
            if getattr(record, "transact_time", -1) < self._since:
                return False
            if type(record) not in _ALWAYS_COPIED and not scope.in_scope(record):
                return False
        return True

    def reporting_session(self, event: OrderEvent) -> str | None:
        """Apply `Scope.reporting_session` as of the event's time.

        Every event in a projection counts as in scope, even one selected by an earlier or later filter.
        """
        scope = self._latest if event.transact_time >= self._since else self.at(event.transact_time)
        session = scope.reporting_session(event)
        return self._session_in_any_scope(event) if session is None and scope.projections else session

    def in_scope(self, record: UserFeedPayload) -> bool:
        """Whether a record is an order event that was in scope at its own time."""
        return isinstance(record, OrderEvent) and self.reporting_session(record) is not None

    def reads(self, stream: str) -> bool:
        """Whether a user stream may contain events of any scope in the history."""
        return any(scope.reads(stream) for _, scope in self._scopes)

    def read_participants(self) -> frozenset[str]:
        """Return the participants whose user streams may contain events of any scope in the history."""
        return frozenset().union(*(scope.read_participants() for _, scope in self._scopes))

    def reads_since(self, stream: str) -> int:
        """Return the earliest time at which a user stream may contain events in scope."""
        return next(since for since, scope in self._scopes if scope.reads(stream))

    def sent_as(self, event: OrderEvent) -> str:
        """Return the order-entry session that was named in a drop copy already sent.

        A gateway sees a new scope shortly after it takes effect, and uses the old one until then.
        """
        session = self.reporting_session(event)
        return self._session_in_any_scope(event) if session is None else session

    def _session_in_any_scope(self, event: OrderEvent) -> str:
        sessions = (scope.reporting_session(event) for _, scope in self._scopes)
        return next(filter(None, sessions), event.session)
