"""The connections of an HTTP port: who is charged for their CPU time, and which is evicted when the port is full.

Clients share the event loop by the CPU time that they use (decision 172, `exchange/fairness/turns.py`). A connection's
time is charged to its address at first. For a request with a valid token, it is charged to the token's participant, or
to the token itself if that has no participant.
"""

import asyncio
import logging
import re
import select
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any

from aiohttp import EMPTY_PAYLOAD, StreamReader, web
from aiohttp.http import HttpProcessingError
from aiohttp.log import ws_logger
from aiohttp.web_protocol import _ErrInfo

from exchange.fairness.eviction import ConnectionsByAddress, lacks_descriptors, site_of
from exchange.fairness.metered_socket import SLICE_BYTES, MeteredSocket
from exchange.fairness.turns import Lane, Peer, Share, get_turns
from exchange.records.trading.entities import Token
from exchange.runtime.garbage_collection import drop_traceback
from exchange.runtime.operating_system import limit_unsent_bytes
from exchange.runtime.times import MonotonicSeconds
from ordinal.api.errors import ApiError
from ordinal.http.disconnects import Disconnect, Disconnects
from ordinal.http.limits import ListenerLimits
from ordinal.http.proxies import Proxies
from ordinal.http.tokens import Tokens, hash_token, name_holder
from ordinal.http.wrong_tokens import is_guessable

_HEADER_COUNT = 32
_ALL_HEADERS_BYTES = 32 * 1024
"""The most input that may arrive without completing a request's headers or adding to its body.

aiohttp limits each header but not their sum, so one request could take more than a megabyte of memory.
"""
_QUEUED_REQUESTS = 2
"""The number of waiting pipelined requests at which a connection is no longer read. aiohttp's default is 32."""
_READ_BYTES = 64 * 1024
_ERROR_HEADERS = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "1"}, 503: {"Retry-After": "1"}}
_BEARER = re.compile(rb"\r\nauthorization: *bearer +([!-~]+)", re.IGNORECASE)
_REQUEST_LINE = re.compile(rb"[A-Z]{3,7} /")
_GRACE_S, _GRACES = 1, 30
"""The length of one extension of the keep-alive timeout in seconds, and the most extensions for one request.

The timeout is extended while a request has arrived, but the server has been too busy to read it.
"""
_TICK_S = 0.5
_SILENT = logging.Logger("http", logging.CRITICAL)
"""A logger that discards everything. aiohttp logs a traceback for malformed input, which could flood the log."""
# Silence aiohttp's WebSocket logger too. It quotes the subprotocols that a client offers, which can contain a token.
ws_logger.disabled = True

IsInvited = Callable[[bytes, str], bool]
"""A function that says whether a POST has a secret that stands in for a token, such as the code for joining.

Its arguments are the unparsed start of the request, and the client's address.
"""
IS_INVITED = web.AppKey[IsInvited]("is_invited")


def error_response(error: ApiError) -> web.Response:
    """Return the JSON response for an error."""
    status = error.http_status
    headers = _ERROR_HEADERS.get(status)
    return web.Response(body=error.encode(), status=status, headers=headers, content_type="application/json")


class HttpConnection(MeteredSocket):
    """An accepted socket, from before its TLS handshake until it is closed.

    A trusted proxy sends the requests of many clients on one connection. From a request's headers to the end of its
    response, the connection is attributed to the client of that request. Between requests, it is attributed to the
    proxy.
    """

    def __init__(
        self,
        server: web.Server,
        accepted: socket.socket,
        address: str,
        tls: ssl.SSLContext | None,
        table: ConnectionTable,
    ) -> None:
        self.peer_address = address
        self.is_from_proxy = table.proxies.is_trusted(address)
        self.address = address
        """The client's address. It differs from `peer_address` while a trusted proxy passes on a request."""
        self.holder: str | None = None
        """The token holder of the latest request, or None if that request had no valid token."""
        self.table = table
        self.origin = table.find_origin(address)
        """The peer for the client's address. It is charged for the connection until a request has a valid token."""
        self.arrived_s = table.noticed_s
        """The earliest time at which the next request can have arrived, even if the server is late in reading it."""
        self._has_old_input = True
        """Whether the socket's next input may have waited there, since the accept or while reading was paused."""
        self._server = server
        super().__init__(accepted, self.origin, tls)

    def create_protocol(self) -> asyncio.Protocol:
        limit_unsent_bytes(self.get_extra_info("socket"))
        return _HttpProtocol(self._server, self)

    def buffer_updated(self, nbytes: int) -> None:
        # Advance `arrived_s` only for input that has just arrived. Even then, keep it if pipelined requests are still
        # queued, because the new input must not make them look younger.
        if self._has_old_input:
            # A read that fills the slice may have left some of the old input in the socket.
            self._has_old_input = nbytes == SLICE_BYTES and self.has_waiting_input()
        elif isinstance(self._protocol, _HttpProtocol) and not self._protocol.has_queued_requests:
            self.arrived_s = self.table.noticed_s
        super().buffer_updated(nbytes)

    def resume_reading(self) -> None:
        if self._is_paused and self.has_waiting_input():
            self._has_old_input = True
        super().resume_reading()

    def is_output_blocked(self) -> bool:
        """Return whether output waits because the client does not read it, and not because the server is busy."""
        if not self.get_write_buffer_size() or self.is_closing():
            return False
        poll = select.poll()
        poll.register(self.get_extra_info("socket"), select.POLLOUT)
        return not poll.poll(0)

    def on_crowded(self, waiting: bytes) -> bool:
        """Let an important request overtake a flood, by charging it to another peer.

        A request is important if it is a health check, has a valid token, or is invited (see `IsInvited`). `waiting` is
        its unparsed input. Return True if more input is needed to decide.
        """
        address, origin = self.address, self.origin
        is_between_requests = address == self.peer_address
        if self.is_from_proxy and is_between_requests and _REQUEST_LINE.match(waiting):
            address = self.table.proxies.peek_client(address, waiting)
            origin = self.table.find_origin(address)
            self.share.move_to(origin)
            waiting = self.table.proxies.remove_prefix_from_request(waiting)
        if waiting.startswith((b"GET /health/", b"HEAD /health/")):
            self.share.move_to(origin.lane.find_peer(address, ("health", site_of(address))))
        elif _REQUEST_LINE.match(waiting) and (bearer := _BEARER.search(waiting)):
            token = self.table.recognize(bearer[1].decode())
            if token is not None:
                self.charge_to(token)
        if waiting.startswith(b"POST ") and self.share.peer is origin:
            if self.table.is_invited(waiting, address):
                self.share.move_to(origin.lane.find_peer(address, ("invited", site_of(address))))
            return waiting.endswith(b"\r\n\r\n")  # some clients send the body separately
        return False

    def renew(self, address: str, is_protected: bool, token: Token | None) -> None:
        """Attribute the connection to a request's token or, without a token, to the client's address.

        This decides who is charged for it. It also moves the connection to the end of the eviction order.
        """
        if address != self.address:
            self.address, self.origin = address, self.table.find_origin(address)
        self.holder = None if token is None else name_holder(token)
        self.table.renew(self, is_protected)
        self.charge_to(token)

    def charge_to(self, token: Token | None) -> None:
        """Charge further CPU time to the token's participant, or to the token if it has no participant.

        Without a token, and on a Unix socket, `origin` is charged.
        """
        peer = self.origin
        if token is not None and self.table.port is not None:
            name = f"token {token.name}" if token.participant is None else f"participant {token.participant}"
            peer = peer.lane.turns.authenticated.find_peer(name)
        self.share.move_to(peer)

    def on_tls_failed(self, reason: str) -> None:
        self.table.disconnects.add(Disconnect.TLS_FAILED, peer=self.address, port=self.table.port, reason=reason)

    def on_closed(self) -> None:
        self.table.discard(self)


class _HttpProtocol(web.RequestHandler):
    def __init__(self, server: web.Server, connection: HttpConnection) -> None:
        limits = connection.table.limits
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            logger=_SILENT,
            access_log=_SILENT,
            keepalive_timeout=limits.timeout_ms / 1000,
            # `bind_tcp` sets this instead. On macOS, setting it on a connection that has been reset fails.
            tcp_keepalive=False,
            lingering_time=limits.timeout_ms / 1000,
            max_headers=_HEADER_COUNT,
            max_field_size=limits.header_bytes,
            read_bufsize=_READ_BYTES,
            auto_decompress=False,
        )
        self.connection = connection
        # aiohttp has no option for the number of pipelined requests at which it pauses reading.
        self._max_msg_queue_size, self._msg_queue_resume_size = _QUEUED_REQUESTS, _QUEUED_REQUESTS - 1
        self._graces = 0
        self._bytes_without_progress = 0
        """The input since the parser last produced a request or a part of a body."""
        self._answered_body: StreamReader = EMPTY_PAYLOAD
        """The body of the latest answered request. If it is incomplete, aiohttp reads and discards its rest."""

    @property
    def has_queued_requests(self) -> bool:
        """Whether pipelined requests wait for an earlier one."""
        return bool(self._messages)

    def data_received(self, data: bytes) -> None:
        """Parse input, and reject a request whose headers or trailers are too large together."""
        if self._bytes_without_progress > _ALL_HEADERS_BYTES:  # already rejected
            return
        body = self._find_latest_body()
        requests, body_bytes = self._request_count, body.total_bytes
        super().data_received(data)
        is_websocket = self._upgraded or self._payload_parser is not None
        if self._request_count > requests or body.total_bytes > body_bytes or is_websocket:
            self._bytes_without_progress = 0
        else:
            self._bytes_without_progress += len(data)
            if self._bytes_without_progress > _ALL_HEADERS_BYTES:
                self._reject_input(body)

    def _find_latest_body(self) -> StreamReader:
        """Return the body of the latest parsed request, which may be waiting, running or answered."""
        if self._messages:
            return self._messages[-1][1]
        return self._answered_body if self._current_request is None else self._current_request.content

    def _reject_input(self, body: StreamReader) -> None:
        """Fail an incomplete body, and have `handle_error` answer after the earlier requests."""
        if not body.is_eof():
            body.set_exception(HttpProcessingError())
        self._messages.append((_ErrInfo(status=400, exc=HttpProcessingError(), message=""), EMPTY_PAYLOAD))
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def connection_lost(self, exc: BaseException | None) -> None:
        """Stop waiting for the rest of an answered request's body.

        Otherwise aiohttp would keep the request until the timeout, and no limit on connections would count it.
        """
        if not self._answered_body.is_eof():
            self._answered_body.feed_eof()
        self._answered_body = EMPTY_PAYLOAD  # the body refers back to this protocol
        super().connection_lost(exc)

    def _process_keepalive(self) -> None:
        """Close an idle connection, but not one whose request has arrived and waits for a busy server."""
        if self._graces < _GRACES and self.connection.has_waiting_input():
            self._graces += 1
            self._keepalive_handle = self._loop.call_later(_GRACE_S, self._process_keepalive)
        else:
            super()._process_keepalive()

    async def start(self) -> None:
        """Serve the connection's requests, and close it if aiohttp cannot build one."""
        try:
            await self.connection.share.meter(super().start())
        except ValueError:
            # For example, the URL has an invalid IDNA host. No timeout would ever close this connection.
            self.force_close()
        except AssertionError, TypeError:
            # The connection can close while this task waits for a turn. aiohttp does not expect that pause, and goes on
            # to use attributes that its `connection_lost` has set to None. The error is harmless, because no handler
            # has seen the request yet.
            if self.connection.is_open:
                raise

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: MonotonicSeconds | None
    ) -> tuple[web.StreamResponse, bool]:
        """Write the response that a handler has returned, and charge the CPU time to the connection."""
        self._graces = 0
        connection = self.connection
        if connection.is_open:
            self._answered_body = request.content
        result = await connection.share.meter(super().finish_response(request, resp, start_time))
        # Attribute the connection to the proxy again. Otherwise this client would be charged for reading the next
        # client's request.
        if connection.is_from_proxy:
            connection.renew(connection.peer_address, is_protected=False, token=None)
        return result

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer a request that cannot be parsed with a JSON error, instead of aiohttp's plain text.

        The application's middleware handles all other errors.
        """
        sizes = f"{self.max_field_size} bytes each and {_ALL_HEADERS_BYTES} bytes together"
        allowed = f"HTTP/1.1 with at most {_HEADER_COUNT} headers, of {sizes}"
        response = error_response(ApiError("malformed_http", f"the request cannot be parsed; allowed: {allowed}"))
        response.force_close()
        return response


class MeteredWebSocket(web.WebSocketResponse):
    """The WebSocket class of every API. Each received message waits for a turn, as an HTTP request does.

    So a client cannot hold up the event loop by packing many messages into one read of the socket.
    """

    is_delaying = False
    """Whether a message waits for its turn."""

    async def prepare(self, request: web.BaseRequest) -> Any:
        """Answer the handshake."""
        self._share = get_share(request)
        return await super().prepare(request)

    @property
    def has_messages(self) -> bool:
        """Whether aiohttp has read messages from the socket that `receive` has not returned yet."""
        return self._reader is not None and bool(self._reader._buffer)  # aiohttp has no public way to tell

    async def receive(self, timeout: float | None = None) -> Any:  # noqa: ASYNC109 - overrides aiohttp
        """Wait for the next message and then for a turn, and return the message."""
        message = await super().receive(timeout)
        self.is_delaying = True
        await self._share.wait_for_turn()
        self.is_delaying = False
        return message

    async def write_eof(self) -> None:  # type: ignore[override]
        """Close the WebSocket, and free its request. aiohttp calls this once the handler has returned."""
        await super().write_eof()
        # aiohttp keeps the error that ended the WebSocket, whose traceback refers to the request.
        self._exception = None
        if self._reader is not None:
            drop_traceback(self._reader.exception())


class ConnectionTable:
    """Tracks a port's open connections, and evicts one when a new connection exceeds a limit.

    A new connection is never refused, so a health probe gets through even from an attacker's address.

    A connection is *protected* if its latest request had a valid token or opened a WebSocket. Otherwise it is
    *anonymous*. Connections of each kind are grouped by address, and the largest group loses the connection whose
    latest request is oldest. Connections with a token are grouped by token holder instead, so that one member cannot
    evict the other members behind the same address.
    """

    def __init__(
        self,
        limits: ListenerLimits,
        port: int | None,
        disconnects: Disconnects,
        get_tokens: Callable[[], Tokens | None],
        is_invited: IsInvited,
        proxies: Proxies,
    ) -> None:
        self.proxies = proxies
        self._get_tokens = get_tokens
        self.is_invited = is_invited
        self.limits = limits
        self.port = port
        self.disconnects = disconnects
        self._lane = Lane(get_turns(), port)
        """The lane in which this port's anonymous clients take turns.

        A Unix socket gets its own lane too, because the monitor sends the ledger queries of all members through one.
        """
        self._anonymous: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()
        self._protected: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()
        self.noticed_s: MonotonicSeconds = time.monotonic()
        """The event loop has noticed all input and connections that arrived before this time."""

    async def keep_time(self) -> None:
        """Advance `noticed_s` until cancelled.

        It stays one interval behind the clock. After a stall, the loop thus has time to read the input that has piled
        up.
        """
        while True:
            tick_s = time.monotonic()
            await asyncio.sleep(_TICK_S)
            self.noticed_s = tick_s

    def find_origin(self, address: str) -> Peer:
        """Return the peer to charge for an address.

        All clients of a Unix socket are one peer, because only the venue's own user can connect to it.
        """
        return self._lane.find_peer(address, site_of(address)) if address else self._lane.find_peer("Unix socket")

    def recognize(self, secret: str) -> Token | None:
        """Return the token to charge for a request with this secret, or None.

        A short secret is not looked up. It could be a guess, so it must pass the rate limit of `WrongTokens` first.
        """
        tokens = self._get_tokens()
        return None if not tokens or is_guessable(secret) else tokens.get(hash_token(secret))

    def abort_unopened(self) -> None:
        """Close the connections that aiohttp does not know of yet."""
        for connection in [each for each in self._anonymous if not each.is_open]:
            connection.abort()

    def admit(self, connection: HttpConnection) -> None:
        """Register a new connection. At a limit, evict another one."""
        limit = self.limits.connections
        if not connection.is_from_proxy and self._anonymous.count(connection.address) > limit // 2:
            self._evict(self._anonymous, f"its address has more than {limit // 2} connections without a token")
        elif len(self._anonymous) + len(self._protected) >= limit:
            self.make_room(f"the port has its limit of {limit} connections (limits.{self.limits.connections_key})")
        elif lacks_descriptors():
            self.make_room("the process is out of file descriptors; raise RLIMIT_NOFILE (`ulimit -n`)")
        self._anonymous.add(connection, connection.address)

    def make_room(self, reason: str) -> None:
        """Evict one connection, if there is any.

        An anonymous connection is chosen, unless more than three quarters of all connections are protected.
        """
        candidates = self._protected if len(self._protected) > 3 * len(self._anonymous) else self._anonymous
        if candidates:
            self._evict(candidates, reason)

    def renew(self, connection: HttpConnection, is_protected: bool) -> None:
        """Move a connection to the end of the eviction order of its token holder or address, unless it has closed."""
        if self.discard(connection):
            kind = self._protected if is_protected else self._anonymous
            kind.add(connection, connection.holder or connection.address)

    def discard(self, connection: HttpConnection) -> bool:
        """Remove a connection, and return whether it was registered."""
        return self._anonymous.discard(connection) or self._protected.discard(connection)

    def _evict(self, candidates: ConnectionsByAddress[HttpConnection], reason: str) -> None:
        connection = candidates.next_to_evict()
        candidates.discard(connection)
        connection.abort()
        self.disconnects.add(Disconnect.EVICTED, peer=connection.address, port=self.port, reason=reason)


def renew_connection(request: web.BaseRequest, is_protected: bool, token: Token | None = None) -> None:
    """Attribute a request's connection to its client, and move it to the end of that client's eviction order.

    With `is_protected`, anonymous connections are evicted before it. If `token` is given, that token is charged for the
    connection until the next request.
    """
    if isinstance(request.protocol, _HttpProtocol):
        request.protocol.connection.renew(request.remote or "", is_protected, token)


def get_connection(request: web.BaseRequest) -> HttpConnection:
    """Return the connection on which a request has arrived."""
    assert isinstance(request.protocol, _HttpProtocol)
    return request.protocol.connection


def name_client(request: web.BaseRequest) -> str:
    """Return the name under which per-client limits count a request: its token holder, or else its address."""
    return get_connection(request).holder or request.remote or ""


def gather_output(request: web.BaseRequest) -> None:
    """Buffer the connection's output until the loop's next iteration, and then send it in one system call."""
    get_connection(request).gather_output()


def get_share(request: web.BaseRequest) -> Share:
    """Return the connection's `Share`, with which other tasks can charge their CPU time to the request's client."""
    return get_connection(request).share
