"""Compares a file of clearing records with the books, and books the missing records.

The operator may also name holes. They are resolved if the file covers their whole period and agrees with the books. See
docs/drop-copy/booking.md.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Sequence
from datetime import date
from itertools import batched
from pathlib import Path
from typing import Any

import msgspec
from sqlalchemy import Connection, Row, func, select

from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.clearing import parse_record, read_clearing_records
from ordinal.dropcopy.booking.comparison import Comparison, Reconciliation
from ordinal.dropcopy.booking.coverage import HoleCoverage, TimeSpan, check_earlier_trades
from ordinal.dropcopy.booking.dating import read_stored_dates
from ordinal.dropcopy.booking.entry import BookingError, JournalEntry, build_sort_key, infer_resolution_ns
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.booking.settings import CONFIG_CHANGED, BookingSettings
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import LossKind, decode_loss_kind, read_open_holes, read_watermark, resolve_hole
from ordinal.dropcopy.database.members import read_members
from ordinal.dropcopy.database.schema import clearing_records, fill_journal, holes
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of
from ordinal.dropcopy.trade_dates import FIRST_DATE, LAST_DATE

PAGE_RECORDS = 2000
_Columns = dict[str, str]
_Page = list[tuple[int, JournalEntry, _Columns]]
_LAST_FILL_TIME = (
    select(fill_journal.c.transact_time)
    .filter_by(action="fill", status="booked")
    .where(fill_journal.c.log_position.is_not(None))
    .order_by(fill_journal.c.id.desc())
    .limit(1)
)


class _SortedFile:
    """The records of a file in execution order. In any other order, each page would recompute the later positions."""

    def __init__(self, path: Path, config: DropCopyConfig, member: str, period: TimeSpan | None) -> None:
        self._config = config
        self.rows: list[tuple[bytes, int, bytes]] = []
        """The sort key, line and columns of each record, which are encoded to save memory."""
        self.has_actions = True
        times, fill_times = [], []
        for line, record, columns in read_clearing_records(path, config):
            stored = columns | {"member": member} if member else columns
            self.rows.append((build_sort_key(record), line, msgspec.msgpack.encode(stored)))
            self.has_actions = "action" in columns
            times.append(record.transact_time)
            if record.action == "fill":
                fill_times.append(record.transact_time)
        self.rows.sort()
        self.outside = sum(not period.start <= time < period.end for time in times) if period else 0
        """The number of records that are not from `period`."""
        self.times, self.fill_times = ([min(each), max(each)] if each else [] for each in (times, fill_times))

    def read_pages(self) -> Iterator[_Page]:
        for rows in batched(self.rows, PAGE_RECORDS, strict=False):
            decoded = ((line, msgspec.msgpack.decode(data)) for _, line, data in rows)
            yield [(line, parse_record(columns, self._config), columns) for line, columns in decoded]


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
    member: str = "",
) -> Reconciliation:
    """Book the missing records of a CSV file, and resolve the given holes if no difference remains.

    Each page of records is a transaction, so the service can keep running, and an interrupted call can be repeated.
    `covers` is the period for which the operator states that the file is complete. `member` is the one whose file it
    is, if the drop copy has several.

    Raises InvalidInputError, before any change, for an invalid file, hole or member. Raises IngestionError if a record
    cannot be booked, if the file does not cover a hole, or if there is nothing to compare.
    """
    with database.read() as connection:
        members = read_members(connection)
    # The only member must own the accounts that its file adds, or one that joins later could share them.
    owner = member or (min(members) if len(members) == 1 else "")
    settings, file = BookingSettings(config), _SortedFile(path, config, owner, covers)
    with database.read() as connection:
        _check_settings(connection, settings)
        _check_names(connection, hole_ids, member, members)
        open_holes = [hole for hole in read_open_holes(connection) if hole.id in hole_ids]
        times = file.fill_times
        if gaps := [hole for hole in open_holes if decode_loss_kind(hole.detail) is not LossKind.BEFORE_SCOPE]:
            HoleCoverage(connection, config, path, gaps).check(covers)
            # The file must overlap the books before the hole.
            times = [*times, *connection.scalars(_LAST_FILL_TIME)]
    if not file.rows and (hole_ids or not covers):
        raise IngestionError(f"{path} has no records; if that is right for a trade date, name it with `--day DATE`")
    period = covers or (_find_trade_dates(config, file.times) if dry_run and not hole_ids else _find_span(times))
    if covers and hole_ids and (span := _find_span(file.fill_times)):
        period = TimeSpan(min(covers.start, span.start), max(covers.end, span.end))
    # A file reaches at least to its last record. It cannot have all of a period that has yet to end.
    known_until = span.end if (span := _find_span(file.times)) else 0
    if covers and (covers.end <= now or hole_ids):
        known_until = max(known_until, covers.end)
    rules, done, result = BookingRules(config), 0, Reconciliation()
    passes = (False,) if dry_run else (False, True)  # the first pass rejects a wrong file before any change
    for is_booking in passes:
        comparison = Comparison(rules, known_until, is_booking)
        for page in file.read_pages():
            with database.write(exclude="trades") if is_booking else database.read() as connection:
                _check_settings(connection, settings)
                journal = Journal(connection, rules)
                new_records = _compare_page(comparison, journal, path, page, now)
                if is_booking and new_records:
                    settings.store(connection, keeps_dates=True)
                    journal.flush(now, read_stored_dates(connection))
                    _keep_records(connection, new_records, now)
            done += len(page)
            progress(done, len(file.rows) * len(passes))
        with database.read() as connection:
            result = comparison.finish(connection, period, member, file.has_actions)
    if file.outside and not hole_ids:  # a hole's file may reach further, and has its own checks
        result.differences.append(
            f"records outside {covers}: {file.outside} of {len(file.rows)};"
            " check the date, booking.day_end and booking.time_zone"
        )
    # Unlisted fills keep a hole open too, because their bust may be lost.
    if open_holes and not result.differences and not dry_run:
        _resolve_holes(database, path, open_holes, result, covers, who, now)
    return result


def _find_span(times: list[UtcNs]) -> TimeSpan | None:
    """Return the period that includes some times, up to the resolution of the last one."""
    return TimeSpan(min(times), min(max(times) + infer_resolution_ns(max(times)), 2**63 - 1)) if times else None


def _find_trade_dates(config: DropCopyConfig, times: list[UtcNs]) -> TimeSpan:
    """Return the period of the whole trade dates from the first to the last of some times."""
    dates = config.booking.trade_dates
    days: list[date] = [min(max(dates.find_date(time), FIRST_DATE), LAST_DATE) for time in times]
    return TimeSpan(dates.find_period(min(days))[0], dates.find_period(max(days))[1])


def _check_names(connection: Connection, hole_ids: Sequence[int], member: str, members: set[str]) -> None:
    if unknown := set(hole_ids).difference(connection.scalars(select(holes.c.id))):
        raise InvalidInputError(
            f"hole {min(unknown)} does not exist; `{format_command('dropcopy status')}` lists open holes"
        )
    if member and member not in members:
        remedy = f"allowed: {', '.join(sorted(members))}" if members else "it names no members, so omit the option"
        raise InvalidInputError(f"--member: {member} is not in this drop copy; {remedy}")


def _compare_page(comparison: Comparison, journal: Journal, path: Path, page: _Page, now: UtcNs) -> list[_Columns]:
    """Compare records with the journal. Add those that it lacks, and return them."""
    journal.load_related([record for _, record, _ in page])
    new_records = []
    for line, record, columns in page:
        try:
            if comparison.add(journal, line, record, now):
                new_records.append(columns)
        except BookingError as error:
            raise IngestionError(f"{path}:{line}: {reason_of(error)}") from None
    return new_records


def _resolve_holes(
    database: Database,
    path: Path,
    named: list[Row[Any]],
    result: Reconciliation,
    covers: TimeSpan | None,
    who: str,
    now: UtcNs,
) -> None:
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    why = f"{path.name} (SHA-256 {digest}): {result.booked} booked, {result.matched} matched"
    if covers:
        why += f"; stated to cover {covers}"
    with database.write(exclude="trades") as connection:
        for hole in read_open_holes(connection):
            if hole in named:
                check_earlier_trades(connection, hole)
                resolve_hole(connection, hole.id, "reconciled", who, why, now)
                result.resolved_holes.append(hole.id)


def _check_settings(connection: Connection, settings: BookingSettings) -> None:
    if conflict := settings.find_conflict(connection):
        raise IngestionError(f"{CONFIG_CHANGED}: {conflict}")


def _keep_records(connection: Connection, records: list[_Columns], now: UtcNs) -> None:
    watermark = read_watermark(connection, "trades")
    last_id = connection.scalar(select(func.max(clearing_records.c.id))) or 0
    rows = [(number, watermark, now, json.dumps(record)) for number, record in enumerate(records, last_id + 1)]
    insert_rows(connection, clearing_records, rows)
