"""`ordinal trace`: everything that one order caused, in the order of the log.

An order's OrderID is the place of its own record, and whatever follows from it lies behind that place in the log, in
whatever partition. So one reading forward finds it all. Most blocks are passed over unparsed: a record that tells of
the order holds its position, one of its ClOrdIDs, or the position of a request that named it, each spelled one way.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from rich.console import Console
from rich.table import Table
from rich.text import Text

from exchange.records.codec import encode
from exchange.records.positions import End, StreamPosition
from exchange.records.record import Record
from exchange.records.trading import operator_commands, trade_tape
from exchange.records.trading.order_entry import order_stream
from exchange.records.trading.reference_data import Units
from exchange.records.trading.user_feed import Liquidity, user_stream
from exchange.streams.local.storage.log_reader import records_of
from operations.audit.replay import Progress
from operations.config.venue import Venue
from operations.errors import CheckFailedError
from operations.history.published_output import first_of_cause
from operations.history.record_text import (
    describe_payload,
    price_text,
    quantity_text,
    record_to_json,
    time_text,
    value_text,
)
from operations.history.venue_log import VenueLog, listings, parse_order_id, read_log

_ORDERS = ("new_order", "invalid_order")
_EXECUTIONS = (
    "order_accepted", "order_rejected", "trade", "fill", "order_canceled", "order_replaced", "order_expired",
    "order_restated",
)  # fmt: skip
"""What is reported with an ExecID(17) of its own."""
_HEADINGS = ("partition", "position", "stream", "time", "kind", "ExecID", "session", "epoch", "MsgSeqNum", "says")
_DROPPED_FIRST = ("epoch", "MsgSeqNum", "stream", "session", "time", "ExecID")
_ROOM_TO_SAY = 40
_GAP = 2
_WIDTH = 1_000
"""In a pipe a record is one line, however long."""
_REPORT_EVERY = 10_000

_TOLD_OF_REQUESTS = (
    "kind", "cl_ord_id", "side", "symbol", "order_type", "time_in_force", "quantity", "price", "reject_reason", "detail",
    "who", "why",
)  # fmt: skip
_TOLD_OF_ANSWERS = (
    "last_quantity", "last_price", "liquidity", "cumulative", "leaves", "keeps_priority", "ord_status", "reason",
    "reject_reason", "detail",
)  # fmt: skip
"""What a human is shown of a record, in this order; `--json` has the rest."""
_QUANTITIES = ("quantity", "last_quantity", "cumulative", "leaves")
_PRICES = ("price", "last_price")


class Request(NamedTuple):
    """The FIX message that a record comes from or answers."""

    session: str
    session_epoch: int
    msg_seq_num: int


class Traced(NamedTuple):
    """One record about the order. `fields` are its payload's by name; of a trade those of the order's own half."""

    partition: str
    record: Record
    kind: str
    exec_id: str | None
    request: Request | None
    fields: Mapping[str, Any]

    def to_json(self) -> dict[str, Any]:
        """What `--json` prints: as `tail` does, with the partition, the ExecID(17) and the request."""
        request = None if self.request is None else self.request._asdict()
        return {"partition": self.partition, "exec_id": self.exec_id, "request": request} | record_to_json(self.record)


def trace_order(
    venue: Venue, data_dir: Path, settled: Mapping[str, End], order_id: str, progress: Progress
) -> tuple[list[Traced], Units | None]:
    """The settled records about an order, and the units of its instrument (None when the venue has no such).

    For `settled` see `settled_ends`. Raises UsageError for what is no OrderID(37) of this venue, CheckFailedError
    when no order has it, and as `read_log` does.
    """
    partition, position = parse_order_id(venue, order_id)
    log = read_log(data_dir)
    ends = {name: settled.get(name, table.end) for name, table in log.partitions.items()}
    traced: list[Traced] = []
    if position < ends.get(partition, 0):
        order = next(log.records(partition, position, End(position + 1)))
        if _asked(*_describe(order.payload)) in _ORDERS:
            traced = _Search(log, partition, order).run(ends, progress)
    if not traced:
        raise CheckFailedError(f"{order_id}: no order has this OrderID")
    listing = listings(venue, log).get(traced[0].fields["symbol"])
    return traced, None if listing is None else listing.units


def _describe(payload: bytes) -> tuple[str, dict[str, Any]]:
    """As `describe_payload`, but what was sent again has the fields of its request as its own, `kind` among them."""
    kind, fields = describe_payload(payload)
    request = fields.get("request")
    return kind, fields | request if isinstance(request, dict) else fields


def _asked(kind: str, fields: Mapping[str, Any]) -> str:
    """The kind of a request, whether it was sent again or not."""
    return str(fields.get("kind", kind))


class _Search:
    """Reads the log from the order on, learning which bytes tell of it."""

    def __init__(self, log: VenueLog, partition: str, order: Record) -> None:
        self._venue_log = log
        self._log = log.reader_of(partition)
        self._partition = partition
        self._order = order
        _, participant, _ = order.stream.split("/")
        self._requests = (order_stream(participant, ""), operator_commands.STREAM)
        self._user_stream = user_stream(partition, participant)
        self._cl_ord_ids: set[str] = set()
        self._causes: set[int] = set()
        self._needles: dict[bytes, None] = {}
        self._found: dict[tuple[str, int], Traced] = {}

    def run(self, ends: Mapping[str, End], progress: Progress) -> list[Traced]:
        names = {
            table.number: {stream.number: stream.name for stream in table.streams.values()}
            for table in self._log.partitions.values()
        }
        partitions = {table.number: table.name for table in self._log.partitions.values()}
        self._take_request(self._order, *_describe(self._order.payload))
        number = self._log.partitions[self._partition].number
        reported = 0
        for header, block in self._log.blocks_of_all(number, self._order.position):
            if header.partition == number and header.first >= reported:
                progress(self._partition, header.first, ends[self._partition])
                reported = header.first + _REPORT_EVERY
            if not self._is_told_of_in(block):
                continue
            partition = partitions[header.partition]
            for record in records_of(header, block, names[header.partition]):
                if record.position < ends[partition] and self._is_told_of_in(record.payload):
                    self._take(partition, record)
        told_elsewhere = [name for name in self._venue_log.partitions if name not in self._log.partitions]
        if not told_elsewhere:
            return list(self._found.values())
        for partition in told_elsewhere:
            for record in self._told_since(partition):
                if record.position < ends[partition] and self._is_told_of_in(record.payload):
                    self._take(partition, record)
        return sorted(self._found.values(), key=lambda traced: traced.record.sequencing_time)

    def _told_since(self, partition: str) -> Iterator[Record]:
        """What the order's participant was told since, in a partition of another log, where no place is behind it."""
        first = first_of_cause(self._venue_log, partition, self._user_stream, self._order.position)
        yield from self._venue_log.stream_records(partition, self._user_stream, StreamPosition(first))

    def _learn(self, what: int | str) -> None:
        self._needles[encode((what,))[1:]] = None

    def _is_told_of_in(self, data: bytes) -> bool:
        return any(needle in data for needle in self._needles)

    def _take(self, partition: str, record: Record) -> None:
        # Every symbol partition has a tape, and positions mean other orders there.
        is_home = partition == self._partition
        if record.stream == self._user_stream or (is_home and record.stream == trade_tape.STREAM):
            self._take_answer(partition, record, *_describe(record.payload))
        elif is_home and record.position > self._order.position:
            kind, fields = _describe(record.payload)
            if record.stream.startswith(self._requests) and self._is_named_by(kind, fields):
                self._take_request(record, kind, fields)

    def _is_named_by(self, kind: str, fields: Mapping[str, Any]) -> bool:
        """Whether a request names the order: by OrderID(37) if it has one, else by a ClOrdID."""
        if fields.get("order_position") is not None:
            return bool(fields["order_position"] == self._order.position)
        asks_for_state = kind == "status_request" or fields.get("may_be_known")
        named = fields.get("cl_ord_id" if asks_for_state else "orig_cl_ord_id")
        return named in self._cl_ord_ids

    def _take_request(self, record: Record, kind: str, fields: Mapping[str, Any]) -> None:
        self._causes.add(record.position)
        self._learn(record.position)
        if _asked(kind, fields) in (*_ORDERS, "replace_order", "cancel_order"):
            self._cl_ord_ids.add(fields["cl_ord_id"])
            self._learn(fields["cl_ord_id"])
        _, _, session = record.stream.rpartition("/")
        request = Request(session, fields["session_epoch"], fields["msg_seq_num"]) if "msg_seq_num" in fields else None
        self._found[self._partition, record.position] = Traced(self._partition, record, kind, None, request, fields)

    def _take_answer(self, partition: str, record: Record, kind: str, fields: dict[str, Any]) -> None:
        ordinal = fields.get("ordinal", 0)
        if kind == "trade":
            half = next((name for name in ("maker", "taker") if self._is_half(fields[name])), None)
            if half is None:
                return
            ordinal += half == "taker"
            liquidity = Liquidity.REMOVED if half == "taker" else Liquidity.ADDED
            trade = {"last_quantity": fields["quantity"], "last_price": fields["price"], "liquidity": liquidity}
            fields = fields | fields[half] | trade
        cause, named = fields.get("cause", -1), fields.get("order_position")
        if named is None and cause not in self._causes:
            return
        if named is not None and named != self._order.position:
            if kind != "fill":  # the venue had forgotten the order, and its ClOrdID meant another one by then
                self._found.pop((self._partition, cause), None)
            return
        exec_id = f"{self._partition}-{cause}-{ordinal}" if kind in _EXECUTIONS else None
        self._found[partition, record.position] = Traced(partition, record, kind, exec_id, _answered(fields), fields)

    def _is_half(self, half: Any) -> bool:
        return isinstance(half, dict) and half["order_position"] == self._order.position


def _answered(fields: Mapping[str, Any]) -> Request | None:
    """The request that a record of the tape answers, if it answers one."""
    if fields.get("msg_seq_num") is None:
        return None
    return Request(fields.get("requester") or fields["session"], fields["session_epoch"], fields["msg_seq_num"])


def print_trace(traced: list[Traced], units: Units | None, console: Console) -> None:
    """The records for a human: in a pipe one each line, on a terminal with the columns that fit."""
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
    """Without the ones that are missed least, as far as `says` needs their room."""
    for heading in _DROPPED_FIRST:
        if sum(max(map(len, column)) + _GAP for column in columns[:-1]) + _ROOM_TO_SAY <= width:
            break
        columns = [column for column in columns if column[0] != heading]
    return columns


def _rows(traced: list[Traced], units: Units | None) -> Iterator[tuple[str, ...]]:
    for partition, record, kind, exec_id, request, fields in traced:
        place = f"{record.stream}[{record.stream_position}]"
        told = _TOLD_OF_ANSWERS if "cause" in fields else _TOLD_OF_REQUESTS
        says = " ".join(
            f"{name}={_text(name, fields[name], units)}" for name in told if fields.get(name) not in (None, "")
        )
        yield (
            partition, str(record.position), place, time_text(record.sequencing_time), kind, exec_id or "-",
            *(("-", "-", "-") if request is None else map(str, request)), says,
        )  # fmt: skip


def _text(name: str, value: Any, units: Units | None) -> str:
    if units is not None and name in _PRICES:
        return price_text(value, units)
    if units is not None and name in _QUANTITIES:
        return quantity_text(value, units)
    return value_text(name, value)
