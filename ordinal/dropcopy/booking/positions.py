"""Computes net positions at average cost, by applying fills in execution order."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from decimal import Decimal, localcontext
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import astuple
from sqlalchemy import Connection, bindparam, delete, select

from ordinal.dropcopy.booking.entry import (
    EXACT,
    MULTIPLIER_CHANGED,
    ONE,
    ZERO,
    BookingError,
    JournalEntry,
    decode_time,
    sum_fees,
)
from ordinal.dropcopy.booking.rules import BookingRules
from ordinal.dropcopy.database.bulk import insert_rows, is_among
from ordinal.dropcopy.database.schema import Fees, fill_journal, format_amount, net_positions, position_checkpoints

CHECKPOINT_FILLS = 100
_READ_ROWS = 2000
_QUANTUM = Decimal("1e-18")


class NetPosition(Struct):
    """The totals of an account and symbol up to the fill at `sort_key`, in the column order of `net_positions`."""

    account: str
    symbol: str
    sort_key: bytes = b""
    fills: int = 0
    quantity: Decimal = ZERO
    cost: Decimal = ZERO
    """The cash paid for the open quantity.

    `realized_pnl - cost` is exactly the net cash of the fills, unless `keep_price` has rescaled the cost to a new
    multiplier.
    """
    realized_pnl: Decimal = ZERO
    fees: Fees = ()
    multiplier: Decimal = ONE

    @property
    def average_price(self) -> Decimal:
        """The break-even price of the open quantity, at the last fill's multiplier; 0 if the position is flat."""
        with localcontext(EXACT):
            return (self.cost / (self.quantity * self.multiplier)).quantize(_QUANTUM) if self.quantity else ZERO

    def apply(self, fill: JournalEntry) -> None:
        """Add the next fill in execution order. The decimal context must be EXACT."""
        traded = fill.quantity if fill.side == "buy" else -fill.quantity
        unit_value = fill.price * fill.multiplier
        quantity = self.quantity + traded
        if self.quantity * traded >= 0:
            self.cost += traded * unit_value
        else:
            is_reduced = self.quantity * quantity > 0  # otherwise it is closed or flipped
            cost = (self.cost * quantity / self.quantity).quantize(_QUANTUM) if is_reduced else quantity * unit_value
            self.realized_pnl += cost - self.cost - traded * unit_value
            self.cost = cost
        self.quantity, self.sort_key, self.multiplier = quantity, fill.sort_key, fill.multiplier
        if fill.fee:
            self.fees = sum_fees(self.fees + fill.fee)
        self.fills += 1

    def settle(self, price: Decimal) -> None:
        """Close the position at a settlement price. The decimal context must be EXACT."""
        self.realized_pnl += self.quantity * price * self.multiplier - self.cost
        self.quantity = self.cost = ZERO

    def change_multiplier(self, fill: JournalEntry, rules: BookingRules) -> None:
        """Convert an open position to the multiplier of the next fill. The decimal context must be EXACT.

        The config must say whether the position keeps its price or its cost, because a wrong guess would show up as
        realized PnL. Raises BookingError if it does not.
        """
        rule = rules.find_open_position_rule(self.symbol, decode_time(self.sort_key), decode_time(fill.sort_key))
        if rule == "keep_price":
            self.cost = (self.cost * fill.multiplier / self.multiplier).quantize(_QUANTUM)
        elif rule is None and fill.action != "placeholder":
            old, new, quantity = map(format_amount, (self.multiplier, fill.multiplier, self.quantity))
            raise BookingError(
                f"the multiplier of {self.symbol} changes from {old} to {new} while {self.account} holds {quantity};"
                ' in the new [[instrument]], set open_positions to "keep_price" or, after a split, "keep_cost"',
                MULTIPLIER_CHANGED,
            )


def update_positions(connection: Connection, changes: Iterable[JournalEntry], rules: BookingRules) -> None:
    """Update net positions after the journal was written.

    `changes` has the new entries, and the old and new version of each changed entry, but only those with the status
    `booked`. If a position's changes are all later than its last fill, they are simply added. Otherwise the position is
    recomputed from an earlier checkpoint.

    A settlement is applied after all fills, even those that arrive later. Checkpoints therefore never include it.
    Raises BookingError as `change_multiplier` does.
    """
    groups: defaultdict[tuple[str, str], list[JournalEntry]] = defaultdict(list)
    for entry in sorted(changes, key=attrgetter("sort_key")):
        if entry.action == "settlement":
            for account in connection.scalars(select(net_positions.c.account).filter_by(symbol=entry.symbol)):
                groups[account, entry.symbol].append(entry)
        else:
            groups[entry.account, entry.symbol].append(entry)
    if not groups:
        return
    symbols = {symbol for _, symbol in groups}
    settlement_prices = _read_settlement_prices(connection, symbols)
    query = select(net_positions).where(
        is_among(connection, net_positions.c.account, {account for account, _ in groups}),
        is_among(connection, net_positions.c.symbol, symbols),
    )
    stored = {(row.account, row.symbol): NetPosition(*row) for row in connection.execute(query)}
    positions, checkpoints = [], []
    with localcontext(EXACT):
        for key, entries in groups.items():
            position = stored.get(key) or NetPosition(*key)
            fills: Iterable[JournalEntry] = entries
            if entries[0].sort_key <= position.sort_key or position.symbol in settlement_prices:
                position = _rewind(connection, *key, entries[0].sort_key)
                fills = read_booked(connection, *key, position.sort_key)
            for fill in fills:
                if fill.multiplier != position.multiplier and position.quantity:
                    position.change_multiplier(fill, rules)
                position.apply(fill)
                if position.fills % CHECKPOINT_FILLS == 0:
                    checkpoints.append(astuple(position))
                    if len(checkpoints) == _READ_ROWS:
                        insert_rows(connection, position_checkpoints, checkpoints)
                        checkpoints.clear()
            if position.symbol in settlement_prices:
                position.settle(settlement_prices[position.symbol])
            positions.append(astuple(position))
    connection.execute(
        delete(net_positions).filter_by(account=bindparam("account"), symbol=bindparam("symbol")),
        [{"account": account, "symbol": symbol} for account, symbol in groups],
    )
    insert_rows(connection, net_positions, positions)
    insert_rows(connection, position_checkpoints, checkpoints)


def _read_settlement_prices(connection: Connection, symbols: set[str]) -> dict[str, Decimal]:
    """Return the price of the latest settlement of each symbol that has one."""
    columns = fill_journal.c
    query = select(columns.symbol, columns.price).filter_by(account="", action="settlement").order_by(columns.sort_key)
    rows = connection.execute(query.where(is_among(connection, columns.symbol, symbols)))
    return {row.symbol: row.price for row in rows}


def _rewind(connection: Connection, account: str, symbol: str, sort_key: bytes) -> NetPosition:
    """Delete the checkpoints from `sort_key` on, and return the last one that remains."""
    columns = position_checkpoints.c
    own = (columns.account == account) & (columns.symbol == symbol)
    connection.execute(delete(position_checkpoints).where(own, columns.sort_key >= sort_key))
    return read_checkpoint(connection, account, symbol, sort_key)


def read_checkpoint(connection: Connection, account: str, symbol: str, before: bytes) -> NetPosition:
    """Return the last checkpoint before a sort key, or an empty position."""
    sort_key = position_checkpoints.c.sort_key
    query = select(position_checkpoints).filter_by(account=account, symbol=symbol).where(sort_key < before)
    row = connection.execute(query.order_by(sort_key.desc()).limit(1)).first()
    return NetPosition(*row) if row else NetPosition(account, symbol)


def read_booked(connection: Connection, account: str, symbol: str, after: bytes) -> Iterator[JournalEntry]:
    """Yield the booked entries beyond the sort key `after` in execution order, in bounded memory."""
    sort_key = fill_journal.c.sort_key
    query = select(fill_journal).filter_by(account=account, symbol=symbol, status="booked").order_by(sort_key)
    while True:
        rows = connection.execute(query.where(sort_key > after).limit(_READ_ROWS)).all()
        yield from (JournalEntry(*row) for row in rows)
        if len(rows) < _READ_ROWS:
            return
        after = rows[-1].sort_key
