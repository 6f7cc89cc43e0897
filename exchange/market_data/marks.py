"""The mark of each instrument: the volume-weighted median price of its recent trades, excluding self-trades.

A trade stops counting only when enough later volume has traded. Waiting, or making many tiny trades, therefore does not
move the mark (docs/teaching/valuation.md).

Prices and quantities are decimals, and not ticks and lots, because an instrument's units can change.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal, localcontext
from heapq import nlargest
from itertools import accumulate

import msgspec

from exchange.decoding.decoder import Part
from exchange.decoding.trade_window import TradeKey
from exchange.records.amounts import EXACT
from exchange.records.trading.market_data import MarkChanged, PublicTrade
from exchange.records.trading.trade_tape import TradeAmended
from exchange.runtime.times import SECOND_NS, UtcNs

MINUTES_KEPT = 60
"""The number of minutes that are kept per instrument. Only minutes with trades count."""
BUSIEST_MINUTES = 3
"""The number of busiest minutes whose combined volume the mark must cover.

For example, if the three busiest kept minutes have volumes of 50, 30 and 20, the mark is the median of as many of the
latest minutes as it takes to reach a volume of 100.
"""
PRICES_PER_MINUTE = 100
"""The most prices that one minute keeps. Beyond that, the price with the least volume is dropped."""

_MINUTE_NS = 60 * SECOND_NS
_PART = "marks"
_ZERO = Decimal(0)


class _Minute(msgspec.Struct, array_like=True):
    """The traded volume at each price during one minute. The minute starts at `start`, with the trade `first`."""

    start: UtcNs
    first: TradeKey
    volumes: dict[Decimal, Decimal] = {}

    @property
    def volume(self) -> Decimal:
        return sum(self.volumes.values(), _ZERO)


class _RecentTrades(msgspec.Struct, array_like=True):
    """The recent trades of an instrument, from which its mark is computed.

    - `minutes` has their volumes by minute, oldest first.
    - `time` is the time of the last trade that counted.
    - `traded` is the total quantity that has counted since the instrument was listed.
    - `last_inherited` is the last trade from before the venue had marks. That trade and all earlier ones count even if
      they are self-trades, because the decoder has not kept their parties.
    """

    minutes: list[_Minute] = []
    time: UtcNs = 0
    traded: Decimal = _ZERO
    last_inherited: TradeKey = (0, 0)

    def add(self, trades: Iterable[PublicTrade]) -> None:
        """Add the next trades. This runs for every trade, so the loop avoids function calls."""
        minutes = self.minutes
        with localcontext(EXACT):
            for trade in trades:
                if not minutes or not 0 <= trade.time - minutes[-1].start < _MINUTE_NS:
                    self._start_minute(trade)
                tick, tick_decimals, lot, lot_decimals = trade.units
                price = Decimal(trade.price * tick).scaleb(-tick_decimals)
                quantity = Decimal(trade.quantity * lot).scaleb(-lot_decimals)
                volumes = minutes[-1].volumes
                volumes[price] = volumes.get(price, _ZERO) + quantity
                if len(volumes) > PRICES_PER_MINUTE:
                    del volumes[min(volumes, key=volumes.__getitem__)]
                self.time = trade.time
                self.traded += quantity

    def _start_minute(self, trade: PublicTrade) -> None:
        """Start a new minute, and drop the oldest if the list is full.

        If the oldest minute has more volume than all later ones together, it must stay, or a few tiny trades could move
        the mark. No new minute is started then, and the trade is added to the latest minute.
        """
        minutes = self.minutes
        if len(minutes) == MINUTES_KEPT:
            if minutes[0].volume > sum(minute.volume for minute in minutes[1:]):
                return
            del minutes[0]
        minutes.append(_Minute(trade.time, trade.key))

    def amend(self, record: TradeAmended) -> None:
        """Replace a trade's old terms with its new ones, if its minute is still kept."""
        key = record.trade_cause, record.trade_number
        minute = next((it for it in reversed(self.minutes) if it.first <= key), None)
        if minute is None:
            return
        tick, tick_decimals, lot, lot_decimals = record.units
        with localcontext(EXACT):
            for ticks, lots in ((record.price, record.quantity), (record.old_price, -record.old_quantity)):
                price, change = Decimal(ticks * tick).scaleb(-tick_decimals), Decimal(lots * lot).scaleb(-lot_decimals)
                minute.volumes[price] = minute.volumes.get(price, _ZERO) + change
                self.traded = max(_ZERO, self.traded + change)
        minute.volumes = {price: volume for price, volume in minute.volumes.items() if volume > 0}

    def find_mark(self, symbol: str) -> MarkChanged:
        """Compute the mark: the volume-weighted median price of the latest minutes.

        The required volume is the sum of the volumes of the BUSIEST_MINUTES busiest minutes. Minutes are included,
        newest first, until their total reaches that volume.
        """
        with localcontext(EXACT):
            sizes = [sum(minute.volumes.values(), _ZERO) for minute in self.minutes]
            needed = sum(nlargest(BUSIEST_MINUTES, sizes))
            totals = enumerate(accumulate(reversed(sizes)), 1)
            count, volume = next((minutes, total) for minutes, total in totals if total >= needed)
            price = f"{_find_median(self.minutes[-count:], volume):f}" if volume else None
        return MarkChanged(symbol, self.time, price, f"{volume:f}", f"{self.traded:f}")


def _find_median(minutes: Sequence[_Minute], total: Decimal) -> Decimal:
    """Return the volume-weighted median price. If two prices qualify, return the one that traded first."""
    volumes: dict[Decimal, Decimal] = {}
    for minute in minutes:
        for price, volume in minute.volumes.items():
            volumes[price] = volumes.get(price, _ZERO) + volume
    below, middle = _ZERO, []
    for price in sorted(volumes):
        if 2 * below <= total <= 2 * (below + volumes[price]):
            middle.append(price)
        below += volumes[price]
    return min(middle, key=list(volumes).index)


class Marks:
    """The marks of a partition. To save a call per trade, the decoder appends to `new_trades` directly."""

    def __init__(self) -> None:
        self.new_trades: defaultdict[str, list[PublicTrade]] = defaultdict(list)
        """By symbol: the trades not yet added to `_recent`.

        The keys also say which marks must be published, so a symbol's list may be empty.
        """
        self._recent: dict[str, _RecentTrades] = {}

    def inherit(self, symbol: str, trades: Sequence[PublicTrade]) -> None:
        """Start an instrument's mark from the trades that it had before the rule `publishes_marks` took effect."""
        self._recent[symbol] = _RecentTrades(last_inherited=trades[-1].key)
        self.new_trades[symbol] += trades

    def amend(self, record: TradeAmended) -> None:
        """Apply a bust or a correction."""
        self.summarize()
        if (recent := self._recent.get(record.symbol)) is None:
            return
        is_inherited = (record.trade_cause, record.trade_number) <= recent.last_inherited
        if is_inherited or record.maker.participant != record.taker.participant:
            recent.amend(record)
            self.new_trades.setdefault(record.symbol, [])

    def relist(self, symbol: str) -> None:
        """Count an instrument's `traded` quantity from zero again."""
        self.summarize()
        if symbol in self._recent:
            self._recent[symbol].traded = _ZERO
            self.new_trades.setdefault(symbol, [])

    def summarize(self) -> None:
        """Add the new trades to their minutes."""
        for symbol, trades in self.new_trades.items():
            if trades:
                self._recent.setdefault(symbol, _RecentTrades()).add(trades)
                trades.clear()

    def take_changes(self) -> list[MarkChanged]:
        """Return the marks that may have changed since the last call."""
        self.summarize()
        changes = [self._recent[symbol].find_mark(symbol) for symbol in self.new_trades]
        self.new_trades.clear()
        return changes

    def snapshot(self) -> Iterator[Part]:
        """Yield the marks as one part of the decoder's snapshot."""
        yield Part(_PART, immutable=False, encode=self._encode)

    def _encode(self) -> bytes:
        self.summarize()
        return msgspec.json.encode((sorted(self._recent.items()), list(self.new_trades)))

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore from a snapshot. Raises ValueError if it is malformed. A snapshot from release 1.0 has no marks."""
        if _PART in parts:
            recent, changed = msgspec.json.decode(parts[_PART], type=tuple[list[tuple[str, _RecentTrades]], list[str]])
            self._recent = dict(recent)
            self.new_trades.update({symbol: [] for symbol in changed})
