"""The connections of an HTTP port: who pays for each (decision 172), and which is evicted first."""

import asyncio
import logging
import re
import select
import socket
import ssl
import time
from collections.abc import Callable
from typing import Any

from aiohttp import web
from aiohttp.log import ws_logger

from exchange.records.trading.entities import Token
from exchange.runtime.operating_system import limit_unsent_bytes
from exchange.runtime.times import MonotonicSeconds
from gateway.transport.eviction import ConnectionsByAddress, lacks_descriptors, site_of
from gateway.transport.metered_socket import MeteredSocket
from gateway.transport.turns import Lane, Peer, Share, get_turns
from ordinal.api.errors import ApiError
from ordinal.http.disconnects import Disconnect, Disconnects
from ordinal.http.limits import ListenerLimits
from ordinal.http.proxies import Proxies
from ordinal.http.tokens import Tokens, hash_token, name_holder
from ordinal.http.wrong_tokens import is_guessable

_HEADER_COUNT = 32
_READ_BYTES = 64 * 1024
_ERROR_HEADERS = {401: {"WWW-Authenticate": "Bearer"}, 429: {"Retry-After": "1"}, 503: {"Retry-After": "1"}}
_BEARER = re.compile(rb"\r\nauthorization: *bearer +([!-~]+)", re.IGNORECASE)
_REQUEST_LINE = re.compile(rb"[A-Z]{3,7} /")
_GRACE_S, _GRACES = 1, 30
"""The timeout for a request is extended this often, by this much, while the server is late in reading it."""
_TICK_S = 0.5
_SILENT = logging.Logger("http", logging.CRITICAL)
"""aiohttp logs malformed input with a traceback, so anyone could flood the log."""
ws_logger.disabled = True  # likewise; it also quotes the subprotocols that a client offers, which can have a token

IsInvited = Callable[[bytes, str], bool]
"""Given the start of a POST and its address, returns whether it has a secret that stands in for a token."""
IS_INVITED = web.AppKey[IsInvited]("is_invited")


def error_response(error: ApiError) -> web.Response:
    """Return the JSON response for an error."""
    status = error.http_status
    headers = _ERROR_HEADERS.get(status)
    return web.Response(body=error.encode(), status=status, headers=headers, content_type="application/json")


class HttpConnection(MeteredSocket):
    """An accepted socket, from before its TLS handshake until it is closed.

    A trusted proxy sends the requests of many clients on one connection. That connection counts as a client's from the
    request's headers to the end of the response, and otherwise as the proxy's.
    """

    def __init__(
        self,
        server: web.Server,
        accepted: socket.socket,
        address: str,
        tls: ssl.SSLContext | None,
        table: "ConnectionTable",
    ) -> None:
        self.peer_address = address
        self.is_from_proxy = table.proxies.is_trusted(address)
        self.address = address
        """That of the client."""
        self.holder: str | None = None
        """The holder of the latest request's token."""
        self.table = table
        self.origin = table.find_origin(address)
        """Pays for the connection until a request has a valid token."""
        self.arrived_s = table.noticed_s
        """The next request has arrived after this time, however long the server was too busy to read it."""
        self._has_read = False
        self._server = server
        super().__init__(accepted, self.origin, tls)

    def create_protocol(self) -> asyncio.Protocol:
        limit_unsent_bytes(self.get_extra_info("socket"))
        return _HttpProtocol(self._server, self)

    def buffer_updated(self, nbytes: int) -> None:
        # The first input may have waited since the connection was accepted. Later input must not renew a queue.
        if self._has_read and isinstance(self._protocol, _HttpProtocol) and not self._protocol.has_queued_requests:
            self.arrived_s = self.table.noticed_s
        self._has_read = True
        super().buffer_updated(nbytes)

    def is_output_blocked(self) -> bool:
        """Return whether output waits because the client does not read it, and not because the server is busy."""
        if not self.get_write_buffer_size() or self.is_closing():
            return False
        poll = select.poll()
        poll.register(self.get_extra_info("socket"), select.POLLOUT)
        return not poll.poll(0)

    def on_crowded(self, waiting: bytes) -> bool:
        """Let a request with a valid token, an invited one, or one for health pass a flood from its own address."""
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
        """Count the connection as the newest of a token's holder or else of an address, and have that pay for it."""
        if address != self.address:
            self.address, self.origin = address, self.table.find_origin(address)
        self.holder = None if token is None else name_holder(token)
        self.table.renew(self, is_protected)
        self.charge_to(token)

    def charge_to(self, token: Token | None) -> None:
        """Have a token's participant pay from now on, or else the token, or else the address."""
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
            tcp_keepalive=False,  # `bind_tcp` sets it: on macOS, setting it fails for a connection that has been reset
            lingering_time=limits.timeout_ms / 1000,
            max_headers=_HEADER_COUNT,
            max_field_size=limits.header_bytes,
            read_bufsize=_READ_BYTES,
            auto_decompress=False,
        )
        self.connection = connection
        self._graces = 0

    @property
    def has_queued_requests(self) -> bool:
        """Whether pipelined requests wait for an earlier one."""
        return bool(self._messages)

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
        except ValueError:  # such as an invalid IDNA host in the target; no timeout would end the connection
            self.force_close()
        except (AssertionError, TypeError):
            # A connection can end while a step waits for its turn. aiohttp expects no such pause, and goes on to use
            # the attributes that its `connection_lost` has set to None. No handler has seen the request by then.
            if self.connection.is_open:
                raise

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: MonotonicSeconds | None
    ) -> tuple[web.StreamResponse, bool]:
        """Write a response that its handler has only returned."""
        self._graces = 0
        connection = self.connection
        result = await connection.share.meter(super().finish_response(request, resp, start_time))
        if connection.is_from_proxy:  # or the next client's request would be read in this client's turn
            connection.renew(connection.peer_address, is_protected=False, token=None)
        return result

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Replace the plain-text response to a request that cannot be parsed. The application handles the others."""
        allowed = f"HTTP/1.1 with at most {_HEADER_COUNT} headers of {self.max_field_size} bytes"
        response = error_response(ApiError("malformed_http", f"the request cannot be parsed; allowed: {allowed}"))
        response.force_close()
        return response


class MeteredWebSocket(web.WebSocketResponse):
    """The WebSocket of every API. Each message needs a turn, as a request does, however many one read has brought."""

    is_delaying = False
    """Whether a message waits for its turn."""

    async def prepare(self, request: web.BaseRequest) -> Any:
        """Answer the handshake."""
        self._share = get_share(request)
        return await super().prepare(request)

    @property
    def has_messages(self) -> bool:
        """Whether messages have been read from the socket, but not received."""
        return self._reader is not None and bool(self._reader._buffer)  # aiohttp has no public way to tell

    async def receive(self, timeout: float | None = None) -> Any:  # noqa: ASYNC109 - overrides aiohttp
        """Return the next message, in a turn."""
        message = await super().receive(timeout)
        self.is_delaying = True
        await self._share.wait_for_turn()
        self.is_delaying = False
        return message


class ConnectionTable:
    """Makes room for every new connection, so that a health probe gets through even from an attacker's address.

    A connection is protected if its latest request had a valid token or opened a WebSocket, and otherwise anonymous.
    Its age is the time since that request. Those with a token are grouped by its holder, so that one member cannot
    evict the others behind the same address.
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
        """A Unix socket has its own too, because the monitor reads the ledger through one for all members."""
        self._anonymous: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()
        self._protected: ConnectionsByAddress[HttpConnection] = ConnectionsByAddress()
        self.noticed_s: MonotonicSeconds = time.monotonic()
        """The event loop has noticed all input and connections that arrived before this time."""

    async def keep_time(self) -> None:
        """Advance `noticed_s` until cancelled. It lags by a tick, in which the loop can read what a pause has left."""
        while True:
            tick_s = time.monotonic()
            await asyncio.sleep(_TICK_S)
            self.noticed_s = tick_s

    def find_origin(self, address: str) -> Peer:
        """Return the peer of an address. Only the venue's own user can connect to a Unix socket."""
        return self._lane.find_peer(address, site_of(address)) if address else self._lane.find_peer("Unix socket")

    def recognize(self, secret: str) -> Token | None:
        """Return the token that should pay for a request. One that may be guessed must pass `WrongTokens` first."""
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
        """Evict a connection, if there is one. Protected ones can keep three quarters of a port."""
        candidates = self._protected if len(self._protected) > 3 * len(self._anonymous) else self._anonymous
        if candidates:
            self._evict(candidates, reason)

    def renew(self, connection: HttpConnection, is_protected: bool) -> None:
        """Make a connection the newest of its token's holder or else of its address, unless it has been closed."""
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
    """Record that a request has arrived on its connection, or that it protects the connection from anonymous ones.

    `token` pays for the connection until its next request.
    """
    if isinstance(request.protocol, _HttpProtocol):
        request.protocol.connection.renew(request.remote or "", is_protected, token)


def get_connection(request: web.BaseRequest) -> HttpConnection:
    """Return the connection on which a request has arrived."""
    assert isinstance(request.protocol, _HttpProtocol)
    return request.protocol.connection


def name_client(request: web.BaseRequest) -> str:
    """Return whose share of a public resource a request uses: that of its token's holder, or else of its address."""
    return get_connection(request).holder or request.remote or ""


def gather_output(request: web.BaseRequest) -> None:
    """Send all that is written to a request's connection until the loop's next iteration in one system call."""
    get_connection(request).gather_output()


def get_share(request: web.BaseRequest) -> Share:
    """Return the share of a request's connection, for work that the request's own task does not do."""
    return get_connection(request).share
