"""The consumer that books fills."""

import logging
from collections.abc import Sequence
from decimal import localcontext

from sqlalchemy import Connection, select

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.bookkeeper import Bookkeeper
from ordinal.dropcopy.booking.entry import EXACT, BookingError
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.booking.settings import BookingSettings
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS, ConsumerStopError
from ordinal.dropcopy.database.log import LogRow
from ordinal.dropcopy.database.schema import source
from ordinal.dropcopy.errors import reason_of

SWEPT_ORDERS = 100
_log = logging.getLogger(__name__)


class TradeConsumer:
    """Books the log into the fill journal and net positions. It keeps no state between transactions."""

    def __init__(self, config: DropCopyConfig) -> None:
        self._reader, self._rules = MessageReader(config), BookingRules(config)
        self._settings = BookingSettings(config)

    def find_conflict(self, connection: Connection) -> str | None:
        """Describe a setting that contradicts the books, if there is one."""
        return self._settings.find_conflict(connection)

    def apply_config(self, connection: Connection) -> None:
        """Store the settings, and give the booked fills their trade dates under them."""
        self._settings.store(connection)

    def process(self, connection: Connection, rows: Sequence[LogRow], now: UtcNs) -> None:
        """Book a page. Raise ConsumerStopError at a row that cannot be booked."""
        row = rows[0]
        try:
            reports = []
            for row in rows:
                for report in self._reader.read(row.msg_type, row.raw):
                    report.log_position = row.position
                    if report.action == "status" and not report.transact_time:
                        report.transact_time = row.received_at
                    reports.append((row, report))
            if not reports:
                return
            journal = Journal(connection, self._rules)
            journal.load_related([report for _, report in reports])
            bookkeeper = Bookkeeper(journal, self._rules)
            duplicates = 0
            with localcontext(EXACT):
                for row, report in reports:
                    if not bookkeeper.book(report, row.received_at):
                        duplicates += 1
        except BookingError as error:
            raise ConsumerStopError(row.position, error.code, reason_of(error)) from None
        try:
            journal.flush(now)
        except BookingError as error:
            # Any row of the page may be the cause, so report the middle one. The loop retries with the rows before it,
            # which amounts to a binary search for the real cause.
            raise ConsumerStopError(rows[len(rows) // 2].position, error.code, reason_of(error)) from None
        if duplicates:
            _log.info("%d duplicates in log positions %d to %d", duplicates, rows[0].position, rows[-1].position)

    def sweep(self, connection: Connection, now: UtcNs) -> None:
        """Match clearing records to orders that lack fills, and time out lone halves.

        Both must wait for the end of the log, because the missing report may still be further on in it.
        """
        journal = Journal(connection, self._rules)
        bookkeeper = Bookkeeper(journal, self._rules)
        for order in journal.orders.read_mismatched(SWEPT_ORDERS).values():
            bookkeeper.match_clearing_records(order)
        if self._rules.profile.both_halves:
            self._book_placeholders(connection, journal, bookkeeper, now)
        journal.flush(now)

    def _book_placeholders(self, connection: Connection, journal: Journal, bookkeeper: Bookkeeper, now: UtcNs) -> None:
        """Book placeholders for up to a page of lone halves that have timed out."""
        recovering, in_sync_at = connection.execute(select(source.c.recovering, source.c.in_sync_at)).one()
        if recovering:
            return
        # Measure the timeout only up to the last time that the session was in sync, because a counterpart cannot arrive
        # during an outage.
        until = min(now, in_sync_at or now) - round(self._rules.profile.lone_half_timeout_s * SECOND_NS)
        for fill in journal.load_lone_halves(until, PAGE_ROWS):
            _log.warning("ExecID %s has no counterpart; booking a placeholder", fill.exec_id)
            bookkeeper.book_placeholder(fill)
