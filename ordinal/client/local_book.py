"""Keeps order books up to date from the public WebSocket."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from http import HTTPStatus
from typing import NamedTuple

import aiohttp
import msgspec

from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.client.frames import make_rows
from ordinal.client.runtime import log_failure, spawn

Connect = Callable[[], Awaitable[aiohttp.ClientWebSocketResponse]]
RECONNECT_S = 0.25
_STALE_S = 5
"""The age of the latest heartbeat, including its extra time in transit, at which all books are stale."""
_LATE_RECONNECT_S = 30
"""How long heartbeats may be late while the venue calls a book current. A new connection then measures afresh."""
_HEARTBEAT_S = 1
_CLOCK_RATIO = 1.001
"""How much faster than the venue's clock the client's may run."""

_decode = msgspec.json.Decoder(messages.ServerMessage).decode


class Level(NamedTuple):
    """The total displayed quantity at one price."""

    price: Decimal
    quantity: Decimal


class Band(NamedTuple):
    """The lowest and the highest limit price within the price band, and which prices beyond them it rejects."""

    low: Decimal
    high: Decimal
    rejects: messages.BandRejects


class Book(NamedTuple):
    """An order book, best prices first. `last` is the price of the day's last trade, and `status` the trading phase.

    A `stale` book may be out of date. `time` is that of the latest change, and `status_reason` says why trading has
    stopped. `band` applies to the next order, and `auction_ends_at` is the time limit of an auction. The other fields
    are those of a contract: `announced_price` will be paid at `settles_at` unless the operator replaces it;
    `settlement_price` has been paid.
    """

    symbol: str
    bids: list[Level]
    asks: list[Level]
    last: Decimal | None
    status: messages.Status
    stale: bool
    closes_at: datetime | None = None
    open_interest: Decimal | None = None
    announced_price: Decimal | None = None
    settles_at: datetime | None = None
    settlement_price: Decimal | None = None
    time: datetime | None = None
    status_reason: str | None = None
    band: Band | None = None
    auction_ends_at: datetime | None = None


class _LocalBook:
    def __init__(self, snapshot: messages.Snapshot) -> None:
        self.is_stale = snapshot.stale
        self._latest: messages.Snapshot | messages.Update = snapshot
        self._sides = {
            side: {Decimal(level.price): Decimal(level.quantity) for level in levels}
            for side, levels in (("buy", snapshot.bids), ("sell", snapshot.asks))
        }

    def apply(self, update: messages.Update) -> None:
        self._latest = update
        for change in update.changes:
            if change.action == "delete":
                del self._sides[change.side][Decimal(change.price)]
            else:
                self._sides[change.side][Decimal(change.price)] = Decimal(change.quantity)

    def present(self, is_late: bool) -> Book:
        latest = self._latest
        band, auction_end = latest.band, latest.auction_end
        bids, asks = ([Level(*level) for level in sorted(levels.items())] for levels in self._sides.values())
        return Book(
            symbol=latest.symbol,
            bids=make_rows(Level, reversed(bids)),
            asks=make_rows(Level, asks),
            last=None if latest.statistics is None else Decimal(latest.statistics.last),
            status=latest.status,
            status_reason=latest.status_reason,
            stale=self.is_stale or is_late,
            closes_at=_read_time(latest.closes_at),
            open_interest=_read_number(latest.open_interest),
            announced_price=_read_number(latest.announced_price),
            settles_at=_read_time(latest.settles_at),
            settlement_price=_read_number(latest.settlement_price),
            time=_read_time(latest.time),
            band=None if band is None else Band(Decimal(band.low), Decimal(band.high), band.rejects),
            auction_ends_at=None if auction_end is None else _read_time(auction_end.time),
        )


def _read_number(text: str | None) -> Decimal | None:
    return None if text is None else Decimal(text)


def _read_time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text)


class HeartbeatClock:
    """Measures a connection's queue. It compares only intervals, because the two clocks may differ."""

    def __init__(self) -> None:
        self._previous: tuple[datetime, float] | None = None
        self._delay_s = 0.0

    def measure_delay(self, sent: datetime, arrived: float) -> float:
        """Return how many seconds longer the next heartbeat has taken than the quickest one before it."""
        if self._previous is not None:
            previous_sent, previous_arrived = self._previous
            interval_s = max((sent - previous_sent).total_seconds(), _HEARTBEAT_S)  # a clock can step back
            self._delay_s = max(0, self._delay_s + arrived - previous_arrived - interval_s * _CLOCK_RATIO)
        self._previous = sent, arrived
        return self._delay_s


class BookFeed:
    """Subscribes to each symbol on first use, and again after a reconnect. All symbols share one WebSocket."""

    def __init__(self, connect: Connect) -> None:
        self.is_venue_full = False
        """Whether the latest attempt to connect was rejected at the venue's limit of WebSockets."""
        self._connect = connect
        self._books: dict[str, asyncio.Future[_LocalBook | ApiError]] = {}
        """A future is pending until the symbol's snapshot has arrived on the current connection."""
        self._lost_books: dict[str, Book] = {}
        """Each book as it was when its connection was last lost."""
        self._changes: dict[str, asyncio.Event] = {}
        """An event is set, and removed, at the next change of the symbol's book."""
        self._socket: aiohttp.ClientWebSocketResponse | None = None
        self._task: asyncio.Task[None] | None = None
        self._failure: ApiError | None = None
        self._heartbeats = HeartbeatClock()
        self._is_late = False
        """Whether heartbeats are missing or delayed. The venue cannot see a dead link, or a queue in a proxy."""
        self._late_timer: asyncio.TimerHandle | None = None
        self._reconnect_at: float | None = None

    def __contains__(self, symbol: str) -> bool:
        return symbol in self._books

    async def get_book(self, symbol: str) -> Book:
        """Return a book, and wait while there is no connection. Raises ApiError if the subscription is rejected."""
        if self._failure is not None:
            raise self._failure
        if (future := self._books.get(symbol)) is None:
            future = self._books[symbol] = asyncio.get_running_loop().create_future()
            self._task = self._task or spawn(self._follow(), self._fail)
            await self._subscribe([symbol])
        book = await asyncio.shield(future)
        if isinstance(book, ApiError):
            raise book
        return book.present(self._is_late)

    async def follow(self, symbol: str, timeout_s: float | None) -> AsyncGenerator[Book]:
        """Yield the book of a subscribed symbol, and then its changes until the timeout. Raises as `get_book` does."""
        clock = asyncio.get_running_loop().time
        deadline = None if timeout_s is None else clock() + timeout_s
        while self._task is not None and not self._task.done():
            changed = self._changes.setdefault(symbol, asyncio.Event())
            if symbol not in self._books or self._books[symbol].done():
                yield await self.get_book(symbol)
            elif symbol in self._lost_books:
                yield self._lost_books[symbol]
            if deadline is not None and clock() >= deadline:
                return
            try:
                async with asyncio.timeout_at(deadline):
                    await changed.wait()
            except TimeoutError:
                return
        if self._failure is not None:
            raise self._failure

    def _fail(self, error: Exception) -> None:
        """Fail every reader, now and later. The books would otherwise look current, but never change again."""
        log_failure(error)
        self._failure = ApiError("internal_error", f"the client cannot follow the books: {error!r}; open a new client")
        for symbol, future in self._books.items():
            if not future.done():
                future.set_result(self._failure)
            self._announce_change(symbol)

    def _announce_change(self, symbol: str) -> None:
        if (changed := self._changes.pop(symbol, None)) is not None:
            changed.set()

    async def close(self) -> None:
        """Disconnect."""
        if self._late_timer is not None:
            self._late_timer.cancel()
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
        for symbol in list(self._changes):
            self._announce_change(symbol)

    async def _subscribe(self, symbols: list[str]) -> None:
        with suppress(OSError):  # the next connection subscribes again
            for symbol in symbols:
                if self._socket is not None:
                    await self._socket.send_str(msgspec.json.encode(messages.Subscribe(symbol, 0)).decode())

    async def _open_socket(self) -> aiohttp.ClientWebSocketResponse:
        is_venue_full = False
        try:
            return await self._connect()
        except aiohttp.WSServerHandshakeError as error:  # it does not have the response's body
            is_venue_full = error.status == HTTPStatus.TOO_MANY_REQUESTS
            raise
        finally:
            self.is_venue_full = is_venue_full

    async def _follow(self) -> None:
        while True:
            with suppress(OSError, aiohttp.ClientError):
                async with await self._open_socket() as socket:
                    self._socket, self._heartbeats = socket, HeartbeatClock()
                    self._note_delay(0)
                    await self._subscribe(list(self._books))
                    async for message in socket:
                        if message.type is aiohttp.WSMsgType.TEXT:
                            with suppress(msgspec.ValidationError):  # a type that a later version has added
                                self._apply(_decode(message.data))
            self._socket = None
            for symbol in [symbol for symbol, future in self._books.items() if future.done()]:
                self._lost_books[symbol] = self._get_local_book(symbol).present(is_late=True)
                self._books[symbol] = asyncio.get_running_loop().create_future()
                self._announce_change(symbol)
            await asyncio.sleep(RECONNECT_S)

    def _check_heartbeat(self, heartbeat: messages.Heartbeat) -> None:
        """Note its delay. Raises ConnectionError if that lasts, because a clock that lost time looks like a queue."""
        now = asyncio.get_running_loop().time()
        delay_s = self._heartbeats.measure_delay(datetime.fromisoformat(heartbeat.time), now)
        self._note_delay(delay_s)
        if delay_s + _HEARTBEAT_S < _STALE_S or self._books.keys() <= set(heartbeat.stale_symbols):
            self._reconnect_at = None
        elif self._reconnect_at is None:
            self._reconnect_at = now + _LATE_RECONNECT_S
        elif now >= self._reconnect_at:
            raise ConnectionError("heartbeats stay late")

    def _note_delay(self, delay_s: float) -> None:
        """Note how far the connection is behind. Without another call, that grows until the books are stale."""
        if self._late_timer is not None:
            self._late_timer.cancel()
        self._set_late(delay_s >= _STALE_S)
        self._late_timer = asyncio.get_running_loop().call_later(
            _STALE_S - delay_s, lambda: self._set_late(is_late=True)
        )

    def _set_late(self, is_late: bool) -> None:
        if is_late != self._is_late:
            self._is_late = is_late
            for symbol in (symbol for symbol, future in self._books.items() if future.done()):
                self._announce_change(symbol)

    def _apply(self, message: messages.ServerMessage) -> None:
        if isinstance(message, messages.Snapshot):
            if self._books[message.symbol].done():  # the instrument has moved to another partition
                self._books[message.symbol] = asyncio.get_running_loop().create_future()
            self._books[message.symbol].set_result(_LocalBook(message))
            self._announce_change(message.symbol)
        elif isinstance(message, messages.Update):
            self._get_local_book(message.symbol).apply(message)
            self._announce_change(message.symbol)
        elif isinstance(message, messages.Heartbeat):
            self._check_heartbeat(message)
            for symbol in (symbol for symbol, future in self._books.items() if future.done()):
                if (book := self._get_local_book(symbol)).is_stale != (symbol in message.stale_symbols):
                    book.is_stale = not book.is_stale
                    self._announce_change(symbol)
        elif isinstance(message, messages.Reject) and message.symbol is not None:
            self._books.pop(message.symbol).set_result(ApiError(message.code, message.message))
            self._announce_change(message.symbol)

    def _get_local_book(self, symbol: str) -> _LocalBook:
        book = self._books[symbol].result()
        assert isinstance(book, _LocalBook), "a rejected symbol is removed"
        return book
