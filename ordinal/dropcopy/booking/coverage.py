"""Decides whether a file of clearing records has every fill that a hole may hide."""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import batched, islice
from pathlib import Path
from typing import Any, NamedTuple

from sqlalchemy import Connection, Row, select

from exchange.runtime.times import DAY_NS, SECOND_NS, UtcNs
from ordinal.dropcopy.booking.clearing import read_clearing_records
from ordinal.dropcopy.booking.entry import BookingError, Identity, JournalEntry, unfold_groups
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.bulk import is_among
from ordinal.dropcopy.database.log import EarlierTrades, parse_earlier_trades, read_log, read_watermark
from ordinal.dropcopy.database.schema import clearing_records, fill_journal, holes, member_accounts, resolutions
from ordinal.dropcopy.errors import IngestionError
from ordinal.dropcopy.remedies import format_accept_loss

TOLERANCE_NS = 30 * SECOND_NS
"""The allowed difference between a message's TransactTime and its arrival time, for latency and clock skew."""
_SEARCHED_ROWS = 10_000
"""The number of log rows that are examined on each side of a hole."""
_PAGE_ROWS = 1000
_RECONNECT_TYPES = ("A", "5", "2", "4")  # Logon, Logout, ResendRequest and SequenceReset


class TimeSpan(NamedTuple):
    """A period of time. `str` rounds its start down and its end up to whole seconds."""

    start: UtcNs
    end: UtcNs

    def __str__(self) -> str:
        seconds = self.start // SECOND_NS, -(-self.end // SECOND_NS)
        return " to ".join(f"{datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%SZ}" for second in seconds)


class HoleCoverage:
    """Checks that a clearing file covers the whole period of some holes, and so has every fill that they may hide.

    docs/drop-copy/booking.md has the rules, under "Covering a hole".
    """

    def __init__(self, connection: Connection, config: DropCopyConfig, path: Path, holes: Sequence[Row[Any]]) -> None:
        self._connection, self._path, self._holes = connection, path, holes
        self._rules, self._reader = BookingRules(config), MessageReader(config)
        self._periods = [_find_period(connection, hole) for hole in holes]
        self._since = min(period.start for period in self._periods) - TOLERANCE_NS
        self._listed: dict[Identity, JournalEntry] = {}
        self._file: TimeSpan | None = None
        until = max(period.end for period in self._periods) + TOLERANCE_NS
        for _, record, _ in read_clearing_records(path, config):
            time = record.transact_time
            self._file = (
                TimeSpan(min(self._file.start, time), max(self._file.end, time)) if self._file else TimeSpan(time, time)
            )
            if self._since <= time <= until:
                self._listed[self._rules.identify(record)] = record

    def check(self, stated: TimeSpan | None) -> None:
        """Raise IngestionError unless the file covers every hole. `stated` is the operator's `--covers` period."""
        for hole, period in zip(self._holes, self._periods, strict=True):
            remedy = "use a file that does"
            if self._file is None:
                problem: str | None = "it has no records"
                remedy = f"if nothing traded, run `{format_accept_loss(f'--hole {hole.id}')}`"
            elif problem := self._find_problem(hole, period, self._file, stated):
                problem = f"its records are from {self._file}, and {problem}"
                remedy += "; if this one has every fill of a period that includes the hole, pass `--covers FROM TO`"
            if problem:
                raise IngestionError(f"{self._path} does not cover hole {hole.id} ({period}): {problem}; {remedy}")

    def _find_problem(self, hole: Row[Any], period: TimeSpan, file: TimeSpan, stated: TimeSpan | None) -> str | None:
        if stated and not stated.start <= period.start <= period.end <= stated.end:
            return f"--covers gives only {stated}"
        recorded, later = self._read_unbooked(hole)
        lost_times = {
            record.transact_time
            for record in self._drop_known(list(self._listed.values()), hole)
            if self._rules.identify(record) not in recorded
            and period.start - TOLERANCE_NS <= record.transact_time <= period.end + TOLERANCE_NS
        }
        has_known_size = all(it.last_seq_num for it in self._holes)
        if has_known_size and len(lost_times) >= sum(it.last_seq_num - it.first_seq_num + 1 for it in self._holes):
            return None  # the file has an execution for every missing MsgSeqNum
        for fill in later:
            if fill.transact_time <= period.end and self._rules.identify(fill) not in self._listed:
                return f"it lacks ExecID {fill.exec_id}, which was recorded after the hole"
        if stated:
            return None
        if file.start > period.end:
            return "it begins after the hole"
        if file.start // DAY_NS > (period.start + TOLERANCE_NS) // DAY_NS:
            return "it lacks the UTC day on which the hole began"
        if file.end >= period.end:
            return None
        if later:
            # The file reaches the hole's end if it lists the first fill after the hole. If the hole is a range of
            # MsgSeqNums, that fill traded after the lost ones whatever its time, which may be long before its resend.
            is_after = hole.last_seq_num or later[0].transact_time >= period.end - TOLERANCE_NS
            if is_after and self._rules.identify(later[0]) in self._listed:
                return None
            return f"it may be cut off within the hole, after which ExecID {later[0].exec_id} was recorded"
        if lost_times and file.end >= period.end - TOLERANCE_NS:
            return None
        return "it may be cut off within the hole" if lost_times else "none of them is from the hole or later"

    def _read_unbooked(self, hole: Row[Any]) -> tuple[set[Identity], list[JournalEntry]]:
        """Read the log around a hole, beyond the trade consumer's watermark.

        Return the identities of all reports there, and the fills after the hole that are new and were not amended.
        """
        watermark = read_watermark(self._connection, "trades")
        recorded, later, amended = set(), [], set()
        first = max(watermark + 1, hole.position - _SEARCHED_ROWS)
        for position in range(first, hole.position + _SEARCHED_ROWS, _PAGE_ROWS):
            for row in read_log(self._connection, position, position + _PAGE_ROWS - 1):
                with suppress(BookingError):  # the consumer will stop at this message
                    reports = self._reader.read(row.msg_type, row.raw) if row.unreadable is None else []
                    for report in unfold_groups(reports):
                        amended.add(report.ref_exec_id)
                        is_repeated = self._rules.identify(report) in recorded
                        if report.action != "status":
                            recorded.add(self._rules.identify(report))
                        if row.position >= hole.position and report.action == "fill" and not is_repeated:
                            later.append(report)
        later = [fill for fill in later if fill.transact_time >= self._since and fill.exec_id not in amended]
        return recorded, list(self._drop_known(later, hole))

    def _drop_known(self, reports: list[JournalEntry], hole: Row[Any]) -> Iterator[JournalEntry]:
        """Yield the reports that the journal did not have when the hole was detected."""
        since_hole = select(clearing_records.c.record).where(clearing_records.c.booked_at >= hole.detected_at)
        reconciled = {json.loads(text)["exec_id"] for text in self._connection.scalars(since_hole)}
        remaining = iter(reports)
        while page := list(islice(remaining, _PAGE_ROWS)):
            among = is_among(self._connection, fill_journal.c.exec_id, {report.exec_id for report in page} - reconciled)
            rows = self._connection.execute(select(fill_journal).where(among))
            known = {self._rules.identify(JournalEntry(*row)) for row in rows}
            yield from (report for report in page if self._rules.identify(report) not in known)


def check_earlier_trades(connection: Connection, hole: Row[Any]) -> None:
    """Raise IngestionError if a hole stands for trades from before the drop copy, and the books may still lack some.

    The books are counted, and not the file, because the trades may come in several files.
    """
    if (earlier := parse_earlier_trades(hole.detail)) is None:
        return
    if (reports := earlier.reports) is None:
        problem = "the venue has not said how many earlier trades there are"
    elif (count := _count_earlier_trades(connection, hole, earlier)) < reports:
        problem = f"the books have {count} of the {reports} earlier trade reports; reconcile the others"
    else:
        return
    raise IngestionError(
        f"the file is booked, but hole {hole.id} stays open: {problem};"
        f" if the books now have every earlier trade, run `{format_accept_loss(f'--hole {hole.id}')}`"
    )


def _count_earlier_trades(connection: Connection, hole: Row[Any], earlier: EarlierTrades) -> int:
    """Count the records that were booked for a hole, or for a previous one of its kind, which the venue counts too.

    Any other record is from a gap in the feed, or is an opening position.
    """
    openings = [(earlier, clearing_records.c.booked_at >= hole.detected_at)]
    previous = select(holes.c.detail, holes.c.detected_at, resolutions.c.resolved_at).where(holes.c.id < hole.id)
    for row in connection.execute(previous.outerjoin(resolutions, resolutions.c.hole_id == holes.c.id)):
        if trades := parse_earlier_trades(row.detail):
            end = row.resolved_at or hole.detected_at
            openings.append((trades, clearing_records.c.booked_at.between(row.detected_at, end)))
    entry, counted = fill_journal.c, set[int]()
    for trades, is_while_open in openings:
        accounts = select(member_accounts.c.account).where(member_accounts.c.member.in_(earlier.members))
        accounts = accounts.where(member_accounts.c.member.in_(trades.members))
        query = select(entry.id).where(entry.account.in_(accounts), entry.transact_time < trades.until + SECOND_NS)
        query = query.where(entry.log_position.is_(None), entry.action.in_(("fill", "bust", "correction")))
        records = connection.scalars(select(clearing_records.c.record).where(is_while_open)).all()
        for page in batched(records, _PAGE_ROWS, strict=False):
            among = is_among(connection, entry.exec_id, {json.loads(text)["exec_id"] for text in page})
            counted.update(connection.scalars(query.where(among)))
    return len(counted)


def _find_period(connection: Connection, hole: Row[Any]) -> TimeSpan:
    """Return a hole's period: from the last message that arrived in sequence until the hole was detected."""
    start = hole.detected_at
    for last in range(hole.position - 1, max(0, hole.position - _SEARCHED_ROWS), -_PAGE_ROWS):
        for row in reversed(read_log(connection, last - _PAGE_ROWS + 1, last)):
            start = min(start, row.received_at)
            is_ahead = hole.first_seq_num and (row.epoch, row.msg_seq_num or 0) >= (hole.epoch, hole.first_seq_num)
            if not is_ahead and row.msg_type not in _RECONNECT_TYPES and b"\x0143=Y\x01" not in row.raw:
                return TimeSpan(start, hole.detected_at)
    return TimeSpan(start, hole.detected_at)
