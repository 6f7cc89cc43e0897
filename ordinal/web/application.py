"""The HTTP application of the monitor: metrics, health, the public API and the console's files."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
from aiohttp import web
from aiohttp.typedefs import Handler, Middleware
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from exchange.hosting.process_config import MonitorEntry
from exchange.runtime.files import find_in_tree, is_regular_file
from exchange.telemetry.status import FAILED
from ordinal.api.errors import ApiError
from ordinal.http.application import Defences, attempt_secret, create_application
from ordinal.http.limits import HttpLimits
from ordinal.http.listener import IS_FORWARDED
from ordinal.http.openapi import Json
from ordinal.http.proxies import Proxies
from ordinal.http.request_notes import TRAIL
from ordinal.http.routes import Route
from ordinal.http.sites import Site, list_hosts, parse_host
from ordinal.http.tokens import authenticate, check_account, check_role, read_secret
from ordinal.monitor.monitor import Monitor
from ordinal.web.access import is_local_demo, is_published
from ordinal.web.client_wheel import add_client_routes
from ordinal.web.openapi import build_document, build_public_document
from ordinal.web.public_api.server import OPENAPI_PATH, PublicApi

_STATIC = Path(__file__).with_name("console") / "static"
CONSOLE_PAGE = _STATIC / "index.html"
_CONTENT_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}


def build_application(monitor: Monitor, api: PublicApi, documented: tuple[Route, ...] = ()) -> web.Application:
    """Build the application of the monitor's own port.

    `documented` are further routes for its OpenAPI document. The caller must add them to the application.
    """
    application = _create_application(monitor, partial(build_document, documented), is_public=False)
    application.add_routes(
        [
            web.get("/metrics", partial(_serve_metrics, monitor)),
            web.get("/health/live", _serve_liveness),
            web.get("/health/ready", partial(_serve_readiness, monitor)),
            web.get("/", partial(serve_file, CONSOLE_PAGE)),
            *list_static_routes(_STATIC, "/static"),
        ]
    )
    api.add_to(application)
    return application


def build_public_application(monitor: Monitor, api: PublicApi) -> web.Application:
    """Build the application of the public port, which has only the public API, the member API and its client."""
    application = _create_application(monitor, build_public_document, is_public=True)
    api.add_to(application)
    return application


def _create_application(monitor: Monitor, build_openapi: Callable[[], Json], is_public: bool) -> web.Application:
    entry = monitor.config.monitor
    assert entry is not None
    url = urlsplit(entry.public_url)
    hosts = list_hosts(filter(None, (entry.host, entry.public_host, url.hostname, *entry.http_hosts)), entry.tls)
    # Allow the origin of the public URL. If a proxy rewrites the Host header, requests from the venue's own pages look
    # cross-origin.
    origins = (*entry.cors_origins, f"{url.scheme}://{url.netloc}") if entry.public_url else entry.cors_origins
    # The public URL may not reach the operator's port, so the OpenAPI document of that port gives only the path prefix
    # as its server.
    server_url = entry.public_url if is_public else url.path
    servers = {"servers": [{"url": server_url}]} if server_url else {}
    proxies = Proxies(entry.trusted_proxies, entry.public_url)
    timeout_ms = monitor.config.limits.select(HttpLimits).http_client_timeout_ms
    site = Site(hosts, origins, is_local=not is_published(entry))
    defences = Defences(site, monitor.wrong_tokens, monitor.is_in_safe_mode, proxies)
    application = create_application(OPENAPI_PATH, lambda: build_openapi() | servers, timeout_ms, defences)
    application[TRAIL] = monitor.trail
    add_client_routes(application, entry.public_url, timeout_ms)
    if entry.public_url and entry.public_port is not None and not is_public:
        application.middlewares.append(_create_proxy_guard(entry))
    return application


def _create_proxy_guard(entry: MonitorEntry) -> Middleware:
    """Return a middleware that refuses proxied requests on the operator's port, unless their Host is in `http_hosts`.

    One wrong digit in the proxy's config could otherwise publish this port instead of the public one.
    """
    remedy = f"point the proxy at port {entry.public_port}, or pass on a Host that is in venue.http_hosts"
    published = list_hosts(entry.http_hosts)

    @web.middleware
    async def refuse_forwarded(request: web.Request, handler: Handler) -> web.StreamResponse:
        if request.get(IS_FORWARDED) and parse_host(request.headers) not in published:
            raise ApiError("forbidden_host", f"this is the operator's port; {remedy}")
        return await handler(request)

    return refuse_forwarded


def list_static_routes(directory: Path, prefix: str) -> list[web.RouteDef]:
    """Return one route per file, so that no path from a client reaches the file system."""
    files = (file for file in find_in_tree(directory, "*") if is_regular_file(file))
    return [web.get(f"{prefix}/{file.relative_to(directory)}", partial(serve_file, file)) for file in files]


async def serve_file(file: Path, request: web.Request) -> web.Response:
    """Send a small file. aiohttp's FileResponse would read it in a thread, whose CPU time is charged to no client."""
    status = file.stat()
    headers = {"ETag": f'"{status.st_mtime_ns:x}-{status.st_size:x}"'}
    if headers["ETag"] in request.headers.get("If-None-Match", ""):
        return web.Response(status=304, headers=headers)
    content_type = _CONTENT_TYPES.get(file.suffix, "text/plain")
    return web.Response(body=file.read_bytes(), headers=headers, content_type=content_type)


async def _serve_metrics(monitor: Monitor, request: web.Request) -> web.Response:
    assert monitor.config.monitor is not None
    has_sessions = is_local_demo(monitor.config.monitor, monitor.tokens, request.headers, request.remote or "")
    authorization = request.headers.get("Authorization")
    # Until the tokens are loaded, ignore the header and serve the public metrics. They must still show a failed venue.
    if not has_sessions and authorization is not None and monitor.tokens is not None:
        async with attempt_secret(request, read_secret(authorization)):
            token = authenticate(monitor.tokens, authorization)
        check_role(token, "viewer")
        check_account(token, None)  # refuse a token that is limited to some accounts, because that is a member's
        has_sessions = True
    return web.Response(body=monitor.render_metrics(has_sessions), headers={"Content-Type": CONTENT_TYPE_LATEST})


async def _serve_liveness(_request: web.Request) -> web.Response:
    """Report only that this process is up, so that a matcher failure does not get the monitor restarted."""
    return web.json_response({"status": "ok"})


async def _serve_readiness(monitor: Monitor, _request: web.Request) -> web.Response:
    health = monitor.health
    return web.json_response(msgspec.to_builtins(health), status=503 if health.status == FAILED else 200)
