"""Compares a file of clearing records with the books, and books the missing records.

The operator may also name holes. They are resolved if the file covers their whole period and agrees with the books. See
docs/drop-copy/booking.md.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace
from sqlalchemy import Connection, Row, func, select

from exchange.runtime.remedies import format_command
from exchange.runtime.times import DAY_NS, SECOND_NS, UtcNs
from ordinal.dropcopy.booking.bookkeeper import Bookkeeper
from ordinal.dropcopy.booking.clearing import read_clearing_records
from ordinal.dropcopy.booking.entry import (
    BookingError,
    Identity,
    JournalEntry,
    encode_time,
    infer_resolution_ns,
    is_same_time,
    list_differences,
    unfold_groups,
)
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.positions import read_booked
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.booking.settings import CONFIG_CHANGED, BookingSettings
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.log import read_log, read_open_holes, read_watermark, resolve_hole
from ordinal.dropcopy.database.schema import clearing_records, fill_journal, holes, net_positions
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of
from ordinal.dropcopy.remedies import format_accept_loss

TOLERANCE_NS = 30 * SECOND_NS
"""The allowed difference between a message's TransactTime and its arrival time, for latency and clock skew."""
_SEARCHED_ROWS = 10_000
"""The number of log rows that are examined on each side of a hole."""
_PAGE_ROWS = 1000
_RECONNECT_TYPES = ("A", "5", "2", "4")  # Logon, Logout, ResendRequest and SequenceReset

PAGE_RECORDS = 2000
MAX_DIFFERENCES = 1000
_Columns = dict[str, str]
_LAST_FILL_TIME = (
    select(fill_journal.c.transact_time)
    .filter_by(action="fill", status="booked")
    .where(fill_journal.c.log_position.is_not(None))
    .order_by(fill_journal.c.id.desc())
    .limit(1)
)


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


@dataclass
class Reconciliation:
    """The outcome of `reconcile`."""

    booked: int = 0
    matched: int = 0
    conflicts: int = 0
    """The number of records that contradict the journal."""
    unlisted: int = 0
    """The number of booked fills within the file's period that the file lacks."""
    differences: list[str] = field(default_factory=list)
    """The first MAX_DIFFERENCES conflicts and unlisted fills."""
    resolved_holes: list[int] = field(default_factory=list)

    @property
    def confirms_books(self) -> bool:
        """Whether the file and the books agree. Unlisted fills count against that, because their bust may be lost."""
        return self.booked + self.matched > 0 and not self.conflicts and not self.unlisted


def reconcile(
    database: Database,
    config: DropCopyConfig,
    path: Path,
    hole_ids: Sequence[int],
    who: str,
    now: UtcNs,
    progress: Callable[[int, int], object] = lambda done, total: None,
    dry_run: bool = False,
    covers: TimeSpan | None = None,
) -> Reconciliation:
    """Book the missing records of a CSV file, and resolve the given holes if no difference remains.

    Each page of records is a transaction, so the service can keep running, and an interrupted call can be repeated.
    `covers` is the period for which the operator states that the file is complete.

    Raises InvalidInputError, before any change, for an invalid file or hole. Raises IngestionError if a record cannot
    be booked, or if the file does not cover a hole.
    """
    settings = BookingSettings(config)
    with database.read() as connection:
        _check_settings(connection, settings)
        if unknown := set(hole_ids).difference(connection.scalars(select(holes.c.id))):
            raise InvalidInputError(
                f"hole {min(unknown)} does not exist; `{format_command('dropcopy status')}` lists open holes"
            )
        last_fill_time = None
        if open_holes := [hole for hole in read_open_holes(connection) if hole.id in hole_ids]:
            HoleCoverage(connection, config, path, open_holes).check(covers)
            # Extend the compared period to the last fill that was booked from the log, so that the file must overlap
            # the books before the hole. `covers` replaces this below.
            last_fill_time = connection.scalar(_LAST_FILL_TIME)
    total, start, end = 0, last_fill_time or 2**63, last_fill_time or 0
    if covers:
        start, end = covers
    for _, record, _ in read_clearing_records(path, config):
        total += 1
        if record.action == "fill":
            start, end = min(start, record.transact_time), max(end, record.transact_time)
    rules, done, result = BookingRules(config), 0, Reconciliation()
    passes = (False,) if dry_run else (False, True)  # the first pass rejects a wrong file before any change
    for is_booking in passes:
        comparison, records = _Comparison(rules), read_clearing_records(path, config)
        while page := list(islice(records, PAGE_RECORDS)):
            with database.write(exclude="trades") if is_booking else database.read() as connection:
                _check_settings(connection, settings)
                journal = Journal(connection, rules)
                new_records = comparison.add_page(journal, path, page, now)
                if is_booking and new_records:
                    journal.flush(now)
                    settings.store(connection)
                    _keep_records(connection, new_records, now)
            done += len(page)
            progress(done, total * len(passes))
        with database.read() as connection:
            result = comparison.finish(connection, start, end + infer_resolution_ns(end))
    if hole_ids and result.confirms_books and not dry_run:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        why = f"{path.name} (SHA-256 {digest}): {result.booked} booked, {result.matched} matched"
        if covers:
            why += f"; stated to cover {covers}"
        with database.write(exclude="trades") as connection:
            result.resolved_holes = [hole.id for hole in read_open_holes(connection) if hole.id in hole_ids]
            for hole_id in result.resolved_holes:
                resolve_hole(connection, hole_id, "reconciled", who, why, now)
    return result


def _check_settings(connection: Connection, settings: BookingSettings) -> None:
    if conflict := settings.find_conflict(connection):
        raise IngestionError(f"{CONFIG_CHANGED}: {conflict}")


def _keep_records(connection: Connection, records: list[_Columns], now: UtcNs) -> None:
    watermark = read_watermark(connection, "trades")
    last_id = connection.scalar(select(func.max(clearing_records.c.id))) or 0
    rows = [(number, watermark, now, json.dumps(record)) for number, record in enumerate(records, last_id + 1)]
    insert_rows(connection, clearing_records, rows)


class _Comparison:
    """Compares the records of a file with the journal, page by page.

    A file may list a corrected fill in either of two ways: once with its final values, or with its original values and
    separate records for the amendments. The records may be in any order.
    """

    def __init__(self, rules: BookingRules) -> None:
        self._rules = rules
        self._result = Reconciliation()
        self._listed: set[int] = set()
        """The IDs of the entries that the file mentions."""
        self._outdated: list[tuple[set[int], str]] = []
        """An item for each amended fill that the file lists with its original values.

        The item has the IDs of the fill's final amendments, and the conflict to report if the file lists none of them.
        """
        self._new_lines: dict[int, int] = {}
        """The line of each new fill, by `_hash_values`."""

    def add_page(
        self, journal: Journal, path: Path, page: list[tuple[int, JournalEntry, _Columns]], now: UtcNs
    ) -> list[_Columns]:
        """Compare records with the journal. Add those that it lacks, and return them."""
        journal.load_related([record for _, record, _ in page])
        new_records = []
        for line, record, columns in page:
            if self._rules.identify(record) not in journal.by_identity and not journal.find_group(record):
                new_records.append(columns)
            try:
                self._add_record(journal, line, record, now)
            except BookingError as error:
                raise IngestionError(f"{path}:{line}: {reason_of(error)}") from None
        return new_records

    def _add_record(self, journal: Journal, line: int, record: JournalEntry, now: UtcNs) -> None:
        known = journal.by_identity.get(self._rules.identify(record))
        if known is None and len(group := journal.find_group(record)) > 1:
            self._result.conflicts += 1
            self._describe(
                f"line {line}: ExecID {record.exec_id} is booked as the fills of its FillsGrp(1362);"
                f" list those: {', '.join(fill.exec_id for fill in group)}"
            )
            return
        if (known := known or next(iter(group), None)) is None:
            Bookkeeper(journal, self._rules).book(record, now)
            self._listed.update((record.id, record.fill_id or record.id))
            if record.action == "fill":
                self._new_lines[_hash_values(record)] = line
            self._result.booked += 1
            return
        self._listed.add(known.id)
        fill = journal.load_fill(known)
        final = [
            entry
            for entry in journal.load_dependents(fill)
            if entry.action == "bust" or (entry.action, entry.status) == ("correction", "booked")
        ]
        subject = f"line {line}: ExecID {record.exec_id}"
        if known.status == "discarded":
            self._result.conflicts += 1
            self._describe(f"{subject}: was discarded with `accept-loss`; to book it, give it another exec_id")
        elif final and _is_final_version(record, fill, final[0]):
            self._listed.add(final[0].id)
            self._result.matched += 1
        elif differences := list_differences(_with_booked_fee(known), record):
            self._result.conflicts += 1
            self._describe(f"{subject}: {'; '.join(differences)}")
        elif final and known is fill:
            conflict = f"{subject}: the journal has {final[0].action} {final[0].exec_id}, but the file does not"
            self._outdated.append(({entry.id for entry in final}, conflict))
        else:
            self._result.matched += 1

    def finish(self, connection: Connection, start: UtcNs, end: UtcNs) -> Reconciliation:
        for amendments, conflict in self._outdated:
            if amendments & self._listed:
                self._result.matched += 1
            else:
                self._result.conflicts += 1
                self._describe(conflict)
        for account, symbol in sorted(connection.execute(select(net_positions.c.account, net_positions.c.symbol))):
            for entry in read_booked(connection, account, symbol, encode_time(start)):
                if entry.sort_key >= encode_time(end):
                    break
                if entry.action != "placeholder" and self._listed.isdisjoint((entry.id, entry.fill_id)):
                    if line := self._new_lines.get(_hash_values(entry)):
                        raise InvalidInputError(
                            f"line {line}: the record equals ExecID {entry.exec_id}, which is booked but not in the"
                            " file; correct its exec_id, or list both fills if they are distinct"
                        )
                    self._result.unlisted += 1
                    trade = f"{account} {entry.side} {entry.quantity:f} {symbol} at {entry.price:f}"
                    self._describe(f"ExecID {entry.exec_id} ({trade}) is booked, but not in the file")
        return self._result

    def _describe(self, difference: str) -> None:
        if len(self._result.differences) < MAX_DIFFERENCES:
            self._result.differences.append(difference)


def _hash_values(fill: JournalEntry) -> int:
    return hash((fill.account, fill.symbol, fill.side, fill.quantity, fill.price, fill.transact_time // SECOND_NS))


def _with_booked_fee(entry: JournalEntry) -> JournalEntry:
    return replace(entry, reported_fee=entry.fee) if entry.status == "booked" else entry


def _is_final_version(record: JournalEntry, fill: JournalEntry, amendment: JournalEntry) -> bool:
    """Return whether a record lists a fill with its corrected values, at the time of the fill or of the correction."""
    if record.action != "fill" or amendment.action != "correction":
        return False
    time = fill.transact_time if is_same_time(fill.transact_time, record.transact_time) else amendment.transact_time
    return not list_differences(replace(_with_booked_fee(amendment), action="fill", transact_time=time), record)
