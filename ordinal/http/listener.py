"""Accepts a limited number of connections for an HTTP server.

The event loop's own servers cannot do this. They accept without a limit, and report a TLS connection only after its
handshake.
"""

import asyncio
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from aiohttp import web

from exchange.fairness.turns import get_turns
from exchange.runtime.garbage_collection import PostponedCollection
from exchange.runtime.operating_system import set_send_timeout, unix_address
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import log_failure, spawn
from exchange.runtime.times import MonotonicNs
from exchange.telemetry.log import logger
from ordinal.http.connections import IS_INVITED, ConnectionTable, HttpConnection, get_connection, renew_connection
from ordinal.http.disconnects import Disconnects
from ordinal.http.limits import ListenerLimits
from ordinal.http.proxies import FORWARDED_FOR, NO_PROXIES, Mistake, Proxies
from ordinal.http.tokens import Tokens, read_secret

_RETRY_S = 0.02
_SHUTDOWN_S = 1.0
_BACKLOG = 1024
_BATCHES = 16
"""The divisor of the connection limit that gives the size of a batch: the connections accepted in one loop iteration.

With a limit of 2,048, that is 128. This is enough to empty the listen backlog even if the loop is busy. It also gives
each connection several iterations before a flood of new ones can evict it.
"""
_BATCH_NS = 2_000_000
"""The CPU time after which a batch of accepts ends early."""

PROXIES = web.AppKey("proxies", Proxies)
"""The key of the reverse proxies in front of an application's port.

If it is set, handlers see the client's address instead of the proxy's, and paths without the public URL's prefix.
"""
IS_FORWARDED = web.RequestKey("is_forwarded", bool)
"""The key that says whether a request seems to have come through a proxy. It is absent if the port expects no proxy."""

log = logger()


def bind_tcp(host: str, port: int, limits: ListenerLimits) -> socket.socket:
    """Return a listening socket. Raise OSError if it cannot be bound."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listening = socket.create_server((host, port), family=family, backlog=_BACKLOG)
    # Otherwise a closing connection would wait forever for a client that does not read.
    set_send_timeout(listening, limits.timeout_ms)
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # accepted connections inherit it
    return listening


def bind_unix(path: Path) -> socket.socket:
    """Return a listening socket with mode 0600, in place of any existing one. Raise OSError if it cannot be bound."""
    path.unlink(missing_ok=True)
    listening = socket.socket(socket.AF_UNIX)
    with unix_address(path) as address:
        listening.bind(address)
    path.chmod(0o600)  # before listen(), so that no other user can connect in between
    listening.listen(_BACKLOG)
    return listening


class HttpListener:
    """Serves an application on a listening socket. At a limit, a new connection evicts an existing one.

    `get_tokens` is used only to decide who is charged for a request's CPU time. The application does the
    authentication.
    """

    def __init__(
        self,
        listening: socket.socket,
        application: web.Application,
        limits: ListenerLimits,
        tls: ssl.SSLContext | None = None,
        disconnects: Disconnects | None = None,
        get_tokens: Callable[[], Tokens | None] = lambda: None,
    ) -> None:
        self._listening = listening
        self._runner = web.AppRunner(application, shutdown_timeout=_SHUTDOWN_S)
        self._limits = limits
        self._tls = tls
        port = None if listening.family == socket.AF_UNIX else listening.getsockname()[1]
        is_invited = application.get(IS_INVITED, lambda *_: False)
        self._proxies = application.get(PROXIES, NO_PROXIES)
        self._logged_mistakes: set[Mistake] = set()
        self._table = ConnectionTable(limits, port, disconnects or Disconnects(), get_tokens, is_invited, self._proxies)
        listening.setblocking(False)  # noqa: FBT003
        self._accepting = spawn(self._accept_forever())
        self._keeping_time = spawn(self._table.keep_time())

    async def close(self) -> None:
        """Stop accepting, give the running requests a moment to finish, and close all connections."""
        self._accepting.cancel()
        self._keeping_time.cancel()
        await asyncio.wait([self._accepting, self._keeping_time])
        self._table.abort_unopened()
        self._listening.close()
        await self._runner.cleanup()

    async def replace_application(self, application: web.Application) -> Callable[[], Awaitable[None]]:
        """Serve new connections with another application. Return a function that closes the old connections."""
        earlier, runner = self._runner, web.AppRunner(application, shutdown_timeout=_SHUTDOWN_S)
        await self._set_up(runner)
        self._runner = runner
        return earlier.cleanup

    async def _set_up(self, runner: web.AppRunner) -> None:
        await runner.setup()
        server = runner.server
        assert server is not None
        server.request_handler = partial(_handle_request, server.request_handler, self._table)
        if self._proxies.are_expected:
            server.request_factory = partial(self._create_request, server.request_factory)

    async def _accept_forever(self) -> None:
        await self._set_up(self._runner)
        while True:
            try:
                self._admit(*await asyncio.get_running_loop().sock_accept(self._listening))
                batch_ends_ns = time.thread_time_ns() + _BATCH_NS
                for _ in range(self._limits.connections // _BATCHES):
                    if time.thread_time_ns() > batch_ends_ns:
                        break
                    self._admit(*self._listening.accept())
            except BlockingIOError, ConnectionError:  # the backlog is empty, or the peer is gone
                pass
            except OSError as error:
                self._table.make_room(reason_of(error))
                await asyncio.sleep(_RETRY_S)
            except Exception as error:
                # `_admit` processes a peer's first bytes, and bad input must not end the process
                log_failure(error)
                await asyncio.sleep(_RETRY_S)
            await asyncio.sleep(0)

    def _create_request(self, create: Callable[..., web.BaseRequest], *arguments: Any) -> web.BaseRequest:
        """Create a request with the client's address and without the path prefix, as if there were no proxy.

        A middleware could not do this, because it runs after the routing.
        """
        request = create(*arguments)
        peer, url = get_connection(request).peer_address, request.rel_url
        for mistake in self._proxies.find_mistakes(peer, url.raw_path, request.headers):
            if mistake not in self._logged_mistakes:
                self._logged_mistakes.add(mistake)
                log.warning(mistake.event, peer=peer, remedy=mistake.remedy)
        request[IS_FORWARDED] = self._proxies.is_forwarded(url.raw_path, request.headers)
        if (path := self._proxies.remove_prefix(url.raw_path)) != url.raw_path:
            request = request.clone(rel_url=url.with_path(path, encoded=True, keep_query=True))
        if (client := self._proxies.find_client(peer, request.headers.getall(FORWARDED_FOR, ()))) != peer:
            request = request.clone(remote=client)  # do this last: another `clone` would restore the proxy's address
        return request

    def _admit(self, accepted: socket.socket, peer: tuple[str, int] | str) -> None:
        """Register and open an accepted connection, and charge the CPU time to its address.

        This does not wait for a turn. All addresses share the listen backlog, so a wait would delay them all.
        """
        address = peer[0] if isinstance(peer, tuple) else ""  # the clients of a Unix socket have no address
        assert self._runner.server is not None
        with PostponedCollection():
            cpu_began_ns = time.thread_time_ns()
            connection = HttpConnection(self._runner.server, accepted, address, self._tls, self._table)
            self._table.admit(connection)
            connection.open()
            cpu_ns = time.thread_time_ns() - cpu_began_ns
        get_turns().charge(connection.origin, cpu_ns, cpu_ns, MonotonicNs(time.monotonic_ns()), is_start=False)


async def _handle_request(
    handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
    table: ConnectionTable,
    request: web.BaseRequest,
) -> web.StreamResponse:
    async def handle_in_turn() -> web.StreamResponse:
        await share.wait_for_turn()
        token = table.recognize(read_secret(request.headers.get("Authorization", "")))
        renew_connection(request, is_protected=False, token=token)  # a proxy has several clients on a connection
        if connection.is_from_proxy:  # the first turn was charged to the proxy, so wait for one of the client's
            await share.wait_for_turn()
        # Skip a read whose client has gone. A closed connection waits for no turn, so its work would be unlimited.
        if request.transport is None and request.method in ("GET", "HEAD"):
            return web.Response()
        return await handler(request)

    connection = get_connection(request)
    share = connection.share
    return await share.meter(handle_in_turn())
