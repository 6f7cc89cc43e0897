"""The REST routes of the public API. Handlers do not await, and their docstrings appear in the OpenAPI document."""

from typing import Annotated

from msgspec import Meta

from ordinal.exchange.market_data.summary import CANDLES_KEPT, RECENT_TRADES
from ordinal.gateway.http.routes import Route
from ordinal.gateway.http.schemas import Request
from ordinal.gateway.public_api import messages
from ordinal.gateway.public_api.messages import Depth, Interval, Symbol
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


def list_instruments(market: Market, parameters: Request) -> messages.Instruments:
    """List the instruments, with their status, best prices and statistics."""
    return messages.Instruments([market.get_presenter(symbol).present_instrument() for symbol in market.instruments])


def get_book(market: Market, parameters: _BookQuery) -> messages.Book:
    """Return an order book, aggregated by price."""
    return market.get_presenter(parameters.symbol).present_book(parameters.depth)


def list_trades(market: Market, parameters: _TradesQuery) -> messages.Trades:
    """List an instrument's latest trades."""
    return market.get_presenter(parameters.symbol).present_trades(parameters.limit)


def list_candles(market: Market, parameters: _CandlesQuery) -> messages.Candles:
    """List an instrument's latest candles."""
    return market.get_presenter(parameters.symbol).present_candles(parameters.interval, parameters.limit)


ROUTES = (
    Route("GET", "/api/v1/instruments", list_instruments),
    Route("GET", "/api/v1/book", get_book),
    Route("GET", "/api/v1/trades", list_trades),
    Route("GET", "/api/v1/candles", list_candles),
)
