"""Each participant's position in each instrument, and the limit `max_position` (docs/reference/rules.md).

A position is what the participant has bought minus what it has sold. It is kept in units of 10**-36 of the base asset
(see EXACT_DECIMALS), and not in lots, because the lot size can change.

When an instrument moves to another partition, its trades stay in the old partition, and can still be busted there. So a
position is kept as one sum for each partition in which the instrument has traded. The move sends the sums of the
earlier partitions to the new one, and a later bust sends an updated sum. A received sum replaces the previous one from
that partition, so repeating a record is harmless.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

import msgspec

from exchange.matching.instrument import TradedInstrument
from exchange.records.amounts import EXACT_DECIMALS, Amount, pack_amount, round_up, to_exact
from exchange.records.codec import decimal_text
from exchange.records.trading.order_entry import OrderAttributes, Side
from exchange.records.trading.reject_reasons import Reject, RejectReason


class PositionsSnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The attributes of Positions, without the quantities that are 0."""

    since: int
    net: dict[str, dict[str, Amount]]
    carried: dict[str, dict[str, dict[str, Amount]]]
    incomplete: list[str] = []


class Positions:
    """The participants' net positions. For speed, the Executor adds each fill directly to `net`, without `add`."""

    def __init__(self) -> None:
        self.since: int | None = None
        """The log position from which trades count. It is None until the rule `counts_positions` applies."""
        self.net: defaultdict[str, defaultdict[str, int]] = defaultdict(lambda: defaultdict(int))
        """The net positions by symbol and participant, in units of 10**-36. A short position is negative."""
        self._carried: dict[str, dict[str, dict[str, int]]] = {}
        """The part of `net` that comes from other partitions, by symbol, partition and participant."""
        self.incomplete: dict[str, None] = {}
        """The symbols whose positions may be missing some trades.

        They were listed, here or in an earlier partition, before positions were counted.
        """
        self.changed: dict[str, None] = {}
        """The symbols whose open interest may have changed since the last clock tick. Snapshots omit them."""

    def start(self, cause: int, listed: Iterable[str]) -> None:
        """Count the trades from the log position `cause` on."""
        self.since, self.incomplete = cause, dict.fromkeys(listed)

    def add(self, symbol: str, participant: str, side: Side, quantity: int, cause: int) -> None:
        """Add one side of a trade to a participant's position.

        `quantity` is in units of 10**-36, like `net`. For a bust, it is negative. `cause` is the log position of the
        trade's cause. A trade from before `since` is ignored, and so is its bust.
        """
        if self.since is not None and cause >= self.since:
            self.net[symbol][participant] += quantity if side is Side.BUY else -quantity
            self.changed[symbol] = None

    def carry(self, symbol: str, source: str, participant: str, quantity: int) -> bool:
        """Set the part of a participant's position that comes from the partition `source`.

        Return whether the position has changed.
        """
        carried = self._carried.setdefault(symbol, {}).setdefault(source, {})
        change = quantity - carried.get(participant, 0)
        carried[participant] = quantity
        self.net[symbol][participant] += change
        return change != 0

    def count_open_interest(self, symbol: str) -> str | None:
        """Return the sum of the long positions as decimal text, or None if it is not known."""
        if symbol in self.incomplete:
            return None
        total = sum(quantity for quantity in self.net[symbol].values() if quantity > 0)
        return decimal_text(total, EXACT_DECIMALS).decode().rstrip("0").removesuffix(".")

    def find_own(self, symbol: str, participant: str) -> int:
        """Return the sum of a participant's trades in this partition."""
        carried = sum(each.get(participant, 0) for each in self._carried.get(symbol, {}).values())
        return self.net[symbol].get(participant, 0) - carried

    def close(self, symbol: str) -> None:
        """Forget the positions in a contract that has been settled."""
        self.net.pop(symbol, None)
        self._carried.pop(symbol, None)

    def state(self) -> PositionsSnapshot | None:
        """Return the state for a snapshot."""
        if self.since is None:
            return None
        carried = {symbol: packed for symbol in sorted(self._carried) if (packed := _pack(self._carried[symbol]))}
        return PositionsSnapshot(self.since, _pack(self.net), carried, sorted(self.incomplete))

    def restore(self, state: PositionsSnapshot) -> None:
        """Take the result of `state`."""
        self.start(state.since, state.incomplete)
        for symbol, quantities in _unpack(state.net).items():
            self.net[symbol].update(quantities)
        self._carried = {symbol: _unpack(tables) for symbol, tables in state.carried.items()}


def _pack(tables: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, Amount]]:
    """Sort tables of quantities and drop their zeros.

    A lookup in a defaultdict adds a zero, which must not change the bytes of a snapshot.
    """
    packed = {
        key: {name: pack_amount(quantity) for name, quantity in sorted(table.items()) if quantity}
        for key, table in sorted(tables.items())
    }
    return {key: table for key, table in packed.items() if table}


def _unpack(tables: Mapping[str, Mapping[str, Amount]]) -> dict[str, dict[str, int]]:
    return {key: {name: int(quantity) for name, quantity in table.items()} for key, table in tables.items()}


def check_max_position(
    instrument: TradedInstrument, attributes: OrderAttributes, position: int, lots: int
) -> Reject | None:
    """Return a reject if the participant would exceed `max_position` once `lots` on the order's side are filled.

    `position` is the participant's current net position, in units of 10**-36 like `Positions.net`.
    """
    assert instrument.max_position is not None
    is_buy = attributes.side is Side.BUY
    reach = lots * instrument.lot_quantity + (position if is_buy else -position)
    limit = instrument.max_position * instrument.lot_quantity
    if reach <= limit:
        return None
    _, _, _, decimals = instrument.units
    unit = to_exact(1, decimals)
    reach_text, limit_text = (decimal_text(round_up(it, unit), decimals).decode() for it in (reach, limit))
    direction, orders = ("long", "buys") if is_buy else ("short", "sells")
    return Reject(RejectReason.POSITION_LIMIT, f"{direction} {reach_text} with all open {orders}, limit {limit_text}")
