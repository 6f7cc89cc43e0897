"""Lets the web pages of listed origins use an API (cross-origin resource sharing).

Cookies are never allowed, so such a page gets private data only with a token of its own.
"""

import reprlib
from collections.abc import Collection

from aiohttp import web
from aiohttp.typedefs import Handler

from ordinal.gateway.http.errors import ApiError

_PREFLIGHT_HEADERS = {
    "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
    "Access-Control-Allow-Headers": "Authorization, Content-Type, Idempotency-Key, If-None-Match",
    "Access-Control-Max-Age": "600",
}


def check_origin(origins: Collection[str], origin: str) -> None:
    """Raise ApiError unless the value of an Origin header is one of the allowed `origins`."""
    if not _is_listed(origins, origin):
        raise ApiError(
            "forbidden_origin", f"Origin {reprlib.repr(origin)} is not allowed; add it to venue.cors_origins"
        )


def _is_listed(origins: Collection[str], origin: str) -> bool:
    return "*" in origins or origin.lower() in origins


def allow_origins(application: web.Application, origins: Collection[str]) -> None:
    """Answer preflight requests, and let these origins read responses. Call it before adding a check of tokens."""

    @web.middleware
    async def answer_preflight(request: web.Request, handler: Handler) -> web.StreamResponse:
        if request.method != "OPTIONS" or "Access-Control-Request-Method" not in request.headers:
            return await handler(request)
        check_origin(origins, request.headers.get("Origin", ""))
        return web.Response(status=204, headers=_PREFLIGHT_HEADERS)

    async def add_headers(request: web.Request, response: web.StreamResponse) -> None:
        response.headers.add("Vary", "Origin")
        origin = request.headers.get("Origin")
        if origin is not None and _is_listed(origins, origin):
            response.headers["Access-Control-Allow-Origin"] = "*" if "*" in origins else origin.lower()
            response.headers["Access-Control-Expose-Headers"] = "Retry-After"

    application.middlewares.append(answer_preflight)
    if origins:
        application.on_response_prepare.append(add_headers)
