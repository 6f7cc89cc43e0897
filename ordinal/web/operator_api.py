"""Serves the operator API: to tokens on the monitor's port, and to Unix users on its socket."""

from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import Any

from aiohttp import web

from ordinal.admin.service import ADMIN_ROUTES, OperatorService
from ordinal.client.admin_messages import CREATE_HEADER, KEY_HEADER, AdminCall
from ordinal.exchange.records.trading.entities import Token
from ordinal.gateway.http.application import (
    Identify,
    TokenGuard,
    add_open_routes,
    add_routes,
    authorize,
    identify_unix_user,
)
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.limits import RequestLimits
from ordinal.gateway.http.routes import Route
from ordinal.gateway.http.schemas import collect_parameters
from ordinal.gateway.http.tokens import authenticate
from ordinal.monitor.monitor import Monitor
from ordinal.web.sign_in import SIGN_IN_ROUTE

_BODY_BYTES = 16 * 1024 * 1024
_REQUESTS_PER_AUTHOR = 32
"""Unfinished requests of one token or user. Each can have its own connections to the stream engine."""


def add_token_routes(application: web.Application, service: OperatorService, monitor: Monitor, timeout_ms: int) -> None:
    """Add the routes for clients with a bearer token, and the one that redeems a sign-in link."""

    def identify(request: web.Request) -> Token:
        return authenticate(monitor.tokens, request.headers.get("Authorization", ""))

    _add_routes(application, service, timeout_ms, identify, "token:")
    add_open_routes(application, [SIGN_IN_ROUTE], service, timeout_ms)


def add_socket_routes(application: web.Application, service: OperatorService, timeout_ms: int) -> None:
    """Add the routes for the clients of a Unix socket."""
    _add_routes(application, service, timeout_ms, identify_unix_user, "")


def _is_create_only(route: Route, request: web.Request) -> bool:
    """Return whether a request has `If-None-Match: *`. Raise ApiError for a condition that would be ignored."""
    values = request.headers.getall(CREATE_HEADER, [])
    if not values or route.method == "GET":
        return False
    if route.method != "PUT" or set(values) != {"*"}:
        raise ApiError("invalid_request", f"{CREATE_HEADER}: not allowed; allowed: *, without quotes, in a PUT")
    return True


def _add_routes(
    application: web.Application,
    service: OperatorService,
    timeout_ms: int,
    identify: Identify,
    who_prefix: str,
) -> None:
    running: Counter[str] = Counter()
    limits = RequestLimits(_BODY_BYTES, 2 * _BODY_BYTES, timeout_ms)

    async def call(route: Route, context: Any, parameters: Iterable[tuple[str, str]], body: bytes) -> bytes:
        who, request = context
        if running[who] >= _REQUESTS_PER_AUTHOR:
            raise ApiError("overloaded", f"{who} has {running[who]} unfinished requests; retry later")
        running[who] += 1
        try:
            key = request.headers.get(KEY_HEADER, "")
            values, creates_only = collect_parameters(parameters), _is_create_only(route, request)
            admin_call = AdminCall(route.method, route.path, values, body, key, creates_only)
            return await service.call(who, admin_call, partial(authorize, route, request, identify))
        finally:
            running[who] -= 1

    guard = TokenGuard(lambda token, request: (who_prefix + token.name, request), limits, call)
    add_routes(application, ADMIN_ROUTES, partial(guard.serve, identify=identify))
