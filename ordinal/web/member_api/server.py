"""Serves the member API on the monitor's HTTP ports."""

import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from functools import partial

from aiohttp import web

from exchange.records.trading.entities import Token
from exchange.runtime.fair_queue import PacedQueue
from exchange.runtime.times import MonotonicNs, MonotonicSeconds
from ordinal.api.member_messages import STREAM_PATH, Authenticate
from ordinal.api.time_limits import MEMBER_QUERY_TIMEOUT_S
from ordinal.http.application import TokenGuard, add_open_routes, list_parameters, send_result
from ordinal.http.child_query import QueryRunner
from ordinal.http.connections import get_connection
from ordinal.http.limits import HttpLimits, RequestLimits
from ordinal.http.routes import CsvFile, Route
from ordinal.http.tokens import authenticate, check_role, read_secret
from ordinal.monitor.monitor import Monitor
from ordinal.web.console.query_child import import_run_query
from ordinal.web.member_api.connection import MEMBER_MESSAGE_BYTES, MemberConnection
from ordinal.web.member_api.members import Members, TokenAccess
from ordinal.web.member_api.news import NEWS_ROUTE, NewsContext
from ordinal.web.member_api.order_desk import OrderDesk
from ordinal.web.member_api.routes import COSTS, DEMO_TOKENS_ROUTE, MEMBER_ROUTES, READ_COST, Context
from ordinal.web.member_api.statement import CalendarVersion, StatementReader
from ordinal.web.valuation import Valuer

MEMBER_TOKEN_BYTES = 4 * 1024 * 1024
"""Size of a token's unfinished requests and responses at which further requests are rejected."""
_BYTES_PER_REQUEST = 4_096
"""The response bytes that cost one more request in the rate limit. Long lists could otherwise keep the loop busy."""
_BACKLOG_PERCENT = 30
"""The share of the event loop for long lists, and for WebSockets that are catching up."""


class MemberApi:
    """Serves the member API's routes and its WebSocket. `timeout_ms` is the timeout for a client that stalls."""

    def __init__(self, monitor: Monitor, members: Members, valuer: Valuer, timeout_ms: int) -> None:
        self._monitor = monitor
        self._members = members
        self._valuer = valuer
        slots = monitor.config.limits.select(HttpLimits).console_queries
        self._replay = QueryRunner(
            monitor.config.path, MEMBER_QUERY_TIMEOUT_S, is_background=True, slots=slots, load_code=import_run_query
        )
        self._statements = StatementReader(
            valuer.ledger,
            self._replay,
            lambda: CalendarVersion(monitor.entities.calendar, monitor.steps_back),
        )
        self._timeout_ms = timeout_ms
        self._turns = PacedQueue(_BACKLOG_PERCENT, lambda: MonotonicNs(time.monotonic_ns()))
        limits = RequestLimits(MEMBER_MESSAGE_BYTES, MEMBER_TOKEN_BYTES, timeout_ms)
        self._guard = TokenGuard(self._open_request, limits, self._call)
        self._news_guard = TokenGuard(self._open_if_member, limits, self._list_news)

    def add_to(self, application: web.Application) -> None:
        """Add the API's routes to an application."""
        self._guard.add_routes(application, MEMBER_ROUTES, self._identify)
        add_open_routes(application, [DEMO_TOKENS_ROUTE], self._serve_demo_tokens)
        add_open_routes(application, [NEWS_ROUTE], self._serve_news)
        application.router.add_get(STREAM_PATH, self._serve_stream, allow_head=False)
        application.on_cleanup.append(lambda _: self._replay.close())

    def _identify(self, request: web.Request) -> Token:
        return authenticate(self._monitor.tokens, request.headers.get("Authorization", ""))

    def _open(self, token: Token, request: web.Request) -> TokenAccess:
        return self._open_access(token, read_secret(request.headers["Authorization"]), request)

    def _open_request(self, token: Token, request: web.Request) -> tuple[TokenAccess, MonotonicSeconds]:
        return self._open(token, request), get_connection(request).arrived_s

    def _open_access(self, token: Token, secret: str, request: web.Request) -> TokenAccess:
        if token.participant is not None:
            self._monitor.on_member_seen(token.participant, request.remote or "")
        return self._members.open(token, secret)

    def _authenticate(self, request: web.Request, hello: Authenticate) -> TokenAccess:
        token = authenticate(self._monitor.tokens, f"Bearer {hello.token}")
        access = self._open_access(token, hello.token.strip(), request)
        if hello.cancel_on_disconnect:
            check_role(access.token, "trader")
        return access

    async def _call(
        self,
        route: Route,
        opened: tuple[TokenAccess, MonotonicSeconds],
        parameters: Iterable[tuple[str, str]],
        body: bytes,
    ) -> bytes | CsvFile:
        access, arrived_s = opened
        desk = access.open_desk(COSTS.get(route.handler, 1), arrived_s)
        context = Context(access.token, desk, self._valuer, self._statements, access.charge, self._turns)
        return await _run_charged(access, desk, partial(route.call, context, parameters, body), route.method == "GET")

    async def _serve_news(self, route: Route, request: web.Request) -> web.StreamResponse:
        # Reject a wrong token. If it counted as no token, a member would silently miss its private news.
        if "Authorization" in request.headers:
            return await self._news_guard.serve(replace(route, role="viewer", scoped=True), request, self._identify)
        result = await self._list_news(route, None, list_parameters(request), b"")
        return await send_result(request, result, self._timeout_ms)

    def _open_if_member(self, token: Token, request: web.Request) -> TokenAccess | None:
        return None if token.participant is None else self._open(token, request)

    async def _list_news(
        self, route: Route, access: TokenAccess | None, parameters: Iterable[tuple[str, str]], body: bytes
    ) -> bytes | CsvFile:
        if access is None:
            return await route.call(NewsContext(self._members.public_news), parameters, body)
        context = NewsContext(self._members.public_news, access.reports)
        return await _run_charged(
            access, access.open_desk(READ_COST), partial(route.call, context, parameters, body), is_read=True
        )

    async def _serve_demo_tokens(self, route: Route, request: web.Request) -> web.StreamResponse:
        result = await route.call(self._monitor.tokens or {}, list_parameters(request))
        return await send_result(request, result, self._timeout_ms)

    async def _serve_stream(self, request: web.Request) -> web.StreamResponse:
        identify = partial(self._authenticate, request)
        connection = MemberConnection(request, identify, self._members.admit, self._turns, self._timeout_ms)
        return await connection.serve()


async def _run_charged(
    access: TokenAccess, desk: OrderDesk, call: Callable[[], Awaitable[bytes | CsvFile]], is_read: bool
) -> bytes | CsvFile:
    result = await desk.run(call, is_read)
    if isinstance(result, bytes):
        access.charge(len(result) // _BYTES_PER_REQUEST)
    return result
