"""Converts user-stream records to drop copies for one session and tracks its progress. Sans-I/O.

The state is saved in the session's journal, so any gateway can resume from it and report the same totals.
"""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from exchange.records.trading.trade_tape import (
    ContractSettled,
    MassCanceled,
    MassResponse,
    MassStatusReported,
    OrderReport,
    Report,
    StatusReport,
    StatusUnknown,
    TapeRecord,
)
from exchange.records.trading.user_stream import NotDelivered, UserStreamPayload, cause_of
from exchange.reference.drop_copy_scope import OrderEvent, Scope, ScopeHistory
from exchange.runtime.times import MonotonicNs, UtcNs
from gateway.drop_copy.application_replay import replayed_copy, replayed_settlement
from gateway.drop_copy.encoder import DropCopyEncoder, MassCancelCopies
from gateway.drop_copy.trade_subscriptions import TradeSubscriptions
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.news import (
    FEED_HEARTBEAT_BUILDERS,
    RunningTotals,
    TotalsState,
    not_delivered_news,
    settlement_news,
)
from gateway.messages.value_texts import UTC_DATES, TradeDates
from gateway.sessions.delivery.dispatcher import ReportBatch
from gateway.sessions.delivery.mass_requests import MassRequests

_StatusResponse = StatusReport | StatusUnknown
"""The records that respond to a session's own status requests."""

MAX_UNPROVED_LOGOUTS = 3
"""The most Logouts in a row that can stand in for an acknowledgement.

If a client logs out without acknowledging its reports, it is assumed to have received them. But a client that fails on
one report could log on and out for ever. Without this limit, that report would never show as unread.
"""


class ClientHistory(msgspec.Struct, array_like=True):
    """What is known of a session's client besides its acknowledgements. A sequence reset does not change it.

    - `logout_ends`: by user stream, the end of the reports that are assumed received because the client initiated a
      Logout after they were sent. They do not count as unread. See `on_unproved_logout`.
    - `unproved_logouts`: how many Logouts the client has initiated while it had unacknowledged reports. The count
      restarts at 0 after a connection on which the client acknowledged any report.
    - `has_logged_out`: whether the client sent a Logout on its last connection, first or as a reply.
    """

    has_logged_on: bool = False
    logout_ends: dict[str, int] = {}
    unproved_logouts: int = 0
    has_logged_out: bool = False

    def on_unproved_logout(self, sent_ends: Mapping[str, int]) -> None:
        """Handle a Logout that leaves reports unacknowledged.

        The reports up to `sent_ends` count as received. After more than MAX_UNPROVED_LOGOUTS such Logouts, all
        unacknowledged reports count as unread again.
        """
        self.unproved_logouts += 1
        if self.unproved_logouts > MAX_UNPROVED_LOGOUTS:
            self.logout_ends = {}
        else:
            self.logout_ends |= {name: max(end, self.logout_ends.get(name, 0)) for name, end in sent_ends.items()}


class _SavedState(msgspec.Struct, array_like=True, frozen=True):
    """The feed state as stored in the session's journal. `totals` is keyed by user stream.

    Releases before 1.2 ignore `client` and `subscription_ids`, and do not write them. Releases before 2.1 do the same
    with `late_streams`.
    """

    totals: dict[str, TotalsState]
    mass_cancels: dict[str, bytes]
    mass_status: bytes
    client: ClientHistory = msgspec.field(default_factory=ClientHistory)
    subscription_ids: tuple[bytes, ...] = ()
    late_streams: tuple[str, ...] = ()


def read_client_history(state: bytes) -> ClientHistory:
    """Return the client's history from an encoded feed state. For a new session, `state` is empty."""
    return msgspec.msgpack.decode(state, type=_SavedState).client if state else ClientHistory()


class DropCopyFeedState:
    """Builds the drop copies of session `name`, and tracks how far it has processed each user stream.

    `counts` enables the running totals for feed heartbeats. `state` is the result of an earlier `state()`, or empty.
    """

    def __init__(
        self, name: str, scopes: ScopeHistory, counts: bool, state: bytes, dialect: str, dates: TradeDates = UTC_DATES
    ) -> None:
        self.dates = dates
        self.scopes = scopes
        self._name = name
        self._counts = counts
        self.dialect = dialect
        self._streams: dict[str, DropCopyEncoder] = {}
        self._totals: dict[str, RunningTotals] = {}
        self._mass_cancels = MassCancelCopies()
        self._mass_status = MassRequests(name)
        """The session's own mass status requests."""
        self._late_streams: tuple[str, ...] = ()
        """The user streams that had events before the scope first covered them."""
        self.client = ClientHistory()
        subscription_ids: tuple[bytes, ...] = ()
        if state:
            saved = msgspec.msgpack.decode(state, type=_SavedState)
            self.client, subscription_ids = saved.client, saved.subscription_ids
            self._late_streams = saved.late_streams
            self._mass_status.restore(saved.mass_status, MonotonicNs(0))
            for stream, totals in saved.totals.items():
                self._totals[stream] = RunningTotals(stream, totals if counts else TotalsState(totals.end))
            self._mass_cancels.restore(saved.mass_cancels)
        self.subscriptions = TradeSubscriptions(subscription_ids, dialect, dates)

    def state(self) -> bytes:
        """Encode the state in the form that the constructor accepts."""
        totals = {stream: totals.state() for stream, totals in self._totals.items()}
        saved = _SavedState(
            totals,
            self._mass_cancels.state(),
            self._mass_status.state(),
            self.client,
            self.subscriptions.list_ids(),
            self._late_streams,
        )
        return msgspec.msgpack.encode(saved)

    def end(self, stream: str) -> int | None:
        """Return the end up to which a user stream has been processed, or None if it has not been started."""
        totals = self._totals.get(stream)
        return None if totals is None else totals.end

    def reads_since(self, stream: str) -> UtcNs:
        """Return the earliest time at which a user stream may contain events in scope."""
        return self.scopes.reads_since(stream)

    def start_at(self, stream: str, first: int) -> None:
        """Start a stream at `first`. Earlier records are not copied."""
        self._totals[stream] = RunningTotals(stream, TotalsState(first))
        self.subscriptions.start_at(stream, first)
        if first:
            self._late_streams += (stream,)

    def skip_to(self, stream: str, end: int) -> None:
        """Skip the records below `end`, which retention has removed."""
        self._totals[stream].end = max(self._totals[stream].end, end)

    def encoder_for(self, name: str) -> DropCopyEncoder:
        """Return the cached encoder for a user stream."""
        stream = self._streams.get(name)
        if stream is None:
            stream = self._streams[name] = DropCopyEncoder(name, self.dialect, self.dates)
        return stream

    def on_records(
        self,
        name: str,
        first: int,
        records: Sequence[UserStreamPayload],
        reports: list[Message | None],
        unsent: int,
    ) -> list[ReportBatch | Message]:
        """Process a user stream's records from position `first` and return the output in order.

        The output has two kinds of item. A ReportBatch holds drop copies of single records. A plain Message is the
        response to a mass request, which is built from several records.

        The records below position `unsent` have been sent already, so they update the totals but get no drop copy. One
        of them can still complete the response to a mass request, because the session's new owner may read the streams
        in another order than the previous owner did. Such a response gets PossResend(97)=Y, because the previous owner
        may have sent it too.

        A record that is sent again after a reset is not added to the totals twice.

        `reports` caches each record's order-entry report, without reply routing fields. This method fills in the
        entries that it renders.
        """
        stream = self._streams.get(name) or self.encoder_for(name)
        totals = self._totals.get(name)
        if totals is None:
            totals = self._totals[name] = RunningTotals(name, TotalsState(first))
        counted, scopes = totals.end, self.scopes
        if first >= unsent and scopes.has_all(records, stream.participant):
            return [self._copy_all(stream, totals, first, records, reports)]
        batch = ReportBatch([], [], [])
        output: list[ReportBatch | Message] = [batch]
        for index, record in enumerate(records):
            position = first + index
            message = None
            copied: TapeRecord | None = None
            if isinstance(record, OrderEvent):
                session = scopes.reporting_session(record)
                if session == record.session:
                    report = reports[index] = reports[index] or stream.report(record, record.session)
                    message, copied = stream.wrap(position, record.session, report), record
                elif session is not None:
                    message, copied = stream.wrap(position, session, stream.report(record, session)), record
            elif (isinstance(record, _StatusResponse) and record.session == self._name) or (
                isinstance(record, NotDelivered) and scopes.latest.reads(name)
            ):
                message = self._render(stream, position, record)
            elif scopes.has_settlement(record, name):
                message, copied = self._render(stream, position, record), record
            elif isinstance(record, MassResponse) and position >= counted:
                response = self._on_mass_response(stream, position, record, scopes.at(record.transact_time))
                if response is not None:
                    batch = ReportBatch([], [], [])
                    output += (response if position >= unsent else _mark_poss_resend(response), batch)
            if self._counts and position >= counted:
                totals.add(copied)
            if message is not None and position >= unsent:
                batch.positions.append(position)
                batch.messages.append(message)
                batch.causes.append(cause_of(record) if copied is None else copied.cause)
        totals.end = max(counted, first + len(records))
        return output

    def _copy_all(
        self,
        stream: DropCopyEncoder,
        totals: RunningTotals,
        first: int,
        records: Sequence[OrderEvent],
        reports: list[Message | None],
    ) -> ReportBatch:
        """Fast path of `on_records` for the usual case in which every record is in scope."""
        counted, batch = totals.end, ReportBatch([], [], [])
        for index, record in enumerate(records):
            position = first + index
            report = reports[index] = reports[index] or stream.report(record, record.session)
            batch.positions.append(position)
            batch.messages.append(stream.wrap(position, record.session, report))
            batch.causes.append(record.cause)
            if self._counts and position >= counted:
                totals.add(record)
        totals.end = max(counted, first + len(records))
        return batch

    def _on_mass_response(
        self, stream: DropCopyEncoder, position: int, record: MassCanceled | MassStatusReported, scope: Scope
    ) -> Message | None:
        """Process one symbol partition's response to a mass request. Return the resulting message, if any."""
        if isinstance(record, MassCanceled):
            return self._mass_cancels.on_record(stream, position, record, scope)
        return self._mass_status.on_record(stream.symbol_partition, record, MonotonicNs(0))

    def render_resend(
        self, name: str, position: int, record: UserStreamPayload, dialect: str, replayed: bool
    ) -> Message:
        """Render a record's message again, in the dialect in which it was first sent."""
        stream = self.encoder_for(name) if dialect == self.dialect else DropCopyEncoder(name, dialect, self.dates)
        return self._render(stream, position, record, replayed)

    def _render(
        self, stream: DropCopyEncoder, position: int, record: UserStreamPayload, replayed: bool = False
    ) -> Message:
        if isinstance(record, _StatusResponse):
            return stream.report(_remove_echo(record), self._name)
        if isinstance(record, NotDelivered):
            return stream.add_sequence_fields(position, not_delivered_news())
        if isinstance(record, ContractSettled):
            if replayed:
                return replayed_settlement(stream, position, record)
            return stream.add_sequence_fields(position, settlement_news(stream.symbol_partition, record))
        assert isinstance(record, OrderEvent)
        session = self.scopes.sent_as(record)
        make = replayed_copy if replayed else DropCopyEncoder.wrap
        return make(stream, position, session, stream.report(record, session))

    def feed_heartbeat(self, last_ticks: Mapping[str, UtcNs], now: UtcNs, can_replay: bool = True) -> Message:
        """Build a feed heartbeat with the totals of each stream in scope.

        An account or session is usually added to a scope before it trades. Only a client that `can_replay` trades is
        notified of the addition, because only such a client can ask whether there are earlier trades.
        """
        scope = self.scopes.latest
        totals = {name: self._totals[name] for name in sorted(self._totals) if scope.reads(name)}
        for name, total in totals.items():
            first = self.scopes.reads_since(name)
            last = self.scopes.grown_at(name) if can_replay else first
            total.since = last if last != first or name in self._late_streams else 0
        return FEED_HEARTBEAT_BUILDERS[self.dialect](totals, last_ticks, now)


def _mark_poss_resend(message: Message) -> Message:
    msg_type, body = message
    return msg_type, POSS_RESEND + body


def _remove_echo(record: Report) -> Report:
    """Remove the order's echoed fields from a status response.

    They came from the session that entered the order, and the drop copy's FIX version may not allow them.
    """
    if not isinstance(record, OrderReport) or record.attributes.options is None:
        return record
    return replace(record, attributes=replace(record.attributes, options=replace(record.attributes.options, echo=b"")))
