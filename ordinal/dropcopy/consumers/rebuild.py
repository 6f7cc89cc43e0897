"""Rebuilds the books by booking the whole log again under the current config.

The log, the reconciled records and the operator's decisions are first replayed into a scratch database. The replay uses
the ordinary trade consumer, so there is no second booking path. The scratch tables are then copied over the live ones
in one transaction. Renaming tables would be faster, but would lose PostgreSQL's grants and views.
"""

import json
import logging
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypedDict

from sqlalchemy import ColumnElement, Connection, Row, delete, func, insert, select, update

from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.bookkeeper import Bookkeeper
from ordinal.dropcopy.booking.clearing import parse_record, read_clearing_records
from ordinal.dropcopy.booking.entry import BookingError, JournalEntry
from ordinal.dropcopy.booking.journal import Journal
from ordinal.dropcopy.booking.messages import MessageReader
from ordinal.dropcopy.booking.orders import Orders, OrderTotals
from ordinal.dropcopy.booking.queries import PositionRow, read_positions
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.booking.settings import BookingSettings, is_log_pruned
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS, WATERMARK_AHEAD, ConsumerLoop
from ordinal.dropcopy.consumers.trades import TradeConsumer
from ordinal.dropcopy.database.bulk import copy_table, insert_rows, is_among
from ordinal.dropcopy.database.change_feed import announce_rebuild
from ordinal.dropcopy.database.log import read_log, read_open_holes, record_decision
from ordinal.dropcopy.database.members import read_members
from ordinal.dropcopy.database.schema import (
    BOOK_TABLES,
    clearing_records,
    consumer_watermarks,
    dropcopy_log,
    empty_table,
    epochs,
    fill_journal,
    member_accounts,
    resolutions,
    source,
)
from ordinal.dropcopy.database.store import Database, RoleLock, ScratchDatabase
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of
from ordinal.dropcopy.remedies import format_accept_loss

RESTATE = "pass `--clearing CSV` with the reconciled records as the new config would name them"

_ENTRY = fill_journal.c
_IS_BOOKED = (_ENTRY.status == "booked") & (_ENTRY.action != "placeholder")
_BOOKKEEPING = {"id", "fill_id", "log_position", "generation", "sort_key", "pairing", "waiting_since", "reported_fee"}
_BOOKKEEPING |= {"trade_date", "client_order_id", "client", "trader"}
_COMPARED = [index for index, column in enumerate(fill_journal.columns) if column.name not in _BOOKKEEPING]
_TRADES = select(consumer_watermarks).filter_by(name="trades")


class ScratchBooks:
    """Replays the live database's log and reconciled records into a scratch database.

    `lock` holds the role `trades` in the scratch database. Each `live` argument is a connection to the live database.
    """

    def __init__(self, lock: RoleLock, config: DropCopyConfig, live: Connection, clearing: Path | None) -> None:
        self._lock, self._config, self._rules = lock, config, BookingRules(config)
        self._consumer = TradeConsumer(config)
        self._loop = ConsumerLoop(lock, self._consumer)
        self._last_record_id = 0
        self._received_at: UtcNs = 0
        self.restated = _match_records(live, config, clearing) if clearing else {}
        """The replacements of reconciled records, by their ID in `clearing_records`."""
        self.first_position: int = live.scalar(select(func.min(dropcopy_log.c.position))) or 1
        with lock.write() as scratch:
            scratch.execute(update(consumer_watermarks).values(watermark=self.first_position - 1))
            self._copy_decisions(live, scratch)
            _copy_members(live, scratch)

    def read_state(self) -> Row[Any]:
        """Return the scratch database's row of `consumer_watermarks`."""
        with self._lock.database.read() as scratch:
            return scratch.execute(select(consumer_watermarks)).one()

    def advance(self, live: Connection, now: UtcNs, progress: Callable[[int, int], object]) -> bool:
        """Book the next page of the log or of the reconciled records. Return False if the replay cannot advance.

        That happens at the end of the log, at an open hole and at a stop. Raises IngestionError if a reconciled record
        cannot be booked.
        """
        state = self.read_state()
        end: int = live.execute(select(source.c.last_position)).scalar_one()
        for hole in read_open_holes(live, state.watermark, limit=1):
            end = hole.position - 1
        progress(state.watermark, end)
        # Book each reconciled record at the watermark at which it was first booked, because a later message may depend
        # on it.
        waiting = select(clearing_records).where(clearing_records.c.id > self._last_record_id)
        waiting = waiting.order_by(clearing_records.c.id)
        if record := live.execute(waiting.limit(1)).first():
            if record.watermark <= state.watermark:
                records = live.execute(waiting.limit(PAGE_ROWS)).all()
                self._book_records([it for it in records if it.watermark <= state.watermark], now)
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
            # `recovering` keeps lone halves from timing out. Their counterparts may be in a later page.
            scratch.execute(update(source).values(last_position=end, recovering=True))
        while self._loop.step(now):
            pass
        return bool(self.read_state().watermark > state.watermark)

    def finish(self, live: Connection, now: UtcNs) -> None:
        """Book the rest of the log, and then run the consumer's sweep, which times out lone halves."""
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
        # Copy the first epoch. It has the start time of the log, which decides whether an order may predate the log.
        insert_rows(scratch, epochs, list(map(tuple, live.execute(select(epochs).filter_by(epoch=1)))))
        orders = Orders(scratch, self._rules)
        for key, order in Orders(live, self._rules).read_accepted().items():
            orders.put(key, OrderTotals(order.order_id, order.symbol, order.side, accepted=order.accepted))
        orders.flush()
        # Insert the discarded amendments in advance. When the replay reaches the message or record of one, it then
        # finds a duplicate, and does not apply it.
        reader = MessageReader(self._config)
        for number, row in enumerate(live.execute(select(fill_journal).filter_by(status="discarded")).all(), 1):
            values = row._asdict() | {"id": number, "generation": self._rules.find_generation(row.transact_time)}
            for message in read_log(live, row.log_position or 0, row.log_position or 0):
                with suppress(BookingError):  # the consumer will stop at this message
                    reports = [it for it in reader.read(message.msg_type, message.raw) if it.side == row.side]
                    for report in [it for it in reports if it.exec_id == row.exec_id] or reports[:1]:
                        values |= {key: getattr(report, key) for key in ("exec_id", "ref_exec_id", "symbol", "account")}
            scratch.execute(insert(fill_journal).values(values))

    def _book_records(self, rows: list[Row[Any]], now: UtcNs) -> None:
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
            journal.flush(now)
            insert_rows(scratch, clearing_records, stored)
        self._last_record_id = rows[-1].id


def _copy_members(live: Connection, scratch: Connection) -> None:
    """Let the accounts keep their names, except that an account with the name of another member is named again."""
    scratch.execute(update(source).values(feed_state=live.scalar(select(source.c.feed_state))))
    members, rows = read_members(live), live.execute(select(member_accounts))
    kept = [(account, member) for account, member in rows if account == member or account not in members]
    insert_rows(scratch, member_accounts, kept)


def sweep_all(consumer: TradeConsumer, connection: Connection, now: UtcNs) -> None:
    """Repeat the consumer's sweep until it books nothing more. One sweep handles only one page."""
    last_id, before = select(func.max(fill_journal.c.id)), -1
    logging.disable(logging.WARNING)  # a replay would warn again about every placeholder in history
    try:
        while (after := connection.scalar(last_id) or 0) != before:
            before = after
            consumer.sweep(connection, now)
    finally:
        logging.disable(logging.NOTSET)


def describe_execution(entry: JournalEntry | Row[Any]) -> tuple[object, ...]:
    """Return the values of an entry that no setting can change."""
    return entry.action, entry.side, entry.quantity, entry.price, entry.transact_time // SECOND_NS


def _match_records(live: Connection, config: DropCopyConfig, path: Path) -> dict[int, str]:
    """Match the records of a `--clearing` file to the reconciled records that they replace.

    Return the replacements as JSON, by the ID in `clearing_records`. The file's other records are ignored.
    """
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


class PositionChange(TypedDict):
    """A net position that the rebuild changes. `before` or `after` is None if those books have no fills for it."""

    account: str
    symbol: str
    before: PositionRow | None
    after: PositionRow | None


@dataclass
class Rebuild:
    """The differences between the present books and the rebuilt ones. This is the document of `rebuild --json`."""

    positions: list[PositionChange]
    added: int
    removed: int
    changed: int
    first_position: int
    """The first position still in the log. The pruned messages before it had booked nothing."""
    watermark_before: int
    watermark_after: int
    stop: str | None
    """Why the new config cannot book the message after `watermark_after`."""
    swapped: bool = False


def rebuild(
    database: Database,
    config: DropCopyConfig,
    who: str,
    approve: Callable[[Rebuild], bool],
    clearing: Path | None = None,
    progress: Callable[[int, int], object] = lambda done, total: None,
    clock: Callable[[], UtcNs] = time.time_ns,
) -> Rebuild:
    """Book the log again, and replace the books in one transaction if `approve` accepts the differences.

    The service may keep running. `clearing` is a CSV file with replacements for reconciled records. Raises
    IngestionError, without any change, if the new books might lose a fill or book one twice.
    """
    settings = BookingSettings(config)
    with closing(ScratchDatabase()) as scratch, scratch.lock("trades") as lock:
        with database.read() as live:
            if is_log_pruned(live):
                raise IngestionError(
                    "the log was pruned too far: it lacks messages of booked fills; restore its rows from a backup,"
                    f" or keep the booked fills as they are with `{format_accept_loss('--config-change')}`"
                )
            decisions, replay = _read_last_decision_ids(live), ScratchBooks(lock, config, live, clearing)
        _catch_up(database, replay, progress, clock)
        with database.read() as live:
            replay.finish(live, clock())
            state = replay.read_state()
            watermark = _check_progress(live, state, decisions)
            with scratch.read() as new:
                _check_records(live, new, replay, watermark, settings.list_changed_keys(live))
                positions = _compare_positions(live, new, config)
                added, removed, changed = _compare_fills(live, new)
                result = Rebuild(
                    positions=positions,
                    added=added,
                    removed=removed,
                    changed=changed,
                    first_position=replay.first_position,
                    watermark_before=watermark,
                    watermark_after=state.watermark,
                    stop=_describe_stop(state),
                )
        if not approve(result):
            return result
        _catch_up(database, replay, lambda done, total: None, clock)
        with database.write(exclude="trades") as live:
            replay.finish(live, clock())
            state = replay.read_state()
            _check_progress(live, state, decisions)
            with scratch.read() as new:
                _swap(live, new, state)
            announce_rebuild(live, clock())
            settings.store(live, is_forced=True)
            why = (
                f"rebuilt the books up to log position {state.watermark}:"
                f" {result.added} fills added, {result.removed} removed, {result.changed} changed"
            )
            if clearing:
                why += f"; {clearing.name} restated {len(replay.restated)} reconciled records"
            record_decision(live, "rebuilt", who, why, clock())
    result.swapped, result.watermark_after, result.stop = True, state.watermark, _describe_stop(state)
    return result


def _catch_up(
    database: Database, replay: ScratchBooks, progress: Callable[[int, int], object], clock: Callable[[], UtcNs]
) -> None:
    """Replay in short transactions until about a page is left.

    It does not wait for the very end of the log, which a busy feed may keep moving.
    """
    remaining = PAGE_ROWS + 1

    def note(done: int, total: int) -> None:
        nonlocal remaining
        remaining = total - done
        progress(done, total)

    while remaining > PAGE_ROWS:
        with database.read() as live:
            if not replay.advance(live, clock(), note):
                return


def _read_last_decision_ids(live: Connection) -> tuple[object, object]:
    last_decision = select(func.max(resolutions.c.id)).filter_by(hole_id=None)
    return live.scalar(select(func.max(clearing_records.c.id))), live.scalar(last_decision)


def _describe_stop(state: Row[Any]) -> str | None:
    return f"{state.stop_code} at log position {state.watermark + 1}: {state.stop_detail}" if state.stop_code else None


def _check_progress(live: Connection, state: Row[Any], decisions: tuple[object, object]) -> int:
    """Return the live watermark. Raise IngestionError if the replay lacks anything that the live books have."""
    if _read_last_decision_ids(live) != decisions:
        raise IngestionError("`reconcile`, `accept-loss` or `rebuild` has run meanwhile; repeat this command")
    present = live.execute(_TRADES).first()
    watermark: int = present.watermark if present else 0
    if present and present.stop_code == WATERMARK_AHEAD:
        raise IngestionError(f"{WATERMARK_AHEAD}: {present.stop_detail}")
    if state.watermark < watermark:
        reason = _describe_stop(state) or f"the log ends at position {state.watermark}"
        has_records = decisions[0] is not None and state.stop_code and state.stop_code.startswith("CONFLICTING")
        raise IngestionError(
            f"the books reach log position {watermark}, but this config stops earlier: {reason}"
            + (f"; if the journal's entry was reconciled, {RESTATE}" if has_records else "")
        )
    return watermark


def _check_records(
    live: Connection, new: Connection, replay: ScratchBooks, watermark: int, changed_keys: list[str]
) -> None:
    """Raise IngestionError if the new config may have made a reconciled fill wrong.

    Either the log now yields the same execution under another ID, or a new `profile.symbol_tag` has left the fill with
    a symbol that no message uses.
    """
    restated = {json.loads(text)["exec_id"] for text in replay.restated.values()}
    is_fill = (_ENTRY.action == "fill") & (_ENTRY.status != "busted")
    reconciled, symbols = {}, {}
    for page in _read_pages(new, is_fill & _ENTRY.log_position.is_(None)):
        for row in page:
            if row.exec_id not in restated:
                reconciled[hash(describe_execution(row))] = symbols[row.symbol] = row.exec_id
    if not reconciled:
        return
    for page in _read_pages(new, is_fill & _ENTRY.log_position.is_not(None)):
        for row in page:
            symbols.pop(row.symbol, None)
            if row.log_position <= watermark and (exec_id := reconciled.get(hash(describe_execution(row)))):
                before = select(_ENTRY.id).filter_by(exec_id=row.exec_id, side=row.side, log_position=row.log_position)
                if live.scalar(before) is None:
                    raise IngestionError(
                        f"ExecID {row.exec_id} ({row.symbol}) at log position {row.log_position} may be the same"
                        f" execution as the reconciled ExecID {exec_id}; {RESTATE}"
                    )
    if symbols and "profile.symbol_tag" in changed_keys:
        symbol, exec_id = min(symbols.items())
        raise IngestionError(
            f"the reconciled ExecID {exec_id} has the symbol {symbol}, which no message has in the new"
            f" profile.symbol_tag; {RESTATE}"
        )


def _read_pages(connection: Connection, condition: ColumnElement[bool]) -> Iterator[Sequence[Row[Any]]]:
    query, after = select(fill_journal).where(condition).order_by(_ENTRY.id).limit(PAGE_ROWS), 0
    while page := connection.execute(query.where(_ENTRY.id > after)).all():
        yield page
        after = page[-1].id


def _compare_positions(live: Connection, new: Connection, config: DropCopyConfig) -> list[PositionChange]:
    before, after = ({(it["account"], it["symbol"]): it for it in read_positions(db, config)} for db in (live, new))
    changes: list[PositionChange] = []
    for account, symbol in sorted(before.keys() | after.keys()):
        old_position, new_position = before.get((account, symbol)), after.get((account, symbol))
        if old_position != new_position:
            changes.append({"account": account, "symbol": symbol, "before": old_position, "after": new_position})
    return changes


def _compare_fills(live: Connection, new: Connection) -> tuple[int, int, int]:
    """Count the added, removed and changed entries. Entries are matched by ExecID and `describe_execution`."""
    kept = removed = changed = 0
    for page in _read_pages(live, _IS_BOOKED):
        rebuilt = defaultdict(list)
        among = is_among(new, _ENTRY.exec_id, {row.exec_id for row in page})
        for row in new.execute(select(fill_journal).where(among, _IS_BOOKED)):
            rebuilt[row.exec_id, describe_execution(row)].append([row[index] for index in _COMPARED])
        for row in page:
            if versions := rebuilt.get((row.exec_id, describe_execution(row))):
                kept += 1
                if [row[index] for index in _COMPARED] not in versions:
                    changed += 1
            else:
                removed += 1
    total = new.execute(select(func.count()).where(_IS_BOOKED)).scalar_one()
    return max(0, total - kept), removed, changed


def _swap(live: Connection, new: Connection, state: Row[Any]) -> None:
    for table in BOOK_TABLES:
        empty_table(live, table)
        copy_table(new, live, table)
    # Keep the live timestamps, so that a rebuild cannot make a dead consumer look alive and current.
    present = live.execute(_TRADES).first()
    liveness = {"updated_at": present.updated_at if present else 0, "current_at": present and present.current_at}
    live.execute(delete(consumer_watermarks).filter_by(name="trades"))
    live.execute(insert(consumer_watermarks).values(state._asdict() | liveness))
