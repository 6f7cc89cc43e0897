"""Follows the user streams of the participants that use the member API.

Everything here is a cache of the log, and is loaded again after a restart.
"""

import asyncio
import contextlib
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple, cast

from exchange.records.platform.epochs import LOSS_STREAM, RecordsLost, select_cursor_losses
from exchange.records.positions import End, Position, StreamEnd
from exchange.records.trading import trade_tape as tape
from exchange.records.trading.ids import split_order_id
from exchange.records.trading.news import name_mailbox, select_news_partition
from exchange.records.trading.order_entry import OrdStatus
from exchange.records.trading.reject_reasons import Reject
from exchange.records.trading.user_stream import (
    Fill,
    FillAmended,
    UserStreamPayload,
    decode_user_stream,
    user_stream,
)
from exchange.runtime.times import UtcNs
from exchange.streams.api import (
    SEQUENCED,
    HistoryRemovedError,
    ReadGapError,
    ReadRun,
    StreamClient,
    retry_until_connected,
)
from gateway.sessions.journal_reader import find_first_retained, read_records, read_retained
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import START, News
from ordinal.web.member_api.presenter import OrderState, describe_loss, present_loss

MEMBER_HISTORY = 1_000
"""The number of request outcomes, and of terminal orders, that are cached per participant and symbol partition."""
BATCH_RECORDS = 256
"""The most records in one read of the log.

Each stream also caches this many of its latest records, so a WebSocket that keeps up never reads the log.
"""
_LOADED_RECORDS = 5 * MEMBER_HISTORY

NEWS = "news"
LOSS = "loss"
Positions = dict[str, int]
"""The contents of a cursor: a position in each of a participant's user streams, by symbol partition.

There are two special keys. NEWS has the position in the news stream. LOSS is present after a data loss, and has the
`next_id` of the latest loss. Stream positions are reused after a loss, so LOSS is needed to recognize older cursors.
"""
Outcome = OrderState | tape.ReplaceRejected
"""The record that has used up a ClOrdID."""


@dataclass(slots=True)
class _Request:
    """What is known about the order or replace that has used up a ClOrdID."""

    outcome: bytes
    result: bytes
    """The order's last report in the same event: the outcome itself, an immediate fill, or a cancel of the rest."""
    terms_hash: int | None = None
    """The hash of the request's terms. It is None unless this monitor sent the request."""


class FoundOrder(NamedTuple):
    """An order's symbol partition and latest record."""

    partition: str
    record: OrderState


class TradeAmendment(NamedTuple):
    """The cause and the time of a bust or a correction."""

    cause: int
    time: UtcNs


class ReportedTrades(NamedTuple):
    """A stream's latest fill, the busts and corrections after that, and the contract that was last settled."""

    fill: Fill | None
    amendments: tuple[TradeAmendment, ...]
    settled: str | None


def format_cursor(positions: Mapping[str, int]) -> str:
    """Return positions as the text of a cursor. The news stream is left out while its position is 0."""
    return ",".join([f"{name}:{position}" for name, position in positions.items() if position or name != NEWS])


class ReportStream:
    """A cache of the orders and request outcomes in one user stream, up to the position `end`.

    Old records are kept encoded, which takes a third of the memory.
    """

    def __init__(self, partition: str, participant: str, run_suffix: str = "") -> None:
        self.partition = partition + run_suffix
        """The symbol partition, as it appears in IDs and cursors."""
        self.name = user_stream(partition, participant)
        self.end = 0
        self.open: dict[int, tape.OrderReport] = {}
        """The latest record of each open order, by its position."""
        self.is_listed = False
        """Whether `open` is complete, because a mass status request has listed the open orders.

        Until then, it lacks the orders whose latest report is older than the records that were loaded.
        """
        self.latest: deque[bytes] = deque(maxlen=BATCH_RECORDS)
        self._has_skipped = False
        self._open_ids: dict[str, int] = {}
        self._ended: OrderedDict[int, bytes] = OrderedDict()
        self._requests: OrderedDict[str, _Request] = OrderedDict()
        self._event_cause: int | None = None
        self._event_requests: dict[int, _Request] = {}
        """The requests that were executed in the latest event, by the position of their order."""
        self.mass_cancels: OrderedDict[str, int] = OrderedDict()
        """The number of orders that each recent mass cancel has canceled, by its ClOrdID."""
        self._fill: Fill | None = None
        self._amendments: tuple[TradeAmendment, ...] = ()
        self._settled: str | None = None

    @property
    def has_all_orders(self) -> bool:
        """Whether the cache certainly has every terminal order of the stream."""
        return not self._has_skipped and len(self._ended) < MEMBER_HISTORY

    @property
    def has_all_requests(self) -> bool:
        """Whether the cache certainly has every order of the stream, and the outcome of every order and replace."""
        return self.has_all_orders and len(self._requests) < MEMBER_HISTORY

    @property
    def trades(self) -> ReportedTrades:
        """The latest reports that change the participant's balances."""
        return ReportedTrades(self._fill, self._amendments, self._settled)

    def append(self, payload: bytes) -> UserStreamPayload:
        """Apply and return the record at `end`."""
        record = decode_user_stream(payload)
        self.end += 1
        self.latest.append(payload)
        if type(record) is tape.OrderAccepted or type(record) is tape.OrderReplaced:
            if record.cause != self._event_cause:
                self._event_cause, self._event_requests = record.cause, {}
            request = self._event_requests[record.order_position] = _Request(payload, payload)
            _remember(self._requests, record.cl_ord_id, request)
            self._update_order(record, payload)
        elif isinstance(record, tape.OrderReport):
            if record.cause == self._event_cause and record.order_position in self._event_requests:
                self._event_requests[record.order_position].result = payload
            if type(record) is Fill:
                self._fill, self._amendments = record, ()
            elif type(record) is FillAmended:
                amendment = TradeAmendment(record.cause, record.transact_time)
                if amendment not in self._amendments[-1:]:  # a self-trade has two reports
                    self._amendments = (*self._amendments[-_LOADED_RECORDS:], amendment)
            if not is_pending(record):
                self._update_order(record, payload)
        elif isinstance(record, tape.OrderRejected | tape.ReplaceRejected):
            if Reject(record.reject_reason).consumes_cl_ord_id:
                _remember(self._requests, record.cl_ord_id, _Request(payload, payload))
            if isinstance(record, tape.OrderRejected):
                _remember(self._ended, record.order_position, payload)
        elif type(record) is tape.MassCanceled and record.orders:
            _remember(self.mass_cancels, record.request_id, record.orders)
        elif type(record) is tape.PositionSettled:
            self._settled = record.symbol
        return record

    def skip_to(self, position: int) -> None:
        """Skip ahead to `position`. Forget the open orders, because the skipped records may have changed them."""
        self._has_skipped |= position > self.end
        self.end = position
        self.latest.clear()
        self.open.clear()
        self._open_ids.clear()

    def _update_order(self, record: tape.OrderReport, payload: bytes) -> None:
        position = record.order_position
        is_status = isinstance(record, tape.StatusReport)
        if is_status and (position in self.open or position in self._ended):
            return  # keep the cached report: unlike a status, it has the time and reason of the last change
        if (before := self.open.get(position)) is not None:
            self._open_ids.pop(before.cl_ord_id, None)
        if record.leaves_qty:
            self.open[position], self._open_ids[record.cl_ord_id] = record, position
            self._ended.pop(position, None)
        else:
            self.open.pop(position, None)
            _remember(self._ended, position, payload)

    def replace_status(self, status: tape.StatusReport, last_report: bytes) -> None:
        """Cache a terminal order's last report in place of its status report, unless the order has changed since."""
        if self.find_order(status.order_position) in (status, None):
            _remember(self._ended, status.order_position, last_report)

    def find_order(self, position: int) -> OrderState | None:
        """Return the latest record of an open or recently ended order."""
        payload = self._ended.get(position)
        return self.open.get(position) if payload is None else cast(OrderState, decode_user_stream(payload))

    def find_outcome(self, cl_ord_id: str) -> Outcome | None:
        """Return the response to a recent order or replace, or else the open order that has this ClOrdID."""
        if (request := self._requests.get(cl_ord_id)) is not None:
            return cast(Outcome, decode_user_stream(request.outcome))
        return self.open[self._open_ids[cl_ord_id]] if cl_ord_id in self._open_ids else None

    def find_result(self, outcome: tape.OrderReport) -> tape.OrderReport:
        """Return the order's state right after an accepted order or replace, including its immediate fills."""
        request = self._requests.get(outcome.cl_ord_id)
        return outcome if request is None else cast(tape.OrderReport, decode_user_stream(request.result))

    def note_terms(self, cl_ord_id: str, terms: object) -> None:
        """Remember the terms of the request that has used up a ClOrdID, because its report may not repeat them all."""
        if (request := self._requests.get(cl_ord_id)) is not None:
            request.terms_hash = hash(terms)

    def compare_terms(self, cl_ord_id: str, terms: object) -> bool | None:
        """Return whether the request that has used up a ClOrdID had these terms, or None if that is not known."""
        request = self._requests.get(cl_ord_id)
        return None if request is None or request.terms_hash is None else request.terms_hash == hash(terms)

    def list_ended(self) -> list[OrderState]:
        """Return the last records of the recently ended orders."""
        return [cast(OrderState, decode_user_stream(payload)) for payload in self._ended.values()]


def is_pending(record: tape.Report) -> bool:
    """Return whether a record is the status of an order that is neither accepted nor rejected yet."""
    return isinstance(record, tape.StatusReport) and record.ord_status is OrdStatus.PENDING_NEW


def _get_symbol(record: Outcome) -> str | None:
    if isinstance(record, tape.OrderReport):
        return record.attributes.symbol
    return record.symbol if isinstance(record, tape.OrderRejected) else None


def _remember[Key, Value](records: OrderedDict[Key, Value], key: Key, value: Value) -> None:
    records[key] = value
    if len(records) > MEMBER_HISTORY:
        records.popitem(last=False)


class MemberReports:
    """The caches of a participant's user streams and of its news stream. They are current once `load` has returned.

    `run_suffix` is empty except in a sandbox, which appends it to the partition name in each ID and cursor.
    """

    def __init__(
        self, participant: str, symbol_partitions: Collection[str], reader: UserPartitionReader, run_suffix: str = ""
    ) -> None:
        self.streams = {name + run_suffix: ReportStream(name, participant, run_suffix) for name in symbol_partitions}
        self.news = ReportStream(select_news_partition(symbol_partitions), name_mailbox(participant), run_suffix)
        self.event_streams = self.streams | {NEWS: self.news}
        """The streams that a cursor covers."""
        self.by_name = {stream.name: stream for stream in self.event_streams.values()}
        self.reader = reader
        self.sessions: dict[str, Callable[[str, tape.Report], None]] = {}
        """By CompID, the callback that gets each report of a token's session, with its symbol partition."""
        self.readers: set[asyncio.Event] = set()
        """The events of the tasks that wait for records. All are set whenever records arrive."""
        self._loading = asyncio.Lock()
        self._is_loaded = False

    @property
    def ends(self) -> Positions:
        """The positions after the latest records."""
        return {name: stream.end for name, stream in self.event_streams.items()} | self.loss_entry

    @property
    def loss_entry(self) -> Positions:
        """The LOSS entry that every cursor must have. It is empty unless the venue has lost data."""
        return {LOSS: self.reader.losses[-1].next_id} if self.reader.losses else {}

    def parse_cursor(self, cursor: str) -> Positions:
        """Return the positions of a valid Cursor. A partition that was added since starts at 0. Raises ApiError."""
        pairs = [] if cursor == START else [pair.split(":") for pair in cursor.split(",")]
        positions = dict.fromkeys(self.event_streams, 0) | {partition: int(position) for partition, position in pairs}
        known_loss = positions.pop(LOSS, 0)
        missed = [loss for loss in self.reader.losses if loss.next_id > known_loss]
        if missed and cursor != START:
            raise ApiError("position_lost", f"cursor: {cursor} is from before a data loss. {describe_loss(missed[0])}")
        if len(positions) > len(self.event_streams) or known_loss > self.loss_entry.get(LOSS, 0):
            raise ApiError("invalid_request", "cursor: is not one of this venue; use one that it has sent")
        return positions | self.loss_entry

    def find_order(self, order_id: str) -> FoundOrder | None:
        """Return an open or recently ended order."""
        partition, position = split_order_id(order_id)
        record = self.streams[partition].find_order(position) if partition in self.streams else None
        return None if record is None else FoundOrder(partition, record)

    def find_outcome(self, cl_ord_id: str, symbol: str) -> tuple[str, Outcome] | None:
        """Return the symbol partition and the report that has used up a ClOrdID, if the cache has it.

        Each matcher checks IDs separately, so several partitions can have such a report. A report for `symbol` is
        preferred.
        """
        other = None
        for partition, stream in self.streams.items():
            if (record := stream.find_outcome(cl_ord_id)) is not None:
                if _get_symbol(record) == symbol:
                    return partition, record
                other = partition, record
        return other

    def extend(self, stream: ReportStream, first: int, payloads: list[bytes]) -> None:
        """Apply records that start at position `first`. Skip any that are known, and ignore all if there is a gap."""
        if first > stream.end:
            return  # `load` reads them
        for payload in payloads[stream.end - first :]:
            record = stream.append(payload)
            if isinstance(record, tape.Report):
                requester = getattr(record, "requester", None) or record
                if (on_response := self.sessions.get(requester.session)) is not None:
                    on_response(stream.partition, record)
        for event in self.readers:
            event.set()

    async def load(self) -> None:
        """Read the latest records of each stream, unless that has been done. It may be cancelled and repeated."""
        if self._is_loaded:
            return
        async with self._loading:
            await self.reader.load()
            self.news.skip_to(self.reader.ends.get(self.news.name, 0))
            for stream in self.streams.values():
                if not stream.end:
                    stream.skip_to(max(0, self.reader.ends.get(stream.name, 0) - _LOADED_RECORDS))
                while stream.end < (end := self.reader.ends.get(stream.name, 0)):
                    first = stream.end
                    try:
                        self.extend(stream, first, await self._read_log(stream, first, min(end, first + BATCH_RECORDS)))
                    except HistoryRemovedError:
                        stream.skip_to(await self.skip_removed(stream, first, end))
            self._is_loaded = True

    async def wait_until_current(self) -> None:
        """Wait until the cache has every report that exists now.

        The member may already have seen a report through another monitor or a FIX session, and a read must include it.
        """
        reader, streams = self.reader, self.streams.values()
        names = tuple(stream.name for stream in streams)
        ends = (await retry_until_connected(lambda: reader.client.state(reader.partition, names))).stream_ends
        await self.wait_until(lambda: all(stream.end >= ends.get(stream.name, 0) for stream in streams))

    async def read(self, stream: ReportStream, first: int, end: int) -> list[bytes]:
        """Return the records from `first` to `end`, which must not exceed `stream.end`. Raises HistoryRemovedError."""
        if (offset := first - stream.end + len(stream.latest)) >= 0:
            return list(islice(stream.latest, offset, offset + end - first))
        return await self._read_log(stream, first, end)

    async def skip_removed(self, stream: ReportStream, first: int, end: int) -> int:
        """Skip the first range of removed records at or after `first`. Return the position after it, or at most `end`.

        The removed range need not start at `first`, because retention keeps whole chunks of the log.
        """
        with contextlib.suppress(HistoryRemovedError):
            async for _ in read_records(self.reader.client, self.reader.partition, stream.name, first, end):
                first += 1
        return await find_first_retained(lambda position: self._read_log(stream, position, position + 1), first, end)

    async def _read_log(self, stream: ReportStream, first: int, end: int) -> list[bytes]:
        records = read_records(self.reader.client, self.reader.partition, stream.name, first, end)
        return [payload async for payload in records]

    async def wait_until(self, condition: Callable[[], object]) -> None:
        """Wait for the records that make `condition` true."""
        changed = asyncio.Event()
        with contextlib.ExitStack() as stack:
            self.readers.add(changed)
            stack.callback(self.readers.discard, changed)
            while not condition():
                await changed.wait()
                changed.clear()


class UserPartitionReader:
    """Follows a user partition from its live edge, as a gateway does (architecture, rule 3).

    If `streams` is given, only those streams are read.
    """

    def __init__(self, partition: str, client: StreamClient, streams: tuple[str, ...] | None = None) -> None:
        self.partition = partition
        self.client = client
        self.ends: dict[str, int] = {}
        """The end of each user stream."""
        self.members: dict[str, MemberReports] = {}
        self.subscribed = asyncio.Event()
        self.losses: list[RecordsLost] = []
        """The venue's data losses, oldest first, once `load` has returned."""
        self._is_loaded = False
        # The last argument, `wants`, is a filter on stream names. Without it, the local engine would also deliver the
        # records that bind new streams. It reports no end for their stream, so they would look like a gap.
        client.subscribe(partition, self, SEQUENCED, None, streams, None if streams is None else streams.__contains__)

    @property
    def latest_loss(self) -> News | None:
        """The news item about the venue's latest data loss."""
        return present_loss(self.losses[-1]) if self.losses else None

    async def load(self) -> None:
        """Wait for the subscription, and read the losses unless that has been done."""
        await self.subscribed.wait()
        if not self._is_loaded:
            records = read_retained(self.client, self.partition, LOSS_STREAM, 0, self.ends.get(LOSS_STREAM, 0))
            self.losses = select_cursor_losses([payload async for _, payload in records if payload is not None])
            self._is_loaded = True

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Start at the current ends on the first subscription. Later ones keep the existing positions."""
        if not self.subscribed.is_set():
            self.ends = dict(ends)
            self.subscribed.set()

    def on_truncated(self, cut: Position) -> Position:
        """Resume from the cut. A new epoch restores the records at the same stream positions."""
        return cut

    def on_records(self, run: ReadRun) -> None:
        """Pass records to their participant, if it uses the API. Raises ReadGapError after a gap."""
        end = self.ends.get(run.stream, 0)
        if run.first > end:
            raise ReadGapError(f"{self.partition} {run.stream}: {run.first} follows {end}")
        if run.stream == LOSS_STREAM:  # a data loss while the monitor was running: it must load everything again
            raise ReadGapError(f"{self.partition} has lost records")
        self.ends[run.stream] = max(end, run.first + len(run.payloads))
        member = self.members.get(run.stream.partition("/")[2].partition("/")[0])
        if member is not None and run.stream in member.by_name:
            member.extend(member.by_name[run.stream], run.first, run.payloads)

    def on_level(self, end: End) -> None:
        """Do nothing: this reader tracks stream positions only."""
