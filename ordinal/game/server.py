"""The process of a game: `python -m ordinal.game.server CONFIG.json`. It is a venue's, with more routes and pages.

The game shares the monitor's port, so that a phone needs only one address. It uses the venue like any other client:
through the operator's Unix sockets, and as the house bots through the member API.
"""

import asyncio
import sys
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from aiohttp import web
from aiohttp.typedefs import Handler, Middleware

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.records.trading.entities import Token
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import start_awaited
from exchange.telemetry.log import logger
from ordinal.admin.entities.joining import normalize_code
from ordinal.admin.service import OperatorService
from ordinal.api.addresses import is_loopback
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import JOIN_PATH
from ordinal.client.admin import connect_admin
from ordinal.client.ledger_operator import LedgerConnections
from ordinal.client.member import AsyncClient
from ordinal.config.deployment import admin_socket
from ordinal.game import addresses
from ordinal.game.conductor import Conductor, create_record
from ordinal.game.directory import GameDirectory
from ordinal.game.floor import TradingFloor
from ordinal.game.observer import Observer
from ordinal.game.presenter import GamePresenter
from ordinal.game.routes import GUARDED_ROUTES, OPEN_ROUTES, Context
from ordinal.game.sharing import group_address
from ordinal.http.application import TokenGuard, add_open_routes, attempt_secret, list_parameters, send_result
from ordinal.http.limits import ListenerLimits, RequestLimits
from ordinal.http.listener import PROXIES, HttpListener, bind_tcp
from ordinal.http.routes import Route
from ordinal.http.sites import SITE, parse_host
from ordinal.http.tokens import authenticate, check_account, read_secret
from ordinal.monitor.monitor import Monitor
from ordinal.supervisor import host
from ordinal.web.application import CONSOLE_PAGE, list_static_routes, serve_file
from ordinal.web.console.operator_routes import PIPELINE_ROUTE
from ordinal.web.run_monitor import run_monitor

log = logger()

_STATIC = Path(__file__).with_name("static")
_PAGES = {
    addresses.PLAYER_PAGE: _STATIC / "play.html",
    addresses.TEACHER_PAGE: _STATIC / "teach.html",
    addresses.PROJECTOR_PAGE: _STATIC / "show.html",
    "/console": CONSOLE_PAGE,
}
_SITE_REMEDY = "start the game with --public-url and the address that the players use"
_TEACHERS_PATHS = ("/metrics", PIPELINE_ROUTE.path)
_BODY_BYTES = 4_096
_TOKEN_BYTES = 16 * 1024 * 1024
_LEDGER_TIMEOUT_S = 15
_BOT_TIMEOUT_S = 2
_TRADES_INTERVAL_S = 0.25
_TRADE_UPDATES_PER_PLAYER_UPDATE = 4


class GameServer:
    """The monitor's Extension."""

    routes: tuple[Route, ...] = (*OPEN_ROUTES, *GUARDED_ROUTES)

    def __init__(self, config: ProcessConfig) -> None:
        assert config.monitor is not None
        self._config = config
        self._public_url = config.monitor.public_url
        self._host, self._port = config.monitor.host, config.monitor.port
        self._problem = ""

    @asynccontextmanager
    async def serve(
        self, application: web.Application, monitor: Monitor, operator: OperatorService, limits: ListenerLimits
    ) -> AsyncIterator[Iterable[asyncio.Future[None]]]:
        """See Extension. The game is ready when this has been entered."""
        data_dir = Path(self._config.data_dir)
        directory = GameDirectory(data_dir)
        record = directory.read_record() or create_record(directory.read_next_case())
        async with AsyncExitStack() as stack:
            socket_path = admin_socket(data_dir, self._config.name)
            admin = await stack.enter_async_context(connect_admin(socket_path))
            ledger = LedgerConnections(self._config, [self._config.name], _LEDGER_TIMEOUT_S)
            stack.push_async_callback(ledger.close)
            floor, observer = TradingFloor(admin, ledger), Observer(admin, record.first_trade)
            own_origin = addresses.format_own_origin(self._host, self._port)
            conductor = Conductor(
                directory, record, floor, observer, partial(AsyncClient, own_origin, timeout_s=_BOT_TIMEOUT_S)
            )
            presenter = GamePresenter(conductor, observer)
            context = Context(
                conductor, observer, presenter, floor, directory, lambda: conductor.problem or self._problem
            )
            describe_outage = monitor.describe_member_outage  # a game that stands still is an outage for its players
            monitor.describe_member_outage = lambda: describe_outage() or context.describe_problem()
            monitor.on_member_seen = conductor.note_address
            self._add_routes(application, context, monitor, limits.timeout_ms)
            await observer.update_players()
            await observer.update_trades()
            listening = bind_tcp(self._host, self._port, limits)
            listener = HttpListener(listening, application, limits, None, monitor.disconnects, lambda: monitor.tokens)
            stack.push_async_callback(listener.close)
            stack.push_async_callback(conductor.close)

            def may_be_in_safe_mode() -> bool:
                return monitor.tokens is None or monitor.is_in_safe_mode()  # without tokens, the plan log is unread

            await conductor.open(may_be_in_safe_mode)  # only now, because the house bots need the port
            tasks = [start_awaited(conductor.run(may_be_in_safe_mode)), start_awaited(self._follow(observer))]
            stack.push_async_callback(asyncio.wait, tasks)
            for task in tasks:
                stack.callback(task.cancel)
            yield tasks

    async def _follow(self, observer: Observer) -> None:
        while True:
            try:
                await observer.update_players()
                for _ in range(_TRADE_UPDATES_PER_PLAYER_UPDATE):
                    await observer.update_trades()
                    self._problem = ""
                    await asyncio.sleep(_TRADES_INTERVAL_S)
            except ApiError as error:
                if self._problem != reason_of(error):
                    self._problem = reason_of(error)
                    log.warning("game not updated", reason=self._problem)
                await asyncio.sleep(_TRADES_INTERVAL_S)

    def _add_routes(self, application: web.Application, context: Context, monitor: Monitor, timeout_ms: int) -> None:
        def identify(request: web.Request) -> Token:
            return authenticate(monitor.tokens, request.headers.get("Authorization", ""))

        def locate(request: web.Request) -> Context:
            return context._replace(find_origin=partial(self._find_origin, request))

        def create_context(token: Token, request: web.Request) -> Context:
            # A class often has its teacher's address, where one student's guesses would otherwise hold up the others.
            if token.role == "administrator":
                monitor.wrong_codes.vouch(normalize_code(context.conductor.join_code), request.remote or "")
            return locate(request)._replace(participant=token.participant)

        async def serve_open(route: Route, request: web.Request) -> web.StreamResponse:
            return await send_result(request, await route.call(locate(request), list_parameters(request)), timeout_ms)

        @web.middleware
        async def bar_joins(request: web.Request, handler: Handler) -> web.StreamResponse:
            barred = context.conductor.record.barred_addresses
            if request.path == JOIN_PATH and group_address(request.remote or "") in barred:
                raise ApiError("forbidden", "This device has joined already. Ask the teacher for a new link.")
            return await handler(request)

        limits = RequestLimits(_BODY_BYTES, _TOKEN_BYTES, timeout_ms)
        guard = TokenGuard(create_context, limits)
        guard.add_routes(application, GUARDED_ROUTES, identify)
        add_open_routes(application, OPEN_ROUTES, serve_open)
        application.add_routes(web.get(page, partial(serve_file, file)) for page, file in _PAGES.items())
        application.add_routes(list_static_routes(_STATIC, "/static/game"))
        application.middlewares.extend((_redirect_to_page, _create_counter_guard(monitor), bar_joins))
        # Every start writes the game's config again, so the usual remedies would not last.
        application[SITE] = application[SITE]._replace(host_remedy=_SITE_REMEDY, origin_remedy=_SITE_REMEDY)

    def _find_origin(self, request: web.Request) -> str:
        """Return the players' base URL. An origin that has reached the game from the network is known to work."""
        if self._public_url:
            return self._public_url
        if not is_loopback(parse_host(request.headers)):
            return f"http://{request.host}"
        return addresses.list_network_origins(self._host, self._port)[0]


def _create_counter_guard(monitor: Monitor) -> Middleware:
    @web.middleware
    async def hide_counters(request: web.Request, handler: Handler) -> web.StreamResponse:
        """Keep the venue's counters from the players. The bytes of the log could tell how many signals say YES.

        A loopback peer needs the token too, because it may be a tunnel or a proxy that the game was not told of.
        """
        resource = request.match_info.route.resource
        if resource is not None and resource.canonical in _TEACHERS_PATHS:
            if not (authorization := request.headers.get("Authorization", "")):
                raise ApiError("forbidden", "a game serves this only to its teacher; send the teacher's token")
            async with attempt_secret(request, read_secret(authorization)):
                check_account(authenticate(monitor.tokens, authorization), None)
        return await handler(request)

    return hide_counters


@web.middleware
async def _redirect_to_page(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Lead the bare address to the players' page, and forgive a final slash, which would break a page's links."""
    page = request.path.rstrip("/") or addresses.PLAYER_PAGE
    if page != request.path and page in _PAGES:
        raise web.HTTPFound(request.app[PROXIES].prefix + page)
    return await handler(request)


async def run_game(config: ProcessConfig, service: Service) -> int:
    """Run the monitor service with a game."""
    return await run_monitor(config, service, GameServer(config))


if __name__ == "__main__":
    # On a terminal, a line for each player's logon would push the links off the screen.
    host.main({"monitor": run_game}, "warning" if sys.stderr.isatty() else "info")
