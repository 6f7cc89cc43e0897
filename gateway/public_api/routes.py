"""The REST routes of the public API.

A handler's annotations define how its query is validated and, with its docstring, its entry in the OpenAPI document.
"""

from collections.abc import Callable, Mapping
from typing import Annotated, Any

from msgspec import Meta

from ordinal.exchange.market_data.summary import CANDLES_KEPT, RECENT_TRADES
from ordinal.gateway.public_api import messages
from ordinal.gateway.public_api.messages import Depth, Interval, Request, Symbol
from ordinal.gateway.public_api.presenter import Market

STREAM_PATH = "/api/v1/stream"
OPENAPI_PATH = "/api/v1/openapi.json"


class _BookQuery(Request, frozen=True):
    symbol: Symbol
    depth: Depth = 10


class _TradesQuery(Request, frozen=True):
    symbol: Symbol
    limit: Annotated[int, Meta(ge=1, le=RECENT_TRADES, description="The largest number of trades.")] = 100


class _CandlesQuery(Request, frozen=True):
    symbol: Symbol
    interval: Interval = "1m"
    limit: Annotated[int, Meta(ge=1, le=max(CANDLES_KEPT.values()), description="The largest number of candles.")] = 100


def list_instruments(market: Market, query: Request) -> messages.Instruments:
    """List the instruments, with their status, best prices and statistics."""
    return messages.Instruments([market.get_presenter(symbol).present_instrument() for symbol in market.instruments])


def get_book(market: Market, query: _BookQuery) -> messages.Book:
    """Return an order book, aggregated by price."""
    return market.get_presenter(query.symbol).present_book(query.depth)


def list_trades(market: Market, query: _TradesQuery) -> messages.Trades:
    """List an instrument's latest trades."""
    return market.get_presenter(query.symbol).present_trades(query.limit)


def list_candles(market: Market, query: _CandlesQuery) -> messages.Candles:
    """List an instrument's latest candles."""
    return market.get_presenter(query.symbol).present_candles(query.interval, query.limit)


Handler = Callable[[Market, Any], messages.Response]

ROUTES: Mapping[str, Handler] = {
    "/api/v1/instruments": list_instruments,
    "/api/v1/book": get_book,
    "/api/v1/trades": list_trades,
    "/api/v1/candles": list_candles,
}
