"""The JSON endpoints of the console. `access.py` guards those under /api/v1/operator/.

A handler's annotations define how its query is validated and, with its docstring, its entry in the OpenAPI document.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger_operator import call_ledger
from ordinal.exchange.record_text import printable, time_text
from ordinal.exchange.telemetry.status import GatewayStatus, SessionStatus
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.parameters import decode_parameters
from ordinal.gateway.ledger_schemas.responses import Balances, Page
from ordinal.gateway.public_api.messages import Request
from ordinal.monitor.console.log_queries import BookQuery, LogQueryRunner, OrdersQuery, TraceQuery
from ordinal.monitor.console.operator_responses import (
    OrderList,
    PastBook,
    RejectedLogonRow,
    SessionList,
    SessionRow,
    Trace,
)
from ordinal.monitor.monitor import Monitor
from ordinal.monitor.pipeline import Pipeline
from ordinal.monitor.rejected_logons import group_rejected_logons
from ordinal.polling.status_poller import select_statuses

_ACCOUNTS_PER_PAGE = 25
_LEDGER_TIMEOUT_S = 2


class _PageQuery(Request, frozen=True):
    cursor: str = ""


class _Context:
    def __init__(self, monitor: Monitor) -> None:
        self.monitor = monitor
        self.queries = LogQueryRunner()


async def get_pipeline(context: _Context, query: Request) -> Pipeline:
    """Return the venue's stages with their rates, lag and health, and its recent events."""
    return context.monitor.pipeline


async def list_sessions(context: _Context, query: Request) -> SessionList:
    """List the FIX sessions and the recently rejected Logons."""
    gateways = select_statuses(context.monitor.polled, GatewayStatus).values()
    # Every gateway lists every session. The one that has its connection, or had it last, knows its sequence numbers.
    rows = [row for gateway in gateways for row in gateway.sessions]
    best = {row.name: row for row in sorted(rows, key=lambda row: (row.connected, row.next_out or 0))}
    rejected = group_rejected_logons(logon for gateway in gateways for logon in gateway.rejected_logons)
    return SessionList(
        [_present_session(row) for _, row in sorted(best.items())],
        [
            RejectedLogonRow(
                time_text(logon.time), count, logon.session and printable(logon.session), printable(logon.reason)
            )
            for logon, count in reversed(rejected)
        ],
    )


def _present_session(row: SessionStatus) -> SessionRow:
    gateway = row.gateway if row.connected else None
    return SessionRow(
        row.name, row.participant, row.purpose, gateway, row.next_in, row.next_out, row.in_flight, row.disabled
    )


async def list_orders(context: _Context, query: OrdersQuery) -> OrderList:
    """List recently accepted orders."""
    return await context.queries.run(context.monitor.config, query, OrderList)


async def trace_order(context: _Context, query: TraceQuery) -> Trace:
    """List the records that one order caused."""
    return await context.queries.run(context.monitor.config, query, Trace)


async def replay_book(context: _Context, query: BookQuery) -> PastBook:
    """Return an order book as of a log position."""
    return await context.queries.run(context.monitor.config, query, PastBook)


async def list_balances(context: _Context, query: _PageQuery) -> Page[Balances]:
    """List the balances of the ledger's accounts. Each account is read separately, so a page is not a snapshot."""
    config = context.monitor.config
    assert config.monitor is not None
    if not config.monitor.ledgers:
        raise ApiError("not_found", "the config has no ledger service; add one as in config/demo.toml")

    async def read_page(ledger: LedgerClient) -> Page[Balances]:
        page = await ledger.list_accounts(query.cursor, _ACCOUNTS_PER_PAGE)
        return Page([await ledger.get_balances(account) for account in page.items], page.next)

    try:
        return await call_ledger(config, config.monitor.ledgers, read_page, _LEDGER_TIMEOUT_S)
    except ApiError as error:
        if error.code != "unreachable":
            raise
        raise ApiError("not_ready", "no ledger service responds; see /health/ready") from error


Handler = Callable[[_Context, Any], Awaitable[msgspec.Struct]]

CONSOLE_ROUTES: Mapping[str, Handler] = {
    "/api/v1/pipeline": get_pipeline,
    "/api/v1/operator/sessions": list_sessions,
    "/api/v1/operator/orders": list_orders,
    "/api/v1/operator/trace": trace_order,
    "/api/v1/operator/book": replay_book,
    "/api/v1/operator/balances": list_balances,
}


def list_console_routes(monitor: Monitor) -> list[web.RouteDef]:
    """Return the routes to add to an application."""
    context = _Context(monitor)
    return [web.get(path, partial(_serve, context, handler)) for path, handler in CONSOLE_ROUTES.items()]


async def _serve(context: _Context, handler: Handler, request: web.Request) -> web.Response:
    query = decode_parameters(request.query.items(), handler.__annotations__["query"])
    return web.Response(body=msgspec.json.encode(await handler(context, query)), content_type="application/json")
