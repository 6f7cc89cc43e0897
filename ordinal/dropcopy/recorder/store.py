"""Loads and commits the recorder's state."""

import logging
from dataclasses import fields

from sqlalchemy import insert, select, update

from ordinal.dropcopy.database.bulk import insert_rows
from ordinal.dropcopy.database.log import read_open_holes, resolve_hole
from ordinal.dropcopy.database.schema import confirmations, dropcopy_log, epochs, holes, source, witness_ledger
from ordinal.dropcopy.database.store import RoleLock
from ordinal.dropcopy.recorder.batch import Batch, HoleKind, SourceState

_log = logging.getLogger(__name__)


def load_state(lock: RoleLock) -> tuple[SourceState, int, set[int]]:
    """Return the state, the start time of its epoch, and the witnessed sequence numbers from `next_in` on."""
    with lock.write() as connection:
        state = SourceState(*connection.execute(select(*(source.c[it.name] for it in fields(SourceState)))).one())
        started_at = connection.scalar(select(epochs.c.started_at).filter_by(epoch=state.epoch))
        number = witness_ledger.c.first_seq_num  # ahead of next_in, each row has one number
        witnessed = connection.scalars(select(number).filter_by(epoch=state.epoch).where(number >= state.next_in))
        return state, started_at or 0, set(witnessed)


def read_confirmation(lock: RoleLock) -> int | None:
    """Return the time of the latest operator confirmation, unless a hole has been detected since."""
    with lock.database.read() as connection:
        confirmed_at = connection.scalar(
            select(confirmations.c.confirmed_at).order_by(confirmations.c.id.desc()).limit(1)
        )
        detected_at = connection.scalar(select(holes.c.detected_at).order_by(holes.c.id.desc()).limit(1))
    return confirmed_at if confirmed_at and confirmed_at > (detected_at or 0) else None


def commit_batch(lock: RoleLock, state: SourceState, batch: Batch) -> None:
    """Write a batch and the state after it in one transaction."""
    with lock.write() as connection:
        insert_rows(connection, dropcopy_log, batch.rows)
        insert_rows(connection, epochs, batch.epochs)
        insert_rows(connection, witness_ledger, batch.witnesses)
        if batch.holes:
            connection.execute(insert(holes), [hole._asdict() for hole in batch.holes])
        for first, last, kind, why, now in batch.resolutions:
            for row in read_open_holes(connection, first - 1):
                if row.position <= last and row.kind != HoleKind.UNRECOVERABLE:
                    resolve_hole(connection, row.id, kind, "recorder", why, now)
        connection.execute(update(source), vars(state))
    for hole in batch.holes:
        _log.warning("hole at log position %d: %s", hole.position, hole.detail)
    for resolution in batch.resolutions:
        _log.info("holes from log position %d are resolved: %s", resolution.first_position, resolution.why)
