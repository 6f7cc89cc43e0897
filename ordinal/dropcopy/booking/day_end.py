"""Reads the net positions at the end of a trade date, and what the day has realized and paid.

Both are computed from the books as they are now, so a later bust or correction changes the day of its fill.
"""

from collections.abc import Iterator
from datetime import date
from decimal import Decimal, localcontext
from typing import NamedTuple, TypedDict

from sqlalchemy import Connection, select

from ordinal.dropcopy.booking.entry import EXACT, JournalEntry, encode_time, sum_fees
from ordinal.dropcopy.booking.positions import NetPosition, read_checkpoint
from ordinal.dropcopy.booking.queries import PositionRow, format_position
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.schema import fill_journal, net_positions

_ENTRY = fill_journal.c


class PnlRow(TypedDict):
    """An element of `pnl --json`. The fees are as in `PositionRow`."""

    account: str
    symbol: str
    fills: int
    realized_pnl: str
    fees: str | None
    fees_by_currency: dict[str, str]


class _Settlement(NamedTuple):
    """When a symbol was first settled, and its latest price. As with a correction, that price counts from the start."""

    sort_key: bytes
    price: Decimal


def read_closing_positions(connection: Connection, config: DropCopyConfig, day: date) -> list[PositionRow]:
    """Return the net positions that are open at the end of a trade date, or that changed during it."""
    return [format_position(end) for start, end in _read_day(connection, config, day) if end.quantity or end != start]


def read_pnl(connection: Connection, config: DropCopyConfig, day: date) -> list[PnlRow]:
    """Return a trade date's realized PnL and fees. Symbols stay apart, because their currencies may differ."""
    rows: list[PnlRow] = []
    for start, end in _read_day(connection, config, day):
        if end != start:
            fees = sum_fees([*end.fees, *((currency, amount.copy_negate()) for currency, amount in start.fees)])
            realized_pnl = EXACT.subtract(end.realized_pnl, start.realized_pnl)
            row = format_position(NetPosition(end.account, end.symbol, realized_pnl=realized_pnl, fees=fees))
            rows.append(
                {
                    "account": end.account,
                    "symbol": end.symbol,
                    "fills": end.fills - start.fills,
                    "realized_pnl": row["realized_pnl"],
                    "fees": row["fees"],
                    "fees_by_currency": row["fees_by_currency"],
                }
            )
    return rows


def _read_day(connection: Connection, config: DropCopyConfig, day: date) -> Iterator[tuple[NetPosition, NetPosition]]:
    """Yield each of the member's net positions as it was at the start and at the end of a trade date."""
    rules, settlements = BookingRules(config), _read_settlements(connection)
    start, end = map(encode_time, config.booking.trade_dates.find_period(day))
    query = select(net_positions).where(net_positions.c.account != config.booking.placeholder_account)
    for row in sorted(connection.execute(query)):
        latest, settlement = NetPosition(*row), settlements.get(row.symbol)
        yield _rewind(connection, rules, latest, settlement, start), _rewind(connection, rules, latest, settlement, end)


def _read_settlements(connection: Connection) -> dict[str, _Settlement]:
    query = select(_ENTRY.symbol, _ENTRY.sort_key, _ENTRY.price).filter_by(account="", action="settlement")
    settlements: dict[str, _Settlement] = {}
    for symbol, sort_key, price in connection.execute(query.order_by(_ENTRY.symbol, _ENTRY.sort_key)):
        settlements[symbol] = settlements.get(symbol, _Settlement(sort_key, price))._replace(price=price)
    return settlements


def _rewind(
    connection: Connection, rules: BookingRules, latest: NetPosition, settlement: _Settlement | None, until: bytes
) -> NetPosition:
    """Return a position as it was before the sort key `until`. It reads only the fills since the last checkpoint."""
    if latest.sort_key < until and (settlement is None or settlement.sort_key < until):
        return latest
    position = read_checkpoint(connection, latest.account, latest.symbol, until)
    query = select(fill_journal).filter_by(account=latest.account, symbol=latest.symbol, status="booked")
    query = query.where(_ENTRY.sort_key > position.sort_key, _ENTRY.sort_key < until).order_by(_ENTRY.sort_key)
    with localcontext(EXACT):
        for fill in (JournalEntry(*row) for row in connection.execute(query)):
            if fill.multiplier != position.multiplier and position.quantity:
                position.change_multiplier(fill, rules)
            position.apply(fill)
        if settlement and settlement.sort_key < until:
            position.settle(settlement.price)
    return position
