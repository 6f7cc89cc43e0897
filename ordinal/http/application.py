"""Builds an aiohttp application from typed routes. It serves its OpenAPI document, and sends every error as JSON."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import cache, partial
from typing import Any, NamedTuple

import msgspec
from aiohttp import HttpVersion11, web
from aiohttp.http import HttpProcessingError
from aiohttp.typedefs import Handler

from exchange.records.trading.entities import Token
from exchange.runtime.garbage_collection import drop_traceback
from exchange.runtime.operating_system import find_peer_uid, name_unix_user
from exchange.runtime.tasks import limit_time
from exchange.telemetry.log import logger
from ordinal.api.errors import ApiError
from ordinal.api.operator_users import SUDO_HEADER, add_sudo_user
from ordinal.http.connections import error_response, get_connection, renew_connection
from ordinal.http.limits import HTTP_PROGRESS_BYTES, RequestLimits
from ordinal.http.listener import PROXIES
from ordinal.http.proxies import NO_PROXIES, Proxies
from ordinal.http.request_notes import note_body, note_failure, note_secret, note_success, note_unix_user
from ordinal.http.routes import ANYONE, CsvFile, Route
from ordinal.http.sites import Site, check_fetch_site, protect_site
from ordinal.http.tokens import check_account, check_role, read_secret
from ordinal.http.wrong_tokens import WrongTokens, is_guessable

log = logger()

RouteCall = Callable[[Route, Any, Iterable[tuple[str, str]], bytes], Awaitable[bytes | CsvFile]]
"""A function that runs a route's handler. It has the same signature as `Route.call`, which is the default."""
Serve = Callable[[Route, web.Request], Awaitable[web.StreamResponse]]
"""A function that answers one request for a route."""
Identify = Callable[[web.Request], Token]
"""A function that returns the token of a request, or raises ApiError."""

_CHUNK_BYTES = 64 * 1024
_WRONG_TOKENS = web.AppKey("wrong_tokens", WrongTokens)
_IS_IN_SAFE_MODE = web.AppKey[Callable[[], bool]]("is_in_safe_mode")
_SAFE_MODE = (
    "the venue is in safe mode, so this request had no effect. Until the operator ends that, only the command line on"
    " the venue's host can make this request"
)


class Defences(NamedTuple):
    """The protections of a TCP port.

    `site` keeps other web sites out, and `wrong_tokens` slows down the guessing of tokens. While `is_in_safe_mode`
    returns true, the routes that a stolen token could abuse are closed.
    """

    site: Site
    wrong_tokens: WrongTokens
    is_in_safe_mode: Callable[[], bool]
    proxies: Proxies = NO_PROXIES


def create_application(
    openapi_path: str, build_document: Callable[[], object], timeout_ms: int, defences: Defences | None
) -> web.Application:
    """Return an application that serves only its OpenAPI document. The caller adds the other routes.

    `timeout_ms` is the write timeout for error responses and the document. `defences` is None only for a Unix socket.
    """
    proxies = NO_PROXIES if defences is None else defences.proxies
    prefix = proxies.prefix
    not_found = f"no such path; GET {prefix}{openapi_path} lists the paths"
    if proxies.public_url:
        not_found += f". The public URL is {proxies.public_url}, so a proxy must use the same path"

    @web.middleware
    async def send_errors(request: web.Request, handler: Handler) -> web.StreamResponse:
        def fail(error: ApiError) -> web.Response:
            note_failure(request, error)
            return error_response(error)

        # Attribute the request to its token for the token trail, unless the secret is short enough to be guessed.
        # Writing a log line takes measurable time, which would reveal a correct guess. So a short secret is noted only
        # in `attempt_secret`, which limits the rate of guesses.
        if not is_guessable(secret := read_secret(request.headers.get("Authorization", ""))):
            note_secret(request, secret)
        try:
            return await handler(request)
        except web.HTTPNotFound as error:
            drop_traceback(error)
            response = fail(ApiError("not_found", not_found))
        except web.HTTPMethodNotAllowed as error:
            drop_traceback(error)
            response = fail(ApiError("method_not_allowed", f"allowed methods: {error.headers['Allow']}"))
            response.headers["Allow"] = error.headers["Allow"]
        except web.HTTPException as error:
            # This is a redirect, or a rejected WebSocket handshake. If it reached aiohttp, a reference cycle would keep
            # the request in memory.
            response = web.Response(status=error.status, headers=error.headers, text=error.text)
        except Exception as error:
            response = fail(to_api_error(error, request.path))
        return await send_response(request, response, timeout_ms)

    @cache
    def encode_document() -> bytes:
        return msgspec.json.encode(build_document())

    async def serve_document(request: web.Request) -> web.StreamResponse:
        return await send_result(request, encode_document(), timeout_ms)

    async def add_slash(_request: web.Request) -> web.StreamResponse:
        raise web.HTTPFound(f"{prefix}/")  # the pages have relative links

    application = web.Application(middlewares=[send_errors])
    if defences is not None:
        protect_site(application, defences.site)
        application[_WRONG_TOKENS] = defences.wrong_tokens
        application[_IS_IN_SAFE_MODE] = defences.is_in_safe_mode
        application[PROXIES] = defences.proxies
    if prefix:
        application.router.add_get(prefix, add_slash)
    application.router.add_get(openapi_path, serve_document)
    return application


def add_open_routes(application: web.Application, routes: Sequence[Route], serve: Serve) -> None:
    """Have `serve` answer the routes that are open to anyone. Raise ValueError for a route that has a role."""
    for route in routes:
        if route.needs_token:
            raise ValueError(f"{route.method} {route.path} has the role {route.role}; add it with a TokenGuard")

    async def serve_checked(route: Route, request: web.Request) -> web.StreamResponse:
        _check_safe_mode(route, request)
        return await serve(route, request)

    _add_routes(application, routes, serve_checked, allow_head=True)


def _check_safe_mode(route: Route, request: web.Request) -> None:
    """Raise ApiError if safe mode closes the route. It closes none on the operator's Unix socket."""
    is_in_safe_mode = request.app.get(_IS_IN_SAFE_MODE)
    if is_in_safe_mode is not None and not route.is_served_in_safe_mode and is_in_safe_mode():
        raise ApiError("safe_mode", _SAFE_MODE)


def serve_with_context(context: object, timeout_ms: int) -> Serve:
    """Return a function that serves open routes without a body, whose handlers get `context`."""

    async def serve(route: Route, request: web.Request) -> web.StreamResponse:
        return await send_result(request, await route.call(context, list_parameters(request)), timeout_ms)

    return serve


def _add_routes(application: web.Application, routes: Sequence[Route], serve: Serve, allow_head: bool) -> None:
    for route in routes:
        # aiohttp's default pattern would give 404 for an empty value or one with braces. The schema decides instead.
        pattern = route.path.replace("}", ":[^/]*}")
        methods = ("GET", "HEAD") if route.method == "GET" and allow_head else (route.method,)
        for method in methods:
            application.router.add_route(method, pattern, partial(serve, route), expect_handler=_defer_continue)


async def _defer_continue(_request: web.Request) -> None:
    """Keep aiohttp from sending `100 Continue`. `read_body` sends it, once the token and the size are checked."""


def list_parameters(request: web.Request) -> list[tuple[str, str]]:
    """Return the names and values of a request's path and query parameters."""
    return [*request.match_info.items(), *request.query.items()]


async def read_body(request: web.Request, max_bytes: int, timeout_ms: int) -> bytes:
    """Return a request's body. Raise ApiError if it is too large or malformed, or stalls for `timeout_ms`."""
    body = bytearray()
    timeout_s = timeout_ms / 1000
    try:
        if request.content.is_eof():  # a small body arrives with its headers, and needs no timer
            body += request.content.read_nowait()
            _check_size(len(body), max_bytes)
            return bytes(body)
        async with limit_time(timeout_s, lambda: len(body) // HTTP_PROGRESS_BYTES):
            if request.version == HttpVersion11 and request.headers.get("Expect", "").lower() == "100-continue":
                await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            while chunk := await request.content.readany():
                body += chunk
                _check_size(len(body), max_bytes)
    except TimeoutError as error:
        raise ApiError("request_timeout", f"the body has stalled for {timeout_s:g} s; send it again") from error
    except (OSError, HttpProcessingError, web.RequestPayloadError) as error:
        drop_traceback(error)
        raise ApiError("malformed_http", "the request body is incomplete or wrongly framed") from error
    return bytes(body)


def _check_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise ApiError("too_large", f"the request body exceeds {max_bytes} bytes; send smaller batches")


def identify_unix_user(request: web.Request) -> Token:
    """Return an administrator token for the client of a Unix socket, named after its Unix user.

    No secret is needed, because the socket's file permissions decide who may connect.
    """
    user = name_unix_user(find_peer_uid(request.get_extra_info("socket")))
    who = add_sudo_user(user, request.headers.get(SUDO_HEADER, ""))
    note_unix_user(request, who)
    return Token(name=who, role="administrator")


def to_api_error(error: Exception, path: str) -> ApiError:
    """Return an exception as an ApiError, and log it if it is unexpected. Call this inside the `except` block."""
    if isinstance(error, ApiError):
        return error
    log.exception("HTTP request failed", path=path)
    return ApiError("internal_error", "the request failed; see the log of the venue")


async def send_result(request: web.Request, result: bytes | CsvFile, timeout_ms: int) -> web.StreamResponse:
    """Send a handler's result, which is JSON or a file, with `send_response`. A file is closed afterwards."""
    if isinstance(result, CsvFile):
        with result.file:
            stream = web.StreamResponse(headers={"Content-Type": "text/csv; charset=utf-8"})
            chunks = () if request.method == "HEAD" else iter(partial(result.file.read, _CHUNK_BYTES), b"")
            return await send_response(request, stream, timeout_ms, chunks)
    response = web.Response(body=result, content_type="application/json")
    await send_response(request, response, timeout_ms)
    response.body = None  # free the memory, because aiohttp keeps the last response of an idle connection
    return response


async def send_response(
    request: web.Request, response: web.StreamResponse, timeout_ms: int, chunks: Iterable[bytes] = ()
) -> web.StreamResponse:
    """Write a response, however long that takes. Disconnect a client that makes no progress for `timeout_ms`."""
    connection = get_connection(request)
    try:
        await response.prepare(request)
        async with limit_time(timeout_ms / 1000, lambda: connection.count_taken_bytes() // HTTP_PROGRESS_BYTES):
            for chunk in chunks:
                await response.write(chunk)
            await response.write_eof()
    except OSError as error:  # includes TimeoutError
        drop_traceback(error)
        if request.transport is not None:
            request.transport.abort()
    return response


@asynccontextmanager
async def attempt_secret(request: web.Request, secret: str) -> AsyncIterator[None]:
    """Wrap the code that checks a client's secret, so that wrong secrets are counted and rate-limited.

    If the secret is that of a token, its use is logged in the token trail.
    """
    wrong_tokens, resource = request.app.get(_WRONG_TOKENS), request.match_info.route.resource
    if wrong_tokens is None or not secret:  # a Unix socket, or a request without a secret
        yield
        return
    assert resource is not None
    # Log the route's pattern instead of the actual path, so that a client cannot put its own text in the log.
    address, path = request.remote or "", resource.canonical
    async with wrong_tokens.attempt(secret, address, path, lambda: request.transport is not None):
        note_secret(request, secret)
        yield


def authorize(route: Route, request: web.Request, identify: Identify) -> Token:
    """Return a request's token. Raise ApiError unless it is valid now, and may use the route."""
    assert route.role != ANYONE
    token = identify(request)
    if not (route.for_onboarding and token.role == "onboarding"):
        check_role(token, route.role)
    if not route.scoped:
        check_account(token, None)
    _check_safe_mode(route, request)
    return token


def reauthorize(route: Route, request: web.Request, identify: Identify, admitted: Token) -> Token:
    """Authorize a request again after it has waited, because its token may have been revoked or changed meanwhile.

    `admitted` is the token as it was at the first check. The handler may have relied on that role, so any request other
    than a GET must still have it.
    """
    token = authorize(route, request, identify)
    if route.method != "GET":
        check_role(token, admitted.role)
    return token


class TokenGuard:
    """Serves the routes that need a token: it checks the token's role, reads the body and calls the handler.

    It also limits the memory that one token's unfinished requests can take. `create_context` returns the first argument
    of the handler.
    """

    def __init__(
        self,
        create_context: Callable[[Token, web.Request], object],
        limits: RequestLimits,
        call: RouteCall = Route.call,
    ) -> None:
        self._call = call
        self._create_context = create_context
        self._limits = limits
        self._read_bytes: Counter[str] = Counter()
        self._change_bytes: Counter[str] = Counter()
        """The bytes of each token's unfinished requests and responses: for GETs, and for all other methods."""

    def add_routes(
        self, application: web.Application, routes: Sequence[Route], identify: Identify, allow_head: bool = True
    ) -> None:
        """Serve routes to the tokens that have their roles. With `allow_head`, a GET route also answers HEAD."""
        _add_routes(application, routes, partial(self.serve, identify=identify), allow_head)

    async def serve(self, route: Route, request: web.Request, identify: Identify) -> web.StreamResponse:
        """Answer a request whose token may use the route. Raises ApiError."""
        check_fetch_site(request.headers)
        async with attempt_secret(request, read_secret(request.headers.get("Authorization", ""))):
            token = authorize(route, request, identify)
        renew_connection(request, is_protected=True, token=token)
        # Unfinished reads count only against further reads. A long list can take minutes on a slow link, and must not
        # block a cancel or a halt meanwhile.
        is_read = route.method == "GET"
        counter = self._read_bytes if is_read else self._change_bytes
        buffered_bytes = self._change_bytes[token.name] + (self._read_bytes[token.name] if is_read else 0)
        if buffered_bytes >= self._limits.token_bytes:
            raise ApiError("overloaded", f"token {token.name} has too many unfinished requests; retry later")
        size = 0
        if request.body_exists:
            size = request.content_length or self._limits.body_bytes  # a chunked body may be as large as the limit
        self.check_size(size)
        with _count_bytes(counter, token, size):
            body = await read_body(request, self._limits.body_bytes, self._limits.timeout_ms)
            note_body(request, body)
            # Authorize again, because the token may have been revoked while the client was sending the body.
            context = self._create_context(authorize(route, request, identify), request)
            result = await self._call(route, context, list_parameters(request), body)
            # Log the success before sending the response, which a slow client could delay.
            note_success(request, result if isinstance(result, bytes) else b"")
            del body  # free it now, because it stops counting against the token's limit
        with _count_bytes(counter, token, len(result) if isinstance(result, bytes) else result.size):
            return await send_result(request, result, self._limits.timeout_ms)

    def check_size(self, size: int) -> None:
        """Raise ApiError if a body of this many bytes is too large."""
        _check_size(size, self._limits.body_bytes)


@contextmanager
def _count_bytes(counter: Counter[str], token: Token, size: int) -> Iterator[None]:
    counter[token.name] += size
    try:
        yield
    finally:
        counter[token.name] -= size
