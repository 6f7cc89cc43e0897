"""Replays a drop-copy session's trades from the user streams, even those too old for a FIX resend. Sans-I/O.

The caller drives a replay as follows, and may send live drop copies between steps:
    replay = create_trade_replay(message.fields, scope, ends, in_progress)   # or the message that rejects the request
    send(replay.start())
    while replay.next_read is not None:
        send(replay.on_records(read(replay.next_read)))

A stream is ordered by cause, so a binary search finds the first matching record. The records are then read twice. The
first pass counts the trades, because the TradeCaptureReportRequestAck(AQ) must state their number. The second pass
sends them. Contract settlements are sent during the first pass, so that the client has all of them by the time it gets
the last trade.

A request for one trade does not scan the streams. It reads only the reports of a few causes: the record that caused the
trade, and each command that busts or corrects it. An `AmendmentIndex` lists those commands. The index can lag, because
the gateway reads commands separately from reports. So the replay also reads all reports whose cause is beyond the end
of the index.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.trade_tape import TapeRecord
from exchange.records.trading.user_stream import Fill, FillAmended, UserStreamPayload, cause_of, decode_user_stream
from exchange.reference.amendments import AmendmentIndex
from exchange.reference.drop_copy_scope import ScopeHistory
from exchange.streams.search import LogSearch
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.news import settlement_news
from gateway.messages.trade_capture import (
    FOREVER,
    UNREPORTED,
    TradeRejectReason,
    TradeRequest,
    build_request_ack,
    build_request_reject,
    identify_request,
    parse_trade_request,
    trade_capture_report,
)
from gateway.messages.value_texts import UTC_DATES, TradeDates

RECORDS_PER_READ = 500
"""Maximum records per read, so that a replay does not starve other sessions."""

Amendments = Mapping[str, AmendmentIndex]
"""The index of busts and corrections, by symbol partition.

If a partition has no index, a request for one trade reads all of the partition's reports after that trade.
"""
NO_INDEXES: Amendments = MappingProxyType({})

_Captured = Fill | FillAmended


class ReadRequest(NamedTuple):
    """The records that a replay needs next: up to `max_records` of a user stream, from position `first`."""

    stream: str
    first: StreamPosition
    max_records: int


class MatchedRange(NamedTuple):
    """The positions [first, end) of a stream in which a search found matching records.

    `matches` is the number of matching records. The range may contain other records too.
    """

    stream: str
    first: int
    end: int
    matches: int


class RemovedDuringReplayError(Exception):
    """Retention removed records after the replay had located them."""


type Steps[Result] = Generator[ReadRequest, Sequence[bytes] | None, Result]
"""A generator that yields read requests and receives the records, or None if they were removed."""


class HistoryReplay[Output](ABC):
    """Responds to a request for history from the user streams, one read at a time."""

    def __init__(self) -> None:
        self.next_read: ReadRequest | None = None
        """The next read to perform. None before `start` and after the replay has finished."""
        self._output: list[Output] = []
        self._steps = self._run()

    def start(self) -> list[Output]:
        """Start the replay. Return the whole response if it needs no reads, and otherwise nothing."""
        return self._advance(None)

    def on_records(self, payloads: Sequence[bytes] | None) -> list[Output]:
        """Process the result of `next_read`: one or more records, or None if removed. Return the output to send."""
        return self._advance(payloads)

    def _advance(self, payloads: Sequence[bytes] | None) -> list[Output]:
        try:
            self.next_read = self._steps.send(payloads)
        except StopIteration:
            self.next_read = None
        output, self._output = self._output, []
        return output

    @abstractmethod
    def _run(self) -> Steps[None]:
        """Perform the replay, appending the messages to send to `_output`."""

    @abstractmethod
    def _matches(self, stream: str, record: UserStreamPayload) -> bool:
        """Whether a decoded user-stream record matches the request."""

    def _on_unmatched(self, stream: str, record: UserStreamPayload) -> None:  # noqa: B027 - optional for a subclass
        """Handle a record that does not match, during the counting pass. By default it is ignored."""

    def _is_after(self, record: UserStreamPayload) -> bool:
        """Whether the search can stop at this non-matching record, because all later records are out of range too."""
        return False

    def _count(self, name: str, first: int, end: int) -> Steps[MatchedRange]:
        match_first, match_end, matches = first, first, 0
        position = first
        while position < end:
            for payload in (yield from self._read(name, position, end, RECORDS_PER_READ)):
                record = decode_user_stream(payload)
                if self._matches(name, record):
                    match_first = match_first if matches else position
                    match_end = position + 1
                    matches += 1
                elif self._is_after(record):
                    return MatchedRange(name, match_first, match_end, matches)
                else:
                    self._on_unmatched(name, record)
                position += 1
        return MatchedRange(name, match_first, match_end, matches)

    def _read(self, name: str, first: int, end: int, max_records: int) -> Steps[Sequence[bytes]]:
        payloads = yield ReadRequest(name, StreamPosition(first), min(end - first, max_records))
        if payloads is None:
            raise RemovedDuringReplayError
        return payloads


class TradeReplay(HistoryReplay[Message]):
    """Responds to one TradeCaptureReportRequest within a scope.

    `ends` are the current ends of the user streams. Later records are sent as live drop copies instead.
    """

    def __init__(
        self,
        request: TradeRequest,
        scope: ScopeHistory,
        ends: Mapping[str, StreamEnd],
        dialect: str,
        dates: TradeDates,
        amendments: Amendments = NO_INDEXES,
    ) -> None:
        super().__init__()
        self.is_rejected = False
        """Whether the replay has ended early, with a reject."""
        self._request = request
        self._scope = scope
        self._dialect = dialect
        self._dates = dates
        self._only_counts = request.request_type == UNREPORTED
        self._earlier_reports, self._earlier_until = 0, 0
        """The number and the latest time of the matching reports that only a later scope covers."""
        self._earlier_members: set[str] = set()
        self._cause_ranges = _list_cause_ranges(request, amendments)
        self._causes = self._cause_ranges[0]
        """The range of causes that is being searched, one of `_cause_ranges`."""
        self._ends = {
            stream: end
            for stream, end in ends.items()
            if scope.reads(stream) and request.symbol_partition in (None, stream.partition("/")[0])
        }

    def _run(self) -> Steps[None]:
        found: list[MatchedRange] = []
        removed: dict[str, str] = {}
        try:
            for name, end in self._ends.items():
                for causes in self._cause_ranges:
                    self._causes = causes
                    first, retained_from = yield from self._find_first_match(name, end)
                    if retained_from and first == retained_from:
                        removed[name] = f"{name} is retained from {retained_from + 1} on"
                    found.append((yield from self._count(name, first, end)))
            trades = sum(matched.matches for matched in found)
            notes = [f"{TradeRejectReason.HISTORY_REMOVED.name}: {', '.join(removed.values())}"] if removed else []
            if self._earlier_reports:
                members, until = ", ".join(sorted(self._earlier_members)), timestamp_text(self._earlier_until).decode()
                notes.append(f"BEFORE_SCOPE: {self._earlier_reports} trade reports of {members} until {until}")
            self._output.append(build_request_ack(self._request, trades, "; ".join(notes)))
            remaining = trades
            for matched in found:
                yield from self._emit(matched, trades, remaining)
                remaining -= matched.matches
        except RemovedDuringReplayError:
            self.is_rejected = True
            self._output.append(build_request_reject(self._request, TradeRejectReason.HISTORY_REMOVED))

    def _find_first_match(self, name: str, end: int) -> Steps[tuple[int, int]]:
        """Search a stream for the start of the requested range.

        Return (first, retained_from). `first` is the position at which to start reading. All records below
        `retained_from` are known to have been removed by retention.
        """
        search = LogSearch(0, end)
        for position in search:
            payloads = yield ReadRequest(name, StreamPosition(position), 1)
            if payloads is None:
                search.skip_removed()
            else:
                search.answer(not self._is_before(decode_user_stream(payloads[0])))
        return search.found, search.retained_from

    def _is_before(self, record: UserStreamPayload) -> bool:
        """Whether this record, and so every earlier one, precedes the requested range."""
        if isinstance(record, TapeRecord) and record.transact_time < self._request.since:
            return True
        return cause_of(record) < self._causes.start

    def _is_after(self, record: UserStreamPayload) -> bool:
        """Whether this record, and so every later one, follows the requested range."""
        if not isinstance(record, TapeRecord):
            return False
        return record.cause >= self._causes.stop or record.transact_time >= self._request.until

    def _emit(self, found: MatchedRange, trades: int, remaining: int) -> Steps[None]:
        """Emit the trades in the range `found`.

        `trades` is the number of trades in the whole response, and `remaining` is how many of them are still unsent.
        """
        stream = DropCopyEncoder(found.stream, self._dialect)
        position, request = found.first, self._request
        while position < found.end:
            for payload in (yield from self._read(found.stream, position, found.end, RECORDS_PER_READ)):
                record = decode_user_stream(payload)
                if (
                    isinstance(record, _Captured)
                    and request.matches(record)
                    and (session := self._scope.reporting_session(record))
                ):
                    capture = trade_capture_report(
                        record, stream.symbol_partition, request, trades, remaining == 1, self._dates
                    )
                    msg_type, body = stream.wrap(position, session, capture)
                    self._output.append((msg_type, POSS_RESEND + body))
                    remaining -= 1
                position += 1

    def _on_unmatched(self, stream: str, record: UserStreamPayload) -> None:
        if isinstance(record, _Captured):
            is_requested = record.cause in self._causes and self._request.matches(record)
            # Such a trade is counted but not sent. It may date from before the member was this reader's client.
            if is_requested and self._scope.latest.reporting_session(record) and not self._scope.in_scope(record):
                self._earlier_reports += 1
                self._earlier_until = max(self._earlier_until, record.transact_time)
                self._earlier_members.add(record.participant)
        elif not self._only_counts and self._scope.has_settlement(record, stream) and self._request.includes(record):
            # Send this News without an ApplSeqNum. The News can overtake live drop copies of earlier records, so a
            # number would look out of sequence.
            msg_type, body = settlement_news(stream.partition("/")[0], record)
            self._output.append((msg_type, POSS_RESEND + body))

    def _matches(self, stream: str, record: UserStreamPayload) -> bool:
        if self._only_counts or not isinstance(record, _Captured) or record.cause not in self._causes:
            return False
        return self._request.matches(record) and self._scope.in_scope(record)


def _list_cause_ranges(request: TradeRequest, amendments: Amendments) -> list[range]:
    """Return the ranges of causes to search, in ascending order and without overlap.

    Every report that can match the request has its cause in one of these ranges.
    """
    if request.cause is None or request.symbol_partition is None:
        return [range(FOREVER)]
    own = range(request.cause, request.cause + 1)
    if request.number is None:  # the request is by ExecID, which names one report and no later amendments
        return [own]
    index = amendments.get(request.symbol_partition) or AmendmentIndex()
    commands = index.commands.get((request.cause, request.number), ())
    known = [range(command, command + 1) for command in commands if own.stop <= command < index.end]
    return [own, *known, range(max(own.stop, index.end), FOREVER)]


def create_trade_replay(
    fields: Fields,
    scope: ScopeHistory,
    ends: Mapping[str, StreamEnd],
    in_progress: bool,
    dialect: str = Dialect.STRICT,
    dates: TradeDates = UTC_DATES,
    amendments: Amendments = NO_INDEXES,
) -> TradeReplay | Message:
    """Return the replay for a TradeCaptureReportRequest(AD), or the AQ that rejects it.

    `ends` are the ends of the user streams that the scope reads. `in_progress` is true if the session already has a
    replay running; only one is allowed at a time.
    """
    request = parse_trade_request(fields, dates)
    if isinstance(request, TradeRequest) and not in_progress:
        return TradeReplay(request, scope, ends, dialect, dates, amendments)
    reject_reason = request if isinstance(request, TradeRejectReason) else TradeRejectReason.REPLAY_UNDER_WAY
    return build_request_reject(identify_request(fields), reject_reason)
