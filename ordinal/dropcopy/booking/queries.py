"""Reads the books. Amounts are decimal text and times are nanoseconds since 1970 UTC, ready for JSON."""

from datetime import date
from itertools import batched
from typing import TypedDict

from sqlalchemy import Connection, select, text

from exchange.runtime.remedies import format_command
from exchange.runtime.times import SECOND_NS, UtcNs
from ordinal.dropcopy.booking.dating import date_entries, is_on_date, read_stored_dates
from ordinal.dropcopy.booking.entry import Action, JournalEntry
from ordinal.dropcopy.booking.positions import NetPosition
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.log import DATA_LOST, parse_losses
from ordinal.dropcopy.database.schema import Fees, fill_journal, format_amount, holes, net_positions, orders
from ordinal.dropcopy.errors import InvalidInputError
from ordinal.dropcopy.remedies import format_accept_loss, format_reconcile
from ordinal.dropcopy.trade_dates import UTC_DATES, TradeDates

MAX_MISMATCHES = 100
_PAGE_ROWS = 500


class PositionRow(TypedDict):
    """An element of `positions --json`."""

    account: str
    symbol: str
    quantity: str
    average_price: str
    realized_pnl: str
    fees: str | None
    """The total fees, or None if they are in several currencies."""
    fees_by_currency: dict[str, str]
    """The key is empty for fees whose currency was not reported."""


class FillRow(TypedDict):
    """An element of `fills --json`. `JournalEntry` describes the fields."""

    transact_time: UtcNs
    exec_id: str
    action: Action
    account: str
    symbol: str
    side: str
    quantity: str
    price: str
    fee: str | None
    fees_by_currency: dict[str, str]
    order_id: str | None
    liquidity: str | None
    trade_id: str | None
    pairing: str | None
    generation: int
    log_position: int | None
    trade_date: str | None
    cl_ord_id: str | None
    client: str | None
    trader: str | None
    corrected_by: str | None
    """The ExecID of the correction that gave the account, quantity, price and fee. `action` is then `correction`."""
    corrected_at: UtcNs | None


def read_positions(connection: Connection, config: DropCopyConfig) -> list[PositionRow]:
    """Return the member's net positions by account and symbol, including flat ones. `realized_pnl` is before fees."""
    query = select(net_positions).where(net_positions.c.account != config.booking.placeholder_account)
    return [format_position(NetPosition(*row)) for row in sorted(connection.execute(query)) if row.fills]


def format_position(position: NetPosition) -> PositionRow:
    """Convert a net position for output."""
    return {
        "account": position.account,
        "symbol": position.symbol,
        "quantity": format_amount(position.quantity),
        "average_price": format_amount(position.average_price),
        "realized_pnl": format_amount(position.realized_pnl),
        "fees": _format_total(position.fees),
        "fees_by_currency": {currency: format_amount(amount) for currency, amount in position.fees},
    }


def _format_total(fees: Fees) -> str | None:
    if len(fees) > 1:
        return None
    return format_amount(fees[0][1]) if fees else "0"


def read_fills(
    connection: Connection,
    account: str | None = None,
    symbol: str | None = None,
    limit: int = 100,
    dates: TradeDates = UTC_DATES,
) -> list[FillRow]:
    """Return the last `limit` booked entries in execution order: standing fills, and placeholders."""
    filters = {name: value for name, value in (("account", account), ("symbol", symbol)) if value is not None}
    positions = connection.execute(select(net_positions).filter_by(**filters)).all()
    # Execution order is indexed only within an account and symbol, so merge the latest entries of each.
    entries: list[JournalEntry] = []
    for position in sorted(positions, key=lambda position: position.sort_key, reverse=True):
        if entries and len(entries) == limit and position.sort_key < entries[-1].sort_key:
            break
        query = select(fill_journal).filter_by(account=position.account, symbol=position.symbol, status="booked")
        rows = connection.execute(query.order_by(fill_journal.c.sort_key.desc()).limit(limit))
        entries += (JournalEntry(*row) for row in rows)
        entries = sorted(entries, key=lambda entry: (entry.sort_key, entry.id), reverse=True)[:limit]
    return _format_entries(connection, dates, entries[::-1])


def read_day_fills(connection: Connection, dates: TradeDates, day: date) -> list[FillRow]:
    """Return the standing fills of a trade date in execution order."""
    query = select(fill_journal).filter_by(status="booked").where(is_on_date(read_stored_dates(connection), dates, day))
    entries = (JournalEntry(*row) for row in connection.execute(query) if row.action in ("fill", "correction"))
    return _format_entries(connection, dates, sorted(entries, key=lambda entry: (entry.sort_key, entry.id)))


def read_lost_fills(connection: Connection, hole_id: int, dates: TradeDates = UTC_DATES) -> list[FillRow]:
    """Return the booked fills that the venue no longer has, according to a DATA_LOST hole, in execution order.

    A correction has its own ExecID and time, because its fill may not be lost.
    It scans the whole journal. Raises InvalidInputError for any other hole.
    """
    detail = connection.execute(select(holes.c.detail).where(holes.c.id == hole_id)).scalar() or ""
    if not (losses := parse_losses(detail)):
        raise InvalidInputError(
            f"--hole: {hole_id} is not a {DATA_LOST} hole; see `{format_command('dropcopy status')}`"
        )
    # A FIX 4.2 TransactTime may be truncated to seconds.
    since = min(loss.after for loss in losses) - SECOND_NS
    query = select(fill_journal).filter_by(status="booked").where(fill_journal.c.transact_time >= since)
    entries = (JournalEntry(*row) for row in connection.execute(query.order_by(fill_journal.c.sort_key)))
    lost = [entry for entry in entries if any(loss.includes(entry.exec_id) for loss in losses)]
    return [
        {**row, "exec_id": entry.exec_id, "transact_time": entry.transact_time, "log_position": entry.log_position}
        for entry, row in zip(lost, _format_entries(connection, dates, lost), strict=True)
    ]


def _format_entries(connection: Connection, dates: TradeDates, entries: list[JournalEntry]) -> list[FillRow]:
    """Convert booked entries for output. A correction is shown as its fill, with the corrected values."""
    fills: dict[int | None, JournalEntry] = {}
    for page in batched((it.fill_id for it in entries if it.action == "correction"), _PAGE_ROWS, strict=False):
        rows = connection.execute(select(fill_journal).where(fill_journal.c.id.in_(page)))
        fills |= {row.id: JournalEntry(*row) for row in rows}
    date_entries(entries, dates)
    return [_format_entry(it, fills[it.fill_id] if it.action == "correction" else it) for it in entries]


def _format_entry(entry: JournalEntry, fill: JournalEntry) -> FillRow:
    return {
        "transact_time": fill.transact_time,
        "exec_id": fill.exec_id,
        "action": entry.action,
        "account": entry.account,
        "symbol": entry.symbol,
        "side": entry.side,
        "quantity": format_amount(entry.quantity),
        "price": format_amount(entry.price),
        "fee": _format_total(entry.fee),
        "fees_by_currency": {currency: format_amount(amount) for currency, amount in entry.fee},
        "order_id": fill.order_id,
        "liquidity": fill.liquidity or None,
        "trade_id": fill.trade_id,
        "pairing": fill.pairing,
        "generation": fill.generation,
        "log_position": fill.log_position,
        "trade_date": entry.trade_date,
        "cl_ord_id": fill.client_order_id,
        "client": entry.client or fill.client,
        "trader": entry.trader or fill.trader,
        "corrected_by": None if entry is fill else entry.exec_id,
        "corrected_at": None if entry is fill else entry.transact_time,
    }


def read_order_mismatches(connection: Connection) -> list[str]:
    """Describe up to MAX_MISMATCHES orders whose CumQty contradicts the books."""
    query = select(orders.c.mismatch).where(orders.c.mismatch.is_not(None)).order_by(orders.c.key)
    return list(connection.scalars(query.limit(MAX_MISMATCHES)))


def describe_pending_amendment(connection: Connection) -> str | None:
    """Describe a bust or correction whose fill is unknown, if there is one. The books are then incomplete."""
    is_pending = text("status = 'pending'")  # literal SQL, because a bound parameter would not use the partial index
    query = select(fill_journal).where(is_pending).order_by(fill_journal.c.transact_time).limit(1)
    if (row := connection.execute(query).first()) is None:
        return None
    return (
        f"{row.action} {row.exec_id} refers to ExecID {row.ref_exec_id} ({row.side} {row.symbol}), which is not"
        f" booked; book that fill with `{format_reconcile()}`, or run `{format_accept_loss(f'--amendment {row.id}')}`"
    )
