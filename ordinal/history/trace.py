"""`ordinal trace`: every record that one order caused, in sequencing order.

An OrderID is the position of the order's record. Its effects follow it in the symbol partition, the participant's user
stream and the ledger. Few records are decoded: a relevant one contains the order's position, one of its ClOrdIDs, the
position of a request that refers to it or the time of one of its trades, and each of these has exactly one encoding.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import asdict
from rich.console import Console
from rich.table import Table
from rich.text import Text

from ordinal.errors import CheckFailedError
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.record_text import (
    RecordJson,
    fee_text,
    price_text,
    quantity_text,
    record_to_json,
    time_text,
    value_text,
)
from ordinal.exchange.records.codec import Payload, try_decode
from ordinal.exchange.records.ledger.names import TRANSACTIONS, trades_stream
from ordinal.exchange.records.ledger.trades import TradeExecuted
from ordinal.exchange.records.ledger.transactions import decode_transaction
from ordinal.exchange.records.partitions import CLEARING, SESSION
from ordinal.exchange.records.positions import End, Position, Record, StreamPosition
from ordinal.exchange.records.registry import decode_record
from ordinal.exchange.records.trading import operator_commands, scripts, trade_tape
from ordinal.exchange.records.trading.entities import Units
from ordinal.exchange.records.trading.ids import format_exec_id
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    ChangeRequest,
    InvalidOrder,
    NewOrder,
    OrderOptions,
    PossDupRequest,
    ReplaceOrder,
    SessionRecord,
    StatusRequest,
    order_stream,
)
from ordinal.exchange.records.trading.trade_tape import (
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
from ordinal.exchange.records.trading.user_feed import Fill, FillAmended, cause_of, decode_user_feed, user_stream
from ordinal.exchange.streams.api import History, RecordsLostError
from ordinal.exchange.streams.search import find_first
from ordinal.exchange.streams.venue_time import Timeline, find_by_time
from ordinal.history.audit.workers import Progress
from ordinal.history.order_search import encode_needle, find_sender, unwrap_request
from ordinal.history.sent_reports import Location, SentReport, find_sent_reports
from ordinal.history.venue_log import Notify, VenueLayout, ignore_notice, parse_order_id
from ordinal.times import UtcNs

_AboutOrder = OrderReport | OrderRejected | RequestRejected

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
_REPORT_EVERY = 10_000

_REQUEST_FIELDS = (
    "kind", "id", "cl_ord_id", "side", "symbol", "order_type", "time_in_force", "quantity", "price",
    *OrderOptions.__struct_fields__, "reject_reason", "detail", "who", "why", "status",
)  # fmt: skip
_RESPONSE_FIELDS = (
    "last_qty", "last_px", "old_quantity", "old_price", "quantity", "price", "fee", "liquidity", "cum_qty",
    "leaves_qty", "keeps_priority", "ord_status", "reason", "reject_reason", "detail",
)  # fmt: skip
"""Fields shown in the table, in this order. `--json` prints all fields."""
_QUANTITIES = ("quantity", "old_quantity", "last_qty", "cum_qty", "leaves_qty", "min_qty", "max_floor")
_PRICES = ("price", "old_price", "last_px", "stop_price")
CLOCK_MARGIN_NS = 60_000_000_000
"""How far the clocks of two partitions may differ without a search by time missing a record."""


class TracedRequest(NamedTuple):
    """The FIX message that a record comes from or answers."""

    session: str
    sequence_index: int
    msg_seq_num: int


class TraceEntryJson(RecordJson):
    """A line of `ordinal trace --json`: the record, its partition, its ExecID(17), Request and SentReports."""

    partition: str
    exec_id: str | None
    request: Mapping[str, str | int] | None
    sent: list[Mapping[str, str | int | None]]


class TraceEntry(NamedTuple):
    """One record about the order. `subject` is its payload, the request in a wrapper, or its fill of a trade."""

    partition: str
    record: Record
    kind: str
    exec_id: str | None
    request: TracedRequest | None
    subject: Payload
    sent: tuple[SentReport, ...] = ()
    """The FIX messages that delivered a user stream's record, including drop copies."""

    def to_json(self) -> TraceEntryJson:
        """Return the `--json` output."""
        request = None if self.request is None else self.request._asdict()
        return {
            "partition": self.partition,
            "exec_id": self.exec_id,
            "request": request,
            "sent": [message._asdict() for message in self.sent],
            **record_to_json(self.record),
        }

    def describe(self, units: Units | None) -> dict[str, str]:
        """Return the main fields of the subject as printable text, with prices and quantities in `units`."""
        subject = self.subject
        if isinstance(subject, ReplaceOrder):  # its units differ if a change of units had canceled the order
            units = subject.units
        fields = asdict(subject) | (asdict(subject.attributes) if isinstance(subject, NewOrder) else {})
        if isinstance(options := fields.get("options"), OrderOptions):
            fields |= {name: value for name, value in asdict(options).items() if value}
        if subject.kind.name.lower() != self.kind:
            fields["kind"] = subject.kind.name.lower()
        shown = _RESPONSE_FIELDS if isinstance(subject, TapeRecord) else _REQUEST_FIELDS
        texts = {name: _text(name, fields[name], units) for name in shown if fields.get(name) not in (None, "")}
        if self.sent:
            texts["sent"] = ",".join(f"{message.session}:{message.msg_seq_num}" for message in self.sent)
        return texts


def trace_order(
    venue: VenueLayout,
    log: History,
    settled: Mapping[str, End],
    order_id: str,
    progress: Progress,
    notify: Notify = ignore_notice,
) -> tuple[list[TraceEntry], Units | None]:
    """Return the settled records about an order, and the order's units (None if the gateway could not convert it).

    For `settled`, see `read_settled_log`. Raises UsageError for a malformed OrderID(37), and CheckFailedError if no
    order has it.
    """
    partition, position = parse_order_id(venue, order_id)
    ends = {name: settled.get(name, table.end) for name, table in log.partitions.items()}
    if position < ends.get(partition, 0):
        record = next(log.records(partition, position, End(position + 1)), None)
        if record is None:
            raise CheckFailedError(f"{order_id}: its position was lost in a restore or an accepted loss")
        payload = try_decode(decode_record, record.payload)
        order = unwrap_request(payload)
        if isinstance(order, NewOrder | InvalidOrder | operator_commands.CloseOut) and (
            traced := _Search(log, partition, record, find_sender(record, payload)[0]).run(ends, progress, notify)
        ):
            subjects = (entry.subject for entry in traced)
            return traced, next((it.units for it in subjects if isinstance(it, NewOrder | OrderAccepted)), None)
    raise CheckFailedError(f"{order_id}: no order has this OrderID")


class _Search:
    """Scans the log forward from the order, collecting the byte patterns that identify related records."""

    def __init__(self, log: History, partition: str, order: Record, participant: str) -> None:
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
        self._locations: dict[Location, tuple[str, int]] = {}
        """The key in `_found` of each user stream record."""

    def run(self, ends: Mapping[str, End], progress: Progress, notify: Notify) -> list[TraceEntry]:
        self._on_request(self._order, decode_record(self._order.payload))
        self._scan(self._partition, self._order.position, ends[self._partition], progress)
        if self._order.stream == scripts.STREAM:
            self._add_steps()
        for partition, end in ends.items():
            first = _find_by_cause(self._log, partition, self._user_stream, self._order.position)
            report = next(self._log.stream_records(partition, self._user_stream, StreamPosition(first)), None)
            if report is not None:
                self._scan(partition, report.position, end, progress)
        if CLEARING in ends:
            self._scan_ledger(ends[CLEARING])
        if self._locations and SESSION in ends:
            self._scan_journals(ends[SESSION], notify)
        timelines = {partition: Timeline(self._log, partition) for partition in ends}
        return sorted(
            self._found.values(),
            key=lambda it: (-timelines[it.partition].count_later_steps(it.record.position), it.record.sequencing_time),
        )

    def _add_steps(self) -> None:
        """Add the steps of a sandbox that have caused reports, but were published before the order had a position."""
        causes = {entry.subject.cause for entry in self._found.values() if isinstance(entry.subject, TapeRecord)}
        for cause in sorted(causes - self._causes):
            for record in self._log.records(self._partition, Position(cause), End(cause + 1)):
                step = try_decode(decode_record, record.payload)
                if isinstance(step, scripts.OrderStep) and (
                    step.order_position == scripts.LATEST_ORDER or isinstance(unwrap_request(step), CancelOrder)
                ):
                    self._on_request(record, step)

    def _find_earliest_time(self) -> UtcNs:
        """Return a time before all the order's records, whichever partition's clock has stamped them."""
        order = self._order
        return Timeline(self._log, self._partition).correct(order.position, order.sequencing_time) - CLOCK_MARGIN_NS

    def _scan_journals(self, end: End, notify: Notify) -> None:
        """Add the outbound messages to the order's reports."""
        since = self._find_earliest_time()
        for location, message in find_sent_reports(self._log, self._locations, since, end, notify):
            entry = self._found[key := self._locations[location]]
            self._found[key] = entry._replace(sent=(*entry.sent, message))

    def _scan_ledger(self, end: End) -> None:
        """Find the transactions that booked the order's trades, and their busts and corrections."""
        reports = [entry.subject for entry in self._found.values() if entry.partition == self._partition]
        fills = [report for report in reports if isinstance(report, Fill)]
        remaining = sum(isinstance(report, Fill | FillAmended) for report in reports)
        if not remaining:
            return
        first = find_by_time(self._log, CLEARING, self._find_earliest_time(), self._log.partitions[CLEARING].end)
        for record in self._log.search(CLEARING, first, end, {encode_needle(fill.transact_time) for fill in fills}):
            if record.stream != TRANSACTIONS:
                continue
            transaction = decode_transaction(record.payload)
            trade = transaction.operation if transaction.source == trades_stream(self._partition) else None
            if isinstance(trade, TradeExecuted) and (trade.cause, trade.number) in self._trades:
                entry = TraceEntry(CLEARING, record, transaction.kind.name.lower(), None, None, transaction)
                self._found[CLEARING, record.position] = entry
                remaining -= 1
                if not remaining:
                    return

    def _scan(self, partition: str, first: Position, end: End, progress: Progress) -> None:
        for start, stop in self._log.partitions[partition].split(first, end, _REPORT_EVERY):
            progress(partition, start, end)
            for record in self._log.search(partition, start, stop, self._needles):
                self._on_record(partition, record)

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
                if isinstance(response, TapeRecord):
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
        if isinstance(subject, NewOrder | InvalidOrder | ReplaceOrder | CancelOrder):
            self._cl_ord_ids.add(subject.cl_ord_id)
            self._add_needle(subject.cl_ord_id)
        request = None
        if isinstance(subject, SessionRecord):
            request = TracedRequest(find_sender(record, payload)[1], subject.sequence_index, subject.msg_seq_num)
            self._sent_requests.add(request)
        entry = TraceEntry(self._partition, record, payload.kind.name.lower(), None, request, subject)
        self._found[self._partition, record.position] = entry

    def _on_response(self, partition: str, record: Record, kind: str, response: TapeRecord) -> None:
        # The cause does not identify the request: one that waited for funds is answered under a later cause.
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
        self._found[key := (partition, record.position)] = entry
        if record.stream == self._user_stream:
            self._locations[record.stream, record.stream_position] = key

    def _forget_request(self, position: int, answered: TracedRequest | None) -> None:
        """Drop a request that was answered for another order, which reused the ClOrdID after this one was evicted."""
        entry = self._found.get((self._partition, position))
        if entry is not None and answered is not None and entry.request == answered:
            del self._found[self._partition, position]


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
            partition, str(record.position), location, time_text(record.sequencing_time), kind, exec_id or "-",
            *(("-", "-", "-") if request is None else map(str, request)), details,
        )  # fmt: skip


def _text(name: str, value: object, units: Units | None) -> str:
    if isinstance(value, Fee):
        return fee_text(value)
    if units is not None and isinstance(value, int) and name in _PRICES:
        return price_text(value, units)
    if units is not None and isinstance(value, int) and name in _QUANTITIES:
        return quantity_text(value, units)
    return value_text(name, value)


def _find_by_cause(log: History, partition: str, user_stream: str, position: int) -> int:
    """Return the first position in a user stream whose cause is at or after the symbol partition's `position`."""
    end = log.partitions[partition].stream_ends.get(user_stream, 0)

    def cause(index: int) -> int:
        try:
            record = next(log.stream_records(partition, user_stream, StreamPosition(index)))
        except RecordsLostError as lost:
            # Use the next intact record, less one, so that a search for its cause skips the lost range.
            return cause(lost.end) - 1 if lost.end < end else position
        return cause_of(decode_user_feed(record.payload))

    return find_first(end, lambda index: cause(index) >= position)
