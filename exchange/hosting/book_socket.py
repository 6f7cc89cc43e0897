"""The book socket, on which a matcher replica reports the current book of one instrument.

The socket is `<data>/run/<process>.<partition>.sock`, mode 0600. A client sends a symbol in one write, and reads a
PresentBook as JSON until EOF. The reply is empty if the replica cannot answer now.

Market data cannot replace this socket. A venue may run without market data, and market data must not reveal hidden
quantity or stop orders.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, cast

import msgspec
from msgspec import Struct

from exchange.decoding.checkpoints.compression import Compressed
from exchange.decoding.checkpoints.forked_encoding import ChildFailedError, encode_in_child
from exchange.decoding.decoder import Part
from exchange.decoding.driver import DecoderDriver
from exchange.matching.instrument import TradedInstrument
from exchange.matching.order_book import BookSide, Order
from exchange.record_text import price_text, quantity_text
from exchange.records.positions import End, Epoch
from exchange.records.trading import trade_tape
from exchange.records.trading.entities import Units
from exchange.records.trading.phases import TradingPhase
from exchange.runtime.operating_system import listen_unix
from exchange.streams.api import StreamClient

if TYPE_CHECKING:
    from exchange.matching.matcher import Matcher

MAX_CONNECTIONS = 8
"""The most connections that may be open at once. Their requests are answered one at a time."""
_REQUEST_BYTES, _REQUEST_TIMEOUT_S = 1024, 2.0
_PART = "book"


class PriceLevel(Struct, frozen=True):
    """One price level: its price and displayed quantity as decimal text, and the number of its orders."""

    price: str
    quantity: str
    orders: int


class BookView(Struct, frozen=True, omit_defaults=True):
    """The book after all records below `position`, best prices first. This is the `--json` output of `ordinal book`.

    The levels have only displayed quantity, as in market data. `hidden_bids` and `hidden_asks` are the total hidden
    quantity of each side's icebergs, or None if there is none. `waiting` counts the live orders outside the book, such
    as stops. `phase` is set only during an auction, or while the market is closed.
    """

    symbol: str
    position: End
    bids: tuple[PriceLevel, ...]
    asks: tuple[PriceLevel, ...]
    halted: bool
    delisted: bool = False
    phase: str | None = None
    hidden_bids: str | None = None
    hidden_asks: str | None = None
    waiting: int = 0

    @property
    def status(self) -> str:
        """The trading phase in lowercase, such as `opening_auction`."""
        if self.phase:
            return self.phase
        if self.halted:
            return "halted"
        return "delisted" if self.delisted else "continuous"


class PresentBook(Struct, frozen=True):
    """A replica's current book, and the epoch in which it read its input. Some of that input may not be durable yet."""

    epoch: Epoch
    view: BookView


def build_view(instrument: TradedInstrument | None, symbol: str, position: End) -> BookView:
    """Describe an instrument's book after the input below `position`. `instrument` is None if it is not listed yet."""
    if instrument is None:
        return BookView(symbol, position, (), (), halted=False)
    sides, units, phase = (instrument.book.bids, instrument.book.asks), instrument.units, instrument.phase
    bids, asks = (tuple(_levels(side, units)) for side in sides)
    hidden_bids, hidden_asks = (_format_hidden(side, units) for side in sides)
    return BookView(
        symbol,
        position,
        bids,
        asks,
        halted=phase is TradingPhase.HALTED,
        delisted=phase is TradingPhase.DELISTED,
        phase=phase.name.lower() if phase.is_auction or phase is TradingPhase.CLOSED else None,
        hidden_bids=hidden_bids,
        hidden_asks=hidden_asks,
        waiting=sum(1 for _ in instrument.waiting.orders()),
    )


def _format_hidden(side: BookSide, units: Units) -> str | None:
    lots = sum(order.leaves - order.displayed for order in side.icebergs)
    return quantity_text(lots, units) if lots else None


def _levels(side: BookSide, units: Units) -> Iterator[PriceLevel]:
    for price, orders in groupby(side.orders(), key=_price):
        displayed = [order.displayed for order in orders]
        yield PriceLevel(price_text(price, units), quantity_text(sum(displayed), units), len(displayed))


def _price(order: Order) -> int:
    return order.price


async def serve_books(path: Path, driver: DecoderDriver, client: StreamClient) -> asyncio.Server:
    """Serve the books of the matcher in `driver` on the socket `path`. `client` reads the matcher's input."""
    server = _BookServer(driver, client)
    return await listen_unix(lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), server.answer), path)


class _BookServer:
    """Walks a book in a forked child, as a checkpoint does, so that the matcher continues meanwhile."""

    def __init__(self, driver: DecoderDriver, client: StreamClient) -> None:
        self._driver = driver
        self._client = client
        self._connections = 0
        self._one_child = asyncio.Lock()

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            if self._connections <= MAX_CONNECTIONS:
                with suppress(OSError, ChildFailedError):
                    async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                        symbol = (await reader.read(_REQUEST_BYTES)).decode(errors="replace")
                    async with self._one_child:
                        writer.write(await self._encode_book(symbol))
        finally:
            self._connections -= 1
            writer.close()

    async def _encode_book(self, symbol: str) -> bytes:
        driver = self._driver
        epoch = self._client.epoch(driver.partition)
        # Send a book only if the replica is connected, is not stopped, and has finished its replay. A disconnected
        # replica may have missed a crash of the sequencer, so its book may include orders that the crash has lost.
        if epoch is None or not self._client.connected or driver.live_end(trade_tape.STREAM) is None:
            return b""
        instrument = cast("Matcher", driver.decoder).instruments.get(symbol)
        encode = partial(_encode_present_book, epoch, instrument, symbol, End(driver.status().position))
        (part,) = await encode_in_child([Part(_PART, immutable=False, encode=encode)])
        assert part.data is not None
        return Compressed(part.data).decompress()


def _encode_present_book(epoch: Epoch, instrument: TradedInstrument | None, symbol: str, position: End) -> bytes:
    return msgspec.json.encode(PresentBook(epoch, build_view(instrument, symbol, position)))
