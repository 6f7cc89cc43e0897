"""A sandbox process: its ports, which stay open, and its venue, which a reset replaces."""

import asyncio
import shlex
import shutil
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler

from exchange.hosting.termination import handle_stop_signals
from exchange.records.trading.entities import Purpose
from exchange.runtime.operating_system import check_port_free
from exchange.runtime.reasons import system_reason_of
from exchange.runtime.tasks import log_failure, spawn, wait_for_first, watch_process
from exchange.telemetry.log import logger
from gateway.message_log.files import UNIDENTIFIED
from ordinal.api.addresses import is_loopback
from ordinal.api.errors import ApiError
from ordinal.api.sandbox_paths import PREFIX
from ordinal.config.entity_checks import Entities
from ordinal.config.layouts import PORT_OFFSETS
from ordinal.config.loader import check_self_contained
from ordinal.config.process_plan import default_data_dir, join_address
from ordinal.errors import CheckFailedError, ConfigError, PortsInUseError
from ordinal.http.application import add_open_routes, list_parameters, read_body, send_response
from ordinal.http.connections import error_response
from ordinal.http.limits import HttpLimits, ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.http.routes import Route
from ordinal.http.sites import check_fetch_site
from ordinal.sandbox.proxy.first_use import Identity
from ordinal.sandbox.proxy.numbers import Forecast
from ordinal.sandbox.proxy.proxy import Handover, Proxy
from ordinal.sandbox.proxy.tls import TlsPorts
from ordinal.sandbox.routes import ROUTES, Context
from ordinal.sandbox.rules.rules import Rules
from ordinal.sandbox.rules.steps import StepError
from ordinal.sandbox.venue import SandboxVenue, declare_entities, write_config
from ordinal.supervisor.node import find_free_port_base, lock_data_dir

_FIX_PORTS: tuple[Purpose, ...] = ("order_entry", "drop_copy", "market_data")
_ACCEPT_RETRY_S = 0.1
_UNREAD_TIMEOUT_MS = 600_000
"""How long a FIX client may leave a full socket unread, such as while a debugger has paused it."""
log = logger()


class Sandbox:
    """A sandbox process, which keeps its config and data in `directory`.

    With a `port_base` of 0, the system chooses free ports. `dialect` is the default for sessions that do not declare
    one. With `has_tls`, the FIX ports require TLS.
    """

    _venue: SandboxVenue

    def __init__(self, directory: Path, host: str, port_base: int, rules: Rules, dialect: str, has_tls: bool) -> None:
        self._dialect = dialect
        self._has_tls = has_tls
        self._tls: TlsPorts | None = None
        self._directory = directory
        self._host = host
        self._port_base = port_base
        self._first_rules = rules.text
        self._forecasts: dict[Identity, Forecast] = {}
        self._sockets: dict[str, socket.socket] = {}
        self._is_open = asyncio.Event()
        self._changing = asyncio.Lock()
        """Held while the venue starts, is replaced or stops."""
        self._serving = asyncio.Lock()
        """Held during a request to the sandbox's API, so that no reset stops the venue under it."""
        self._listener: HttpListener | None = None
        self._unanswered: set[asyncio.Future[None]] = set()
        """A future for each open request to the current application's sandbox API. It completes with the response."""
        self._closing: set[asyncio.Task[None]] = set()
        self._ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Completes with the reason for a failure, or with an empty string at a signal."""

    async def run(self, announce: Callable[[Mapping[str, int]], None]) -> None:
        """Run until a signal, and call `announce` with the ports once they are open. Raises CommandError."""
        handle_stop_signals(partial(self._end, ""))
        watch_process().add_done_callback(lambda failure: self._end(failure.result()))
        async with AsyncExitStack() as stack:
            stack.enter_context(lock_data_dir(self._directory))
            self._config = write_config(self._directory, is_exposed=not is_loopback(self._host))
            for name in (*_FIX_PORTS, "http"):
                self._sockets[name] = stack.enter_context(self._bind(name))
            if self._has_tls:
                self._tls = TlsPorts(self._directory, self._host, self._on_tls_failure)
                stack.push_async_callback(self._tls.close)
            stack.push_async_callback(self._stop)
            await wait_for_first(self._start(Entities(), Rules(self._first_rules)), asyncio.shield(self._ended))
            is_open = not self._ended.done()
            if is_open:
                for purpose in _FIX_PORTS:
                    stack.callback(spawn(self._accept_forever(purpose)).cancel)
                announce(self._ports)
            if reason := await self._ended:
                raise CheckFailedError(f"the sandbox has failed: {reason}")
            if is_open:
                async with self._changing:
                    self._is_open.clear()
                    await self._venue.proxy.log_out()

    @property
    def _ports(self) -> dict[str, int]:
        return {name: listening.getsockname()[1] for name, listening in self._sockets.items()}

    @property
    def _reset_command(self) -> str:
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self._host, self._host)
        return f"ordinal sandbox reset --url {shlex.quote('http://' + join_address(host, self._ports['http']))}"

    def _end(self, reason: str) -> None:
        if not self._ended.done():
            self._ended.set_result(reason)

    def _on_tls_failure(self, reason: str) -> None:
        log.warning("connection refused", reason=reason)
        if self._is_open.is_set():
            self._venue.proxy.add_event(UNIDENTIFIED, f"disconnected: {reason}")

    def _bind(self, name: str) -> socket.socket:
        port = self._port_base and self._port_base + PORT_OFFSETS[name]
        http = self._config.limits.select(HttpLimits)
        timeout_ms = http.http_client_timeout_ms if name == "http" else _UNREAD_TIMEOUT_MS
        try:
            check_port_free(self._host, port)
            return bind_tcp(self._host, port, ListenerLimits(http.http_connections, timeout_ms, 0))
        except OSError as error:
            problem = f"{join_address(self._host, port)}: {system_reason_of(error).lower()}"
            addresses = [(self._host, self._port_base + PORT_OFFSETS[each]) for each in (*_FIX_PORTS, "http")]
            free_base = find_free_port_base(self._port_base, addresses)
            raise PortsInUseError(
                f"{problem}; choose other ports with --port-base, or another --host", free_base
            ) from error

    # --- the venue

    async def _start(
        self, entities: Entities, rules: Rules, handover: Handover | None = None, earlier: Proxy | None = None
    ) -> None:
        venue = self._venue = SandboxVenue(declare_entities(self._config, entities), rules, ROUTES, self._serve_http)
        await venue.open(self._dialect, self._forecasts, self._reset_command)
        if handover is not None:
            await venue.proxy.resume(handover)
        if earlier is not None:
            venue.proxy.continue_from(earlier)
        venue.failed.add_done_callback(lambda failed: self._on_failure(venue, failed.result()))
        self._is_open.set()

    def _on_failure(self, venue: SandboxVenue, reason: str) -> None:
        if venue is self._venue and self._is_open.is_set():
            self._end(reason)

    async def _stop(self) -> None:
        async with self._changing:
            self._is_open.clear()
            await asyncio.gather(*self._closing)
            if self._listener is not None:
                await self._listener.close()
            await self._venue.close()

    async def _reset(self, entities: Entities, rules: Rules | None, keeps_sessions: bool) -> SandboxVenue:
        """Replace the venue with a new one. Raises ApiError, and changes nothing, if the entities are invalid."""
        try:
            check_self_contained(declare_entities(self._config, entities))
        except ConfigError as error:
            raise ApiError("invalid_request", str(error).replace(f"{self._config.file}: ", "")) from error
        async with self._change_venue():
            self._venue.members.fail_unanswered()
            handover = await self._venue.detach_clients() if keeps_sessions else None
            self._venue.proxy.remember_numbers()
            await self._venue.close()
            shutil.rmtree(default_data_dir(self._config.file))
            self._config = write_config(self._directory, is_exposed=not is_loopback(self._host))
            await self._start(entities, rules or Rules(self._first_rules), handover)
            return self._venue

    async def _restart(self) -> None:
        """Stop the venue as a signal would, and start it again from its log, with the same rules."""
        async with self._change_venue():
            stopped = self._venue
            await stopped.proxy.log_out()
            await stopped.close()
            await self._start(Entities(), stopped.driver.rules, earlier=stopped.proxy)

    @asynccontextmanager
    async def _change_venue(self) -> AsyncIterator[None]:
        async with self._changing:
            self._is_open.clear()
            try:
                yield
            except Exception as error:
                self._end(repr(error))
                raise

    # --- the ports

    async def _accept_forever(self, purpose: Purpose) -> None:
        listening = self._sockets[purpose]
        listening.setblocking(False)  # noqa: FBT003
        while True:
            try:
                client, _ = await asyncio.get_running_loop().sock_accept(listening)
            except OSError:  # the client has given up, or there are no descriptors left
                await asyncio.sleep(_ACCEPT_RETRY_S)
                continue
            while not self._is_open.is_set():
                await self._is_open.wait()
            with suppress(OSError):  # the client has gone, which the proxy will notice
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            try:
                self._venue.proxy.admit(client if self._tls is None else self._tls.decrypt(client), purpose)
            except OSError:  # there are no descriptors left
                client.close()

    async def _serve_http(self, application: web.Application, limits: ListenerLimits) -> None:
        """Serve a new venue's HTTP application in place of the previous one.

        The previous application may still have to answer the request for the reset. aiohttp caches each application
        with its middlewares, so these must not refer to the venue, or its orders would stay in memory.
        """
        earlier_unanswered, unanswered = self._unanswered, set[asyncio.Future[None]]()
        self._application, self._unanswered = application, unanswered

        @web.middleware
        async def wait_until_open(request: web.Request, handler: Handler) -> web.StreamResponse:
            if request.path.startswith(PREFIX):  # the sandbox API waits in `_call`, and then uses the new venue
                unanswered.add(answered := asyncio.get_running_loop().create_future())
                try:
                    return await handler(request)
                finally:
                    unanswered.remove(answered)
                    answered.set_result(None)
            await self._is_open.wait()
            if application is not self._application:
                raise ApiError("not_ready", "the sandbox has started again; repeat the request on a new connection")
            venue = self._venue  # keeps its proxy alive if a reset comes before the response
            return await venue.members.serve(request, handler)

        async def serve(route: Route, request: web.Request) -> web.StreamResponse:
            try:
                result = await self._call(route, request, limits)
                response = web.Response(body=result, content_type="application/json")
            except ApiError as error:
                response = error_response(error)
            if application is not self._application:
                response.force_close()  # or the client would send its next request on a connection that is closing
            return await send_response(request, response, limits.timeout_ms)

        application.middlewares.append(wait_until_open)
        add_open_routes(application, ROUTES, serve)
        for route in (it for it in ROUTES if it.path.endswith("{symbol}")):  # EUR/USD works without escaping
            application.router.add_route(route.method, route.path.replace("}", ":.+/.*}"), partial(serve, route))
        if self._listener is None:
            self._listener = HttpListener(self._sockets["http"], application, limits)
        else:
            close = await self._listener.replace_application(application)
            task = spawn(self._close_when_answered(earlier_unanswered, close), log_failure)
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    async def _call(self, route: Route, request: web.Request, limits: ListenerLimits) -> bytes:
        """Run a request to the sandbox's API, one at a time. It completes even if its client disconnects."""
        check_fetch_site(request.headers)
        body = await read_body(request, request.client_max_size, limits.timeout_ms)
        body = body or (b"" if route.body in (None, bytes) else b"{}")
        async with self._serving:
            await self._is_open.wait()
            authority = self._tls.authority if self._tls else None
            context = Context(self._venue, self._ports, self._reset, self._restart, authority)
            try:
                result = await route.call(context, list_parameters(request), body)
            except StepError as error:
                raise ApiError("conflict", str(error)) from error
        assert isinstance(result, bytes)
        return result

    async def _close_when_answered(
        self, unanswered: set[asyncio.Future[None]], close: Callable[[], Awaitable[None]]
    ) -> None:
        """Close the connections of an earlier application, once its requests to the sandbox's API have a response."""
        while unanswered and not self._ended.done():
            await wait_for_first(asyncio.wait(set(unanswered)), asyncio.shield(self._ended))
        await close()
