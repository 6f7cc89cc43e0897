"""Decides whether a file of clearing records covers a hole (docs/reference/drop-copy-booking.md)."""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from sqlalchemy import Connection, Row, select

from ordinal.dropcopy.booking.clearing import read_clearing_records
from ordinal.dropcopy.booking.entry import BookingError, Entry, Identity
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config.calendar import DAY, SECOND
from ordinal.dropcopy.config.model import DropCopyConfig
from ordinal.dropcopy.database.bulk import is_among
from ordinal.dropcopy.database.log import read_log
from ordinal.dropcopy.database.schema import clearing_records, consumer_watermarks, fill_journal
from ordinal.dropcopy.errors import IngestionError

TOLERANCE = 30 * SECOND
"""How far a TransactTime may be from the arrival of its message, through the delay and the venue's clock."""
_SEARCHED_ROWS = 10_000
"""How many log rows on each side of a hole are evidence."""
_PAGE_ROWS = 1000
_RECONNECT_TYPES = ("A", "5", "2", "4")  # Logon, Logout, ResendRequest and SequenceReset


class Period(NamedTuple):
    """Two times in nanoseconds since 1970 UTC. The text is rounded outward to seconds."""

    start: int
    end: int

    def __str__(self) -> str:
        seconds = self.start // SECOND, -(-self.end // SECOND)
        return " to ".join(f"{datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%SZ}" for second in seconds)


class Coverage:
    """The evidence that a file and the log give about some holes."""

    def __init__(self, connection: Connection, config: DropCopyConfig, path: Path, holes: Sequence[Row[Any]]) -> None:
        self._connection, self._path, self._holes = connection, path, holes
        self._rules, self._reader = BookingRules(config), MessageReader(config)
        self._periods = [_find_period(connection, hole) for hole in holes]
        self._since = min(period.start for period in self._periods) - TOLERANCE
        self._listed: dict[Identity, Entry] = {}
        self._file: Period | None = None
        until = max(period.end for period in self._periods) + TOLERANCE
        for _, record, _ in read_clearing_records(path, config):
            time = record.transact_time
            self._file = (
                Period(min(self._file.start, time), max(self._file.end, time)) if self._file else Period(time, time)
            )
            if self._since <= time <= until:
                self._listed[self._rules.identify(record)] = record

    def check(self, stated: Period | None) -> None:
        """Raise IngestionError unless the records or the operator's statement show that every hole is covered."""
        for hole, period in zip(self._holes, self._periods, strict=True):
            remedy = "use a file that does"
            if self._file is None:
                problem: str | None = "it has no records"
                remedy = "if nothing traded, run `accept-loss`"
            elif problem := self._find_problem(hole, period, self._file, stated):
                problem = f"its records are from {self._file}, and {problem}"
                remedy += "; if this one has every fill of a period that includes the hole, pass `--covers FROM TO`"
            if problem:
                raise IngestionError(f"{self._path} does not cover hole {hole.id} ({period}): {problem}; {remedy}")

    def _find_problem(self, hole: Row[Any], period: Period, file: Period, stated: Period | None) -> str | None:
        if stated and not stated.start <= period.start <= period.end <= stated.end:
            return f"--covers gives only {stated}"
        recorded, later = self._read_unbooked(hole)
        lost_times = {
            record.transact_time
            for record in self._drop_known(list(self._listed.values()), hole)
            if self._rules.identify(record) not in recorded
            and period.start - TOLERANCE <= record.transact_time <= period.end + TOLERANCE
        }
        if all(it.last_seq_num for it in self._holes) and len(lost_times) >= sum(
            it.last_seq_num - it.first_seq_num + 1 for it in self._holes
        ):
            return None  # the file has an execution for every missing MsgSeqNum
        for fill in later:
            if fill.transact_time <= period.end and self._rules.identify(fill) not in self._listed:
                return f"it lacks ExecID {fill.exec_id}, which was recorded after the hole"
        if stated:
            return None
        if file.start > period.end:
            return "it begins after the hole"
        if file.start // DAY > (period.start + TOLERANCE) // DAY:
            return "it lacks the UTC day on which the hole began"
        if file.end >= period.end:
            return None
        if later:
            # Skipped MsgSeqNums precede the fill after them, even if that fill was resent much later.
            is_after = hole.last_seq_num or later[0].transact_time >= period.end - TOLERANCE
            if is_after and self._rules.identify(later[0]) in self._listed:
                return None
            return f"it may be cut off within the hole, after which ExecID {later[0].exec_id} was recorded"
        if lost_times and file.end >= period.end - TOLERANCE:
            return None
        return "it may be cut off within the hole" if lost_times else "none of them is from the hole or later"

    def _read_unbooked(self, hole: Row[Any]) -> tuple[set[Identity], list[Entry]]:
        """Return the reports around a hole that the consumer has not reached, and the new fills after it that stand."""
        watermark = self._connection.scalar(select(consumer_watermarks.c.watermark).filter_by(name="trades")) or 0
        recorded, later, amended = set(), [], set()
        first = max(watermark + 1, hole.position - _SEARCHED_ROWS)
        for position in range(first, hole.position + _SEARCHED_ROWS, _PAGE_ROWS):
            for row in read_log(self._connection, position, position + _PAGE_ROWS - 1):
                with suppress(BookingError):  # the consumer will stop at this message
                    for report in self._reader.read(row.msg_type, row.raw) if row.unreadable is None else ():
                        amended.add(report.ref_exec_id)
                        is_repeated = self._rules.identify(report) in recorded
                        if report.action in ("fill", "bust", "correction"):
                            recorded.add(self._rules.identify(report))
                        if row.position >= hole.position and report.action == "fill" and not is_repeated:
                            later.append(report)
        later = [fill for fill in later if fill.transact_time >= self._since and fill.exec_id not in amended]
        return recorded, list(self._drop_known(later, hole))

    def _drop_known(self, reports: list[Entry], hole: Row[Any]) -> Iterator[Entry]:
        """Yield the reports that the journal did not have when the hole was detected."""
        since_hole = select(clearing_records.c.record).where(clearing_records.c.booked_at >= hole.detected_at)
        reconciled = {json.loads(text)["exec_id"] for text in self._connection.scalars(since_hole)}
        remaining = iter(reports)
        while page := list(islice(remaining, _PAGE_ROWS)):
            among = is_among(self._connection, fill_journal.c.exec_id, {report.exec_id for report in page} - reconciled)
            rows = self._connection.execute(select(fill_journal).where(among))
            known = {self._rules.identify(Entry(*row)) for row in rows}
            yield from (report for report in page if self._rules.identify(report) not in known)


def _find_period(connection: Connection, hole: Row[Any]) -> Period:
    """Return the time from the last message that arrived in sequence before a hole until its detection."""
    start = hole.detected_at
    for last in range(hole.position - 1, max(0, hole.position - _SEARCHED_ROWS), -_PAGE_ROWS):
        for row in reversed(read_log(connection, last - _PAGE_ROWS + 1, last)):
            start = min(start, row.received_at)
            is_ahead = hole.first_seq_num and (row.epoch, row.msg_seq_num or 0) >= (hole.epoch, hole.first_seq_num)
            if not is_ahead and row.msg_type not in _RECONNECT_TYPES and b"\x0143=Y\x01" not in row.raw:
                return Period(start, hole.detected_at)
    return Period(start, hole.detected_at)
