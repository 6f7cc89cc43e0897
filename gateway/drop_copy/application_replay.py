"""Replays drop copies by ApplSeqNum, however long ago they were sent. Sans-I/O.

The caller drives it like a trade replay (gateway.drop_copy.trade_replay). A session has one replay at a time.

Mass cancel reports are not replayed, because the user streams do not show their ApplSeqNums. Such a report combines the
responses in several user streams, and takes the ApplSeqNum of whichever response arrived last. Only the session's
journal knows which response that was. The drop copies of the canceled orders are replayed as usual.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.trade_tape import ContractSettled
from exchange.records.trading.user_stream import UserStreamPayload, decode_user_stream
from exchange.reference.drop_copy_scope import OrderEvent, ScopeHistory
from exchange.streams.search import LogSearch
from gateway.drop_copy.encoder import DropCopyEncoder
from gateway.drop_copy.trade_replay import (
    HistoryReplay,
    MatchedRange,
    ReadRequest,
    RemovedDuringReplayError,
    Steps,
)
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.application_sequencing import (
    RETRANSMISSION,
    ApplicationRejectReason,
    ApplicationRequest,
    RangeResult,
    ResponseError,
    ResponseType,
    SequenceRange,
    build_request_ack,
    build_request_reject,
    build_resend_completed,
    parse_application_request,
)
from gateway.messages.dictionary.wire_format import Dialect
from gateway.messages.news import LostRange, format_lost_range, settlement_news
from gateway.messages.value_texts import UTC_DATES, TradeDates

_RESEND_FLAG: Final = b"1352=Y\x01"
"""The encoded field ApplResendFlag(1352)=Y. It goes directly after ApplSeqNum(1181)."""

COPIES_PER_READ: Final = 100
"""Maximum records rendered per step, so that a replay does not starve other sessions."""


class ReplayedCopies(NamedTuple):
    """Replayed drop copies from one user stream. The journal stores their positions instead of their bytes."""

    stream: str
    positions: list[int]
    messages: list[Message]


class _PositionRange(NamedTuple):
    """Positions [first, end) of a user stream."""

    stream: str
    first: int
    end: int


def replayed_copy(stream: DropCopyEncoder, position: int, session: str, report: Message) -> Message:
    """Return a report's drop copy with ApplResendFlag(1352) but without PossResend(97)."""
    msg_type, body = report
    return stream.wrap(position, session, (msg_type, _RESEND_FLAG + body))


def replayed_settlement(stream: DropCopyEncoder, position: int, record: ContractSettled) -> Message:
    """Return the News of a settlement with ApplResendFlag(1352) but without PossResend(97)."""
    msg_type, body = settlement_news(stream.symbol_partition, record)
    return stream.add_sequence_fields(position, (msg_type, _RESEND_FLAG + body))


class ApplicationReplay(HistoryReplay[Message | ReplayedCopies]):
    """Responds to one ApplicationMessageRequest within a scope.

    `ends` gives how far each user stream has been sent. Later records are delivered normally.
    """

    def __init__(
        self, request: ApplicationRequest, scope: ScopeHistory, ends: Mapping[str, StreamEnd], dates: TradeDates
    ) -> None:
        super().__init__()
        self._dates = dates
        self._request = request
        self._scope = scope
        known = {stream: int(end) for stream, end in ends.items() if scope.reads(stream)}
        requested = request.ranges or [SequenceRange(stream) for stream, end in known.items() if end]
        self._results = [_check_range(each, known.get(each.appl_id)) for each in requested]

    def _run(self) -> Steps[None]:
        if self._request.request_type != RETRANSMISSION:
            is_known = any(result.error is None for result in self._results)
            self._output.append(self._acknowledgement(is_known, None, ()))
            return
        position_ranges = _merge_ranges(self._results)
        found: list[MatchedRange] = []
        lost: list[LostRange] = []
        try:
            for name, first, end in position_ranges:
                retained_from = yield from self._find_first_retained(name, first, end)
                if retained_from > first:
                    lost.append(LostRange(name, first, retained_from - 1))
                if retained_from < end:
                    found.append((yield from self._count(name, retained_from, end)))
            self._output.append(self._acknowledgement(bool(found), sum(each.matches for each in found), lost))
            for each in found:
                yield from self._emit(each)
            if found or not self._results:
                self._output.append(
                    build_resend_completed(self._request, {name: end for name, _, end in position_ranges}.items())
                )
        except RemovedDuringReplayError:
            self._output.append(build_request_reject(self._request, ApplicationRejectReason.HISTORY_REMOVED))

    def _acknowledgement(self, is_served: bool, messages: int | None, lost: Sequence[LostRange]) -> Message:
        results = [
            result._replace(error=ResponseError.NOT_AVAILABLE) if _overlaps_removed(result, lost) else result
            for result in self._results
        ]
        response = ResponseType.NOT_AVAILABLE
        if is_served or not results:
            response = ResponseType.PROCESSED
        elif all(result.error is ResponseError.NO_SUCH_APPLICATION for result in results):
            response = ResponseType.NO_SUCH_APPLICATION
        text = (
            f"{ApplicationRejectReason.HISTORY_REMOVED.name}: {', '.join(map(format_lost_range, lost))}" if lost else ""
        )
        return build_request_ack(self._request, response, messages, results, text)

    def _find_first_retained(self, name: str, first: int, end: int) -> Steps[int]:
        """Return the first retained position in [first, end), or `end` if all were removed."""
        search = LogSearch(first, end, guess=first)
        for position in search:
            payloads = yield ReadRequest(name, StreamPosition(position), 1)
            search.answer(payloads is not None)
        return search.found

    def _matches(self, stream: str, record: UserStreamPayload) -> bool:
        return self._scope.in_scope(record) or self._scope.has_settlement(record, stream)

    def _emit(self, found: MatchedRange) -> Steps[None]:
        stream = DropCopyEncoder(found.stream, Dialect.EXTENDED, self._dates)
        position = found.first
        while position < found.end:
            copies = ReplayedCopies(found.stream, [], [])
            for payload in (yield from self._read(found.stream, position, found.end, COPIES_PER_READ)):
                record, copy = decode_user_stream(payload), None
                if isinstance(record, OrderEvent) and (session := self._scope.reporting_session(record)):
                    copy = replayed_copy(stream, position, session, stream.report(record, session))
                elif self._scope.has_settlement(record, found.stream):
                    copy = replayed_settlement(stream, position, record)
                if copy is not None:
                    msg_type, body = copy
                    copies.positions.append(position)
                    copies.messages.append((msg_type, POSS_RESEND + body))
                position += 1
            if copies.positions:
                self._output.append(copies)


def _check_range(requested: SequenceRange, last: int | None) -> RangeResult:
    """Check that a requested range is available.

    `last` is the last ApplSeqNum sent for the range's ApplID, or None if the session has no such ApplID.
    """
    if last is None:
        return RangeResult(requested, None, ResponseError.NO_SUCH_APPLICATION)
    return RangeResult(requested, last, ResponseError.NOT_AVAILABLE if requested.begin > last else None)


def _merge_ranges(results: Iterable[RangeResult]) -> list[_PositionRange]:
    """Merge the available ranges, which may overlap or repeat, so that each position occurs once."""
    position_ranges: dict[str, list[tuple[int, int]]] = {}
    for (name, begin, end), last, error in results:
        if last is not None and error is None:
            position_ranges.setdefault(name, []).append((begin - 1, min(end or last, last)))
    merged: list[_PositionRange] = []
    for name, stream_ranges in position_ranges.items():
        for first, end in sorted(stream_ranges):
            if merged and merged[-1].stream == name and first <= merged[-1].end:
                merged[-1] = merged[-1]._replace(end=max(end, merged[-1].end))
            else:
                merged.append(_PositionRange(name, first, end))
    return merged


def _overlaps_removed(result: RangeResult, lost: Iterable[LostRange]) -> bool:
    """Whether retention removed any part of a range."""
    (name, begin, end), last, _ = result
    return any(
        name == stream and begin <= last_lost + 1 and first < (end or last or 0) for stream, first, last_lost in lost
    )


def create_application_replay(
    message: ApplicationMessage,
    scope: ScopeHistory,
    ends: Mapping[str, StreamEnd],
    in_progress: bool,
    dates: TradeDates = UTC_DATES,
) -> ApplicationReplay | Message:
    """Return the replay for an ApplicationMessageRequest(BW), or the BX that rejects it.

    `ends` gives how far each user stream has been sent. `in_progress` is true if the session already has a replay
    running.
    """
    request, reject_reason = parse_application_request(message)
    if reject_reason is None and in_progress and request.request_type == RETRANSMISSION:
        reject_reason = ApplicationRejectReason.REPLAY_UNDER_WAY
    return (
        ApplicationReplay(request, scope, ends, dates)
        if reject_reason is None
        else build_request_reject(request, reject_reason)
    )
