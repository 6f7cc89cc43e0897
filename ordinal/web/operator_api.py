"""Serves the operator API: to tokens on the monitor's port, and to Unix users on its socket."""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from aiohttp import web

from exchange.records.trading.entities import Token
from ordinal.admin.routes.command_routes import URGENT_HANDLERS
from ordinal.admin.routes.news_routes import publish_news
from ordinal.admin.routes.stream_routes import read_records
from ordinal.admin.service import ADMIN_ROUTES, OperatorService
from ordinal.api.admin_messages import CREATE_HEADER, KEY_HEADER, AdminCall
from ordinal.api.errors import ApiError
from ordinal.http.application import (
    Identify,
    TokenGuard,
    add_open_routes,
    attempt_secret,
    identify_unix_user,
    list_parameters,
    reauthorize,
    send_result,
    serve_with_context,
)
from ordinal.http.child_query import QueryRunner
from ordinal.http.limits import HttpLimits, RequestLimits
from ordinal.http.routes import Route
from ordinal.http.schemas import collect_parameters
from ordinal.http.tokens import authenticate, name_holder
from ordinal.monitor.monitor import Monitor
from ordinal.web.access import identify_viewer
from ordinal.web.console.operator_routes import CONSOLE_ROUTES, PIPELINE_ROUTE, ConsoleContext
from ordinal.web.sign_in import SIGN_IN_ROUTE
from ordinal.web.valuation import Valuer
from ordinal.web.valuation_routes import LEADERBOARD_ROUTE, VALUATION_ROUTES

_BODY_BYTES = 16 * 1024 * 1024
_TOKEN_BYTES = 2 * _BODY_BYTES
_QUERY_BODY_BYTES = 1024
"""The largest body of a console query. These take no body, but a short one is read so that the error can say so."""
_REQUESTS_PER_AUTHOR = 32
"""The most unfinished requests of one token or Unix user. Each may open its own connections to the stream engine."""
_NEWS_PER_AUTHOR = 1_000
"""The most unfinished news requests of one token or Unix user. The limit is higher because they share connections."""


class OperatorApi:
    """Every route under /api/v1/admin/ and /api/v1/operator/. A TokenGuard checks the role of each."""

    def __init__(self, service: OperatorService, monitor: Monitor, valuer: Valuer, timeout_ms: int) -> None:
        self._service = service
        self._monitor = monitor
        limits, remedy = monitor.config.limits.select(HttpLimits), "use the command line on the venue's host"
        timeout_s, slots = limits.console_query_timeout_ms / 1000, limits.console_queries
        queries = QueryRunner(monitor.config.path, timeout_s, remedy, is_background=False, slots=slots)
        self._console = ConsoleContext(monitor, valuer.ledger, queries)
        self._valuer = valuer
        self._timeout_ms = timeout_ms

    def add_to_port(self, application: web.Application) -> None:
        """Add the routes for clients with a bearer token, and the one that redeems a sign-in link."""
        self._add_routes(application, self._identify, self._identify_viewer, "token:")
        add_open_routes(application, [SIGN_IN_ROUTE], self._serve_sign_in)
        application.on_cleanup.append(lambda _: self._console.queries.close())

    def add_to_socket(self, application: web.Application) -> None:
        """Add the routes for the clients of a Unix socket."""
        self._add_routes(application, identify_unix_user, identify_unix_user, "")

    async def _serve_sign_in(self, route: Route, request: web.Request) -> web.StreamResponse:
        async with attempt_secret(request, request.query.get("code", "")):
            result = await route.call(self._service, list_parameters(request))
        return await send_result(request, result, self._timeout_ms)

    def _identify(self, request: web.Request) -> Token:
        return authenticate(self._monitor.tokens, request.headers.get("Authorization", ""))

    def _identify_viewer(self, request: web.Request) -> Token:
        assert self._monitor.config.monitor is not None
        entry, tokens = self._monitor.config.monitor, self._monitor.tokens
        return identify_viewer(entry, tokens, request.headers, request.remote or "")

    def _add_routes(
        self, application: web.Application, identify: Identify, identify_console: Identify, who_prefix: str
    ) -> None:
        # Commands and console queries get separate guards, each with its own limits. Otherwise a token's polling
        # consoles could block its commands.
        _create_admin_guard(self._service, self._timeout_ms, identify, who_prefix).add_routes(
            application, ADMIN_ROUTES, identify
        )
        console = self._create_query_guard(
            lambda token, _: self._console._replace(holder=name_holder(token), role=token.role)
        )
        console.add_routes(application, CONSOLE_ROUTES, identify_console)
        self._create_query_guard(lambda *_: self._valuer).add_routes(application, VALUATION_ROUTES, identify_console)
        add_open_routes(application, [PIPELINE_ROUTE], serve_with_context(self._console, self._timeout_ms))
        add_open_routes(application, [LEADERBOARD_ROUTE], serve_with_context(self._valuer, self._timeout_ms))

    def _create_query_guard(self, create_context: Callable[[Token, web.Request], object]) -> TokenGuard:
        limits = RequestLimits(_QUERY_BODY_BYTES, _TOKEN_BYTES, self._timeout_ms)
        return TokenGuard(create_context, limits)


def _is_create_only(route: Route, request: web.Request) -> bool:
    """Return whether a request has `If-None-Match: *`. Raise ApiError for a condition that would be ignored."""
    values = request.headers.getall(CREATE_HEADER, [])
    if not values or route.method == "GET":
        return False
    if route.method != "PUT" or set(values) != {"*"}:
        raise ApiError("invalid_request", f"{CREATE_HEADER}: not allowed; allowed: *, without quotes, in a PUT")
    return True


def _create_admin_guard(service: OperatorService, timeout_ms: int, identify: Identify, who_prefix: str) -> TokenGuard:
    running: Counter[tuple[str, bool, bool, bool]] = Counter()
    limits = RequestLimits(_BODY_BYTES, _TOKEN_BYTES, timeout_ms)

    async def call(route: Route, context: Any, parameters: Iterable[tuple[str, str]], body: bytes) -> bytes:
        token, request = context
        who = who_prefix + token.name
        is_news = route.handler is publish_news
        # Count each kind of request separately, so that a token's waiting reads cannot block its halt or kill switch.
        share = who, route.handler in URGENT_HANDLERS, is_news, route.handler is read_records
        if running[share] >= (_NEWS_PER_AUTHOR if is_news else _REQUESTS_PER_AUTHOR):
            raise ApiError("overloaded", f"{who} has {running[share]} unfinished requests; retry later")
        running[share] += 1
        try:
            key = request.headers.get(KEY_HEADER, "")
            values, creates_only = collect_parameters(parameters), _is_create_only(route, request)
            admin_call = AdminCall(route.method, route.path, values, body, key, creates_only)
            return await service.call(who, admin_call, partial(reauthorize, route, request, identify, token))
        finally:
            running[share] -= 1

    return TokenGuard(lambda token, request: (token, request), limits, call)
