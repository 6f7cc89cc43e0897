"""What a matcher remembers of its trades, so that the operator can bust or correct them."""

from collections.abc import Iterator, Mapping
from itertools import chain, islice, takewhile
from operator import attrgetter

import msgspec

from exchange.decoding.trade_window import TradeKey, TradeWindow, WindowSnapshot
from exchange.records.trading.trade_tape import AuctionTrade, Trade, TradeAmended

_decode_trade = msgspec.msgpack.Decoder(Trade | AuctionTrade).decode


class TradeHistorySnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A TradeHistory without the closed pages of its window."""

    start: int
    window: WindowSnapshot
    amendments: list[TradeAmended]


class TradeHistory:
    """The tape payloads of the latest trades, and the latest amendment of each trade."""

    def __init__(self) -> None:
        self.window = TradeWindow("trades", _read_key)
        self._start = 0
        """The position at which the window's limit was first set."""
        self._amendments: dict[TradeKey, TradeAmended] = {}
        """Oldest amendment first."""

    def set_limit(self, limit: int, position: int) -> None:
        """Set `remembered_trades` at a position of the partition."""
        if not self.window.limit:
            self._start = position
        self.window.set_limit(limit)

    def is_too_old(self, key: TradeKey) -> bool:
        """Return whether a trade with this key would precede the window."""
        forgotten = self.window.last_forgotten
        return not self.window.limit or key[0] < self._start or (forgotten is not None and key <= forgotten)

    def find(self, key: TradeKey) -> tuple[Trade, TradeAmended | None] | None:
        """Return a trade in the window with its latest amendment, or None."""
        payload = self.window.find(key)
        return None if payload is None else (_decode_trade(payload), self._amendments.get(key))

    def find_last_report(self, order_position: int) -> Trade | TradeAmended:
        """Return the latest trade or amendment of an order that has a trade in the window. This scans the window."""
        trades = map(_decode_trade, self.window.search(msgspec.msgpack.encode(order_position)))
        last_trade = islice(_select_order(trades, order_position), 1)
        amendments = _select_order(iter(self._amendments.values()), order_position)
        return max(chain(last_trade, amendments), key=attrgetter("cause"))

    def add_amendment(self, amended: TradeAmended) -> None:
        """Remember an amendment.

        An amendment holds the totals of its orders, so it is needed until every earlier trade has left the window.
        """
        amendments, key = self._amendments, (amended.trade_cause, amended.trade_number)
        forgotten_cause, _ = self.window.last_forgotten or (0, 0)
        for old in list(takewhile(lambda each: amendments[each].cause < forgotten_cause, amendments)):
            del amendments[old]
        amendments.pop(key, None)
        amendments[key] = amended

    def state(self) -> TradeHistorySnapshot | None:
        """Return the snapshot state that is not in a page, or None if there is no window."""
        if not self.window.limit:
            return None
        return TradeHistorySnapshot(self._start, self.window.state(), list(self._amendments.values()))

    def restore(self, state: TradeHistorySnapshot, parts: Mapping[str, bytes]) -> None:
        """Restore from the result of `state` and the window's parts."""
        self._start = state.start
        self.window.restore(state.window, parts)
        self._amendments = {(each.trade_cause, each.trade_number): each for each in state.amendments}


def _read_key(payload: bytes) -> TradeKey:
    trade = _decode_trade(payload)
    return trade.cause, trade.number


def _select_order(records: Iterator[Trade | TradeAmended], order_position: int) -> Iterator[Trade | TradeAmended]:
    return (each for each in records if order_position in (each.maker.order_position, each.taker.order_position))
