"""The terms and fees of the latest trades, so that a bust reverses what was booked, whatever the fees are now."""

from collections.abc import Iterator, Mapping

import msgspec

from ordinal.exchange.decoding.snapshot import Part
from ordinal.exchange.decoding.trade_window import TradeKey, TradeWindow, WindowSnapshot
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.amounts import Amount, pack_amount
from ordinal.exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeExecuted
from ordinal.exchange.records.ledger.transactions import Transaction


class BookedTrade(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """What stands of a trade. Each fee is an account, an asset and the amount added; see TradeExecuted for the rest."""

    base: str
    quote: str
    price: Amount
    price_decimals: int
    quantity: Amount
    quantity_decimals: int
    fees: list[tuple[str, str, Amount]]

    def negate(self, amendment: TradeExecuted) -> TradeExecuted:
        """Return the trade that offsets this one, between the parties of its bust or correction."""
        return msgspec.structs.replace(
            amendment,
            price=self.price,
            price_decimals=self.price_decimals,
            quantity=pack_amount(-int(self.quantity)),
            quantity_decimals=self.quantity_decimals,
        )


_PART = "booked-trades"
_decode_trade = msgspec.msgpack.Decoder(tuple[TradeKey, BookedTrade]).decode
_decode_state = msgspec.msgpack.Decoder(
    tuple[int, dict[str, WindowSnapshot], list[tuple[tuple[str, TradeKey], BookedTrade | None]]]
).decode


class BookedTrades:
    """One window per `trades` stream, of the same size as the matcher's. Nothing is kept until a limit is set."""

    def __init__(self) -> None:
        self._limit = 0
        self._windows: dict[str, TradeWindow] = {}
        self._amended: dict[tuple[str, TradeKey], BookedTrade | None] = {}
        """What stands after a correction, or None after a bust, by stream and trade."""

    def set_limit(self, limit: int) -> None:
        """Set `remembered_trades`."""
        self._limit = limit
        for window in self._windows.values():
            window.set_limit(limit)

    def find(self, stream: str, trade: TradeExecuted) -> BookedTrade | None:
        """Return what stands of a trade, or None if it is unknown, too old or busted."""
        key = trade.cause, trade.number
        payload = self._windows[stream].find(key) if stream in self._windows else None
        return None if payload is None else self._amended.get((stream, key), _decode_trade(payload)[1])

    def apply(self, transaction: Transaction) -> None:
        """Remember the transaction that has booked a trade, bust or correction."""
        trade = transaction.operation
        assert isinstance(trade, TradeExecuted)
        stream, key = transaction.source, (trade.cause, trade.number)
        terms = trade.price, trade.price_decimals, trade.quantity, trade.quantity_decimals
        fees = [(it.account, it.asset, it.amount) for n, it in enumerate(transaction.entries) if transaction.is_fee(n)]
        if type(trade) is not TradeBusted and type(trade) is not TradeCorrected:
            if self._limit:
                window = self._windows.get(stream) or self._open_window(stream)
                window.add(trade.symbol, encode((key, BookedTrade(trade.base, trade.quote, *terms, fees))))
            return
        previous = self.find(stream, trade)
        assert previous is not None
        corrected = BookedTrade(previous.base, previous.quote, *terms, fees[len(previous.fees) :])
        self._amended[stream, key] = None if type(trade) is TradeBusted else corrected
        forgotten = self._windows[stream].last_forgotten
        if forgotten is not None:
            for old in [each for each in self._amended if each[0] == stream and each[1] <= forgotten]:
                del self._amended[old]

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        yield Part(_PART, False, self._encode_state)
        for window in self._windows.values():
            yield from window.parts()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore from a snapshot. Raises ValueError if it has another format."""
        self._limit, windows, amended = _decode_state(parts.get(_PART, b""))
        self._amended = dict(amended)
        for stream, state in windows.items():
            self._open_window(stream).restore(state, parts)

    def _encode_state(self) -> bytes:
        windows = {stream: window.state() for stream, window in self._windows.items()}
        return encode((self._limit, windows, list(self._amended.items())))

    def _open_window(self, stream: str) -> TradeWindow:
        window = self._windows[stream] = TradeWindow(stream, lambda payload: _decode_trade(payload)[0])
        window.set_limit(self._limit)
        return window
