"""Replaces the books with those that the current config makes of the log (docs/decisions/0104-rebuild.md)."""

import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypedDict

from sqlalchemy import ColumnElement, Connection, Row, delete, func, insert, select

from ordinal.dropcopy.booking.queries import PositionRow, read_positions
from ordinal.dropcopy.booking.settings import BookingSettings, is_log_pruned
from ordinal.dropcopy.config.model import DropCopyConfig
from ordinal.dropcopy.consumers.loop import PAGE_ROWS, WATERMARK_AHEAD
from ordinal.dropcopy.consumers.replay import RESTATE, Replay, describe_execution
from ordinal.dropcopy.database.bulk import copy_table, is_among
from ordinal.dropcopy.database.log import record_decision
from ordinal.dropcopy.database.schema import (
    BOOK_TABLES,
    clearing_records,
    consumer_watermarks,
    empty_table,
    fill_journal,
    resolutions,
)
from ordinal.dropcopy.database.scratch import ScratchDatabase
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError

_ENTRY = fill_journal.c
_IS_BOOKED = (_ENTRY.status == "booked") & (_ENTRY.action != "placeholder")
_BOOKKEEPING = {"id", "fill_id", "log_position", "generation", "sort_key", "pairing", "waiting_since", "reported_fee"}
_COMPARED = [index for index, column in enumerate(fill_journal.columns) if column.name not in _BOOKKEEPING]
_TRADES = select(consumer_watermarks).filter_by(name="trades")


class PositionChange(TypedDict):
    """A net position that differs. `before` or `after` is None if it has no fills there."""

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
    """Where the log starts. Nothing was booked from the messages before it."""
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
    clock: Callable[[], int] = time.time_ns,
) -> Rebuild:
    """Book the log again, and replace the books in one transaction if `approve` accepts the differences.

    The service may keep running. `clearing` is a CSV file that restates reconciled records. Raises IngestionError,
    without any change, if the new books could lack a fill of the present ones or have one twice.
    """
    settings = BookingSettings(config)
    with closing(ScratchDatabase()) as scratch, scratch.lock("trades") as lock:
        with database.read() as live:
            if is_log_pruned(live):
                raise IngestionError(
                    "the log was pruned too far: it lacks messages of booked fills; restore its rows from a backup,"
                    " or keep the booked fills as they are with `accept-loss --config-change`"
                )
            decisions, replay = _read_last_decision_ids(live), Replay(lock, config, live, clearing)
        _catch_up(database, replay, progress, clock)
        with database.read() as live:
            replay.finish(live, clock())
            state = replay.read_state()
            watermark = _check_progress(live, state, decisions)
            with scratch.read() as new:
                _check_records(live, new, replay, watermark, settings.list_changed_keys(live))
                result = Rebuild(
                    _compare_positions(live, new, config),
                    *_compare_fills(live, new),
                    replay.first_position,
                    watermark,
                    state.watermark,
                    _describe_stop(state),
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
    database: Database, replay: Replay, progress: Callable[[int, int], object], clock: Callable[[], int]
) -> None:
    """Approach the end of the log in short transactions. A live feed may never let the replay reach it."""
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
    """Return the present watermark. Raise IngestionError unless the replay has everything that the books have."""
    if _read_last_decision_ids(live) != decisions:
        raise IngestionError("`reconcile`, `accept-loss` or `rebuild` has run meanwhile; run `rebuild` again")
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


def _check_records(live: Connection, new: Connection, replay: Replay, watermark: int, changed_keys: list[str]) -> None:
    """Raise IngestionError if a reconciled fill may belong to another symbol now, or is also booked from the log."""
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
    return [
        {"account": key[0], "symbol": key[1], "before": before.get(key), "after": after.get(key)}
        for key in sorted(before.keys() | after.keys())
        if before.get(key) != after.get(key)
    ]


def _compare_fills(live: Connection, new: Connection) -> tuple[int, int, int]:
    """Count the booked entries that are added, removed and changed. An entry keeps its ExecID, side and time."""
    kept = removed = changed = 0
    for page in _read_pages(live, _IS_BOOKED):
        rebuilt = defaultdict(list)
        among = is_among(new, _ENTRY.exec_id, {row.exec_id for row in page})
        for row in new.execute(select(fill_journal).where(among, _IS_BOOKED)):
            rebuilt[row.exec_id, describe_execution(row)].append([row[index] for index in _COMPARED])
        for row in page:
            if versions := rebuilt.get((row.exec_id, describe_execution(row))):
                kept += 1
                changed += [row[index] for index in _COMPARED] not in versions
            else:
                removed += 1
    total = new.execute(select(func.count()).where(_IS_BOOKED)).scalar_one()
    return max(0, total - kept), removed, changed


def _swap(live: Connection, new: Connection, state: Row[Any]) -> None:
    for table in BOOK_TABLES:
        empty_table(live, table)
        copy_table(new, live, table)
    # Only the running consumer may claim to be alive and current.
    present = live.execute(_TRADES).first()
    liveness = {"updated_at": present.updated_at if present else 0, "current_at": present and present.current_at}
    live.execute(delete(consumer_watermarks).filter_by(name="trades"))
    live.execute(insert(consumer_watermarks).values(state._asdict() | liveness))
