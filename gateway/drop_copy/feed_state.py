"""Converts user-stream records to drop copies for one session and tracks its progress. Sans-I/O.

The state is saved in the session's journal, so any gateway can resume from it and report the same totals.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.symbol_partition.drop_copy_scope import COPIED_KINDS, Scope
from gateway.drop_copy.application_replay import replayed_copy
from gateway.drop_copy.encoder import DropCopyEncoder, MassCancelCopies
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.messages import Message
from gateway.messages.news import FEED_HEARTBEAT_BUILDERS, RunningTotals, TotalsState, not_delivered_news
from gateway.reports.recipients import CONTROL_KINDS, cause_of
from gateway.sessions.mass_requests import MassRequests

_TIME = 3
_SESSION = 5
_NEVER = 2**63
_MASS_CANCELED = int(Kind.MASS_CANCELED)
_ORDER_LISTED = int(Kind.ORDER_LISTED)
_STATUS_RESPONSES = frozenset((int(Kind.ORDER_STATUS), int(Kind.STATUS_UNKNOWN), _ORDER_LISTED))
"""Record kinds that respond to a session's own status requests."""
_QUARANTINE_MARKERS = frozenset((int(Kind.NOT_DELIVERED), int(Kind.NOT_PROJECTED)))
"""Placeholders for quarantined records, which may have described events in scope."""


class DropCopyBatch(NamedTuple):
    """Drop copies from one user stream, with the position and cause of each record."""

    positions: list[int]
    messages: list[Message]
    causes: list[int]


class DropCopyFeedState:
    """The feed state of session `name` in one dialect. `counts` enables the totals for feed heartbeats."""

    def __init__(self, name: str, scopes: ScopeHistory, counts: bool, state: tuple[Any, ...], dialect: str) -> None:
        self.scopes = scopes
        self.completed_requests = 0
        """The number of status requests completed since the caller last cleared this counter."""
        self._state_due = False
        self._name = name
        self._counts = counts
        self.dialect = dialect
        self._streams: dict[str, DropCopyEncoder] = {}
        self._totals: dict[str, RunningTotals] = {}
        self._mass_cancels = MassCancelCopies()
        self.mass_status = MassRequests(name)
        """The session's own mass status requests."""
        if state:
            stream_totals, mass_cancels, mass_status = state
            if not scopes.latest.projections:  # with projections, pending requests are dropped on disconnect
                self.mass_status.restore(mass_status, 0)
            for stream, totals in stream_totals:
                saved = TotalsState(*totals)
                self._totals[stream] = RunningTotals(stream, saved if counts else TotalsState(saved.end))
            self._mass_cancels.restore(mass_cancels)

    def state(self) -> tuple[Any, ...]:
        """Return the state in the msgpack-serializable form that the constructor accepts."""
        totals = tuple((stream, tuple(totals.state())) for stream, totals in self._totals.items())
        return totals, self._mass_cancels.state(), self.mass_status.state()

    def pop_state_due(self) -> bool:
        """Return and clear the flag that the state must be journalled because a multi-record message was built."""
        due, self._state_due = self._state_due, False
        return due

    def end(self, stream: str) -> int | None:
        """Return the end up to which a user stream has been processed, or None if it has not been started."""
        totals = self._totals.get(stream)
        return None if totals is None else totals.end

    def start_at(self, stream: str, first: int) -> None:
        """Start a stream at `first`. Earlier records are not copied."""
        self._totals[stream] = RunningTotals(stream, TotalsState(first))

    def skip_to(self, stream: str, end: int) -> None:
        """Skip the records below `end`, which retention has removed."""
        self._totals[stream].end = max(self._totals[stream].end, end)

    def encoder_for(self, name: str) -> DropCopyEncoder:
        """Return the cached encoder for a user stream."""
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = DropCopyEncoder(name, self.dialect)
        return stream

    def on_records(
        self,
        name: str,
        first: int,
        records: Sequence[tuple[Any, ...]],
        reports: list[Message | None],
        unsent: int,
    ) -> list[DropCopyBatch | Message]:
        """Process a user stream's records from position `first` and return the output in order.

        Drop copies come in batches that reference their records. A bare message is one built from several records.
        Records below `unsent` were already sent and only update the totals. Records resent after a reset count once.
        `reports` caches each record's order-entry report, without reply routing fields; missing entries are added.
        """
        stream = self.encoder_for(name)
        totals = self._totals.get(name)
        if totals is None:
            totals = self._totals[name] = RunningTotals(name, TotalsState(first))
        counted, scopes = totals.end, self.scopes.on(name)
        if first >= unsent and scopes.has_all(stream.participant, records):
            return [self._copy_all(stream, totals, first, records, reports)]
        latest, since = scopes.latest, scopes.since
        count_from = counted if self._counts else _NEVER
        output: list[DropCopyBatch | Message] = []
        positions, messages, causes = list[int](), list[Message](), list[int]()
        for position, (fields, report) in enumerate(zip(records, reports, strict=True), first):
            by_session = {} if report is None else {fields[_SESSION]: report}
            scope = latest if len(fields) <= _TIME or fields[_TIME] >= since else scopes.at(fields[_TIME])
            cause = fields[1]
            copy = stream.copy(position, fields, scope, by_session)
            reports[position - first] = by_session.get(fields[_SESSION]) if copy is not None else report
            if copy is None and scope.projections and fields[0] in COPIED_KINDS:
                # Send every record of a projection, even one selected by an earlier or later filter.
                copy = self._render(stream, position, fields)
            if position >= count_from:
                totals.add(fields, copy is not None)
            if copy is None:
                if fields[0] in CONTROL_KINDS and position >= counted:
                    response = self._on_mass_response(stream, position, fields, scope)
                    if response is not None and position >= unsent:
                        output += (DropCopyBatch(positions, messages, causes), response)
                        positions, messages, causes = [], [], []
                        self._state_due = True
                if fields[0] in _QUARANTINE_MARKERS and latest.reads(name):
                    copy, cause = self._render(stream, position, fields), cause_of(fields)
                elif fields[0] in _STATUS_RESPONSES and fields[_SESSION] == self._name:
                    copy = stream.report(fields, self._name)
                    self.completed_requests += position >= counted and fields[0] != _ORDER_LISTED
                else:
                    continue
            if position >= unsent:
                positions.append(position)
                messages.append(copy)
                causes.append(cause)
        totals.end = max(counted, first + len(records))
        output.append(DropCopyBatch(positions, messages, causes))
        return output

    def _copy_all(
        self,
        stream: DropCopyEncoder,
        totals: RunningTotals,
        first: int,
        records: Sequence[tuple[Any, ...]],
        reports: list[Message | None],
    ) -> DropCopyBatch:
        """Fast path of `on_records` for the usual case in which every record is in scope."""
        counted, end = totals.end, first + len(records)
        if self._counts:
            for fields in records[max(0, counted - first) :]:
                totals.add(fields, True)
        totals.end = max(counted, end)
        copies = stream.copies(first, records, reports)
        return DropCopyBatch(list(range(first, end)), copies, [fields[1] for fields in records])

    def _on_mass_response(
        self, stream: DropCopyEncoder, position: int, fields: tuple[Any, ...], scope: Scope
    ) -> Message | None:
        """Process one symbol partition's response to a mass request. Return the resulting message, if any."""
        if fields[0] == _MASS_CANCELED:
            return self._mass_cancels.on_record(stream, position, fields, scope)
        report = self.mass_status.on_record(stream.symbol_partition, fields, 0)
        self.completed_requests += report is not None
        return report

    def render_resend(self, name: str, position: int, fields: tuple[Any, ...], dialect: str, replayed: bool) -> Message:
        """Render a record's message again, in the dialect in which it was first sent."""
        stream = self.encoder_for(name) if dialect == self.dialect else DropCopyEncoder(name, dialect)
        return self._render(stream, position, fields, replayed)

    def _render(
        self, stream: DropCopyEncoder, position: int, fields: tuple[Any, ...], replayed: bool = False
    ) -> Message:
        if fields[0] in _STATUS_RESPONSES:
            return stream.report(fields, self._name)
        if fields[0] in _QUARANTINE_MARKERS:
            return stream.add_sequence_fields(position, not_delivered_news())
        session = self.scopes.sent_as(fields)
        make = replayed_copy if replayed else DropCopyEncoder.wrap
        return make(stream, position, session, stream.report(fields, session))

    def feed_heartbeat(self, last_ticks: Mapping[str, int], now: int) -> Message:
        """Build a feed heartbeat with the totals of each stream in scope."""
        scope = self.scopes.latest
        totals = {name: self._totals[name] for name in sorted(self._totals) if scope.reads(name)}
        return FEED_HEARTBEAT_BUILDERS[self.dialect](totals, last_ticks, now)
