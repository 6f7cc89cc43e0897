"""The member's Python client (docs/bots/python.md).

    with Client("http://127.0.0.1:9080", "acme") as client:
        order = client.buy("ALFA", 10, "9.50")

A reject by the venue raises RejectError, and any other failure its base class ApiError.
"""

import asyncio
import logging
import secrets
import ssl
import sys
import threading
import uuid
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator
from contextlib import AsyncExitStack, aclosing, suppress
from datetime import date, datetime
from decimal import Decimal
from functools import partial, wraps
from types import EllipsisType
from typing import Any, Concatenate, Self, TypedDict, Unpack

import aiohttp
import msgspec

from ordinal.api import member_messages as messages
from ordinal.api.addresses import check_scheme
from ordinal.api.errors import REJECTED, TEMPORARY_CODES, ApiError, Error
from ordinal.api.member_messages import (
    Fill,
    MemberIdentity,
    News,
    NewsEvent,
    Order,
    OrderEvent,
    OrderType,
    Settlement,
    Statement,
    StatementEntry,
    TimeInForce,
)
from ordinal.api.public_messages import PAGE_ROWS, Interval, Settled, Side
from ordinal.api.schemas import Response
from ordinal.client.disconnect_watch import DisconnectWatch
from ordinal.client.frames import make_rows, to_frame
from ordinal.client.http import REPEAT_AFTER_S, HttpClient, HttpRequest, NotSentError, format_target, open_client
from ordinal.client.local_book import RECONNECT_S, Band, Book, BookFeed, Level
from ordinal.client.market_data import Candle, Instrument, Moment, Number, Trade, format_bound, read_number
from ordinal.client.runtime import limit_time, reason_of
from ordinal.client.timed_streams import TimedStream

__all__ = [
    "ApiError",
    "AsyncClient",
    "Balance",
    "Band",
    "Book",
    "Candle",
    "Client",
    "Fill",
    "Instrument",
    "Level",
    "MemberIdentity",
    "News",
    "NewsEvent",
    "Order",
    "OrderEvent",
    "Position",
    "Positions",
    "RejectError",
    "Settlement",
    "Statement",
    "StatementEntry",
    "Trade",
    "to_frame",
]

_SILENCE_S = 15
"""Time without a message after which a WebSocket counts as lost. The venue's heartbeats come more often."""
_PING_AFTER_S = 6
"""Time without a byte after which the WebSocket of the books is pinged. After half as long again, it counts as lost."""
_LOG_QUERIES = ("statement", "trades", "candles")
"""The paths that may take long on an ordinary day, so that a repeat would only double the venue's work."""
_DEFAULT_FILLS = 100
_FILLS_PER_PAGE = 1_000
_DEFAULT_ROWS = 100
"""The number of trades or candles of a call without a start or a limit."""
_INTERRUPT_S = 0.1
"""How often a blocked call lets Python handle Ctrl-C. On Windows, a wait cannot be interrupted."""
_INCONCLUSIVE_CODES = ("unauthorized", "forbidden", "internal_error", "NOT_ENTITLED")
"""The errors of a retry that say nothing about the earlier attempt."""
_MOMENTARY_REJECTS = ("THROTTLED", "GATE_CLOSED")
"""The rejects that leave the ID unused. If a retry gets one, the earlier attempt may still be executed."""
_CursorMessage = messages.Authenticated | OrderEvent | NewsEvent | messages.EventWithheld | messages.StreamHeartbeat
_decode_message = msgspec.json.Decoder(messages.VenueMessage).decode


class RejectError(ApiError):
    """The venue has rejected a request. `code` is the reason, such as INSTRUMENT_HALTED.

    A refused replace can reduce or cancel its order. `outcome` is then that Order, or None if the venue has not said.
    """


class _RejectOutcome(msgspec.Struct, frozen=True):
    order: Order | None = None


class _RejectedError(Error, frozen=True):
    outcome: _RejectOutcome = _RejectOutcome()


class Instructions(TypedDict, total=False):
    """The optional terms that a replace can also change. An expiry makes `gtd` the default `time_in_force`."""

    time_in_force: TimeInForce
    post_only: bool
    display_quantity: Number
    min_quantity: Number
    expire_time: datetime
    expire_date: date
    self_trade_prevention: messages.SelfTradePrevention
    self_trade_id: str
    short_sale: messages.ShortSale


class OrderOptions(Instructions, total=False):
    """The optional terms of an order. Pass a `client_order_id` to be able to repeat a call after your own crash."""

    client_order_id: str
    type: OrderType
    stop_price: Number
    account: str


class Balance(Response, frozen=True):
    """The balance in one asset.

    `available` is `total` minus what is `held`, `reserved` for open orders, and the `collateral` of short positions.
    """

    total: Decimal
    held: Decimal
    reserved: Decimal
    available: Decimal
    credit_line: Decimal
    collateral: Decimal = Decimal(0)


class Position(Response, frozen=True):
    """The holding of one asset. `price` and `value` are None if no trade has given the asset a price.

    `collateral` is the part of `quantity` that is locked for short positions. `average_price`, in the asset `quote`, is
    that of `quantity` minus `net_deposits`. `pnl` is the gain from all trades in the asset, after fees. It is the sum
    of `unrealized_pnl` and `realized_pnl`. Each of these is None if it is unknown.
    """

    asset: str
    quantity: Decimal
    net_deposits: Decimal
    price: Decimal | None
    value: Decimal | None
    collateral: Decimal = Decimal(0)
    available: Decimal | None = None
    average_price: Decimal | None = None
    quote: str | None = None
    unrealized_pnl: Decimal | None = None
    realized_pnl: Decimal | None = None
    pnl: Decimal | None = None


class Positions(Response, frozen=True):
    """All holdings, cash included, valued in `currency`. `pnl` is `equity` minus `net_deposits`.

    `closed_positions` are the assets that the participant has traded and no longer has.
    """

    currency: str
    equity: Decimal
    net_deposits: Decimal
    pnl: Decimal
    positions: list[Position]
    closed_positions: list[Position] = []


class _Instruments(msgspec.Struct):
    instruments: list[Instrument]


class _Page(msgspec.Struct):
    """A page of trades or of candles."""

    trades: list[Trade] = []
    candles: list[Candle] = []
    next: str | None = None
    history_removed: bool = False


class _Balances(msgspec.Struct):
    balances: dict[str, Balance]


class AsyncClient:
    """Trades as the participant of a member token. Tasks may share one client. Use `async with`, or call `close`.

    Public data needs no token.

    Each call retries, without repeating its effect, for `timeout_s`. It then raises ApiError with the code
    `outcome_unknown` if its request may have been executed.

    With `cancel_on_disconnect`, the venue cancels all of the token's open orders, even `gtc` ones, when this
    client is closed, killed or cut off.
    """

    def __init__(
        self,
        url: str,
        token: str = "",
        *,
        tls: ssl.SSLContext | None = None,
        timeout_s: float = 30,
        cancel_on_disconnect: bool = False,
    ) -> None:
        check_scheme(url, tls)
        self._url = url.rstrip("/")
        self._token = token
        self._tls = tls
        self._timeout_s = timeout_s
        self._stack = AsyncExitStack()
        self._http: HttpClient | None = None
        self._has_connected = False
        self._identity: MemberIdentity | None = None
        self._warnings: set[str] = set()
        self._watch = (
            DisconnectWatch(lambda: self._open_socket(messages.STREAM_PATH), token) if cancel_on_disconnect else None
        )
        # Silence is measured in bytes here, because one snapshot can take minutes on a slow link.
        self._books = BookFeed(lambda: self._open_socket("/api/v1/stream", _PING_AFTER_S))
        self._timed_events = TimedStream(partial(self._follow, OrderEvent), self.get_cursor)
        self._timed_news = TimedStream(partial(self._follow, NewsEvent), self.get_cursor)

    @classmethod
    async def join(
        cls, url: str, code: str, name: str, *, tls: ssl.SSLContext | None = None, timeout_s: float = 30
    ) -> Self:
        """Become a new participant with a join code, and return its client. Keep its `token` to come back later."""
        async with AsyncClient(url, "", tls=tls, timeout_s=timeout_s) as anonymous:
            return cls(url, await anonymous._join(code, name), tls=tls, timeout_s=timeout_s)

    async def _join(self, code: str, name: str) -> str:
        request = messages.Join(code, name, retry_key=secrets.token_hex())
        return (await self._call("POST", "join", messages.Joined, request)).token

    @property
    def token(self) -> str:
        """The secret of the member token."""
        return self._token

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections. Orders stay in the book, unless the client has `cancel_on_disconnect`."""
        if self._watch is not None:
            await self._watch.close()
        await self._books.close()
        await self._timed_events.close()
        await self._timed_news.close()
        await self._stack.aclose()

    async def buy(
        self, symbol: str, quantity: Number, price: Number | EllipsisType = ..., **options: Unpack[OrderOptions]
    ) -> Order:
        """Enter a buy order, and return its state after any immediate fills.

        Omit `price` for a market or stop order. A price of None, which `Book.last` can be, raises ApiError.
        """
        return await self._enter("buy", symbol, quantity, price, options)

    async def sell(
        self, symbol: str, quantity: Number, price: Number | EllipsisType = ..., **options: Unpack[OrderOptions]
    ) -> Order:
        """Enter a sell order, like `buy`."""
        return await self._enter("sell", symbol, quantity, price, options)

    async def replace(
        self,
        order_id: str,
        *,
        quantity: Number | None = None,
        price: Number | None = None,
        stop_price: Number | None = None,
        client_order_id: str | None = None,
        **instructions: Unpack[Instructions],
    ) -> Order:
        """Change an order. `quantity` is the new total, which includes the filled quantity.

        After a RejectError, the order may have been reduced or canceled. The error's `outcome` shows that.
        """
        terms = _format_terms({"quantity": quantity, "price": price, "stop_price": stop_price, **instructions})
        amendment = messages.Amendment(client_order_id or uuid.uuid4().hex, **terms)
        return await self._call("PATCH", "orders/{order_id}", Order, amendment, order_id=order_id)

    async def cancel(self, order_id: str) -> Order:
        """Cancel an order. If it has been filled, raise RejectError with the code ORDER_ENDED."""
        return await self._call("DELETE", "orders/{order_id}", Order, order_id=order_id)

    async def cancel_all(self, symbol: str | None = None, side: Side | None = None) -> int:
        """Cancel the participant's open orders, also those of other tokens and FIX sessions. Return their number."""
        return (await self._call("DELETE", "orders", messages.CanceledOrders, symbol=symbol, side=side)).canceled

    async def get_order(self, order_id: str) -> Order:
        """Return an order's current state."""
        return await self._call("GET", "orders/{order_id}", Order, order_id=order_id)

    async def find_order(self, client_order_id: str) -> Order | None:
        """Return the order that has or had this ID, or None if the venue remembers none.

        Logs a warning, once per client, if None may stand for an order that the venue has forgotten. Raises ApiError
        `history_removed` if the venue knows that the ID was used, but no longer has the outcome.
        """
        found = await self._call("GET", "orders", messages.Orders, client_order_id=client_order_id)
        if found.incomplete and found.id_used:
            problem = f"client_order_id {client_order_id} was used, but its outcome is no longer remembered"
            raise ApiError("history_removed", f"{problem}; list_fills has any fills")
        if found.incomplete:
            self._warn_once("find_order: None does not rule out an old order, because the venue has forgotten some")
        return next(iter(found.orders), None)

    async def list_orders(self, symbol: str | None = None) -> list[Order]:
        """List the participant's open orders."""
        return make_rows(Order, (await self._call("GET", "orders", messages.Orders, symbol=symbol)).orders)

    async def list_fills(self, symbol: str | None = None, limit: int | EllipsisType | None = ...) -> list[Fill]:
        """List the participant's latest `limit` fills, corrections and busts, newest first. None lists them all.

        The default is 100. Logs a warning, once per client, if that default or retention leaves out older fills.
        """
        if limit is ...:
            wanted = _DEFAULT_FILLS + 1
        elif limit is None:
            wanted = sys.maxsize
        else:
            wanted = limit
        fills = make_rows(Fill, [])
        cursor, is_removed = None, False
        while len(fills) < wanted:
            count = str(min(wanted - len(fills), _FILLS_PER_PAGE))
            page = await self._call("GET", "fills", messages.Fills, symbol=symbol, limit=count, cursor=cursor)
            fills += page.fills
            is_removed = is_removed or page.history_removed
            if (cursor := page.next) is None:
                break
        if is_removed and len(fills) < wanted:
            self._warn_once("list_fills: older fills may be missing, because the venue no longer has that history")
        if limit is ... and len(fills) > _DEFAULT_FILLS:
            self._warn_once(f"list_fills: only the latest {_DEFAULT_FILLS} fills are returned; pass limit=None for all")
            del fills[_DEFAULT_FILLS:]
        return fills

    def _warn_once(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            logging.getLogger("ordinal").warning(text)

    async def get_balances(self, *, settled: Settled | None = None) -> dict[str, Balance]:
        """Return the participant's balances, by asset. They include every fill that has been reported.

        `settled` selects the settled contracts, as in `list_instruments`.
        """
        return (await self._call("GET", "balances", _Balances, settled=settled)).balances

    async def get_positions(self, *, settled: Settled | None = None) -> Positions:
        """Return the participant's positions at the current marks, with its equity and PnL.

        `settled` selects the settled contracts, as in `list_instruments`. The totals always include all of them.
        """
        found = await self._call("GET", "positions", Positions, settled=settled)
        held, closed = make_rows(Position, found.positions), make_rows(Position, found.closed_positions)
        return msgspec.structs.replace(found, positions=held, closed_positions=closed)

    async def get_statement(self, first_day: date | str | None = None, last_day: date | str | None = None) -> Statement:
        """Return every ledger entry from the first to the last trading day, newest first, between two balances.

        Logs a warning, once per client, if retention has removed entries that may belong to those days.
        """
        days = {"first_day": first_day, "last_day": last_day}
        query = {name: _format_day(name, day) for name, day in days.items() if day is not None}
        read = partial(self._call, "GET", "statement", Statement, limit=str(messages.STATEMENT_TRANSACTIONS))
        pages = [await read(**query)]
        while (cursor := pages[-1].next) is not None:
            pages.append(await read(**query, cursor=cursor))
        if pages[-1].history_removed:
            self._warn_once("get_statement: older entries may be missing, because the venue no longer has that history")
        entries = make_rows(StatementEntry, (entry for page in pages for entry in page.entries))
        opening = dict.fromkeys(pages[0].closing, Decimal(0)) | pages[-1].opening
        return msgspec.structs.replace(pages[-1], opening=opening, entries=entries, closing=pages[0].closing)

    async def get_identity(self) -> MemberIdentity:
        """Return the token's participant, and whether the token may trade."""
        return await self._call("GET", "member", MemberIdentity)

    async def list_instruments(self, *, settled: Settled | None = None) -> list[Instrument]:
        """List all instruments, including those whose `status` is delisted.

        `settled="none"` leaves out the settled contracts, and `"recent"` keeps only the 10 that were paid last.
        """
        found = await self._call("GET", "instruments", _Instruments, settled=settled)
        return make_rows(Instrument, found.instruments)

    async def get_instrument(self, symbol: str) -> Instrument:
        """Return an instrument's terms."""
        found = (await self._call("GET", "instruments", _Instruments, search=symbol, limit="1")).instruments
        if not found or found[0].symbol != symbol:
            raise ApiError("unknown_symbol", f"no instrument has the symbol {symbol!r}")
        return found[0]

    async def list_trades(
        self,
        symbol: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        limit: int | EllipsisType | None = ...,
    ) -> list[Trade]:
        """List everyone's trades from `start` up to `end`, oldest first, as they stand after busts and corrections.

        `limit` keeps only the latest ones. By default that is all with a `start`, and otherwise 100. If the venue has
        removed a part of the range after `start`, this raises ApiError `history_removed`, with the rest as `outcome`.
        """
        return make_rows(Trade, await self._list_range("trades", start, end, limit, symbol=symbol))

    async def list_candles(
        self,
        symbol: str,
        interval: Interval = "1m",
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        limit: int | EllipsisType | None = ...,
    ) -> list[Candle]:
        """List the candles that overlap a range, like `list_trades`. An interval without trades has no candle."""
        return make_rows(Candle, await self._list_range("candles", start, end, limit, symbol=symbol, interval=interval))

    async def _list_range(
        self, name: str, start: Moment | None, end: Moment | None, limit: int | EllipsisType | None, **query: str
    ) -> list[Any]:
        if limit is not ... and limit is not None and limit < 1:
            raise ApiError("invalid_request", f"limit: {limit} is not allowed; allowed: 1 or more, or None for all")
        is_default_limit = limit is ... and start is None
        if is_default_limit:
            wanted = _DEFAULT_ROWS + 1
        elif limit is ... or limit is None:
            wanted = sys.maxsize
        else:
            wanted = limit
        query["start"] = format_bound("start", "1970-01-01" if start is None else start)
        if end is not None:
            query["end"] = format_bound("end", end)
        rows: list[Any] = []
        while True:
            page = await self._call("GET", name, _Page, **query, limit=str(min(wanted - len(rows), PAGE_ROWS)))
            rows[:0] = getattr(page, name)
            if page.next is None or len(rows) == wanted:
                break
            query["cursor"] = page.next
        if page.history_removed and len(rows) < wanted:
            problem = f"list_{name}: the venue no longer has the older {name} of this range"
            if start is not None:
                raise ApiError("history_removed", f"{problem}; give a later start, or use this error's outcome", rows)
            self._warn_once(problem)
        if is_default_limit and len(rows) > _DEFAULT_ROWS:
            self._warn_once(f"list_{name}: only the latest {_DEFAULT_ROWS} are returned; pass a start or a limit")
            del rows[0]
        return rows

    async def get_book(self, symbol: str) -> Book:
        """Return an order book. The first call subscribes to the public feed, and later ones make no request."""
        if symbol not in self._books:  # unlike a failed WebSocket handshake, this has an error with a code
            await self._call("GET", "book", object, symbol=symbol, depth="1")
        try:
            async with asyncio.timeout(self._timeout_s):
                return await self._books.get_book(symbol)
        except TimeoutError:
            problem = f"{self._url}: no market data within {self._timeout_s:g} s"
            if self._books.is_venue_full:
                remedy = "the venue has no free WebSocket; its operator can raise limits.websocket_connections"
                raise ApiError("overloaded", f"{problem}: {remedy}") from None
            raise ApiError("unreachable", problem) from None

    async def follow_book(self, symbol: str, timeout_s: float | None = None) -> AsyncGenerator[Book]:
        """Yield an order book now, and again whenever it has changed. With a timeout, end after that many seconds.

        A slow loop skips to the latest book. This reconnects for as long as it takes, and first yields a `stale` book.
        """
        if symbol not in self._books:
            await self.get_book(symbol)
        async with aclosing(self._books.follow(symbol, timeout_s)) as books:
            async for book in books:
                yield book

    async def get_cursor(self) -> str:
        """Return the cursor after the participant's latest event."""
        return (await self._call("GET", "member", messages.MemberState)).cursor

    async def list_news(self, limit: int = 100) -> list[News]:
        """List the latest news items for all and for this participant, newest first.

        Logs a warning, once per client, if there are fewer than `limit` because retention has removed older ones.
        """
        found = await self._call("GET", "news", messages.NewsList, limit=str(limit))
        if found.incomplete and len(found.news) < limit:
            self._warn_once("list_news: older items are missing, because the venue no longer has that history")
        return make_rows(News, found.news)

    def follow_news(self, cursor: str | None = None, timeout_s: float | None = None) -> AsyncGenerator[NewsEvent]:
        """Yield the news items after `cursor`, or from the first iteration on, each exactly once.

        It takes the same cursors as `follow_events`, and reconnects and ends in the same way.
        """
        return self._follow(NewsEvent, cursor) if timeout_s is None else self._timed_news.follow(cursor, timeout_s)

    def follow_events(self, cursor: str | None = None, timeout_s: float | None = None) -> AsyncGenerator[OrderEvent]:
        """Yield the participant's events after `cursor`, or from the first iteration on, each exactly once.

        With a timeout, the loop ends after that many seconds. The next call with a timeout and without a cursor
        continues where it ended, so that no event is lost.

        This reconnects for as long as it takes. It raises ApiError if the token or the cursor is not valid, and with
        the code `withheld`, whose `outcome` is the cursor to continue from, if the operator has withheld a report.
        The code `position_lost` means the venue has lost data since the cursor: check your fills, and get a new one.
        """
        return self._follow(OrderEvent, cursor) if timeout_s is None else self._timed_events.follow(cursor, timeout_s)

    async def _follow[Event: (OrderEvent, NewsEvent)](
        self, kind: type[Event], cursor: str | None
    ) -> AsyncGenerator[Event]:
        self._identity = self._identity or await self.get_identity()  # fails at once for a wrong URL
        while True:
            with suppress(OSError, aiohttp.ClientError):  # includes TimeoutError
                async with await self._open_socket(messages.STREAM_PATH) as socket:
                    await socket.send_str(msgspec.json.encode(messages.Authenticate(self._token, cursor)).decode())
                    while (message := await _receive(socket)) is not None:
                        cursor = message.cursor
                        if isinstance(message, kind):
                            yield message
                        elif isinstance(message, messages.EventWithheld) and kind is OrderEvent:
                            raise ApiError("withheld", "the operator has withheld a report that may be yours", cursor)
            await asyncio.sleep(RECONNECT_S)

    async def _enter(
        self, side: Side, symbol: str, quantity: Number, price: Number | EllipsisType, options: OrderOptions
    ) -> Order:
        terms: dict[str, Any] = {"client_order_id": uuid.uuid4().hex, **options}
        if price is not ...:
            terms["price"] = price
        for name in terms.keys() & {"price", "stop_price"}:
            if terms[name] is None:
                raise ApiError("invalid_request", f"{name}: None is not a price; give one, or omit the argument")
        order_type: OrderType = "limit" if "price" in terms else "market"
        if "stop_price" in terms:
            order_type = "stop_limit" if "price" in terms else "stop"
        terms = _format_terms({"quantity": quantity, "type": order_type, **terms})
        if self._watch is not None:
            terms["require_cancel_on_disconnect"] = True
        request = messages.NewOrder(symbol=symbol, side=side, **terms)
        return await self._call("POST", "orders", Order, request)

    async def _open_http(self) -> HttpClient:
        if self._http is None:
            self._http = await self._stack.enter_async_context(open_client(self._token, self._tls))
        return self._http

    async def _open_socket(self, path: str, ping_after_s: float | None = None) -> aiohttp.ClientWebSocketResponse:
        timeouts = aiohttp.ClientWSTimeout(ws_receive=None if ping_after_s else _SILENCE_S, ws_close=1)
        session = (await self._open_http()).unpooled
        async with asyncio.timeout(_SILENCE_S):
            return await session.ws_connect(self._url + path, timeout=timeouts, heartbeat=ping_after_s, max_msg_size=0)

    async def _call[Result](
        self, method: str, path: str, schema: type[Result], body: object = None, **parameters: str | None
    ) -> Result:
        """Repeat a request until it has an outcome. Every request of this API can be repeated safely."""
        if not isinstance(order_id := parameters.get("order_id", ""), str):
            raise ApiError("invalid_request", f"order_id: {order_id!r:.40} is not text; pass the order's order_id")
        target = format_target(f"/api/v1/{path}", {key: it for key, it in parameters.items() if it is not None})
        data = b"" if body is None else msgspec.json.encode(body, enc_hook=_convert_scalar)
        request = HttpRequest(method, self._url + target, data, None if path in _LOG_QUERIES else REPEAT_AFTER_S)
        if schema is messages.CanceledOrders:
            request.merge = _add_canceled
        failure = ApiError("unreachable", f"{self._url}: no response")
        is_in_doubt = False  # whether any attempt, including one in progress, may have changed something
        with suppress(TimeoutError):
            async with limit_time(self._timeout_s, request.get_progress):
                while True:
                    is_earlier_in_doubt = is_in_doubt
                    try:
                        if body is not None and self._watch is not None:  # an order or a replace
                            await self._watch.connect()
                            self._has_connected = True
                        is_in_doubt = method != "GET"
                        return msgspec.json.decode(await self._send(request), type=schema)
                    except NotSentError as error:
                        failure, is_in_doubt = ApiError("unreachable", f"{self._url}: {error}"), is_earlier_in_doubt
                        if not self._has_connected and not is_earlier_in_doubt:
                            break
                    except ConnectionError as error:
                        failure = ApiError("unreachable", f"{self._url}: {reason_of(error)}")
                    except ApiError as error:
                        if self._watch is not None and error.code == "not_ready":
                            self._watch.on_not_ready()
                        if is_earlier_in_doubt and error.code in _INCONCLUSIVE_CODES:
                            failure = error
                            break
                        is_momentary = is_earlier_in_doubt and error.code in _MOMENTARY_REJECTS
                        if error.code not in TEMPORARY_CODES and not is_momentary:
                            raise
                        failure, is_in_doubt = error, is_earlier_in_doubt or error.code == "outcome_unknown"
                    await asyncio.sleep(RECONNECT_S)
        if not is_in_doubt:
            raise failure
        request_id = getattr(body, "client_order_id", None)
        remedy = "repeat the call" + (f" with client_order_id={request_id!r}" if request_id else "")
        raise ApiError("outcome_unknown", f"no outcome yet ({failure}); {remedy}", request_id) from failure

    async def _send(self, request: HttpRequest) -> bytes:
        response = await (await self._open_http()).send(request)
        self._has_connected = True
        if response.status == 200:
            return response.content
        try:
            error = msgspec.json.decode(response.content, type=_RejectedError if response.status == REJECTED else Error)
        except msgspec.DecodeError:
            if response.status >= 500:  # from a proxy, which may have passed the request on
                raise ConnectionError(f"HTTP status {response.status}") from None
            raise ApiError("not_found", f"{self._url}: HTTP status {response.status}; is this the venue?") from None
        if isinstance(error, _RejectedError):
            raise RejectError(error.code, error.message, error.outcome.order)
        raise ApiError(error.code, error.message)


async def _receive(socket: aiohttp.ClientWebSocketResponse) -> _CursorMessage | None:
    """Return the next message that has a cursor, or None if the client should reconnect. Raises ApiError."""
    while (frame := await socket.receive()).type is aiohttp.WSMsgType.TEXT:
        with suppress(msgspec.ValidationError):  # a type that a later version has added
            message = _decode_message(frame.data)
            if isinstance(message, _CursorMessage):
                return message
            if isinstance(message, messages.RequestError) and message.code not in TEMPORARY_CODES:
                raise ApiError(message.code, message.message)
    return None


def _format_terms(terms: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of an order or a replace, with numbers as text."""
    has_expiry = terms.get("expire_time") is not None or terms.get("expire_date") is not None
    numbers = {name: _format_number(it) for name, it in terms.items() if name.endswith(("quantity", "price"))}
    return ({"time_in_force": "gtd"} if has_expiry else {}) | terms | numbers


def _format_number(number: Number | None) -> str | None:
    return None if number is None else f"{read_number(number):f}"


def _format_day(name: str, day: date | str) -> str:
    if isinstance(day, datetime):  # its trading day depends on the venue's time zone and day end
        raise ApiError("invalid_request", f'{name}: {day} is a time; pass a day, such as "{day.date()}"')
    return str(day)


def _add_canceled(*results: bytes) -> bytes:
    total = sum(msgspec.json.decode(it, type=messages.CanceledOrders).canceled for it in results)
    return msgspec.json.encode(messages.CanceledOrders(total))


def _convert_scalar(value: Any) -> object:
    """Return the plain value of a scalar of pandas or NumPy. msgspec does not encode subclasses."""
    if isinstance(value, datetime):
        return value.isoformat(timespec="microseconds")
    if getattr(value, "ndim", None) == 0:
        return value.item()
    raise ApiError("invalid_request", f"a value of the type {type(value).__name__} cannot be sent")


def _block[**Arguments, Result](
    method: Callable[Concatenate[AsyncClient, Arguments], Coroutine[Any, Any, Result]],
) -> Callable[Concatenate[Client, Arguments], Result]:
    @wraps(method)
    def call(client: Client, /, *arguments: Arguments.args, **keywords: Arguments.kwargs) -> Result:
        return client._run(method(client._client, *arguments, **keywords))

    return call


class Client:
    """Trades as the participant of a member token. Threads may share one client. Use `with`, or call `close`.

        with Client("http://127.0.0.1:9080", "acme") as client:
            order = client.buy("ALFA", 10, "9.50")

    Public data needs no token. A reject by the venue raises RejectError, and any other failure its base class ApiError.

    Each call retries, without repeating its effect, for `timeout_s`. It then raises ApiError with the code
    `outcome_unknown` if its request may have been executed. With `cancel_on_disconnect`, the venue cancels all of the
    token's open orders when this client is closed, killed or cut off. `tls` replaces the system's authorities.

    It runs an AsyncClient, which has the same methods, in a thread of its own.
    """

    def __init__(
        self,
        url: str,
        token: str = "",
        *,
        tls: ssl.SSLContext | None = None,
        timeout_s: float = 30,
        cancel_on_disconnect: bool = False,
    ) -> None:
        self._client = AsyncClient(url, token, tls=tls, timeout_s=timeout_s, cancel_on_disconnect=cancel_on_disconnect)
        # Windows' default loop would take over the main thread's signal wake-ups, which a notebook needs for Ctrl-C.
        self._loop = asyncio.SelectorEventLoop()
        stopped = self._loop.create_future()
        self._thread = threading.Thread(target=_serve, args=(self._client, stopped), name="ordinal-client", daemon=True)
        self._thread.start()
        self._finalizer = weakref.finalize(self, _stop, self._thread, stopped)

    @classmethod
    def join(cls, url: str, code: str, name: str, *, tls: ssl.SSLContext | None = None, timeout_s: float = 30) -> Self:
        """Become a new participant with a join code, and return its client. Keep its `token` to come back later."""
        with Client(url, "", tls=tls, timeout_s=timeout_s) as anonymous:
            return cls(url, anonymous._run(anonymous._client._join(code, name)), tls=tls, timeout_s=timeout_s)

    @property
    def token(self) -> str:
        """The secret of the member token."""
        return self._client.token

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections, as the end of the program also does.

        Orders stay in the book, unless the client has `cancel_on_disconnect`.
        """
        self._finalizer()

    buy = _block(AsyncClient.buy)
    sell = _block(AsyncClient.sell)
    replace = _block(AsyncClient.replace)
    cancel = _block(AsyncClient.cancel)
    cancel_all = _block(AsyncClient.cancel_all)
    get_order = _block(AsyncClient.get_order)
    find_order = _block(AsyncClient.find_order)
    list_orders = _block(AsyncClient.list_orders)
    list_fills = _block(AsyncClient.list_fills)
    get_balances = _block(AsyncClient.get_balances)
    get_positions = _block(AsyncClient.get_positions)
    get_statement = _block(AsyncClient.get_statement)
    get_identity = _block(AsyncClient.get_identity)
    list_instruments = _block(AsyncClient.list_instruments)
    get_instrument = _block(AsyncClient.get_instrument)
    list_trades = _block(AsyncClient.list_trades)
    list_candles = _block(AsyncClient.list_candles)
    get_book = _block(AsyncClient.get_book)
    get_cursor = _block(AsyncClient.get_cursor)
    list_news = _block(AsyncClient.list_news)

    def follow_events(self, cursor: str | None = None, timeout_s: float | None = None) -> Generator[OrderEvent]:
        """Yield the participant's events after `cursor`, or from the first iteration on, each exactly once.

        With a timeout, the loop ends after that many seconds, and the next such loop continues there. It reconnects
        and raises errors as `AsyncClient.follow_events` does.
        """
        return self._iterate(self._client.follow_events(cursor, timeout_s))

    def follow_news(self, cursor: str | None = None, timeout_s: float | None = None) -> Generator[NewsEvent]:
        """Yield the news items after `cursor`, or from the first iteration on, as `follow_events` does for events."""
        return self._iterate(self._client.follow_news(cursor, timeout_s))

    def follow_book(self, symbol: str, timeout_s: float | None = None) -> Generator[Book]:
        """Yield an order book now, and again whenever it has changed. With a timeout, end after that many seconds.

        A slow loop skips to the latest book. This reconnects for as long as it takes, and first yields a `stale` book.
        """
        return self._iterate(self._client.follow_book(symbol, timeout_s))

    def _iterate[Result](self, stream: AsyncGenerator[Result]) -> Generator[Result]:
        async def receive() -> Result | None:
            return await anext(stream, None)

        while (item := self._run(receive())) is not None:  # once `stream` is dropped, the event loop closes it
            yield item

    def _run[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        if not self._finalizer.alive:
            work.close()
            raise RuntimeError("the client is closed")
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            while not future.done():
                with suppress(TimeoutError):
                    future.exception(_INTERRUPT_S)
            return future.result()
        finally:
            future.cancel()  # after Ctrl-C, so that no retry follows


def _serve(client: AsyncClient, stopped: asyncio.Future[None]) -> None:
    async def wait() -> None:
        async with client:
            await stopped

    with asyncio.Runner(loop_factory=stopped.get_loop) as runner:
        runner.run(wait())


def _stop(thread: threading.Thread, stopped: asyncio.Future[None]) -> None:
    stopped.get_loop().call_soon_threadsafe(stopped.set_result, None)
    if thread is not threading.current_thread():  # the garbage collector can run in any thread
        thread.join()
