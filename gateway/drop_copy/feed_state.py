"""What one drop-copy session has been sent of the user streams: records in, copies out. Pure.

This is a fold, whose state is kept in the session's journal: any gateway goes on from there, and says the same totals.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from exchange.records.kinds import Kind
from exchange.symbol_partition.drop_copy_scope import COPIED_KINDS, Scope
from gateway.drop_copy.application_replay import replayed_copy
from gateway.drop_copy.encoder import CopiedStream, MassCancelCopies
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.messages import Message
from gateway.messages.news import BEACONS, RunningTotals, TotalsState, not_delivered_news
from gateway.reports.recipients import TAKEN_IN, cause_of
from gateway.sessions.mass_requests import MassRequests

_TIME = 3
_SESSION = 5
_NEVER = 2**63
_MASS_CANCELED = int(Kind.MASS_CANCELED)
_ORDER_LISTED = int(Kind.ORDER_LISTED)
_ANSWERS = frozenset((int(Kind.ORDER_STATUS), int(Kind.STATUS_UNKNOWN), _ORDER_LISTED))
"""What a session is told because it has asked."""
_UNREAD = frozenset((int(Kind.NOT_DELIVERED), int(Kind.NOT_PROJECTED)))
"""What stands in the place of a record that was quarantined: it may have been about an event in scope."""


class Copies(NamedTuple):
    """Copies of records of one user stream, with the records' positions and causes."""

    positions: list[int]
    messages: list[Message]
    causes: list[int]


class DropCopyFeedState:
    """Of the session `name`, in a dialect. With `counts` the totals of a beacon are kept."""

    def __init__(self, name: str, scopes: ScopeHistory, counts: bool, state: tuple[Any, ...], dialect: str) -> None:
        self.scopes = scopes
        self.answered = 0
        """How many questions of the session's own have been answered since somebody last looked."""
        self._state_due = False
        self._name = name
        self._counts = counts
        self.dialect = dialect
        self._streams: dict[str, CopiedStream] = {}
        self._totals: dict[str, RunningTotals] = {}
        self._mass_cancels = MassCancelCopies()
        self.questions = MassRequests(name)
        """Its own, on all orders of a participant."""
        if state:
            places, mass_cancels, questions = state
            if not scopes.latest.projections:  # else they ended with the connection
                self.questions.restore(questions, 0)
            for stream, totals in places:
                kept = TotalsState(*totals)
                self._totals[stream] = RunningTotals(stream, kept if counts else TotalsState(kept.end))
            self._mass_cancels.restore(mass_cancels)

    def state(self) -> tuple[Any, ...]:
        """What the constructor takes to go on from here, as msgpack takes it."""
        totals = tuple((stream, tuple(totals.state())) for stream, totals in self._totals.items())
        return totals, self._mass_cancels.state(), self.questions.state()

    def take_state_due(self) -> bool:
        """Whether a message was made of several records since last asked, as the journal must then say."""
        due, self._state_due = self._state_due, False
        return due

    def end(self, stream: str) -> int | None:
        """Up to here a user stream is accounted for; None when it has not been looked at."""
        totals = self._totals.get(stream)
        return None if totals is None else totals.end

    def begin(self, stream: str, first: int) -> None:
        """Nothing before `first` of this stream is copied."""
        self._totals[stream] = RunningTotals(stream, TotalsState(first))

    def pass_over(self, stream: str, end: int) -> None:
        """What lay before `end` is not kept any more, and will not be sent."""
        self._totals[stream].end = max(self._totals[stream].end, end)

    def copied_stream(self, name: str) -> CopiedStream:
        """A user stream as copies name it."""
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = CopiedStream(name, self.dialect)
        return stream

    def take(
        self,
        name: str,
        first: int,
        records: Sequence[tuple[Any, ...]],
        reports: list[Message | None],
        unsent: int,
    ) -> list[Copies | Message]:
        """What to send of the records of a user stream from position `first` on, in order.

        Copies go by reference to their records; a message by itself is made of several. Below `unsent` all has been
        sent, and is only accounted for; so is what is sent again after a reset, once. `reports` say for each record
        what its own session was told, without its way back, as far as that is rendered: the rest is added.
        """
        stream = self.copied_stream(name)
        totals = self._totals.get(name)
        if totals is None:
            totals = self._totals[name] = RunningTotals(name, TotalsState(first))
        counted, scopes = totals.end, self.scopes.on(name)
        if first >= unsent and scopes.has_all(stream.participant, records):
            return [self._take_all(stream, totals, first, records, reports)]
        latest, since = scopes.latest, scopes.since
        uncounted = counted if self._counts else _NEVER
        sent: list[Copies | Message] = []
        positions, messages, causes = list[int](), list[Message](), list[int]()
        for position, (fields, report) in enumerate(zip(records, reports, strict=True), first):
            of_record = {} if report is None else {fields[_SESSION]: report}
            scope = latest if len(fields) <= _TIME or fields[_TIME] >= since else scopes.at(fields[_TIME])
            cause = fields[1]
            copy = stream.copy(position, fields, scope, of_record)
            reports[position - first] = of_record.get(fields[_SESSION]) if copy is not None else report
            if copy is None and scope.projections and fields[0] in COPIED_KINDS:
                # All that a projection has is sent, also what it took by a filter that holds no more, or not yet.
                copy = self._made_of(stream, position, fields)
            if position >= uncounted:
                totals.take(fields, copy is not None)
            if copy is None:
                if fields[0] in TAKEN_IN and position >= counted:
                    answer = self._take_in(stream, position, fields, scope)
                    if answer is not None and position >= unsent:
                        sent += (Copies(positions, messages, causes), answer)
                        positions, messages, causes = [], [], []
                        self._state_due = True
                if fields[0] in _UNREAD and latest.reads(name):
                    copy, cause = self._made_of(stream, position, fields), cause_of(fields)
                elif fields[0] in _ANSWERS and fields[_SESSION] == self._name:
                    copy = stream.report(fields, self._name)
                    self.answered += position >= counted and fields[0] != _ORDER_LISTED
                else:
                    continue
            if position >= unsent:
                positions.append(position)
                messages.append(copy)
                causes.append(cause)
        totals.end = max(counted, first + len(records))
        sent.append(Copies(positions, messages, causes))
        return sent

    def _take_all(
        self,
        stream: CopiedStream,
        totals: RunningTotals,
        first: int,
        records: Sequence[tuple[Any, ...]],
        reports: list[Message | None],
    ) -> Copies:
        """As `take`, of records that are all copied: the usual case, in which nothing is looked up for each of them."""
        counted, end = totals.end, first + len(records)
        if self._counts:
            for fields in records[max(0, counted - first) :]:
                totals.take(fields, True)
        totals.end = max(counted, end)
        copies = stream.copies(first, records, reports)
        return Copies(list(range(first, end)), copies, [fields[1] for fields in records])

    def _take_in(self, stream: CopiedStream, position: int, fields: tuple[Any, ...], scope: Scope) -> Message | None:
        """An answer of one symbol partition, of several: what can be said now that it has come."""
        if fields[0] == _MASS_CANCELED:
            return self._mass_cancels.take(stream, position, fields, scope)
        report = self.questions.take(stream.symbol_partition, fields, 0)
        self.answered += report is not None
        return report

    def again(self, name: str, position: int, fields: tuple[Any, ...], dialect: str, replayed: bool) -> Message:
        """The message that was made of a record, once more, in the dialect in which it was sent."""
        stream = self.copied_stream(name) if dialect == self.dialect else CopiedStream(name, dialect)
        return self._made_of(stream, position, fields, replayed)

    def _made_of(self, stream: CopiedStream, position: int, fields: tuple[Any, ...], replayed: bool = False) -> Message:
        if fields[0] in _ANSWERS:
            return stream.report(fields, self._name)
        if fields[0] in _UNREAD:
            return stream.placed(position, not_delivered_news())
        session = self.scopes.sent_as(fields)
        make = replayed_copy if replayed else CopiedStream.copied
        return make(stream, position, session, stream.report(fields, session))

    def beacon(self, last_ticks: Mapping[str, int], now: int) -> Message:
        """How much there has been of each stream in scope; see beacon_news."""
        scope = self.scopes.latest
        totals = {name: self._totals[name] for name in sorted(self._totals) if scope.reads(name)}
        return BEACONS[self.dialect](totals, last_ticks, now)
