"""Finds the orders that an OrderID, an ExecID, a trade ID or a ClOrdID refers to.

The venue's own IDs contain a log position, so they need no search. For a ClOrdID, the tapes of all partitions are
searched backwards together, in time order. The search ends once it has covered the whole date of its first match, or
when it times out. If it has not read everything, it reports how far back it has looked.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from itertools import islice
from typing import Annotated, NamedTuple

import msgspec

from exchange.partitioners.user_partitioner import split_tape_record
from exchange.record_text import time_text, to_nanoseconds
from exchange.records.codec import MAX_INT, Payload, try_decode
from exchange.records.positions import End, Position, Record, skip_lost
from exchange.records.registry import decode_record
from exchange.records.trading import trade_tape
from exchange.records.trading.ids import format_order_id, remove_run_suffix
from exchange.records.trading.operator_commands import CloseOut
from exchange.records.trading.order_entry import InvalidOrder, NewOrder, PossDupRequest, unwrap
from exchange.records.trading.scripts import ReleaseRequest
from exchange.records.trading.trade_tape import (
    OrderCanceled,
    OrderRejected,
    OrderReport,
    RequestRejected,
    TapeRecord,
    decode_tape,
)
from exchange.records.trading.user_stream import Fill
from exchange.runtime.times import DAY_NS, MICROSECOND_NS, UtcNs
from exchange.streams.api import History, HistoryRemovedError
from exchange.streams.venue_time import Timeline, find_by_time
from ordinal.errors import CheckFailedError, UsageError
from ordinal.history.audit.workers import Progress
from ordinal.history.effects import MIN_WINDOW, NEAR_POSITIONS, encode_needle, read_effects
from ordinal.history.venue_log import Notify, VenueLayout, ignore_notice

_VENUE_ID = re.compile(r"-(?P<position>0|[1-9][0-9]{0,18})(?:-(?P<trade>T?)(?P<number>0|[1-9][0-9]{0,18}))?")
"""What follows the partition in an OrderID, an ExecID or a trade ID."""


SEARCH_S = 10.0
"""How long the search for a ClOrdID may take, unless it is exhaustive."""


class Reach(NamedTuple):
    """How much of the log a search or a trace reads."""

    is_exhaustive: bool = False
    until: UtcNs | None = None
    """The time from which to search backwards for a ClOrdID, including that microsecond. None is the end of the log."""
    is_overdue: Callable[[], bool] = lambda: False
    """Returns True once the time limit has passed. The search then stops, and reports what it has not read."""


USUAL_REACH = Reach()


def start_timer(seconds: float) -> Callable[[], bool]:
    """Return a `Reach.is_overdue` that is true after this time."""
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() > deadline


def parse_until(text: str) -> UtcNs | None:
    """Return `Reach.until` for a time with its zone, for a date in UTC, or for "". Raises UsageError."""
    if not text:
        return None
    complete = f"{text}T23:59:59.999999Z" if len(text) == len("YYYY-MM-DD") else text
    try:
        until = to_nanoseconds(msgspec.convert(complete, Annotated[datetime, msgspec.Meta(tz=True)]))
    except (msgspec.ValidationError, UnicodeError) as error:
        allowed = "a date in UTC, or a time with its zone, such as 2026-06-30 or 2026-06-30T12:00:00Z"
        raise UsageError(f"until: {text!a} is not allowed; allowed: {allowed}") from error
    return min(max(until, 0), MAX_INT)


def _describe_rest(since: UtcNs) -> str:
    text = time_text(since)
    return f"the search went back to {text}; to search older records, set `until` to that time or to the order's date"


class OrderMatch(NamedTuple):
    """An order that was found. `time`, `session` and `cause` are those of its first record with the identifier."""

    time: UtcNs
    order_id: str
    session: str
    cause: int

    def __str__(self) -> str:
        return f"OrderID {self.order_id}, session {self.session}, {time_text(self.time)}"


def find_orders(
    venue: VenueLayout,
    log: History,
    durable: Mapping[str, End],
    identifier: str,
    progress: Progress,
    notify: Notify = ignore_notice,
    reach: Reach = USUAL_REACH,
) -> list[OrderMatch]:
    """Return the orders with an OrderID(37), an ExecID(17), a trade ID or else a ClOrdID(11), oldest first.

    A ClOrdID may also be that of a cancel or replace. Raises CheckFailedError if no order matches, and UsageError if
    the search times out without a match.
    """
    ends = {
        name: durable.get(name, log.partitions[name].end) for name in venue.symbol_partitions if name in log.partitions
    }
    venue_id = remove_run_suffix(venue.name, identifier)
    for partition, end in ends.items():
        parts = _VENUE_ID.fullmatch(venue_id, len(partition)) if venue_id.startswith(partition) else None
        if parts is not None and int(parts["position"]) < end:
            position = Position(int(parts["position"]))
            if skip_lost(log.partitions[partition].lost_ranges, position) > position:
                raise CheckFailedError(f"{identifier}: its position was lost in a restore or an accepted loss")
            if parts["number"] is None:
                found = [_find_by_position(log, partition, position)]
            else:
                number, reports = int(parts["number"]), _read_reports(log, partition, position, end)
                if parts["trade"]:
                    sides = islice((it for it in reports if isinstance(it, Fill) and it.trade_number == number), 2)
                    # In a sandbox, a scripted fill has no order on its other side.
                    entered = (it for it in sides if _find_by_position(log, partition, Position(it.order_position)))
                    found = [_match_order(partition, fill) for fill in entered]
                else:
                    found = [next((_match_order(partition, it) for it in reports if it.ordinal == number), None)]
            if any(found):
                return [match for match in found if match is not None]
    searches = [_TapeSearch(log, partition, end, reach.until) for partition, end in ends.items()]
    matches, since = _search_backwards(searches, identifier, progress, reach)
    removed = "".join(
        f"; {it.partition} has removed records, and was searched from position {it.first}"
        for it in searches
        if it.has_met_removed
    )
    if not matches:
        if since is not None:
            raise UsageError(f"{identifier}: not found yet{removed}; {_describe_rest(since)}")
        period = "" if reach.until is None else f" until {time_text(reach.until)}"
        hint = "`ordinal messages --grep` also finds messages that never became an order"
        raise CheckFailedError(f"{identifier}: no order has this OrderID, ExecID or ClOrdID{period}{removed}; {hint}")
    if removed:
        notify(f"{identifier}: older orders may have had this ClOrdID{removed}; pass a backup to --data")
    if since is not None:
        notify(f"{identifier}: older orders may have had this ClOrdID; {_describe_rest(since)}")
    return matches


class _TapeSearch:
    """Searches one tape backwards in growing steps.

    `first` is the oldest position searched so far, and `time` is the time of that position.
    """

    def __init__(self, log: History, partition: str, end: End, until: UtcNs | None) -> None:
        self.partition = partition
        self.first: int = end if until is None else find_by_time(log, partition, until + MICROSECOND_NS, end)
        self.time: UtcNs = MAX_INT
        self.has_met_removed = False
        self._log = log
        self._timeline = Timeline(log, partition)
        self._size = MIN_WINDOW

    def step(self, cl_ord_id: str) -> list[OrderMatch]:
        """Search the next older records, and return their matches in the order of the tape."""
        log, partition, end = self._log, self.partition, self.first
        for intact_end, resumed in reversed(log.partitions[partition].lost_ranges):
            if intact_end < end <= resumed:
                end = intact_end
        wanted = max(0, end - self._size)
        self.first, reports = _search_retained_tape(log, partition, wanted, End(end), cl_ord_id)
        self.has_met_removed = self.first > wanted
        self._size = min(2 * self._size, NEAR_POSITIONS)
        if not self.has_met_removed and (oldest := next(log.records(partition, Position(wanted)), None)):
            self.time = self._timeline.correct(oldest.position, oldest.sequencing_time)
        matches = (_match_order(partition, report) for report in reports if cl_ord_id in _list_cl_ord_ids(report))
        return [match for match in matches if match is not None]


def _search_backwards(
    searches: list[_TapeSearch], cl_ord_id: str, progress: Progress, reach: Reach
) -> tuple[list[OrderMatch], UtcNs | None]:
    """Return the matches, oldest first, and the time at which the search stopped, or None if it read everything."""
    matches: dict[str, OrderMatch] = {}
    total, midnight = sum(it.first for it in searches), 0
    while unfinished := [it for it in searches if it.first and not it.has_met_removed]:
        search = max(unfinished, key=lambda it: it.time)
        has_advanced = search.time < (MAX_INT if reach.until is None else reach.until)
        if not reach.is_exhaustive and has_advanced and (search.time < midnight or reach.is_overdue()):
            return sorted(matches.values()), search.time
        progress("searching", total - sum(it.first for it in searches), total)
        for match in reversed(search.step(cl_ord_id)):
            matches[match.order_id] = match
            midnight = max(midnight, match.time // DAY_NS * DAY_NS)
    return sorted(matches.values()), None


def unwrap_request(payload: Payload | None) -> Payload | None:
    """Return the request inside a possible duplicate or a sandbox's step, and any other record unchanged."""
    return unwrap(payload.request) if isinstance(payload, PossDupRequest | ReleaseRequest) else payload


def find_sender(record: Record, payload: Payload | None) -> tuple[str, str]:
    """Return the participant and the session of a request's record."""
    if isinstance(payload, ReleaseRequest | CloseOut):
        return payload.participant, payload.session
    _, participant, session = record.stream.split("/")
    return participant, session


def _find_by_position(log: History, partition: str, position: Position) -> OrderMatch | None:
    """Return the order that a record entered, even if the matcher has not answered it."""
    for record in log.records(partition, position, End(position + 1)):
        payload = try_decode(decode_record, record.payload)
        if isinstance(unwrap_request(payload), NewOrder | InvalidOrder | CloseOut):
            order_id = format_order_id(partition, position)
            _, session = find_sender(record, payload)
            return OrderMatch(record.sequencing_time, order_id, session, position)
    return None


def _read_reports(log: History, partition: str, cause: Position, end: End) -> Iterator[TapeRecord]:
    """Return the reports that one record has caused."""
    next(log.records(partition, cause, End(cause + 1)), None)  # raises if retention has removed it
    reports = _split_records(read_effects(log, partition, trade_tape.STREAM, {cause}, end))
    return (report for report in reports if report.cause == cause)


def _search_retained_tape(
    log: History, partition: str, first: int, end: End, value: str
) -> tuple[int, list[TapeRecord]]:
    """Search the part of a range that follows its last removed record. Return that part's start, and the matches.

    An archive keeps some chunks between the removed ones, so one readable record does not show that the later ones are
    readable. The start is therefore found by a binary search in which each probe searches the whole rest of the range.
    """
    found: list[TapeRecord] = []
    needles = [encode_needle(value.encode(errors="replace").decode())]  # a command line may have invalid bytes
    low, searched_from = first, int(end)
    while low < searched_from:
        try:
            found[:0] = list(_split_records(log.search(partition, Position(first), End(searched_from), needles)))
            searched_from = first
        except HistoryRemovedError:
            low = first + 1
        first = (low + searched_from) // 2
    return searched_from, found


def _split_records(records: Iterable[Record]) -> Iterator[TapeRecord]:
    """Decode and yield the tape records among `records`. A trade or amendment is split into its two reports."""
    for record in records:
        if record.stream == trade_tape.STREAM and (payload := try_decode(decode_tape, record.payload)):
            yield from split_tape_record(payload) or (payload,)


def _list_cl_ord_ids(report: TapeRecord) -> tuple[str, ...]:
    if isinstance(report, OrderCanceled) and report.requester is not None:
        return report.cl_ord_id, report.requester.cl_ord_id
    return (report.cl_ord_id,) if isinstance(report, OrderReport | OrderRejected | RequestRejected) else ()


def _match_order(partition: str, report: TapeRecord) -> OrderMatch | None:
    if isinstance(report, OrderReport | OrderRejected | RequestRejected) and report.order_position is not None:
        return OrderMatch(
            report.transact_time, format_order_id(partition, report.order_position), report.session, report.cause
        )
    return None
