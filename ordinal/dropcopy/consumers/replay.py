"""Books the log, the reconciled records and the operator's decisions again, into a scratch database."""

import json
import logging
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from sqlalchemy import Connection, Row, delete, func, insert, select, update

from ordinal.dropcopy.booking.bookkeeper import Bookkeeper
from ordinal.dropcopy.booking.clearing import parse_record, read_clearing_records
from ordinal.dropcopy.booking.entry import BookingError, Entry
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.orders import Order, Orders
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config.calendar import SECOND
from ordinal.dropcopy.config.model import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS, ConsumerLoop
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import read_log, read_open_holes
from ordinal.dropcopy.database.schema import (
    clearing_records,
    consumer_watermarks,
    dropcopy_log,
    epochs,
    fill_journal,
    resolutions,
    source,
)
from ordinal.dropcopy.database.store import RoleLock
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of

RESTATE = "pass `--clearing CSV` with the reconciled records as the new config would name them"


class Replay:
    """Follows the database that each `live` connection reads. `lock` holds the role `trades` of the scratch one."""

    def __init__(self, lock: RoleLock, config: DropCopyConfig, live: Connection, clearing: Path | None) -> None:
        self._lock, self._config, self._rules = lock, config, BookingRules(config)
        self._consumer = TradeConsumer(config)
        self._loop = ConsumerLoop(lock, self._consumer)
        self._last_record_id = 0
        self._received_at = 0
        self.restated = _match_records(live, config, clearing) if clearing else {}
        """The replacements of reconciled records, by their ID in `clearing_records`."""
        self.first_position: int = live.scalar(select(func.min(dropcopy_log.c.position))) or 1
        with lock.write() as scratch:
            scratch.execute(update(consumer_watermarks).values(watermark=self.first_position - 1))
            self._copy_decisions(live, scratch)

    def read_state(self) -> Row[Any]:
        """Return the scratch database's row of `consumer_watermarks`."""
        with self._lock.database.read() as scratch:
            return scratch.execute(select(consumer_watermarks)).one()

    def advance(self, live: Connection, now: int, progress: Callable[[int, int], object]) -> bool:
        """Book about a page. Return False at the end of the log, at an open hole and at a stop.

        Raises IngestionError if a reconciled record cannot be booked.
        """
        state = self.read_state()
        end: int = live.execute(select(source.c.last_position)).scalar_one()
        for hole in read_open_holes(live, state.watermark, limit=1):
            end = hole.position - 1
        progress(state.watermark, end)
        # A record returns to its place among the messages, because a later message may depend on it.
        waiting = select(clearing_records).where(clearing_records.c.id > self._last_record_id)
        waiting = waiting.order_by(clearing_records.c.id)
        if record := live.execute(waiting.limit(1)).first():
            if record.watermark <= state.watermark:
                records = live.execute(waiting.limit(PAGE_ROWS)).all()
                self._book_records([it for it in records if it.watermark <= state.watermark])
                return True
            end = min(end, record.watermark)
        if end <= state.watermark:
            return False
        end = min(end, state.watermark + PAGE_ROWS)
        rows = read_log(live, state.watermark + 1, end)
        self._received_at = rows[-1].received_at if rows else self._received_at
        with self._lock.write() as scratch:
            scratch.execute(delete(dropcopy_log))
            insert_rows(scratch, dropcopy_log, rows)
            # `recovering` suspends timeouts, because the end of this page is not the end of the log.
            scratch.execute(update(source).values(last_position=end, recovering=True))
        while self._loop.step(now):
            pass
        return bool(self.read_state().watermark > state.watermark)

    def finish(self, live: Connection, now: int) -> None:
        """Book the rest of the log, and do the work that depends on time."""
        while self.advance(live, now, lambda done, total: None):
            pass
        end, in_sync_at = live.execute(select(source.c.last_position, source.c.in_sync_at)).one()
        if self.read_state().watermark < end:
            in_sync_at = self._received_at or 1
        with self._lock.write() as scratch:
            scratch.execute(update(source).values(recovering=False, in_sync_at=in_sync_at))
            sweep_all(self._consumer, scratch, now)

    def _copy_decisions(self, live: Connection, scratch: Connection) -> None:
        skips = select(resolutions).filter_by(kind="accepted", hole_id=None)
        insert_rows(scratch, resolutions, list(map(tuple, live.execute(skips))))
        # The first epoch gives the age of the log, which decides whether an order may predate it.
        insert_rows(scratch, epochs, list(map(tuple, live.execute(select(epochs).filter_by(epoch=1)))))
        orders = Orders(scratch, self._rules)
        for key, order in Orders(live, self._rules).read_accepted().items():
            orders.put(key, Order(order.order_id, order.symbol, order.side, accepted=order.accepted))
        orders.flush()
        # A discarded amendment is entered first, so that its message or record is a duplicate without effect.
        reader = MessageReader(self._config)
        for number, row in enumerate(live.execute(select(fill_journal).filter_by(status="discarded")).all(), 1):
            values = row._asdict() | {"id": number, "generation": self._rules.find_generation(row.transact_time)}
            for message in read_log(live, row.log_position or 0, row.log_position or 0):
                with suppress(BookingError):  # the consumer will stop at this message
                    reports = [it for it in reader.read(message.msg_type, message.raw) if it.side == row.side]
                    for report in [it for it in reports if it.exec_id == row.exec_id] or reports[:1]:
                        values |= {key: getattr(report, key) for key in ("exec_id", "ref_exec_id", "symbol", "account")}
            scratch.execute(insert(fill_journal).values(values))

    def _book_records(self, rows: list[Row[Any]]) -> None:
        stored = [(row.id, row.watermark, row.booked_at, self.restated.get(row.id, row.record)) for row in rows]
        fields: dict[str, str] = {}
        with self._lock.write() as scratch:
            try:
                records = []
                for *_, booked_at, text in stored:
                    fields = json.loads(text)
                    records.append((parse_record(fields, self._config), booked_at))
                journal = Journal(scratch, self._rules)
                journal.load_related([record for record, _ in records])
                bookkeeper = Bookkeeper(journal, self._rules)
                for record, booked_at in records:
                    fields = {"exec_id": record.exec_id}
                    bookkeeper.book(record, booked_at)
            except BookingError as error:
                raise IngestionError(
                    f"the reconciled ExecID {fields['exec_id']} cannot be booked: {reason_of(error)};"
                    f" correct the config, or {RESTATE}"
                ) from None
            journal.flush()
            insert_rows(scratch, clearing_records, stored)
        self._last_record_id = rows[-1].id


def sweep_all(consumer: TradeConsumer, connection: Connection, now: int) -> None:
    """Repeat the consumer's sweep, which handles one page, until it books nothing."""
    last_id, before = select(func.max(fill_journal.c.id)), -1
    logging.disable(logging.WARNING)  # a replay would warn again about every placeholder in history
    try:
        while (after := connection.scalar(last_id) or 0) != before:
            before = after
            consumer.sweep(connection, now)
    finally:
        logging.disable(logging.NOTSET)


def describe_execution(entry: Entry | Row[Any]) -> tuple[object, ...]:
    """Return the values of an entry that no setting can change."""
    return entry.action, entry.side, entry.quantity, entry.price, entry.transact_time // SECOND


def _match_records(live: Connection, config: DropCopyConfig, path: Path) -> dict[int, str]:
    """Find the record of a file that replaces each reconciled one. Other records of the file are not booked."""
    stored: defaultdict[tuple[object, ...], list[tuple[int, str]]] = defaultdict(list)
    for row in live.execute(select(clearing_records).order_by(clearing_records.c.id)):
        with suppress(BookingError):  # booking it will give the reason
            record = parse_record(json.loads(row.record), config)
            stored[describe_execution(record)].append((row.id, record.exec_id))
    offered: defaultdict[tuple[object, ...], dict[str, str]] = defaultdict(dict)
    for _, record, fields in read_clearing_records(path, config):
        if describe_execution(record) in stored:
            offered[describe_execution(record)][record.exec_id] = json.dumps(fields)
    if not offered:
        raise InvalidInputError(
            f"--clearing: no record of {path} matches a reconciled record in time, side, quantity and price"
        )
    restated: dict[int, str] = {}
    for key, candidates in offered.items():
        restated |= {number: candidates.pop(exec_id) for number, exec_id in stored[key] if exec_id in candidates}
        renamed = [(number, exec_id) for number, exec_id in stored[key] if number not in restated]
        if renamed and len(candidates) > len(renamed):
            raise InvalidInputError(
                f"--clearing: several records of {path} could replace ExecID {renamed[0][1]}; list only the right one"
            )
        restated |= {number: text for (number, _), text in zip(renamed, candidates.values(), strict=False)}
    return restated
