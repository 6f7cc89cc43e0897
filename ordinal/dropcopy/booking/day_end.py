"""Reads the net positions at the end of a trade date, and what the day has realized and paid.

Both are computed from the books as they are now, so a later bust or correction changes the day of its fill.
"""

from datetime import date
from decimal import Decimal, localcontext
from typing import NamedTuple, TypedDict

from sqlalchemy import ColumnElement, Connection, select

from ordinal.dropcopy.booking.dating import is_on_date, read_stored_dates
from ordinal.dropcopy.booking.entry import EXACT, JournalEntry, encode_time, sum_fees
from ordinal.dropcopy.booking.positions import NetPosition, read_checkpoint
from ordinal.dropcopy.booking.queries import PositionRow, format_position
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.config import DropCopyConfig
from ordinal.dropcopy.database.bulk import is_among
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
    books, rows = _Day(connection, config, day), []
    for latest in books.read_positions():
        end = books.rewind(latest, books.end)
        if (
            end.quantity
            or (end.account, end.symbol) in books.traded
            or (end.symbol in books.settled and end != books.rewind(latest, books.start))
        ):
            rows.append(format_position(end))
    return rows


def read_pnl(connection: Connection, config: DropCopyConfig, day: date) -> list[PnlRow]:
    """Return a trade date's realized PnL and fees. Symbols stay apart, because their currencies may differ."""
    rows: list[PnlRow] = []
    books = _Day(connection, config, day)
    for latest in books.read_changed_positions():
        start, end = books.rewind(latest, books.start), books.rewind(latest, books.end)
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


class _Day:
    """The member's books on one trade date. `start` and `end` are the sort keys that bound it."""

    def __init__(self, connection: Connection, config: DropCopyConfig, day: date) -> None:
        dates = config.booking.trade_dates
        self._connection, self._rules = connection, BookingRules(config)
        self._settlements = _read_settlements(connection)
        self.start, self.end = map(encode_time, dates.find_period(day))
        self.settled = {symbol for symbol, it in self._settlements.items() if self.start <= it.sort_key < self.end}
        entries = select(_ENTRY.account, _ENTRY.symbol).filter_by(status="booked")
        entries = entries.where(is_on_date(read_stored_dates(connection), dates, day))
        self.traded = {(account, symbol) for account, symbol in connection.execute(entries)}

    def read_positions(self, *conditions: ColumnElement[bool]) -> list[NetPosition]:
        """Return the latest state of the net positions that had a fill by the day's end."""
        position = net_positions.c
        own = select(_ENTRY.id).filter_by(account=position.account, symbol=position.symbol, status="booked")
        # Unlike EXISTS, which PostgreSQL may turn into a join of the whole journal, this is always one index lookup.
        first = own.where(_ENTRY.sort_key < self.end).order_by(_ENTRY.sort_key).limit(1).scalar_subquery()
        is_members = position.account != self._rules.booking.placeholder_account
        query = select(net_positions).where(is_members, *conditions, first.is_not(None))
        return [NetPosition(*row) for row in sorted(self._connection.execute(query))]

    def read_changed_positions(self) -> list[NetPosition]:
        """Return the latest state of the net positions that the day's fills or settlements may have changed."""
        symbols = self.settled | {symbol for _, symbol in self.traded}
        positions = self.read_positions(is_among(self._connection, net_positions.c.symbol, symbols))
        return [it for it in positions if it.symbol in self.settled or (it.account, it.symbol) in self.traded]

    def rewind(self, latest: NetPosition, until: bytes) -> NetPosition:
        """Return a position as it was before the sort key `until`."""
        return _rewind(self._connection, self._rules, latest, self._settlements.get(latest.symbol), until)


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
