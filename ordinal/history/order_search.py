"""Finds the orders that an OrderID, an ExecID or a ClOrdID refers to."""

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ordinal.errors import CheckFailedError
from ordinal.exchange.partitioners.user_partitioner import split_tape_record
from ordinal.exchange.record_text import time_text
from ordinal.exchange.records.codec import Payload, encode, try_decode
from ordinal.exchange.records.positions import End, Position, Record, skip_lost
from ordinal.exchange.records.registry import decode_record
from ordinal.exchange.records.trading import trade_tape
from ordinal.exchange.records.trading.ids import format_order_id, remove_run_suffix
from ordinal.exchange.records.trading.operator_commands import CloseOut
from ordinal.exchange.records.trading.order_entry import InvalidOrder, NewOrder, PossDupRequest, unwrap
from ordinal.exchange.records.trading.scripts import ReleaseRequest
from ordinal.exchange.records.trading.trade_tape import (
    OrderCanceled,
    OrderRejected,
    OrderReport,
    RequestRejected,
    TapeRecord,
    decode_tape,
)
from ordinal.exchange.streams.api import History, HistoryRemovedError
from ordinal.history.audit.workers import Progress
from ordinal.history.venue_log import Notify, VenueLayout, ignore_notice
from ordinal.times import UtcNs

_VENUE_ID = re.compile(r"-(0|[1-9][0-9]{0,18})(?:-(0|[1-9][0-9]{0,18}))?")
"""What follows the partition in an OrderID or an ExecID."""


class OrderMatch(NamedTuple):
    """An order, and the time and session of the first record about it that has the identifier."""

    time: UtcNs
    order_id: str
    session: str

    def __str__(self) -> str:
        return f"OrderID {self.order_id}, session {self.session}, {time_text(self.time)}"


def find_orders(
    venue: VenueLayout,
    log: History,
    settled: Mapping[str, End],
    identifier: str,
    progress: Progress,
    notify: Notify = ignore_notice,
) -> list[OrderMatch]:
    """Return the orders with an OrderID(37), an ExecID(17) or else a ClOrdID(11), oldest first.

    A ClOrdID may also be that of a cancel or replace, and takes a scan of every tape. Raises CheckFailedError if no
    order matches.
    """
    ends = {
        name: settled.get(name, log.partitions[name].end) for name in venue.symbol_partitions if name in log.partitions
    }
    venue_id = remove_run_suffix(venue.name, identifier)
    for partition, end in ends.items():
        parts = _VENUE_ID.fullmatch(venue_id, len(partition)) if venue_id.startswith(partition) else None
        if parts is not None and int(parts[1]) < end:
            position = Position(int(parts[1]))
            if skip_lost(log.partitions[partition].lost_ranges, position) > position:
                raise CheckFailedError(f"{identifier}: its position was lost in a restore or an accepted loss")
            if parts[2] is None:
                match = _find_by_position(log, partition, position)
            else:
                match = _find_by_cause(log, partition, position, int(parts[2]), end)
            if match is not None:
                return [match]
    matches: dict[str, OrderMatch] = {}
    removed = ""
    for done, (partition, end) in enumerate(ends.items()):
        progress("searching", done, len(ends))
        first, reports = _search_retained_tape(log, partition, end, identifier)
        removed += f"; {partition} has removed records, and was searched from position {first}" if first else ""
        for report in reports:
            if identifier in _list_cl_ord_ids(report) and (match := _match_order(partition, report)):
                matches.setdefault(match.order_id, match)
    if not matches:
        hint = "`ordinal messages --grep` also finds messages that never became an order"
        raise CheckFailedError(f"{identifier}: no order has this OrderID, ExecID or ClOrdID{removed}; {hint}")
    if removed:
        notify(f"{identifier}: older orders may have had this ClOrdID{removed}; pass a backup to --data")
    return sorted(matches.values())


def encode_needle(identifier: int | str) -> bytes:
    """Return the bytes with which a value appears inside a payload."""
    return encode((identifier,))[1:]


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
            return OrderMatch(record.sequencing_time, order_id, find_sender(record, payload)[1])
    return None


def _find_by_cause(log: History, partition: str, cause: Position, ordinal: int, end: End) -> OrderMatch | None:
    """Return the order of the report with an ExecID's cause and ordinal."""
    for report in _search_tape(log, partition, cause, end, cause):
        if report.cause > cause:
            break
        if (report.cause, report.ordinal) == (cause, ordinal):
            return _match_order(partition, report)
    return None


def _search_retained_tape(log: History, partition: str, end: End, value: str) -> tuple[int, list[TapeRecord]]:
    """Search the tape after the last removed record. Return the first position searched, and the result.

    An archive keeps some chunks between the removed ones, so one readable record says nothing about the later ones.
    This therefore bisects with the searches themselves.
    """
    found: list[TapeRecord] = []
    low, first, searched_from = 0, 0, int(end)
    while low < searched_from:
        try:
            found[:0] = list(_search_tape(log, partition, Position(first), End(searched_from), value))
            searched_from = first
        except HistoryRemovedError:
            low = first + 1
        first = (low + searched_from) // 2
    return searched_from, found


def _search_tape(log: History, partition: str, first: Position, end: End, value: int | str) -> Iterator[TapeRecord]:
    """Yield the tape records that may contain a value, with two reports in place of a trade or an amendment."""
    if isinstance(value, str):
        value = value.encode(errors="replace").decode()  # a command line may have invalid bytes
    for record in log.search(partition, first, end, [encode_needle(value)]):
        if record.stream == trade_tape.STREAM and (payload := try_decode(decode_tape, record.payload)):
            yield from split_tape_record(payload) or (payload,)


def _list_cl_ord_ids(report: TapeRecord) -> tuple[str, ...]:
    if isinstance(report, OrderCanceled) and report.requester is not None:
        return report.cl_ord_id, report.requester.cl_ord_id
    return (report.cl_ord_id,) if isinstance(report, OrderReport | OrderRejected | RequestRejected) else ()


def _match_order(partition: str, report: TapeRecord) -> OrderMatch | None:
    if isinstance(report, OrderReport | OrderRejected | RequestRejected) and report.order_position is not None:
        return OrderMatch(report.transact_time, format_order_id(partition, report.order_position), report.session)
    return None
