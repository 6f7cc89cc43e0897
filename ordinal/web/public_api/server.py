"""The REST routes of the public API, and the server for them and for its WebSockets.

The handlers of routes do not await, and their docstrings appear in the OpenAPI document.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Literal

import msgspec
from aiohttp import WSCloseCode, web
from msgspec import Meta
from msgspec.structs import replace

from exchange.fairness.eviction import site_of
from exchange.market_data.backlog import SharedOutput
from exchange.market_data.conflating_queue import ConflatingQueue
from exchange.market_data.summary import find_period
from exchange.market_data.updates import InstrumentUpdate
from exchange.record_text import UNIX_EPOCH, to_nanoseconds
from exchange.records.trading.entities import Token
from exchange.runtime.pacer import Pacer
from exchange.runtime.times import MonotonicNs
from ordinal.api import public_messages as messages
from ordinal.api.errors import ApiError
from ordinal.api.public_messages import Depth, Interval, Settled, Symbol
from ordinal.api.schemas import Request
from ordinal.http.application import add_open_routes, attempt_secret, list_parameters, send_result
from ordinal.http.connections import get_share, name_client
from ordinal.http.disconnects import Disconnect, Disconnects
from ordinal.http.limits import HttpLimits
from ordinal.http.routes import ANYONE, Route
from ordinal.http.schemas import decode_parameters
from ordinal.http.search import Search
from ordinal.http.settled import select_omitted
from ordinal.http.tokens import Tokens, authenticate, read_handshake_secret
from ordinal.web.public_api.connection import WebSocketConnection
from ordinal.web.public_api.places import WebSocketPlaces
from ordinal.web.public_api.presenter import INTERVALS, MarketPresenter
from ordinal.web.public_api.ranges import (
    NotInFeedError,
    PageQuery,
    Place,
    present_candle_page,
    present_latest_candles,
    present_trade_page,
)
from ordinal.web.public_api.source import MarketDataSource
from ordinal.web.public_api.subscriptions import (
    Pace,
    WebSocketSubscriber,
    assign_to_queue,
    send_heartbeats,
    send_updates,
)
from ordinal.web.public_api.unsent import UnsentResponses
from ordinal.web.public_api.whole_books import WholeBooks

STREAM_PATH = "/api/v1/stream"
OPENAPI_PATH = "/api/v1/openapi.json"
HTTP_RESPONSE_BYTES = 32 * 1024 * 1024
"""The limit on the total size of unsent market data responses. At the limit, a slow client is disconnected."""


class _InstrumentsQuery(Search, frozen=True, kw_only=True):
    sort: Annotated[Literal["symbol", "trades"] | None, Meta(description="`trades` puts the busiest first.")] = None
    settled: Settled = "all"


class _BookQuery(Request, frozen=True):
    symbol: Symbol
    depth: Depth = 10


class _RangeQuery(Request, frozen=True):
    symbol: Symbol
    limit: Annotated[int, Meta(ge=1, le=messages.PAGE_ROWS, description="The largest number of rows.")] = 100
    start: Annotated[datetime, Meta(tz=True, description="The range includes this time.")] | None = None
    end: Annotated[datetime, Meta(tz=True, description="The range ends before this time.")] | None = None
    cursor: messages.Cursor | None = None

    def __post_init__(self) -> None:
        if self.start is not None and self.end is not None and self.end < self.start:
            raise ValueError(f"end: {self.end.isoformat()} is before start; give a later end")

    @property
    def has_range(self) -> bool:
        return not (self.start is None and self.end is None and self.cursor is None)

    def find_page(self, interval: Interval | None) -> PageQuery:
        """Return the requested page, widened to whole candles."""
        start = to_nanoseconds(self.start or UNIX_EPOCH)
        before = Place(to_nanoseconds(self.end or datetime.max.replace(tzinfo=UTC)))
        if self.cursor is not None:
            before = min(before, Place.parse(self.cursor))
        if interval is not None:
            seconds, _ = INTERVALS[interval]
            start, before = find_period(start, seconds).start, Place(find_period(before.time - 1, seconds).stop)
        return PageQuery(self.symbol, interval, start, before, self.limit)


class _CandlesQuery(_RangeQuery, frozen=True):
    interval: Interval = "1m"


def list_instruments(market: MarketPresenter, parameters: _InstrumentsQuery) -> messages.Instruments:
    """List the instruments, with their status, best prices and statistics. `search` matches a symbol or a name."""
    symbols = market.instruments if parameters.sort is None else sorted(market.instruments)
    omitted = select_omitted(market.venue, parameters.settled)
    states = [market.instruments[symbol] for symbol in symbols if not (symbol in omitted and market.has_ended(symbol))]
    if parameters.sort == "trades":
        states.sort(key=lambda state: -state.summary.statistics.trades if state.summary.statistics else 0)
    page, total = parameters.select((state.definition for state in states), lambda it: (it.symbol, it.name or ""))
    instruments = [market.get_presenter(it.symbol).present_instrument() for it in page]
    return messages.Instruments(instruments, total, len(symbols) - len(states))


def get_book(market: MarketPresenter, parameters: _BookQuery) -> messages.Book:
    """Return an order book, aggregated by price."""
    return market.get_presenter(parameters.symbol).present_book(parameters.depth)


def list_trades(market: MarketPresenter, parameters: _RangeQuery) -> messages.Trades:
    """List an instrument's latest trades, or the latest ones of a time range."""
    if parameters.has_range:
        return present_trade_page(market, parameters.find_page(None))
    latest = market.get_presenter(parameters.symbol).present_trades(parameters.limit)
    return replace(latest, has_more=latest.has_more or market.has_traded_elsewhere(parameters.symbol))


def list_candles(market: MarketPresenter, parameters: _CandlesQuery) -> messages.Candles:
    """List an instrument's latest candles, or the latest ones that overlap a time range."""
    page = parameters.find_page(parameters.interval)
    return present_candle_page(market, page) if parameters.has_range else present_latest_candles(market, page)


_RANGE_REMEDIES = {
    r"`\$\.(start|end)`": "allowed: a time with a zone, such as 2030-01-31T09:30:00Z; in a URL, write + as %2B",
    r"`\$\.cursor`": "allowed: the `next` of the previous page",
    r"`\$\.interval`": f"allowed: {', '.join(INTERVALS)}",
}
ROUTES = (
    Route("GET", "/api/v1/instruments", list_instruments, ANYONE),
    Route("GET", "/api/v1/book", get_book, ANYONE),
    Route("GET", "/api/v1/trades", list_trades, ANYONE, remedies=_RANGE_REMEDIES),
    Route("GET", "/api/v1/candles", list_candles, ANYONE, remedies=_RANGE_REMEDIES),
)


_HEARTBEAT_S = 1.0
SLOW_UPDATE_MS = 100
"""The shortest interval between the updates of a subscription with `slow`."""
_BURST_PERCENT = 50
"""The share of the event loop's time for sending bursts. The rest is left for orders, commands and health checks."""


class PublicApi:
    """The handlers of the public API, and its open WebSockets."""

    def __init__(
        self,
        source: MarketDataSource,
        limits: HttpLimits,
        disconnects: Disconnects,
        get_tokens: Callable[[], Tokens | None],
    ) -> None:
        self._get_tokens = get_tokens
        self._disconnects = disconnects
        self._source = source
        self._books = WholeBooks(source.get_market, source.open_symbol)
        self._limits = limits
        self._unsent = UnsentResponses(HTTP_RESPONSE_BYTES)
        self._output = SharedOutput()
        self._pacer = Pacer(_BURST_PERCENT, lambda: MonotonicNs(time.monotonic_ns()))
        self._connections: dict[WebSocketSubscriber, WebSocketConnection] = {}
        self._places: WebSocketPlaces[WebSocketConnection] = WebSocketPlaces(limits.websocket_connections)
        self._heartbeat: asyncio.TimerHandle | None = None
        self._queues = {
            Pace.HEAVY: ConflatingQueue(partial(self._send_updates, Pace.HEAVY)),
            Pace.SLOW: ConflatingQueue(partial(self._send_updates, Pace.SLOW), SLOW_UPDATE_MS),
        }
        source.listeners.append(self._on_updates)
        source.on_interrupted.append(self._close_connections)

    def add_to(self, application: web.Application) -> None:
        """Add the API's routes to an application."""
        add_open_routes(application, ROUTES, self._serve_query)
        application.router.add_get(STREAM_PATH, self._serve_stream, allow_head=False)

    async def _serve_query(self, route: Route, request: web.Request) -> web.StreamResponse:
        try:
            query = decode_parameters(list_parameters(request), route.parameters, route.remedies)
        except ApiError as error:
            raise ApiError(error.code, f"{error.message}; {OPENAPI_PATH} lists the allowed values") from error
        client = name_client(request)
        try:
            async with self._books.open_market(query, client, get_share(request)) as market:
                if request.transport is None:  # the client has left while it waited
                    return web.Response()
                result = route.handler(market, query)
            body = msgspec.json.encode(result)
        except NotInFeedError as error:
            body = await self._source.query_tapes(str(site_of(client)), error.query)
        with self._unsent.hold(client, len(body), partial(self._drop_slow_reader, request)):
            return await send_result(request, body, self._limits.http_client_timeout_ms)

    def _drop_slow_reader(self, request: web.Request) -> None:
        if request.transport is not None:
            self._disconnects.add(Disconnect.SLOW_READER, peer=request.remote, limit="http_response_bytes")
            request.transport.abort()

    async def _serve_stream(self, request: web.Request) -> web.StreamResponse:
        token = await self._identify(request)
        self._source.get_market()
        if request.query:
            raise ApiError("invalid_request", f"{STREAM_PATH} takes no parameters; send a `subscribe` message")
        connection = WebSocketConnection(
            request, token, self._books, self._limits, self._disconnects, self._output, self._pacer
        )
        connection.check_handshake()
        if evicted := self._places.admit(connection, connection.address, connection.holder):
            evicted.evict()
        self._connections[connection.subscriber] = connection
        self._schedule_heartbeat()
        try:
            return await connection.serve()
        finally:
            del self._connections[connection.subscriber]
            self._places.discard(connection)

    async def _identify(self, request: web.Request) -> Token | None:
        """Return the token of a handshake, if it has a valid one. Market data is public, so a wrong one is no error."""
        if secret := read_handshake_secret(request.headers):
            with suppress(ApiError):
                async with attempt_secret(request, secret):
                    return authenticate(self._get_tokens(), f"Bearer {secret}")
        return None

    def _on_updates(self, updates: Mapping[str, InstrumentUpdate]) -> None:
        for pace, queue in self._queues.items():
            if not queue.is_empty or assign_to_queue(self._connections, pace):
                queue.add(updates)
        self._send_updates(Pace.PROMPT, updates)

    def _send_updates(self, pace: Pace, updates: Mapping[str, InstrumentUpdate]) -> None:
        if not self._connections:
            return
        for subscriber in send_updates(self._connections, updates, self._source.get_market(), self._output, pace):
            self._connections[subscriber].close_as_costly()

    def _schedule_heartbeat(self) -> None:
        if self._heartbeat is None and self._connections:
            self._heartbeat = asyncio.get_running_loop().call_later(_HEARTBEAT_S, self._send_heartbeats)

    def _send_heartbeats(self) -> None:
        self._heartbeat = None
        self._schedule_heartbeat()
        for connection in self._connections.values():
            connection.check_progress()
        send_heartbeats(self._connections, self._source.get_market(), time.time_ns())

    def _close_connections(self) -> None:
        for queue in self._queues.values():
            queue.clear()
        if self._heartbeat is not None:
            self._heartbeat.cancel()
            self._heartbeat = None
        for connection in self._connections.values():
            connection.close(WSCloseCode.SERVICE_RESTART, "the market data feed has stopped; reconnect and subscribe")
