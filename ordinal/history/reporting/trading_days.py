"""Finds a trading day in the log by binary search.

A partition's day ends where its matcher ends it: at the first clock tick or request at or after `day_end`. The
expiries belong to the day that ends, and the request to the next.
"""

from typing import NamedTuple

from ordinal.errors import CheckFailedError
from ordinal.exchange.decoding.checkpoints.restore import checkpoints_from
from ordinal.exchange.matching.matcher import Matcher
from ordinal.exchange.records.codec import try_decode
from ordinal.exchange.records.positions import End, Position, Record, StreamPosition
from ordinal.exchange.records.trading import clock, trade_tape
from ordinal.exchange.records.trading.trade_tape import TapePayload, decode_tape, find_request
from ordinal.exchange.streams.api import History, HistoryRemovedError
from ordinal.exchange.streams.venue_time import find_by_time, find_first


class DayBoundary(NamedTuple):
    """The tape records below `position` belong to earlier days. If `is_final`, no later tape record does."""

    position: End
    is_final: bool


def find_boundary(history: History, partition: str, time: int, end: End) -> DayBoundary:
    """Find where the day that ends at `time` ends on a partition's tape, using the records below `end`.

    Raises HistoryRemovedError if retention has removed the boundary, and LogError if it is damaged.
    """
    first = find_by_time(history, partition, time, end)
    if first == 0:  # the partition was added later
        return DayBoundary(End(0), end > 0)
    next(history.records(partition, Position(first - 1)))  # raises if the time lies within removed history
    tick = next(history.runs(partition, first, end, clock.STREAM.__eq__), None)
    if (response := _find_response(history, partition, first, end if tick is None else tick.position, end)) is not None:
        return DayBoundary(End(response), True)
    if tick is None:
        return DayBoundary(end, False)
    position, has_later = _find_effects_end(history, partition, tick.position)
    if position > end:
        return DayBoundary(end, False)
    return DayBoundary(position, has_later or _is_checkpointed(history, partition, tick.position))


def decode_tape_at(partition: str, position: int, payload: bytes) -> TapePayload:
    """Decode the tape record at a position. Raises CheckFailedError if it is malformed."""
    record = try_decode(decode_tape, payload)
    if record is None:
        raise CheckFailedError(f"{partition}: the tape record at position {position} is malformed; run ordinal audit")
    return record


def _find_response(history: History, partition: str, first: Position, stop: int, end: End) -> int | None:
    """Return the position below `end` of the first response to a request from `first` up to `stop`, or None."""
    for run in history.runs(partition, first, end, trade_tape.STREAM.__eq__):
        for position, payload in enumerate(run.payloads, run.position):
            record = decode_tape_at(partition, position, payload)
            if record.cause >= stop:
                return None
            if record.cause >= first and find_request(record) is not None:
                return position
    return None


def _find_effects_end(history: History, partition: str, cause: Position) -> tuple[End, bool]:
    """Return the end of `cause` and its tape records, and whether the tape continues with a later cause."""

    def read(index: int) -> Record:
        return next(history.stream_records(partition, trade_tape.STREAM, StreamPosition(index)))

    def is_later(index: int) -> bool:
        record = read(index)
        return decode_tape_at(partition, record.position, record.payload).cause > cause

    tape_end = history.partitions[partition].stream_ends.get(trade_tape.STREAM, 0)
    index = find_first(tape_end, is_later)
    try:
        return End(max(cause, read(index - 1).position if index else 0) + 1), index < tape_end
    except HistoryRemovedError:
        return _scan_effects_end(history, partition, cause)


def _scan_effects_end(history: History, partition: str, cause: Position) -> tuple[End, bool]:
    """Like `_find_effects_end`, but read forward. This shows whether removed records lie before or after `cause`."""
    end = End(cause + 1)
    for run in history.runs(partition, cause, history.partitions[partition].end, trade_tape.STREAM.__eq__):
        for position, payload in enumerate(run.payloads, run.position):
            if decode_tape_at(partition, position, payload).cause > cause:
                return end, True
            end = End(position + 1)
    return end, False


def _is_checkpointed(history: History, partition: str, cause: Position) -> bool:
    """Return whether a checkpoint proves that the history has all tape records of `cause`.

    A matcher heartbeat does not prove it, because it is on another stream and can overtake the tape.
    """
    checkpoint = next(checkpoints_from(history, Matcher.kind, partition, End(cause + 1)), None)
    tape_end = history.partitions[partition].stream_ends.get(trade_tape.STREAM, 0)
    return checkpoint is not None and all(
        output.stream_end <= tape_end
        for output in checkpoint.checkpoint_record.outputs
        if output.stream == trade_tape.STREAM
    )
