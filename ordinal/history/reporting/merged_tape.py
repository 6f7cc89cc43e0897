"""Reads the trade tapes of all symbol partitions as one sequence, for a trading day or from a cut.

A partition's day ends where its matcher ends it: at the first clock tick or request at or after `day_end`. The expiries
that this record triggers belong to the day that ends. The request itself belongs to the next day.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import date
from itertools import islice, takewhile
from typing import NamedTuple

import msgspec

from exchange.decoding.checkpoints.restore import checkpoints_from
from exchange.matching.matcher import Matcher
from exchange.record_text import time_text
from exchange.records.codec import try_decode
from exchange.records.partitions import PartitionKind
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.records.trading import clock, trade_tape
from exchange.records.trading.trade_tape import (
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderRejected,
    OrderReport,
    RequestRejected,
    TapePayload,
    Trade,
    decode_tape,
    find_request,
)
from exchange.reference.published_calendar import read_calendar
from exchange.runtime.remedies import format_command
from exchange.runtime.times import LogTimeNs, UtcNs
from exchange.streams.api import History, HistoryRemovedError, LogError, ReadRun
from exchange.streams.merge import Merge
from exchange.streams.search import find_first
from exchange.streams.venue_time import Timeline, find_by_time
from ordinal.errors import CheckFailedError, UsageError
from ordinal.history.audit.workers import Progress

_CUT_ENTRY = re.compile(r"([^=]+)=([0-9]{1,19})")
_PROGRESS_POSITIONS = 10_000
EARLIER_RECORDS = 20_000
"""The most tape records per partition that are read to count the trades of earlier days, which a report omits."""


class TapeEvent(NamedTuple):
    """A decoded tape record and its place in the merge. `sequencing_time` is corrected as by Timeline."""

    sequencing_time: LogTimeNs
    partition: str
    position: int
    record: TapePayload


class Coverage(msgspec.Struct, frozen=True):
    """The range that a report covers.

    - `day` is None if the range is not limited to a day.
    - `start_cut` and `end_cut` are in the form of `format_cut`.
    - `complete` is set if the day can gain no more records.
    - `held_back` counts the durable tape records that are in the range but after `end_cut`, and so were not reported.
    - `notes` say what is missing and why, for display.
    - `omits_earlier_days` is set if the user chose no day, and a day before `day` may have rows.
    """

    day: date | None
    start_cut: str
    end_cut: str
    complete: bool
    held_back: int
    notes: list[str]
    omits_earlier_days: bool


def format_cut(cut: Mapping[str, End]) -> str:
    """Format a cut as `sym-1=1200,sym-2=950`."""
    return ",".join(f"{partition}={position}" for partition, position in sorted(cut.items()))


def parse_cut(text: str) -> dict[str, End]:
    """Parse the output of `format_cut`. Raises UsageError."""
    entries = [_CUT_ENTRY.fullmatch(entry) for entry in text.split(",")]
    cut = {entry[1]: End(int(entry[2])) for entry in entries if entry}
    if len(cut) < len(entries):
        raise UsageError(f"--after: {text} is not a cut; expected one position per partition, as in sym-1=120,sym-2=95")
    return cut


class MergedTape:
    """One pass over the merged tapes of `day`, from the cut `after`. With neither, it covers the latest day.

    With `has_all_days`, it covers the whole log instead.

    `durable` holds the durable ends of a running venue, taken before `history` was opened, and is empty for a stopped
    one. Raises UsageError if `day` or `after` is beyond the log. Construction and reading raise LogError if records are
    removed or damaged, and CheckFailedError if one is malformed.
    """

    def __init__(
        self,
        history: History,
        durable: Mapping[str, End],
        day: date | None,
        after: Mapping[str, End] | None,
        has_all_days: bool = False,
    ) -> None:
        self.history = history
        self.durable = durable
        self._is_running = bool(durable)
        stored = {name: history.partitions[name].end for name in PartitionKind.SYMBOL.select(history.partitions)}
        self._ends = {name: min(end, durable.get(name, end)) for name, end in sorted(stored.items())}
        self._timelines = {name: Timeline(history, name) for name in self._ends}
        if not any(self._ends.values()):
            raise CheckFailedError("the log has no records in any symbol partition; start the venue first")
        if after is not None:
            self._check_cut(after)
        self._start = {name: (after or {}).get(name, End(0)) for name in self._ends}
        self._stops = {name: DayBoundary(end, is_final=False) for name, end in self._ends.items()}
        self._latest = max(self._read_time_before(name, end) for name, end in self._ends.items())
        self._calendar = read_calendar(history)
        latest_day = self._calendar.find_day(self._latest)
        if day is not None and day > latest_day:
            raise UsageError(f"--day: {day} is not in the log; the latest trading day is {latest_day}")
        self._is_default_day = day is None and after is None and not has_all_days
        self.day = latest_day if self._is_default_day else day
        if self.day is not None:
            self._limit_to_day(*self._calendar.find_span(self.day))
        self._merge = Merge(self._start)
        self._held_back = 0

    def read(self, progress: Progress) -> Iterator[TapeEvent]:
        """Yield the records in merge order. Stop at the latest sequencing time that every partition has passed."""
        merge = self._merge
        readers = {name: self._read_runs(name, progress) for name in self._ends}
        while (name := merge.next_partition) is not None:
            if (emitted := merge.pop()) is not None:
                _, run = emitted
                for position, payload in enumerate(run.payloads, run.position):
                    yield TapeEvent(run.sequencing_time, name, position, decode_tape_at(name, position, payload))
            elif name not in readers:
                break
            elif (following := next(readers[name], None)) is not None:
                merge.add(name, following)
            else:
                del readers[name]
                self._finish_input(name)
        self._held_back = merge.buffered + sum(len(run.payloads) for runs in readers.values() for run in runs)

    def describe(self, participant: str | None = None) -> Coverage:
        """Return the range that `read` has covered. Call it after reading all records.

        With `participant`, only its trades count as left out.
        """
        earlier = self._describe_earlier_days(participant) if self._is_default_day else None
        notes = []
        if earlier is not None:
            notes.append(f"only {self.day} is included: {earlier}")
        for name, stop in self._stops.items():
            for first, resumed in self.history.partitions[name].lost_ranges:
                if first < stop.position and resumed >= self._start[name]:
                    notes.append(
                        f"{name}: the records from position {first} were lost in a restore or an accepted loss"
                    )
        unfinished = [name for name, stop in self._stops.items() if not stop.is_final]
        if self.day is not None and unfinished:
            _, day_end = self._calendar.find_span(self.day)
            reason = f"it ends at {time_text(day_end)}, and the log ends at {time_text(self._latest)}"
            if self._latest >= day_end:
                reason = f"no tape record or matcher checkpoint follows its end yet in {', '.join(unfinished)}"
                reason += "; repeat the command once the venue has run for checkpoint_s"
            notes.append(f"{self.day} is incomplete: {reason}")
        if self._held_back and (slowest := self._merge.next_partition) is not None:
            notes.append(
                f"{self._held_back} tape records are held back until {slowest} has passed their sequencing time; "
                "repeat the command, or continue from the end cut with --after"
            )
        return Coverage(
            day=self.day,
            start_cut=format_cut(self._start),
            end_cut=format_cut(self._merge.cut),
            complete=not unfinished,
            held_back=self._held_back,
            notes=notes,
            omits_earlier_days=earlier is not None,
        )

    def _describe_earlier_days(self, participant: str | None) -> str | None:
        """Return a note on what earlier days contain and how to get it, or None if they would add no rows."""
        trades, has_orders, is_exact = 0, False, True
        try:
            for name, start in self._start.items():
                for count, record in enumerate(_read_tape_before(self.history, name, start)):
                    if count == EARLIER_RECORDS:
                        is_exact = False
                        break
                    if isinstance(record, Trade):
                        parties = record.maker.participant, record.taker.participant
                        if participant is None or participant in parties:
                            trades += 1
                    has_orders = has_orders or isinstance(record, OrderReport | OrderRejected | RequestRejected)
        except HistoryRemovedError:
            return "retention has removed records of earlier trading days; pass --day, or --all with a backup as --data"
        except LogError:  # damage to another day must not fail the report of this one
            is_exact = False
        remedy = "pass --all for every day, or --day for another"
        if trades:
            amount = f"{'' if is_exact else 'at least '}{trades} {'trade' if trades == 1 else 'trades'}"
            return f"{amount} of earlier trading days {'is' if trades == 1 else 'are'} left out; {remedy}"
        if not is_exact or (has_orders and participant is None):
            return f"the records of earlier trading days are left out; {remedy}"
        return None

    def _limit_to_day(self, day_start: UtcNs, day_end: UtcNs) -> None:
        for name, end in self._ends.items():
            start = find_boundary(self.history, name, day_start, end)
            stop = find_boundary(self.history, name, day_end, end)
            self._start[name] = max(self._start[name], start.position)
            self._stops[name] = stop._replace(position=max(self._start[name], stop.position if stop.is_final else end))

    def _check_cut(self, cut: Mapping[str, End]) -> None:
        for name, position in cut.items():
            if name not in self._ends:
                raise UsageError(f"--after: no symbol partition {name}; allowed: {', '.join(self._ends)}")
            if position > self._ends[name]:
                raise UsageError(
                    f"--after: {name}={position} is beyond the end of the partition, {self._ends[name]}; "
                    "use an end cut that was printed for this data directory"
                )
        for name, end in self._ends.items():
            # Only a partition that was added after the cut may be missing. Any other would be exported twice.
            if name not in cut and end:
                cut_time = min(self._read_time_before(other, position) for other, position in cut.items())
                if self._read_time_before(name, End(1)) < cut_time:
                    raise UsageError(f"--after: {format_cut(cut)} has no position for {name}; pass the whole end cut")

    def _read_runs(self, partition: str, progress: Progress) -> Iterator[ReadRun]:
        start, stop = self._start[partition], self._stops[partition].position
        for first, end in self.history.partitions[partition].split(start, stop, _PROGRESS_POSITIONS):
            progress(partition, first - start, stop - start)
            for run in self.history.runs(partition, first, end, trade_tape.STREAM.__eq__):
                time = self._timelines[partition].correct(run.position, run.sequencing_time)
                yield run if time == run.sequencing_time else msgspec.structs.replace(run, sequencing_time=time)

    def _finish_input(self, partition: str) -> None:
        stop = self._stops[partition]
        # A stopped venue's inputs are closed: after a restart, every new record has a later sequencing time.
        if stop.is_final or not self._is_running:
            self._merge.close(partition, stop.position)
        else:
            self._merge.advance(partition, stop.position, self._read_time_before(partition, stop.position))

    def _read_time_before(self, partition: str, end: End) -> LogTimeNs:
        """Return the corrected time of the last record below `end`, or 0 if there is none."""
        if not end:
            return LogTimeNs(0)
        record = next(self.history.records(partition, Position(end - 1)))
        return self._timelines[partition].correct(record.position, record.sequencing_time)


class DayBoundary(NamedTuple):
    """The position on a tape at which a day ends. The tape records below `position` belong to that day or earlier.

    `is_final` is set if the matcher can write no more records for that day.
    """

    position: End
    is_final: bool


def find_boundary(history: History, partition: str, time: UtcNs, end: End) -> DayBoundary:
    """Find where the day that ends at `time` ends on a partition's tape, using the records below `end`.

    Raises HistoryRemovedError if retention has removed the boundary, and LogError if it is damaged.
    """
    first = find_by_time(history, partition, time, end)
    if first == 0:  # the partition was added later
        return DayBoundary(End(0), end > 0)
    next(history.records(partition, Position(first - 1)))  # raises if the time lies within removed history
    tick = next(history.runs(partition, first, end, clock.STREAM.__eq__), None)
    if (response := _find_response(history, partition, first, end if tick is None else tick.position, end)) is not None:
        return DayBoundary(End(response), is_final=True)
    if tick is None:
        return DayBoundary(end, is_final=False)
    position, has_later = _find_effects_end(history, partition, tick.position)
    if position > end:
        return DayBoundary(end, is_final=False)
    return DayBoundary(position, has_later or _is_checkpointed(history, partition, tick.position))


def decode_tape_at(partition: str, position: int, payload: bytes) -> TapePayload:
    """Decode the tape record at a position. Raises CheckFailedError if it is malformed."""
    record = try_decode(decode_tape, payload)
    if record is None:
        raise CheckFailedError(
            f"{partition}: the tape record at position {position} is malformed; run {format_command('audit')}"
        )
    return record


def _find_response(history: History, partition: str, first: Position, stop: int, end: End) -> int | None:
    """Return the position of the first response to any request in [`first`, `stop`), or None. Read up to `end`."""
    records = _read_tape(history, partition, first, end)
    for position, record in records:
        if record.cause >= stop:
            return None
        if record.cause < first or find_request(record) is None:
            continue
        # Skip the acceptance of an order from the old day. An order that still waits for funds at the end of its day is
        # accepted just before it expires.
        is_from_earlier_day = isinstance(record, OrderAccepted) and record.order_position < first
        if not (is_from_earlier_day and any(_is_ended_by_venue(following) for _, following in islice(records, 1))):
            return position
    return None


def _is_ended_by_venue(record: TapePayload) -> bool:
    return isinstance(record, OrderExpired | OrderCanceled) and find_request(record) is None


def _read_tape(history: History, partition: str, first: Position, end: End) -> Iterator[tuple[int, TapePayload]]:
    """Yield the tape records from `first` to `end`, with their positions."""
    for run in history.runs(partition, first, end, trade_tape.STREAM.__eq__):
        for position, payload in enumerate(run.payloads, run.position):
            yield position, decode_tape_at(partition, position, payload)


def _read_tape_before(history: History, partition: str, end: End) -> Iterator[TapePayload | None]:
    """Yield the tape records below `end`, oldest first, with None for a malformed one."""
    records = history.stream_records(partition, trade_tape.STREAM) if end else ()
    for record in takewhile(lambda record: record.position < end, records):
        yield try_decode(decode_tape, record.payload)


def _find_effects_end(history: History, partition: str, cause: Position) -> tuple[End, bool]:
    """Return the position after `cause` and all of its tape records, and whether a later cause has tape records."""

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
    """Do what `_find_effects_end` does, but by reading forward from `cause`.

    Unlike the binary search, this works if retention has removed only records before `cause`.
    """
    end = End(cause + 1)
    for position, record in _read_tape(history, partition, cause, history.partitions[partition].end):
        if record.cause > cause:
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
