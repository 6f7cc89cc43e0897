"""What a matcher remembers of its trades, so that the operator can bust or correct them."""

from collections.abc import Iterator, Mapping
from itertools import chain, islice, takewhile
from operator import attrgetter
from typing import NamedTuple

import msgspec

from exchange.decoding.trade_window import TradeKey, TradePage, TradeWindow, WindowSnapshot
from exchange.records.trading.trade_tape import Trade, TradeAmended

_decode_trade = msgspec.msgpack.Decoder(Trade).decode


class TradePrice(NamedTuple):
    """The price of a trade in ticks, after any correction, and the position of the input that caused the trade."""

    cause: int
    price: int


class TradeHistorySnapshot(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """A TradeHistory without the closed pages of its window."""

    window: WindowSnapshot
    amendments: list[TradeAmended]
    final_prices: dict[str, TradePrice]


class TradeHistory:
    """The tape payloads of the latest trades, and the latest amendment of each trade."""

    def __init__(self) -> None:
        self.window = TradeWindow("trades", _read_key, self._on_drop)
        self._amendments: dict[TradeKey, TradeAmended] = {}
        """Oldest amendment first."""
        self._final_prices: dict[str, TradePrice] = {}
        """By symbol, the price of the newest trade that has left the window. Busted trades do not count."""

    def is_too_old(self, key: TradeKey) -> bool:
        """Return whether a trade with this key would be older than the window of remembered trades."""
        forgotten = self.window.last_forgotten
        return forgotten is not None and key <= forgotten

    def find(self, key: TradeKey) -> tuple[Trade, TradeAmended | None] | None:
        """Return a trade in the window with its latest amendment, or None."""
        payload = self.window.find(key)
        return None if payload is None else (_decode_trade(payload), self._amendments.get(key))

    def find_last_report(self, order_position: int) -> Trade | TradeAmended:
        """Return an order's latest trade or amendment. This scans the window.

        The order must have a trade in the window.
        """
        trades = map(_decode_trade, self.window.search(msgspec.msgpack.encode(order_position)))
        last_trade = islice(_select_order(trades, order_position), 1)
        amendments = _select_order(iter(self._amendments.values()), order_position)
        return max(chain(last_trade, amendments), key=attrgetter("cause"))

    def find_last_price(self, symbol: str) -> TradePrice | None:
        """Return the price of an instrument's last trade that is not busted, or None if there is no such trade.

        This scans the window back to that trade.
        """
        prices = map(self._read_price, self.window.select(symbol))
        return next(filter(None, prices), self._final_prices.get(symbol))

    def has_changed(self, participant: str, since: int) -> bool:
        """Return whether a participant has had a trade or an amendment from the log position `since` on.

        Also return True if trades from that range have left the window, because the answer is then unknown.
        """
        trades = (_decode_trade(payload) for _, payload in self.window.newest_first())
        recent: Iterator[Trade | TradeAmended] = chain(
            takewhile(lambda it: it.cause >= since, trades),
            takewhile(lambda it: it.cause >= since, reversed(self._amendments.values())),
        )
        is_named = any(participant in (it.maker.participant, it.taker.participant) for it in recent)
        return is_named or self.is_too_old((since, 0))

    def add_amendment(self, amended: TradeAmended) -> None:
        """Remember an amendment in place of any earlier one of its trade."""
        key = amended.trade_cause, amended.trade_number
        self._amendments.pop(key, None)
        self._amendments[key] = amended

    def state(self) -> TradeHistorySnapshot:
        """Return the state for a snapshot, except for the window's closed pages, which are separate parts."""
        return TradeHistorySnapshot(self.window.state(), list(self._amendments.values()), self._final_prices)

    def restore(self, state: TradeHistorySnapshot, parts: Mapping[str, bytes]) -> None:
        """Restore from the result of `state` and the window's parts."""
        self.window.restore(state.window, parts)
        self._amendments = {(each.trade_cause, each.trade_number): each for each in state.amendments}
        self._final_prices = state.final_prices

    def _read_price(self, payload: bytes) -> TradePrice | None:
        """Return the price of a trade after its amendments, or None if it is busted."""
        trade = _decode_trade(payload)
        latest = self._amendments.get((trade.cause, trade.number), trade)
        return TradePrice(trade.cause, latest.price) if latest.quantity else None

    def _on_drop(self, page: TradePage) -> None:
        last_prices: dict[str, TradePrice] = {}
        # Keep each symbol's last price from the page that leaves the window. Orders wait while this runs, so go from
        # the newest trade backwards, and decode only until a symbol has its price.
        for symbol, payload in page.newest_first():
            if symbol not in last_prices and (price := self._read_price(payload)):
                last_prices[symbol] = price
        self._final_prices |= last_prices
        # Drop only the amendments that were made before this page's last trade. A later amendment may be the latest
        # report of its two orders, even though its own trade has left the window. `find_last_report` then needs it.
        amendments, (last_cause, _) = self._amendments, _read_key(page.entries[-1])
        for old in list(takewhile(lambda key: amendments[key].cause < last_cause, amendments)):
            del amendments[old]


def _read_key(payload: bytes) -> TradeKey:
    trade = _decode_trade(payload)
    return trade.cause, trade.number


def _select_order(records: Iterator[Trade | TradeAmended], order_position: int) -> Iterator[Trade | TradeAmended]:
    return (each for each in records if order_position in (each.maker.order_position, each.taker.order_position))
