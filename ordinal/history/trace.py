"""`ordinal trace`: every record that one order caused, in sequencing order.

An OrderID is the position of the order's record. The symbol partition is searched from there until soon after the order
has ended. The days on which the order only rested are skipped.

The search looks for byte patterns, called needles, and decodes only the records that contain one. Every relevant record
contains the order's position, one of its ClOrdIDs, or the position of a request about it. Each of these values has
exactly one encoding.

Once an order has ended, only a bust or a correction can change it. Those are looked up in the operator's commands. The
reports in the participant's user stream and the ledger's transactions are looked up by their cause.

So a trace has every change of the order, at a cost that does not depend on the order's age. It can miss records that
change nothing, such as a status request a week later, and it says so. An exhaustive trace reads all later history
(decision 245).
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import asdict
from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.matching.order_types import OVERNIGHT
from exchange.partitioners.user_partitioner import split_tape_record
from exchange.record_text import (
    RecordJson,
    fee_text,
    price_text,
    quantity_text,
    record_to_json,
    time_text,
    value_text,
)
from exchange.records.codec import Payload, try_decode
from exchange.records.partitions import CLEARING, SESSION, PartitionKind
from exchange.records.positions import End, Position, Record, skip_lost
from exchange.records.registry import decode_record
from exchange.records.trading import operator_commands, scripts, trade_tape
from exchange.records.trading.entities import Units, find_recipient
from exchange.records.trading.ids import format_exec_id, format_order_id, format_trade_id
from exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidOrder,
    InvalidReplace,
    NewOrder,
    OrderOptions,
    PossDupRequest,
    RefusedReplace,
    ReplaceOrder,
    SessionRecord,
    StatusRequest,
    order_stream,
)
from exchange.records.trading.trade_tape import (
    Fee,
    OrderAccepted,
    OrderRejected,
    OrderReport,
    RequestRejected,
    StatusReport,
    TapeRecord,
    Trade,
    TradeAmended,
)
from exchange.records.trading.user_stream import Fill, FillAmended, user_stream
from exchange.reference.amendments import read_amendment_index
from exchange.reference.published_calendar import PublishedCalendar, read_calendar
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError
from exchange.streams.venue_time import Timeline
from ordinal.errors import CheckFailedError
from ordinal.history.audit.workers import Progress
from ordinal.history.effects import (
    MIN_WINDOW,
    NEAR_POSITIONS,
    encode_needle,
    find_window_end,
    read_bookings,
    read_effects,
)
from ordinal.history.order_search import USUAL_REACH, Reach, find_sender, unwrap_request
from ordinal.history.resting_days import find_last_unchanged
from ordinal.history.sent_reports import JournalSearch, SentReport, list_drop_copies
from ordinal.history.venue_log import Notify, VenueLayout, ignore_notice, parse_order_id

_AboutOrder = OrderReport | OrderRejected | RequestRejected

_Refusal = trade_tape.CommandRejected | trade_tape.InputRejected | trade_tape.StatusUnknown
"""The matcher's responses, besides OrderRejected, which show that a request has not created an order."""

_HEADINGS = (
    "partition",
    "position",
    "stream",
    "time",
    "kind",
    "ExecID",
    "session",
    "seq_index",
    "MsgSeqNum",
    "details",
)
_DROPPED_FIRST = ("seq_index", "MsgSeqNum", "stream", "session", "time", "ExecID")
_MIN_DETAILS_WIDTH = 40
_GAP = 2
_WIDTH = 1_000
"""Console width for piped output, so that each record stays on one line."""

_REQUEST_FIELDS = (
    "kind",
    "id",
    "cl_ord_id",
    "side",
    "symbol",
    "order_type",
    "time_in_force",
    "quantity",
    "price",
    *OrderOptions.__struct_fields__,
    "reject_reason",
    "detail",
    "who",
    "why",
    "status",
)
_RESPONSE_FIELDS = (
    "last_qty",
    "last_px",
    "old_quantity",
    "old_price",
    "quantity",
    "price",
    "fee",
    "liquidity",
    "cum_qty",
    "leaves_qty",
    "keeps_priority",
    "ord_status",
    "reason",
    "reject_reason",
    "detail",
)
"""Fields shown in the table, in this order. `--json` prints all fields."""
_QUANTITIES = ("quantity", "old_quantity", "last_qty", "cum_qty", "leaves_qty", "min_qty", "max_floor")
_PRICES = ("price", "old_price", "last_px", "stop_price")
CLOCK_MARGIN_NS = 60_000_000_000
"""The clock skew between two partitions that a search by time allows for."""


class TracedRequest(NamedTuple):
    """The FIX message that a record comes from or answers."""

    session: str
    sequence_index: int
    msg_seq_num: int


class TraceEntryJson(RecordJson):
    """A line of `ordinal trace --json`: the record, its partition, ExecID(17), trade ID, Request and SentReports."""

    partition: str
    exec_id: str | None
    trade_id: str | None
    request: Mapping[str, str | int] | None
    sent: list[Mapping[str, str | int | None]]


class TraceEntry(NamedTuple):
    """One record about the order.

    `subject` is normally the decoded payload. For a wrapper, it is the request inside. For a trade, it is this order's
    fill.
    """

    partition: str
    record: Record
    kind: str
    exec_id: str | None
    request: TracedRequest | None
    subject: Payload
    sent: tuple[SentReport, ...] = ()
    """The FIX messages that delivered a user stream's record, including drop copies."""
    trade_id: str | None = None
    """The trade that the record reports, busts or corrects."""

    def to_json(self) -> TraceEntryJson:
        """Return the `--json` output."""
        request = None if self.request is None else self.request._asdict()
        return {
            "partition": self.partition,
            "exec_id": self.exec_id,
            "trade_id": self.trade_id,
            "request": request,
            "sent": [message._asdict() for message in self.sent],
            **record_to_json(self.record),
        }

    def describe(self, units: Units | None) -> dict[str, str]:
        """Return the main fields of the subject as printable text, with prices and quantities in `units`."""
        subject = self.subject
        fields = asdict(subject)
        if isinstance(subject, NewOrder):
            fields |= asdict(subject.attributes)
        elif isinstance(subject, RefusedReplace):
            fields |= asdict(subject.terms)
        if isinstance(subject, ReplaceOrder | RefusedReplace):
            units = fields["units"]  # they differ if a change of units had canceled the order
        if isinstance(options := fields.get("options"), OrderOptions):
            fields |= {name: value for name, value in asdict(options).items() if value}
        if subject.kind.name.lower() != self.kind:
            fields["kind"] = subject.kind.name.lower()
        shown = _RESPONSE_FIELDS if isinstance(subject, TapeRecord) else _REQUEST_FIELDS
        texts = {name: _text(name, fields[name], units) for name in shown if fields.get(name) not in (None, "")}
        if self.trade_id is not None:
            texts["trade_id"] = self.trade_id
        if self.sent:
            texts["sent"] = ",".join(f"{message.session}:{message.msg_seq_num}" for message in self.sent)
        return texts


def trace_order(
    venue: VenueLayout,
    log: History,
    durable: Mapping[str, End],
    order_id: str,
    progress: Progress,
    notify: Notify = ignore_notice,
    reach: Reach = USUAL_REACH,
    cause: int | None = None,
) -> tuple[list[TraceEntry], Units | None]:
    """Return the durable records about an order, and the order's units (None if the gateway could not convert it).

    `cause` is the position of the record by which a search found the order (see OrderMatch). That record is included,
    however late it is. For `durable`, see `read_durable_log`. Raises UsageError for a malformed OrderID(37), and
    CheckFailedError if no order has it.
    """
    partition, position = parse_order_id(venue, order_id)
    ends = {name: durable.get(name, table.end) for name, table in log.partitions.items()}
    if position < ends.get(partition, 0):
        record = next(log.records(partition, position, End(position + 1)), None)
        if record is None:
            raise CheckFailedError(f"{order_id}: its position was lost in a restore or an accepted loss")
        payload = try_decode(decode_record, record.payload)
        order = unwrap_request(payload)
        if isinstance(order, NewOrder | InvalidOrder | operator_commands.CloseOut) and (
            traced := _Search(log, partition, record, ends, notify, reach).run(cause, progress)
        ):
            subjects = (entry.subject for entry in traced)
            return traced, next((it.units for it in subjects if isinstance(it, NewOrder | OrderAccepted)), None)
    raise CheckFailedError(f"{order_id}: no order has this OrderID")


class _Search:
    """Scans the log forward from the order, collecting the byte patterns that identify related records."""

    def __init__(
        self, log: History, partition: str, order: Record, ends: Mapping[str, End], notify: Notify, reach: Reach
    ) -> None:
        participant, _ = find_sender(order, decode_record(order.payload))
        self._ends = ends
        self._notify = notify
        # A sandbox's step can reopen an order that has ended.
        self._is_exhaustive = reach.is_exhaustive or order.stream == scripts.STREAM
        self._is_overdue = reach.is_overdue
        self._log = log
        self._partition = partition
        self._order = order
        self._requests = (
            order_stream(participant, ""),
            operator_commands.STREAM,
            operator_commands.EMERGENCY_STREAMS,
            scripts.STREAM,
        )
        self._user_stream = user_stream(partition, participant)
        self._cl_ord_ids: set[str] = set()
        self._causes: set[int] = set()
        self._sent_requests: set[TracedRequest] = set()
        self._trades: set[tuple[int, int]] = set()
        self._needles: dict[bytes, None] = {}
        self._found: dict[tuple[str, int], TraceEntry] = {}
        self._latest = order
        """The last record about the order that the scan has found."""
        self._state: OrderReport | None = None
        self._has_ended = False
        self._may_skip_days = True
        """Whether to try to skip resting days. It is set by each restatement, so there is one attempt per day."""
        self._omitted: list[str] = []

    def run(self, cause: int | None, progress: Progress) -> list[TraceEntry]:
        self._on_request(self._order, decode_record(self._order.payload))
        self._scan(progress)
        if self._order.stream == scripts.STREAM:
            self._add_steps()
        if self._omitted:
            self._add_distant_causes(cause)
        self._add_reports()
        if CLEARING in self._ends and self._trades:
            self._add_transactions()
        timelines = {partition: Timeline(self._log, partition) for partition in self._ends}
        if SESSION in self._ends:
            self._add_messages(timelines)
        if self._omitted and self._found:
            order_id = format_order_id(self._partition, self._order.position)
            self._notify(f"{order_id}: not searched for {'; '.join(self._omitted)}; `ordinal trace --all` shows them")

        def rank(entry: TraceEntry) -> tuple[int, ...]:
            steps = timelines[entry.partition].count_later_steps(entry.record.position)
            stage = {self._partition: 0, CLEARING: 2}.get(entry.partition, 1)
            return -steps, entry.record.sequencing_time, stage, entry.record.position

        entries = sorted(self._found.values(), key=rank)
        return [entry._replace(trade_id=_find_trade_id(self._partition, entry.subject)) for entry in entries]

    def _scan(self, progress: Progress) -> None:
        """Search the symbol partition in growing steps, for as long as the order can change."""
        log, partition, end = self._log, self._partition, self._ends[self._partition]
        first, size, limit = self._order.position, MIN_WINDOW, end
        while first < limit:
            progress(partition, first, end)
            stop = End(min(first + size, limit))
            for record in log.search(partition, first, stop, self._needles):
                self._on_record(partition, record)
                if (partition, record.position) in self._found:
                    self._latest = record
            first, size = skip_lost(log.partitions[partition].lost_ranges, stop), min(2 * size, NEAR_POSITIONS)
            if self._is_exhaustive or first >= end:
                continue
            if self._has_ended:
                limit = find_window_end(log, partition, self._latest.position, end)
            elif self._is_overdue():
                self._omitted.append(f"fills or any other events after {self._format_time(first)}, for lack of time")
                return
            elif stop - self._latest.position >= MIN_WINDOW and (resumed := self._skip_resting_days(first)) > first:
                first, size = resumed, MIN_WINDOW
        if first < end:
            self._omitted.append(f"status requests and rejected requests after {self._format_time(first)}")

    def _format_time(self, position: Position) -> str:
        record = next(self._log.records(self._partition, position), self._latest)
        return time_text(record.sequencing_time)

    @cached_property
    def _calendar(self) -> PublishedCalendar:
        return read_calendar(self._log)

    def _skip_resting_days(self, first: Position) -> Position:
        """Skip the days on which the order only rested. Return the position at which to resume, at least `first`."""
        state, partition, since = self._state, self._partition, self._latest.sequencing_time
        if not self._may_skip_days or state is None or state.attributes.time_in_force not in OVERNIGHT:
            return first
        self._may_skip_days = False
        restated = find_last_unchanged(self._log, partition, self._calendar, state, since, self._ends[partition])
        if restated is None or restated.cause <= first:
            return first
        period = f"from {self._format_time(first)} to {time_text(restated.transact_time)}"
        self._omitted.append(f"restatements, status requests and rejected requests {period}")
        # Resume at the restatement's cause, not at the restatement. A request may be sequenced between the two, and the
        # restatement would not reflect it.
        return Position(restated.cause)

    def _list_responses(self) -> list[TapeRecord]:
        return [entry.subject for entry in self._found.values() if isinstance(entry.subject, TapeRecord)]

    def _add_distant_causes(self, known_cause: int | None) -> None:
        """Add what lies outside the scanned ranges: busts, corrections, and answers of a matcher that was behind."""
        log, partition, end = self._log, self._partition, self._ends[self._partition]
        commands = read_amendment_index(log, partition).commands if self._trades else {}
        causes = self._causes.union(*(commands.get(trade, ()) for trade in self._trades))
        if known_cause is not None:
            causes.add(known_cause)
        causes -= {response.cause for response in self._list_responses()}
        for cause in sorted(causes - self._causes):
            for record in log.records(partition, Position(cause), End(min(cause + 1, end))):
                self._on_record(partition, record)
        for record in read_effects(log, partition, trade_tape.STREAM, causes, end):
            self._on_record(partition, record)

    def _add_steps(self) -> None:
        """Add the sandbox steps that caused reports, but were published too early to contain the order's position."""
        causes = {response.cause for response in self._list_responses()}
        for cause in sorted(causes - self._causes):
            for record in self._log.records(self._partition, Position(cause), End(cause + 1)):
                step = try_decode(decode_record, record.payload)
                if isinstance(step, scripts.OrderStep) and (
                    step.order_position == scripts.LATEST_ORDER or isinstance(unwrap_request(step), CancelOrder)
                ):
                    self._on_request(record, step)

    @contextmanager
    def _tolerating_removal(self, missing: str) -> Iterator[None]:
        """Continue if retention has removed records of another partition, because the rest is still useful."""
        try:
            yield
        except HistoryRemovedError:
            self._notify(f"some {missing} may be missing, because retention has removed part of the log")

    def _add_reports(self) -> None:
        causes = {response.cause for response in self._list_responses()}
        for partition, end in self._ends.items():
            with self._tolerating_removal("reports"):
                for record in read_effects(self._log, partition, self._user_stream, causes, end):
                    self._on_record(partition, record)

    def _add_transactions(self) -> None:
        """Add the transactions that booked the order's trades, and their busts and corrections."""
        causes = {response.cause for response in self._list_responses() if isinstance(response, Fill | FillAmended)}
        with self._tolerating_removal("ledger transactions"):
            for record, booked in read_bookings(self._log, self._partition, self._trades, causes, self._ends[CLEARING]):
                entry = TraceEntry(
                    partition=CLEARING,
                    record=record,
                    kind=booked.kind.name.lower(),
                    exec_id=None,
                    request=None,
                    subject=booked,
                )
                self._found[CLEARING, record.position] = entry

    def _add_messages(self, timelines: Mapping[str, Timeline]) -> None:
        """Add the outbound messages to the order's reports."""
        keys: dict[int, tuple[str, int]] = {}
        times: dict[int, UtcNs] = {}
        for key, (partition, record, *_) in self._found.items():
            if record.stream == self._user_stream:
                keys[record.stream_position] = key
                times[record.stream_position] = timelines[partition].correct(record.position, record.sequencing_time)
        if not keys:
            return
        search, is_complete = JournalSearch(self._log, self._user_stream, times, self._ends[SESSION]), False
        with self._tolerating_removal("MsgSeqNums"):
            if self._is_exhaustive:
                search.search_since(min(times.values()) - CLOCK_MARGIN_NS)
            is_complete = self._is_exhaustive or search.search_near_reports()
        if not is_complete and not self._is_exhaustive:
            self._omitted.append("later replays of its reports")
        for session in self._list_recipients():
            with self._tolerating_removal("MsgSeqNums"):
                search.search_session(session)
        for position, message in search.list_messages():
            entry = self._found[keys[position]]
            self._found[keys[position]] = entry._replace(sent=(*entry.sent, message))

    def _list_recipients(self) -> set[str]:
        sessions = {it.session for it in self._list_responses() if isinstance(it, trade_tape.Report)}
        sessions |= {entry.request.session for entry in self._found.values() if entry.request is not None}
        copies = list_drop_copies(self._log, PartitionKind.SYMBOL.select(self._ends), self._user_stream)
        return copies.union(sessions, map(find_recipient, sessions))

    def _add_needle(self, identifier: int | str) -> None:
        self._needles[encode_needle(identifier)] = None

    def _on_record(self, partition: str, record: Record) -> None:
        # Every symbol partition has a tape, and the same position is a different order in each.
        is_home = partition == self._partition
        payload = try_decode(decode_record, record.payload)
        if payload is None:
            return
        if record.stream == self._user_stream or (is_home and record.stream == trade_tape.STREAM):
            responses = split_tape_record(payload) if isinstance(payload, Trade | TradeAmended) else (payload,)
            for response in responses:
                if isinstance(response, TapeRecord) and not isinstance(response, trade_tape.BandSet):
                    self._on_response(partition, record, payload.kind.name.lower(), response)
        elif (
            is_home
            and record.position > self._order.position
            and record.stream.startswith(self._requests)
            and self._refers_to_order(payload)
        ):
            self._on_request(record, payload)

    def _refers_to_order(self, payload: Payload) -> bool:
        """Whether a request refers to the order: by OrderID(37) if it has one, otherwise by ClOrdID."""
        match payload:
            case ChangeRequest() | StatusRequest() | operator_commands.CancelOnBehalf() if (
                payload.order_position is not None
            ):
                return payload.order_position == self._order.position
            case operator_commands.AmendTrade():
                return (payload.trade_cause, payload.trade_number) in self._trades
            case ChangeRequest():
                return payload.orig_cl_ord_id in self._cl_ord_ids
            case StatusRequest():
                return payload.cl_ord_id in self._cl_ord_ids
            case PossDupRequest(poss_resend=True):  # the response is the status of the original
                return payload.request.cl_ord_id in self._cl_ord_ids
            case scripts.OrderStep():
                return payload.order_position == self._order.position
            case PossDupRequest():
                return self._refers_to_order(payload.request)
        return False

    def _on_request(self, record: Record, payload: Payload) -> None:
        self._causes.add(record.position)
        self._add_needle(record.position)
        subject = unwrap_request(payload) or payload
        if isinstance(subject, NewOrder | InvalidOrder | ReplaceOrder | InvalidReplace | CancelOrder):
            self._cl_ord_ids.add(subject.cl_ord_id)
            self._add_needle(subject.cl_ord_id)
        request = None
        if isinstance(subject, SessionRecord):
            _, session = find_sender(record, payload)
            request = TracedRequest(session, subject.sequence_index, subject.msg_seq_num)
            self._sent_requests.add(request)
        entry = TraceEntry(self._partition, record, payload.kind.name.lower(), None, request, subject)
        self._found[self._partition, record.position] = entry

    def _on_response(self, partition: str, record: Record, kind: str, response: TapeRecord) -> None:
        # Match by the FIX request where possible, not by the cause. A request that waited for funds is answered under a
        # later cause.
        request = _originating_request(response)
        referenced = response.order_position if isinstance(response, _AboutOrder) else None
        if referenced is None and not (request in self._sent_requests if request else response.cause in self._causes):
            return
        if referenced is not None and referenced != self._order.position:
            self._forget_request(response.cause, request)
            return
        if isinstance(response, Fill):
            self._trades.add((response.cause, response.trade_number))
            self._add_needle(response.cause)  # finds the operator's AmendTrade
        has_exec_id = isinstance(response, OrderReport | OrderRejected) and not isinstance(response, StatusReport)
        exec_id = format_exec_id(self._partition, response.cause, response.ordinal) if has_exec_id else None
        entry = TraceEntry(partition, record, kind, exec_id, request, response)
        self._found[partition, record.position] = entry
        self._follow_state(response)

    def _follow_state(self, response: TapeRecord) -> None:
        if isinstance(response, OrderReport) and not isinstance(response, StatusReport):
            self._state, self._has_ended = response, not response.leaves_qty
            if isinstance(response, trade_tape.OrderRestated):
                self._may_skip_days = True
        elif isinstance(response, OrderRejected) or (
            isinstance(response, _Refusal) and response.cause == self._order.position
        ):
            self._has_ended = True

    def _forget_request(self, position: int, answered: TracedRequest | None) -> None:
        """Drop a request that turns out to be about another order.

        Another order can reuse a ClOrdID once the matcher has evicted the traced order from its memory.
        """
        entry = self._found.get((self._partition, position))
        if entry is not None and answered is not None and entry.request == answered:
            del self._found[self._partition, position]
            if position == self._order.position:  # the traced record was only a duplicate of another order
                self._has_ended = True


def _find_trade_id(partition: str, subject: Payload) -> str | None:
    if isinstance(subject, Fill):
        return format_trade_id(partition, subject.cause, subject.trade_number)
    if isinstance(subject, FillAmended | operator_commands.AmendTrade):
        return format_trade_id(partition, subject.trade_cause, subject.trade_number)
    return None


def _originating_request(response: TapeRecord) -> TracedRequest | None:
    """Return the request that a tape record responds to, if any."""
    source = trade_tape.find_request(response)
    return None if source is None else TracedRequest(source.session, source.sequence_index, source.msg_seq_num)


def print_trace(traced: list[TraceEntry], units: Units | None, console: Console) -> None:
    """Print the records as a table: one line each in a pipe, and only the columns that fit on a terminal."""
    columns = list(zip(_HEADINGS, *_rows(traced, units), strict=True))
    if console.is_terminal:
        columns = _columns_that_fit(columns, console.width)
    else:
        console.width = max(console.width, _WIDTH)
    table = Table(box=None, pad_edge=False)
    for heading, *_ in columns:
        table.add_column(heading, no_wrap=heading != _HEADINGS[-1])
    for row in list(zip(*columns, strict=True))[1:]:
        table.add_row(*map(Text, row))
    console.print(table)


def _columns_that_fit(columns: list[tuple[str, ...]], width: int) -> list[tuple[str, ...]]:
    """Drop the least important columns until the details column has enough room."""
    for heading in _DROPPED_FIRST:
        if sum(max(map(len, column)) + _GAP for column in columns[:-1]) + _MIN_DETAILS_WIDTH <= width:
            break
        columns = [column for column in columns if column[0] != heading]
    return columns


def _rows(traced: list[TraceEntry], units: Units | None) -> Iterator[tuple[str, ...]]:
    for entry in traced:
        partition, record, kind, exec_id, request, *_ = entry
        location = f"{record.stream}[{record.stream_position}]"
        details = " ".join(f"{name}={text}" for name, text in entry.describe(units).items())
        yield (
            partition,
            str(record.position),
            location,
            time_text(record.sequencing_time),
            kind,
            exec_id or "-",
            *(("-", "-", "-") if request is None else map(str, request)),
            details,
        )


def _text(name: str, value: object, units: Units | None) -> str:
    if isinstance(value, Fee):
        return fee_text(value)
    if units is not None and isinstance(value, int) and name in _PRICES:
        return price_text(value, units)
    if units is not None and isinstance(value, int) and name in _QUANTITIES:
        return quantity_text(value, units)
    return value_text(name, value)
