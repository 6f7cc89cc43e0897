"""Trades of a drop copy once more, from the user streams: beyond what FIX numbers reach. Pure.

A driver does this, and may let live copies go between:
    replay = ask_for_trades(message.fields, scope, ends, under_way)   # or the message that rejects the request
    send(replay.start())
    while replay.reading is not None:
        send(replay.received(read(replay.reading)))

Records of a stream are in the order of their causes, so that the first one wanted is found by halving. They are read
twice, once to count them: the answer says how many will come.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator, Mapping, Sequence
from typing import Any, Generic, NamedTuple, TypeVar

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.positions import StreamEnd, StreamPosition
from exchange.symbol_partition.drop_copy_scope import Scope
from gateway.drop_copy.encoder import CopiedStream
from gateway.drop_copy.scope_history import ScopeHistory
from gateway.fix.codec.fields import Fields
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.tags import POSS_RESEND
from gateway.messages.trade_capture import (
    TradeRequest,
    TradeRequestRejection,
    parse_trade_request,
    request_accepted,
    request_rejected,
    trade_capture_report,
)

_FILL = int(Kind.FILL)
_NOT_DELIVERED = int(Kind.NOT_DELIVERED)
_NOT_PROJECTED = int(Kind.NOT_PROJECTED)

RECORDS_PER_READING = 500
"""Most records asked for at once, so that others have their turn in between."""


class Reading(NamedTuple):
    """Records of a user stream that the replay needs next: `most` at most, from `first` on."""

    stream: str
    first: StreamPosition
    most: int


class Found(NamedTuple):
    """The positions [first, end) of a stream hold all records that are asked for, so many as are `wanted`."""

    stream: str
    first: int
    end: int
    wanted: int


class RemovedMeanwhileError(Exception):
    """What has been found is gone before it was sent."""


_Result = TypeVar("_Result")
_Said = TypeVar("_Said")
Steps = Generator[Reading, Sequence[bytes] | None, _Result]
"""Asks for records and is sent them; None where they were removed."""


class Replay(ABC, Generic[_Said]):
    """The answer to a request for what lies in the user streams, a reading at a time."""

    def __init__(self) -> None:
        self.reading: Reading | None = None
        """What to read next; None before `start`, and when all is said."""
        self._said: list[_Said] = []
        self._steps = self._answer()

    def start(self) -> list[_Said]:
        """What can be said without reading: nothing, unless there is nothing to read."""
        return self._go_on(None)

    def received(self, payloads: Sequence[bytes] | None) -> list[_Said]:
        """What to send now that `reading` has brought these records, one or more; None: they were removed."""
        return self._go_on(payloads)

    def _go_on(self, payloads: Sequence[bytes] | None) -> list[_Said]:
        try:
            self.reading = self._steps.send(payloads)
        except StopIteration:
            self.reading = None
        said, self._said = self._said, []
        return said

    @abstractmethod
    def _answer(self) -> Steps[None]:
        """Reads, and leaves in `_said` what is to be sent."""

    @abstractmethod
    def _is_wanted(self, stream: str, fields: tuple[Any, ...]) -> bool:
        """Whether a record of a user stream, kind first, is part of the answer."""

    def _is_behind(self, fields: tuple[Any, ...]) -> bool:
        """Whether a record that is not wanted shows that none behind it is."""
        return False

    def _count(self, name: str, first: int, end: int) -> Steps[Found]:
        begin, behind, wanted = first, first, 0
        at = first
        while at < end:
            for payload in (yield from self._read(name, at, end, RECORDS_PER_READING)):
                fields = decode(payload)
                if self._is_wanted(name, fields):
                    begin = begin if wanted else at
                    behind = at + 1
                    wanted += 1
                elif self._is_behind(fields):
                    return Found(name, begin, behind, wanted)
                at += 1
        return Found(name, begin, behind, wanted)

    def _read(self, name: str, first: int, end: int, most: int) -> Steps[Sequence[bytes]]:
        payloads = yield Reading(name, StreamPosition(first), min(end - first, most))
        if payloads is None:
            raise RemovedMeanwhileError
        return payloads


class TradeReplay(Replay[Message]):
    """The answer to one TradeCaptureReportRequest, within a scope. `ends` are the present ends of the user streams.

    What comes after those ends is not part of the answer: it is copied live.
    """

    def __init__(
        self, request: TradeRequest, scope: Scope | ScopeHistory, ends: Mapping[str, StreamEnd], dialect: str
    ) -> None:
        super().__init__()
        self._request = request
        self._scope = scope
        self._dialect = dialect
        self._ends = {
            stream: end
            for stream, end in ends.items()
            if scope.reads(stream) and request.symbol_partition in (None, stream.partition("/")[0])
        }

    def _answer(self) -> Steps[None]:
        found: list[Found] = []
        removed: list[str] = []
        try:
            for name, end in self._ends.items():
                first, kept_from = yield from self._first_wanted(name, end)
                if kept_from and first == kept_from:
                    removed.append(f"{name} is kept from {kept_from + 1} on")
                found.append((yield from self._count(name, first, end)))
            trades = sum(stretch.wanted for stretch in found)
            text = f"{TradeRequestRejection.HISTORY_REMOVED.name}: {', '.join(removed)}" if removed else ""
            self._said.append(request_accepted(self._request, trades, text))
            left = trades
            for stretch in found:
                yield from self._tell(stretch, trades, left)
                left -= stretch.wanted
        except RemovedMeanwhileError:
            self._said.append(request_rejected(self._request, TradeRequestRejection.HISTORY_REMOVED))

    def _first_wanted(self, name: str, end: int) -> Steps[tuple[int, int]]:
        """(a position before which nothing is wanted, the position before which nothing is kept)."""
        low, high, kept_from = 0, end, 0
        while low < high:
            middle = (low + high) // 2
            payloads = yield Reading(name, StreamPosition(middle), 1)
            if payloads is None:
                low = kept_from = middle + 1
            elif self._is_before(decode(payloads[0])):
                low = middle + 1
            else:
                high = middle
        return low, kept_from

    def _is_before(self, fields: tuple[Any, ...]) -> bool:
        """Whether a record shows that it, and all before it, are too old."""
        request = self._request
        if fields[0] == _NOT_PROJECTED:
            return False
        if fields[0] == _NOT_DELIVERED:
            return request.cause is not None and fields[1] < request.cause
        return fields[3] < request.since or (request.cause is not None and fields[1] < request.cause)

    def _is_behind(self, fields: tuple[Any, ...]) -> bool:
        """Whether a record shows that it, and all behind it, are too new."""
        request = self._request
        if fields[0] in (_NOT_DELIVERED, _NOT_PROJECTED):
            return False
        return fields[3] >= request.until or (request.cause is not None and fields[1] > request.cause)

    def _tell(self, found: Found, trades: int, left: int) -> Steps[None]:
        """Say the trades of one stream; `left` are those that have not been sent, of `trades` in all."""
        stream, scope = CopiedStream(found.stream, self._dialect), self._scope.on(found.stream)
        at = found.first
        while at < found.end:
            for payload in (yield from self._read(found.stream, at, found.end, RECORDS_PER_READING)):
                fields = decode(payload)
                session = scope.told_as(fields) if self._is_wanted(found.stream, fields) else None
                if session is not None:
                    _, report = stream.report(fields, session)
                    capture = trade_capture_report(report, self._request, trades, left == 1)
                    msg_type, body = stream.copied(at, session, capture)
                    self._said.append((msg_type, POSS_RESEND + body))
                    left -= 1
                at += 1

    def _is_wanted(self, stream: str, fields: tuple[Any, ...]) -> bool:
        return fields[0] == _FILL and self._request.takes(fields) and self._scope.on(stream).in_scope(fields)


def ask_for_trades(
    fields: Fields,
    scope: Scope | ScopeHistory,
    ends: Mapping[str, StreamEnd],
    under_way: bool,
    dialect: str = Dialect.STRICT,
) -> TradeReplay | Message:
    """The replay that a TradeCaptureReportRequest(AD) asks for, or the AQ that rejects it.

    `ends` are those of the user streams that the scope reads. `under_way` says that the session's last replay is not
    over: a session has one at a time.
    """
    request = parse_trade_request(fields)
    if isinstance(request, TradeRequest) and not under_way:
        return TradeReplay(request, scope, ends, dialect)
    reject_reason = request if isinstance(request, TradeRequestRejection) else TradeRequestRejection.REPLAY_UNDER_WAY
    return request_rejected(TradeRequest(fields[b"568"], fields[b"569"]), reject_reason)
