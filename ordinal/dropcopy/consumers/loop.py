"""Passes the log to a consumer in pages, and commits the consumer's work and its watermark in one transaction."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from sqlalchemy import Connection, func, insert, or_, select, update

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.settings import CONFIG_CHANGED
from ordinal.dropcopy.database.log import LogRow, read_log, read_open_holes
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, resolutions, source
from ordinal.dropcopy.database.store import RoleLock

PAGE_ROWS = 2000
HOLE = "HOLE"
MISSING_LOG_ROW = "MISSING_LOG_ROW"
UNREADABLE_MESSAGE = "UNREADABLE_MESSAGE"
WATERMARK_AHEAD = "WATERMARK_AHEAD"
_SOURCE_STATE = select(source.c.last_position, source.c.current_at, source.c.recovering)


class ConsumerStopError(Exception):
    """A consumer cannot process the row at `position`. `detail` gives the cause and how to repair it."""

    def __init__(self, position: int, code: str, detail: str) -> None:
        super().__init__(f"{code} at log position {position}: {detail}")
        self.position, self.code, self.detail = position, code, detail


class Consumer(Protocol):
    """The work of a consumer. Any transaction may be rolled back, so its state belongs in the database."""

    def find_conflict(self, connection: Connection) -> str | None:
        """Describe how the consumer's config conflicts with this database, or return None. A conflict stops it."""

    def apply_config(self, connection: Connection) -> None:
        """Bring the database in line with the config. Called first in each transaction, unless there is a conflict."""

    def process(self, connection: Connection, rows: Sequence[LogRow], now: UtcNs) -> None:
        """Process one or more consecutive, readable rows of any MsgType.

        After ConsumerStopError, the loop rolls back and calls again with the rows before the stop.
        """

    def sweep(self, connection: Connection, now: UtcNs) -> None:
        """Do work that depends on time. Called at most once a second, and only at the end of the log."""


class _Stop(NamedTuple):
    code: str
    last_position: int
    detail: str


class _Page(NamedTuple):
    watermark: int
    """The watermark once the rows are processed."""
    rows: Sequence[LogRow] = ()
    stop: _Stop | None = None


class _Milestone(NamedTuple):
    """The end of the log and the source's `current_at`, as seen at one moment.

    Once the consumer has processed `position`, it is current as of `current_at`. A consumer thus becomes current even
    on a busy feed, whose end it may never reach.
    """

    position: int
    current_at: UtcNs


class ConsumerLoop:
    """Runs one consumer. The role of the lock is also the consumer's name.

    When the consumer cannot pass a position, the loop stores this *stop* for the health checks. Each step then checks
    the cause again. A stop therefore ends when its cause is repaired or resolved, but never through a mere restart.
    """

    def __init__(self, lock: RoleLock, consumer: Consumer) -> None:
        self._lock, self._consumer = lock, consumer
        self._own_row = consumer_watermarks.c.name == lock.role
        self.at_end = False
        """Whether the last step reached the end of the log."""
        self._swept_at: UtcNs = 0
        self._milestone: _Milestone | None = None
        with lock.write() as connection:
            if connection.scalar(select(consumer_watermarks.c.name).where(self._own_row)) is None:
                connection.execute(insert(consumer_watermarks).values(name=lock.role, watermark=0, updated_at=0))

    def step(self, now: UtcNs) -> int:
        """Process at most one page, and return the number of positions by which the watermark advanced."""
        with self._lock.database.read() as connection:
            state = connection.execute(select(consumer_watermarks).where(self._own_row)).one()
            end, current_at, recovering = connection.execute(_SOURCE_STATE).one()
            page = self._read_page(connection, state.watermark, end, 1 if state.stop_code else PAGE_ROWS)
            conflict = self._consumer.find_conflict(connection)
        # WATERMARK_AHEAD is permanent. Otherwise it would clear once the log grew past the watermark, and the consumer
        # would have skipped the new rows below it.
        if state.watermark > end or state.stop_code == WATERMARK_AHEAD:
            detail = "the watermark was beyond the end of the log; restore the whole database from one backup"
            page = _Page(state.watermark, stop=_Stop(WATERMARK_AHEAD, state.watermark + 1, detail))
        elif conflict:
            page = _Page(state.watermark, stop=_Stop(CONFIG_CHANGED, state.watermark + 1, conflict))
        if current_at is not None and not recovering and (self._milestone is None or page.watermark == end):
            self._milestone = _Milestone(end, current_at)
        before: int = state.watermark
        stored_stop = _Stop(state.stop_code, state.stop_last_position, state.stop_detail) if state.stop_code else None
        # Commit any change, and at least once a second to show liveness. If the consumer stops within the page, retry
        # with only the rows before the stop.
        while (page.watermark, page.stop) != (before, stored_stop) or abs(now - state.updated_at) >= SECOND_NS:
            try:
                if not self._commit(page, before, conflict, end, now):
                    return 0
                break
            except ConsumerStopError as error:
                if not before < error.position <= page.watermark:
                    raise
                stop = _Stop(error.code, error.position, error.detail.replace("\0", "\\x00"))  # PostgreSQL rejects NUL
                page = _Page(error.position - 1, page.rows[: error.position - before - 1], stop)
        self.at_end = page.watermark == end
        return page.watermark - before

    def _read_page(self, connection: Connection, watermark: int, end: int, limit: int) -> _Page:
        first, last = watermark + 1, min(end, watermark + limit)
        for hole in read_open_holes(connection, watermark, limit=1):
            if hole.position == first:
                return _Page(watermark, stop=_Stop(HOLE, first, hole.detail))
            last = min(last, hole.position - 1)
        if last < first:
            return _Page(watermark)
        applies = or_(resolutions.c.consumer.is_(None), resolutions.c.consumer == self._lock.role)
        for skip in connection.execute(select(resolutions).where(resolutions.c.last_position >= first, applies)).all():
            if skip.first_position <= first:
                return _Page(min(last, skip.last_position))
            last = min(last, skip.first_position - 1)
        rows = read_log(connection, first, last)
        if not rows or rows[0].position != first:
            position = dropcopy_log.c.position
            last = (connection.scalar(select(func.min(position)).where(position > first)) or end + 1) - 1
            detail = f"positions {first} to {last} are not in dropcopy_log; restore them from a backup"
            return _Page(watermark, stop=_Stop(MISSING_LOG_ROW, last, detail))
        if rows[0].unreadable is not None:
            return _Page(watermark, stop=_Stop(UNREADABLE_MESSAGE, first, rows[0].unreadable))
        for index, row in enumerate(rows):
            if row.position != first + index or row.unreadable is not None:
                return _Page(watermark + index, rows[:index])
        return _Page(rows[-1].position, rows)

    def _commit(self, page: _Page, before: int, conflict: str | None, end: int, now: UtcNs) -> bool:
        """Process a page and store the new watermark, in one transaction.

        Return False, and change nothing, if the watermark or the config conflict has changed since `step` read them. A
        rebuild in another process can cause that.
        """
        code, last_position, detail = page.stop or (None, None, None)
        current_at = None
        if self._milestone and page.watermark >= self._milestone.position and not page.stop:
            current_at = self._milestone.current_at
        with self._lock.write() as connection:
            watermark = connection.scalar(select(consumer_watermarks.c.watermark).where(self._own_row))
            if (watermark, self._consumer.find_conflict(connection)) != (before, conflict):
                return False
            if not conflict:
                self._consumer.apply_config(connection)
            if page.rows:
                self._consumer.process(connection, page.rows, now)
            if (
                page.watermark == end
                and not page.stop
                and abs(now - self._swept_at) >= SECOND_NS
                and not read_open_holes(connection, end, limit=1)
            ):
                self._consumer.sweep(connection, now)
                self._swept_at = now
            connection.execute(
                update(consumer_watermarks)
                .where(self._own_row)
                .values(
                    watermark=page.watermark,
                    updated_at=now,
                    current_at=current_at or consumer_watermarks.c.current_at,
                    stop_code=code,
                    stop_last_position=last_position,
                    stop_detail=detail,
                )
            )
        if current_at:
            self._milestone = None
        return True
