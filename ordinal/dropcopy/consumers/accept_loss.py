"""Records an operator's decision to continue without some messages."""

from decimal import localcontext

from sqlalchemy import insert, select, update

from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from ordinal.dropcopy.booking.entry import EXACT
from ordinal.dropcopy.booking.orders import Orders
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.booking.settings import CONFIG_CHANGED, BookingSettings, is_log_pruned
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.consumers.loop import HOLE, MISSING_LOG_ROW, WATERMARK_AHEAD
from ordinal.dropcopy.database.log import read_open_holes, record_decision, resolve_hole
from ordinal.dropcopy.database.schema import consumer_watermarks, dropcopy_log, fill_journal, holes, resolutions
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError


def accept_hole(database: Database, hole_id: int, who: str, why: str, now: UtcNs) -> str:
    """Let all consumers pass a hole, and describe it. Raise IngestionError unless the hole is open."""
    with database.write() as connection:
        hole = connection.execute(select(holes).where(holes.c.id == hole_id)).first()
        if hole is None or hole not in read_open_holes(connection, hole.position - 1):
            raise IngestionError(
                f"--hole: {hole_id} is not an open hole; `{format_command('dropcopy status')}` lists them"
            )
        resolve_hole(connection, hole_id, "accepted", who, why, now)
    return f"hole {hole_id}: {hole.detail}"


def discard_amendment(database: Database, entry_id: int, who: str, why: str, now: UtcNs) -> str:
    """Discard a pending bust or correction for good, and describe it. Raise IngestionError if it is not pending."""
    with database.write(exclude="trades") as connection:
        discard = update(fill_journal).filter_by(id=entry_id, status="pending").values(status="discarded")
        if (entry := connection.execute(discard.returning(fill_journal)).first()) is None:
            raise IngestionError(
                f"--amendment: {entry_id} is not an unmatched bust or correction; {_refer_to_status()}"
            )
        subject = f"{entry.action} {entry.exec_id} of ExecID {entry.ref_exec_id}"
        record_decision(connection, "accepted", who, f"{subject}: {why}", now)
    return f"the loss of {subject}"


def accept_config_change(database: Database, config: DropCopyConfig, who: str, why: str, now: UtcNs) -> str:
    """Keep the booked fills as they are, book further ones under `config`, and describe the change.

    Raises IngestionError unless the config contradicts the books and the log is pruned too far for a rebuild.
    """
    settings = BookingSettings(config)
    with database.write(exclude="trades") as connection:
        if not is_log_pruned(connection):
            raise IngestionError(
                f"--config-change: the log has every booked message; run `{format_command('dropcopy rebuild')}`"
            )
        if (conflict := settings.find_conflict(connection)) is None:
            raise IngestionError(f"--config-change: the config agrees with the books; {_refer_to_status()}")
        subject = f"the config change: {conflict.partition('; ')[0]}"
        settings.store(connection, is_forced=True)
        record_decision(connection, "accepted", who, f"{subject}: {why}", now)
    return subject


def accept_order(database: Database, config: DropCopyConfig, order_id: str, who: str, why: str, now: UtcNs) -> str:
    """Accept the books of an order although its CumQty contradicts them, and describe the contradiction.

    The order's later reports are still checked. An `order_id` of `all` accepts every order with a mismatch. Raises
    IngestionError if no such order has a mismatch.
    """
    accepted = []
    with database.write(exclude="trades") as connection, localcontext(EXACT):
        orders = Orders(connection, BookingRules(config))
        for key, order in orders.read_mismatched().items():
            if order_id in (order.order_id, "all"):
                accepted.append(order.describe_mismatch() or "")
                order.accept()
                orders.put(key, order)
        if not accepted:
            raise IngestionError(f"--order: {order_id} has no CumQty mismatch; {_refer_to_status()}")
        orders.flush()
        for mismatch in accepted:
            record_decision(connection, "accepted", who, f"{mismatch}: {why}", now)
    return accepted[0] if len(accepted) == 1 else f"the books of {len(accepted)} orders"


def accept_stop(database: Database, position: int, who: str, why: str, now: UtcNs) -> str:
    """Let consumers skip the rows that stop them at `position`, and describe the stop.

    If the row is missing or unreadable, every consumer will skip it. Otherwise only the stopped consumer will. Raises
    IngestionError unless a consumer has stopped there, so that a mistyped position cannot discard a fill.
    """
    state, log = consumer_watermarks.c, dropcopy_log.c
    with database.write() as connection:
        stopped = select(consumer_watermarks).where(
            state.watermark == position - 1, state.stop_code.not_in((HOLE, WATERMARK_AHEAD, CONFIG_CHANGED))
        )
        if (stop := connection.execute(stopped.order_by(state.name)).first()) is None:
            raise IngestionError(
                f"--position: no consumer has stopped at a message at {position}; {_refer_to_status()}"
            )
        row = connection.execute(
            select(log.unreadable).where(log.position.between(position, stop.stop_last_position)).limit(1)
        ).first()
        if row is not None and stop.stop_code == MISSING_LOG_ROW:
            raise IngestionError(f"--position: rows from {position} on have been restored; run the consumers first")
        connection.execute(
            insert(resolutions).values(
                consumer=stop.name if row is not None and row.unreadable is None else None,
                first_position=position,
                last_position=stop.stop_last_position,
                kind="accepted",
                who=who,
                why=why,
                resolved_at=now,
            )
        )
    return f"{stop.stop_code} at log position {position}"


def _refer_to_status() -> str:
    return f"see `{format_command('dropcopy status')}`"
