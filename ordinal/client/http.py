"""The HTTP connections that the clients of the member API, the ledger API and the operator API share."""

from __future__ import annotations  # `inspect.signature` would fail on a type that only type checkers import

import asyncio
import socket
import ssl
import struct
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from functools import reduce
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote, urlencode

from ordinal.client.runtime import limit_time, reason_of, start_awaited

if TYPE_CHECKING:
    import aiohttp  # every command loads this package, and importing aiohttp would slow them all

USER_AGENT = "ordinal-client/2.1"
"""Names the release, so that a later venue can leave out what this client cannot read."""
REPEAT_AFTER_S = 3
"""Time without a response after which a request is repeated on a new connection, if that is safe (decision 264)."""
_SILENCE_S = 12
"""Time after which the repeat, or a response that has begun, counts as lost. The venue lets a request wait for 10 s."""
_AFTER_REJECT_S = 2
"""How long the other attempt of a change is awaited after a reject, because it may have been executed."""
_PART_BYTES = 8_192
"""The part of a body that counts as progress."""
_CONCURRENT_REQUESTS = 100
_RESET_ON_CLOSE = struct.pack("HH" if sys.platform == "win32" else "ii", 1, 0)
_LINUX_TCP_NOTSENT_LOWAT = 25
"""The number of this socket option. Some Python builds for Linux, such as conda's, lack its name."""
_KEEPALIVE_S = 5
"""Below the servers' default timeouts, so that the client closes an idle connection first."""
_CERTIFICATE_ALERTS = (
    "TLSV13_ALERT_CERTIFICATE_REQUIRED",
    "TLSV1_ALERT_UNKNOWN_CA",
    "SSLV3_ALERT_BAD_CERTIFICATE",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED",
    "SSLV3_ALERT_CERTIFICATE_REVOKED",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE",
)
"""How a server refuses a client's certificate. In TLS 1.3, the client has by then written its request."""


class NotSentError(Exception):
    """No connection could be made, so the server has not seen the request."""


class MisconfiguredError(NotSentError):
    """The URL or a certificate is wrong, so a retry would fail too."""


@contextmanager
def _convert_client_errors() -> Iterator[None]:
    """Raise NotSentError if a request was not sent, and ConnectionError for any other error of aiohttp."""
    import aiohttp

    try:
        yield
    except (aiohttp.InvalidURL, aiohttp.NonHttpUrlClientError) as error:
        raise MisconfiguredError("not a valid URL; give one such as http://127.0.0.1:9080") from error
    except aiohttp.ClientConnectorCertificateError as error:
        raise MisconfiguredError(reason_of(error)) from error
    except aiohttp.ClientConnectorError as error:
        raise NotSentError(reason_of(error)) from error
    except aiohttp.ClientError as error:
        if isinstance(cause := error.__cause__, ssl.SSLError) and cause.reason in _CERTIFICATE_ALERTS:
            problem = "this port needs a valid client certificate from a CA that it trusts"
            raise MisconfiguredError(f"{problem} ({cause.reason})") from error
        raise ConnectionError(reason_of(error)) from error


@dataclass(slots=True)
class HttpRequest:
    """A request, and how far it has got in any of its attempts.

    `repeat_after_s` is None unless the request may be executed twice, even at the same time.
    """

    method: str
    url: str
    body: bytes
    repeat_after_s: float | None
    headers: Mapping[str, str] = field(default_factory=dict)
    merge: Callable[[bytes, bytes], bytes] | None = None
    """Combines two results, if each attempt has its own effect. Both are then awaited, so that neither acts later."""
    keeps_connection: bool = False
    """Whether to use the pool although the request is not repeated. The caller must then retry after silence."""
    sent_bytes: int = 0
    received_bytes: int = 0

    def note_sent(self, sent_bytes: int) -> None:
        """Record how much of the body an attempt has sent."""
        self.sent_bytes = max(self.sent_bytes, sent_bytes)

    def get_progress(self) -> int:
        """Return a number for `limit_time`. A retry changes it only by getting further than the earlier attempts."""
        return self.sent_bytes // _PART_BYTES + self.received_bytes // _PART_BYTES


class HttpResponse(NamedTuple):
    """A whole response."""

    status: int
    content: bytes


class HttpClient:
    """Sends requests. `unpooled` opens a new connection for each. For a Unix socket, it is the same as `pooled`."""

    def __init__(self, pooled: aiohttp.ClientSession, unpooled: aiohttp.ClientSession) -> None:
        self.unpooled = unpooled
        self._pooled = pooled
        self._slots = asyncio.Semaphore(_CONCURRENT_REQUESTS)
        """In place of the pool's own limit, because a wait for that would look like silence."""
        self._pool_suspect_until = 0.0
        """After one silent connection, the other idle ones are avoided until they have expired."""

    async def send(self, request: HttpRequest) -> HttpResponse:
        """Return the response. Raises NotSentError, or ConnectionError if the request may have been executed."""
        async with self._slots:
            if request.keeps_connection or self.unpooled is self._pooled:  # a Unix socket cannot fall silent
                return await _read(await _begin(self._pooled, request), request, None)
            if request.repeat_after_s is None or len(request.body) > _PART_BYTES:
                # A copy would be unsafe, or would halve the link. So avoid a connection that may have fallen silent.
                return await _read(await _begin(self.unpooled, request), request, None)
            return await self._send_and_repeat(request)

    async def _send_and_repeat(self, request: HttpRequest) -> HttpResponse:
        session = self.unpooled if time.monotonic() < self._pool_suspect_until else self._pooled
        attempts = [start_awaited(_begin(session, request))]
        try:
            await asyncio.wait(attempts, timeout=request.repeat_after_s)
            if attempts[0].done():
                return await _read(attempts.pop().result(), request, _SILENCE_S)
            self._pool_suspect_until = time.monotonic() + _KEEPALIVE_S
            attempts.append(start_awaited(_begin(self.unpooled, request)))
            return await _choose_response(request, attempts)
        finally:
            for attempt in attempts:
                _abandon(attempt)


async def _choose_response(
    request: HttpRequest, attempts: list[asyncio.Future[aiohttp.ClientResponse]]
) -> HttpResponse:
    """Return the outcome of a request and its repeat. Raises ConnectionError if they leave it open.

    The first attempt goes on, because the venue may only be busy.
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(_SILENCE_S):
            await asyncio.wait(attempts, return_when=asyncio.FIRST_COMPLETED)
            await asyncio.wait(attempts, timeout=_find_patience(request, _list_responses(attempts)))
    responses = _list_responses(attempts)
    successes = [it for it in responses if it.status == 200]
    if successes and request.merge is not None:
        contents = [(await _read(it, request, _SILENCE_S)).content for it in successes]
        return HttpResponse(200, reduce(request.merge, contents))
    is_unanimous = len(responses) == 2 and responses[0].status == responses[1].status
    if not (successes or is_unanimous or (responses and request.method == "GET")):
        raise ConnectionError("no response")
    for attempt in attempts:
        _abandon(attempt, keep=responses[0])
    return await _read(responses[0], request, _SILENCE_S)


def _list_responses(attempts: list[asyncio.Future[aiohttp.ClientResponse]]) -> list[aiohttp.ClientResponse]:
    """Return the responses that have begun: first successes, then rejects, and then failures of the server."""
    return sorted((it.result() for it in attempts if it.done() and it.exception() is None), key=lambda it: it.status)


def _find_patience(request: HttpRequest, responses: list[aiohttp.ClientResponse]) -> float:
    """Return how many seconds to wait for the other attempt, once one has ended."""
    definite = [it.status for it in responses if it.status < 500 and it.status != HTTPStatus.TOO_MANY_REQUESTS]
    if not definite or request.merge is not None:
        return _SILENCE_S
    return 0 if 200 in definite or request.method == "GET" else _AFTER_REJECT_S


def _abandon(attempt: asyncio.Future[aiohttp.ClientResponse], keep: object = None) -> None:
    """Close an attempt's connection, unless its response is `keep`."""
    if not attempt.done():
        attempt.cancel()
    elif not attempt.cancelled() and attempt.exception() is None and attempt.result() is not keep:
        attempt.result().close()


async def _begin(session: aiohttp.ClientSession, request: HttpRequest) -> aiohttp.ClientResponse:
    """Send a request, and return once its response has begun."""
    data: object = request.body or None
    if len(request.body) > _PART_BYTES:
        from ordinal.client.long_body import LongBody  # it imports aiohttp

        data = LongBody(request.body, _PART_BYTES, request.note_sent)
    with _convert_client_errors():
        return await session.request(request.method, request.url, data=data, headers=request.headers)


async def _read(response: aiohttp.ClientResponse, request: HttpRequest, silence_s: float | None) -> HttpResponse:
    content = bytearray()
    try:
        with _convert_client_errors():
            async with response, limit_time(silence_s, lambda: len(content)):
                while part := await response.content.readany():
                    content += part
                    request.received_bytes = max(request.received_bytes, len(content))
    except TimeoutError as error:
        raise ConnectionError("the response has stalled") from error
    return HttpResponse(response.status, bytes(content))


@asynccontextmanager
async def open_client(
    token: str, tls: ssl.SSLContext | None, socket_path: str | None = None, headers: Mapping[str, str] | None = None
) -> AsyncIterator[HttpClient]:
    """Yield a client that sends the token, if any, over TCP or over the Unix socket at `socket_path`.

    Each request on a Unix socket also has `headers`.
    """
    async with create_session(token, tls, socket_path) as pooled:
        if socket_path is not None:
            pooled.headers.update(headers or {})
            yield HttpClient(pooled, pooled)
            return
        async with create_session(token, tls, is_pooled=False) as unpooled:
            yield HttpClient(pooled, unpooled)


def _create_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    created = socket.socket(*address[:3])
    # Otherwise the kernel would still deliver an abandoned request if the network came back minutes later.
    created.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    # Otherwise the kernel would take a long body at once, which would hide its progress. Windows lacks the option.
    with suppress(OSError, AttributeError):
        option = _LINUX_TCP_NOTSENT_LOWAT if sys.platform == "linux" else socket.TCP_NOTSENT_LOWAT
        created.setsockopt(socket.IPPROTO_TCP, option, 2 * _PART_BYTES)
    return created


async def _send_changes_once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Keep aiohttp from sending a PUT or a DELETE again after a lost connection. This is a middleware of aiohttp.

    The venue may have executed the first request, but the caller would see only the outcome of the second. aiohttp
    repeats a request only after one of its own errors, so this converts them before aiohttp sees them.
    """
    if request.method == "GET":
        return await send(request)
    with _convert_client_errors():
        return await send(request)


def create_session(
    token: str, tls: ssl.SSLContext | None, socket_path: str | None = None, is_pooled: bool = True
) -> aiohttp.ClientSession:
    """Return one of the sessions of `open_client`."""
    import aiohttp

    connector: aiohttp.BaseConnector
    if socket_path is None:
        connector = aiohttp.TCPConnector(
            ssl=tls or True,
            limit=0,
            force_close=not is_pooled,
            keepalive_timeout=_KEEPALIVE_S if is_pooled else None,
            socket_factory=_create_socket,
            # If aiodns is installed, aiohttp would use that, which does not know local names such as `laptop.local`.
            resolver=aiohttp.ThreadedResolver(),
        )
    else:
        connector = aiohttp.UnixConnector(socket_path, keepalive_timeout=_KEEPALIVE_S)
    headers = {"Content-Type": "application/json", "User-Agent": USER_AGENT}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    return aiohttp.ClientSession(
        connector=connector, headers=headers, timeout=aiohttp.ClientTimeout(), middlewares=(_send_changes_once,)
    )


def format_target(path: str, parameters: Mapping[str, str]) -> str:
    """Return a route's path with its parameters filled in, and the other parameters as its query."""
    in_path = {name: quote(value, safe="") for name, value in parameters.items() if f"{{{name}}}" in path}
    in_query = {name: value for name, value in parameters.items() if name not in in_path}
    return f"{path.format_map(in_path)}?{urlencode(in_query)}"
