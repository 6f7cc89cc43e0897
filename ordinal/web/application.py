"""The HTTP application of the monitor: metrics, health, the public API and the console's files."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from ordinal.exchange.telemetry.status import FAILED
from ordinal.gateway.http.application import create_application
from ordinal.gateway.http.cors import allow_origins
from ordinal.gateway.http.limits import HttpLimits
from ordinal.gateway.http.routes import Route
from ordinal.gateway.public_api.server import OPENAPI_PATH, PublicApi
from ordinal.monitor.monitor import Monitor
from ordinal.web.access import check_site, may_read_session_metrics
from ordinal.web.openapi import build_document, build_public_document

_STATIC = Path(__file__).with_name("console") / "static"
_HEADERS = {
    "Content-Security-Policy": "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
}


def build_application(monitor: Monitor, api: PublicApi, documented: tuple[Route, ...] = ()) -> web.Application:
    """Build the application. Its OpenAPI document also has the routes `documented`, which the caller adds."""

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        assert monitor.config.monitor is not None
        # Scrapers and probes use names that the operator cannot list in advance.
        if request.path != "/metrics" and not request.path.startswith("/health/"):
            check_site(monitor.config.monitor, request.headers)
        return await handler(request)

    application = _create_application(monitor, partial(build_document, documented))
    application.middlewares.append(guard)
    application.add_routes(
        [
            web.get("/metrics", partial(_serve_metrics, monitor)),
            web.get("/health/live", _serve_liveness),
            web.get("/health/ready", partial(_serve_readiness, monitor)),
            web.get("/", partial(_serve_file, _STATIC / "index.html")),
            *_list_static_routes(),
        ]
    )
    api.add_to(application)
    return application


def build_public_application(monitor: Monitor, api: PublicApi) -> web.Application:
    """Build the application of the public port, which has only the public API and the member API."""

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        assert monitor.config.monitor is not None
        check_site(monitor.config.monitor, request.headers)
        return await handler(request)

    application = _create_application(monitor, build_public_document)
    application.middlewares.append(guard)
    api.add_to(application)
    return application


def _create_application(monitor: Monitor, build_openapi: Callable[[], object]) -> web.Application:
    assert monitor.config.monitor is not None
    timeout_ms = monitor.config.limits.select(HttpLimits).http_client_timeout_ms
    application = create_application(OPENAPI_PATH, build_openapi, timeout_ms)
    allow_origins(application, monitor.config.monitor.cors_origins)
    application.on_response_prepare.append(_add_headers)
    return application


async def _add_headers(_request: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(_HEADERS)
    # A browser revalidates the console's files, so that it never mixes those of two releases.
    response.headers["Cache-Control"] = "no-cache" if isinstance(response, web.FileResponse) else "no-store"


def _list_static_routes() -> list[web.RouteDef]:
    """Return one route per file, so that no path from a client reaches the file system."""
    files = (file for file in _STATIC.rglob("*") if file.is_file())
    return [web.get(f"/static/{file.relative_to(_STATIC)}", partial(_serve_file, file)) for file in files]


async def _serve_file(file: Path, _request: web.Request) -> web.FileResponse:
    return web.FileResponse(file)


async def _serve_metrics(monitor: Monitor, request: web.Request) -> web.Response:
    assert monitor.config.monitor is not None
    has_sessions = may_read_session_metrics(
        monitor.config.monitor, monitor.tokens, request.headers, request.remote or ""
    )
    return web.Response(body=monitor.render_metrics(has_sessions), headers={"Content-Type": CONTENT_TYPE_LATEST})


async def _serve_liveness(_request: web.Request) -> web.Response:
    """Report only that this process is up, so that a matcher failure does not get the monitor restarted."""
    return web.json_response({"status": "ok"})


async def _serve_readiness(monitor: Monitor, _request: web.Request) -> web.Response:
    health = monitor.health
    return web.json_response(msgspec.to_builtins(health), status=503 if health.status == FAILED else 200)
