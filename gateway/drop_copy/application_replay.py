"""Copies of a drop copy once more, by ApplSeqNum: whatever it was sent, however long ago. Pure.

Driven like a replay of trades (gateway.drop_copy.trade_replay), of which a session has one at a time.

Not among them are reports of mass cancels: such a report is made of the records of several streams, and which of them
came last stands only in the session's journal. What was canceled has copies of its own.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from exchange.records.codec import decode
from exchange.records.positions import StreamEnd, StreamPosition
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.drop_copy.encoder import CopiedStream
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.drop_copy.trade_replay import Found, Reading, RemovedMeanwhileError, Replay, Steps
from gateway.fix.codec.messages import ApplicationMessage, Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.application_sequencing import (
    RETRANSMISSION,
    ApplicationRequest,
    ApplicationRequestRejection,
    RangeAnswer,
    ResponseError,
    ResponseType,
    SequenceRange,
    parse_application_request,
    request_answered,
    request_rejected,
    resend_completed,
)
from gateway.messages.news import Lost, lost_part

_RESEND_FLAG: Final = b"1352=Y\x01"
"""ApplResendFlag, behind ApplSeqNum(1181)."""

COPIES_PER_READING: Final = 100
"""Most records rendered at once, so that others have their turn in between."""


class ReplayedCopies(NamedTuple):
    """Copies of records of one user stream, with their positions: references to them are what is journalled."""

    stream: str
    positions: list[int]
    messages: list[Message]


class _Stretch(NamedTuple):
    """Positions [first, end) of a user stream."""

    stream: str
    first: int
    end: int


def replayed_copy(stream: CopiedStream, position: int, session: str, report: Message) -> Message:
    """The copy of a report that was asked for again, without PossResend(97)."""
    msg_type, body = report
    return stream.copied(position, session, (msg_type, _RESEND_FLAG + body))


class ApplicationReplay(Replay[Message | ReplayedCopies]):
    """The answer to one ApplicationMessageRequest, within a scope.

    `ends` say up to where each user stream has been sent: what lies behind comes by itself.
    """

    def __init__(self, request: ApplicationRequest, scope: Scope | ScopeHistory, ends: Mapping[str, StreamEnd]) -> None:
        super().__init__()
        self._request = request
        self._scope = scope
        known = {stream: int(end) for stream, end in ends.items() if scope.reads(stream)}
        asked = request.ranges or [SequenceRange(stream) for stream, end in known.items() if end]
        self._answers = [_judged(each, known.get(each.appl_id)) for each in asked]

    def _answer(self) -> Steps[None]:
        if self._request.request_type != RETRANSMISSION:
            is_known = any(answer.error is None for answer in self._answers)
            self._said.append(self._acknowledgement(is_known, None, ()))
            return
        stretches = _joined(self._answers)
        found: list[Found] = []
        lost: list[Lost] = []
        try:
            for name, first, end in stretches:
                kept_from = yield from self._first_kept(name, first, end)
                if kept_from > first:
                    lost.append(Lost(name, first, kept_from - 1))
                if kept_from < end:
                    found.append((yield from self._count(name, kept_from, end)))
            self._said.append(self._acknowledgement(bool(found), sum(each.wanted for each in found), lost))
            for each in found:
                yield from self._tell(each)
            if found or not self._answers:
                self._said.append(resend_completed(self._request, {name: end for name, _, end in stretches}.items()))
        except RemovedMeanwhileError:
            self._said.append(request_rejected(self._request, ApplicationRequestRejection.HISTORY_REMOVED))

    def _acknowledgement(self, is_served: bool, messages: int | None, lost: Sequence[Lost]) -> Message:
        answers = [
            answer._replace(error=ResponseError.NOT_AVAILABLE) if _lacks(answer, lost) else answer
            for answer in self._answers
        ]
        response = ResponseType.NOT_AVAILABLE
        if is_served or not answers:
            response = ResponseType.PROCESSED
        elif all(answer.error is ResponseError.NO_SUCH_APPLICATION for answer in answers):
            response = ResponseType.NO_SUCH_APPLICATION
        text = f"{ApplicationRequestRejection.HISTORY_REMOVED.name}: {', '.join(map(lost_part, lost))}" if lost else ""
        return request_answered(self._request, response, messages, answers, text)

    def _first_kept(self, name: str, first: int, end: int) -> Steps[int]:
        """The first position of [first, end) that retention has left; `end` if it has left none."""
        low, high, at = first, end, first
        while low < high:
            payloads = yield Reading(name, StreamPosition(at), 1)
            if payloads is None:
                low = at + 1
            else:
                high = at
            at = (low + high) // 2
        return low

    def _is_wanted(self, stream: str, fields: tuple[Any, ...]) -> bool:
        return self._scope.on(stream).in_scope(fields)

    def _tell(self, found: Found) -> Steps[None]:
        stream, scope = CopiedStream(found.stream, Dialect.EXTENDED), self._scope.on(found.stream)
        at = found.first
        while at < found.end:
            copies = ReplayedCopies(found.stream, [], [])
            for payload in (yield from self._read(found.stream, at, found.end, COPIES_PER_READING)):
                fields = decode(payload)
                session = scope.told_as(fields)
                if session is not None:
                    msg_type, body = replayed_copy(stream, at, session, stream.report(fields, session))
                    copies.positions.append(at)
                    copies.messages.append((msg_type, POSS_RESEND + body))
                at += 1
            if copies.positions:
                self._said.append(copies)


def _judged(asked: SequenceRange, last: int | None) -> RangeAnswer:
    """What is to be said of a range of an ApplID whose last number is `last`; None: the session has no such ApplID."""
    if last is None:
        return RangeAnswer(asked, None, ResponseError.NO_SUCH_APPLICATION)
    return RangeAnswer(asked, last, ResponseError.NOT_AVAILABLE if asked.begin > last else None)


def _joined(answers: Iterable[RangeAnswer]) -> list[_Stretch]:
    """All that is asked for and there, each position once: the ranges of an ApplID may overlap, and repeat."""
    stretches: dict[str, list[tuple[int, int]]] = {}
    for (name, begin, end), last, error in answers:
        if last is not None and error is None:
            stretches.setdefault(name, []).append((begin - 1, min(end or last, last)))
    joined: list[_Stretch] = []
    for name, of_stream in stretches.items():
        for first, end in sorted(of_stream):
            if joined and joined[-1].stream == name and first <= joined[-1].end:
                joined[-1] = joined[-1]._replace(end=max(end, joined[-1].end))
            else:
                joined.append(_Stretch(name, first, end))
    return joined


def _lacks(answer: RangeAnswer, lost: Iterable[Lost]) -> bool:
    """Whether something of a range was removed."""
    (name, begin, end), last, _ = answer
    return any(name == stream and begin <= behind + 1 and first < (end or last or 0) for stream, first, behind in lost)


def ask_for_messages(
    message: ApplicationMessage, scope: Scope | ScopeHistory, ends: Mapping[str, StreamEnd], under_way: bool
) -> ApplicationReplay | Message:
    """The replay that an ApplicationMessageRequest(BW) asks for, or the BX that rejects it.

    `ends` as for an ApplicationReplay. `under_way` says that the session's last replay is not over.
    """
    request, reject_reason = parse_application_request(message)
    if reject_reason is None and under_way and request.request_type == RETRANSMISSION:
        reject_reason = ApplicationRequestRejection.REPLAY_UNDER_WAY
    return (
        ApplicationReplay(request, scope, ends) if reject_reason is None else request_rejected(request, reject_reason)
    )
