"""One run of a sandbox's venue, from its start until a reset or the end. All its services share this process."""

import asyncio
import re
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from aiohttp import web

from exchange.hosting.engine import select_engine
from exchange.hosting.local_storage import has_data
from exchange.hosting.process_config import DECODER_SERVICE, ProcessConfig
from exchange.hosting.service import Service
from exchange.records.trading import scripts
from exchange.records.trading.entities import DEFAULT_SYMBOL_PARTITION, Participant
from exchange.records.trading.ids import SANDBOX_NAME, find_run_suffix
from exchange.runtime.files import path_exists, write_private_file
from exchange.runtime.tasks import log_failure, spawn, watch
from exchange.telemetry.log import last_error
from gateway.run_gateway import Gateway, run_gateway
from gateway.sessions.ports.registry import Application
from ordinal.admin.maintenance.activation import activate_installed
from ordinal.admin.maintenance.clock import check_clock
from ordinal.admin.service import OperatorService
from ordinal.admin.start import publish_reference_data
from ordinal.config.entity_checks import Entities
from ordinal.config.loader import default_credentials_file, load_venue
from ordinal.config.process_plan import default_data_dir, plan_processes
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError
from ordinal.http.limits import ListenerLimits
from ordinal.http.routes import Route
from ordinal.http.sites import ANY_HOST
from ordinal.http.tokens import DEMO, hash_token
from ordinal.monitor.monitor import Monitor
from ordinal.sandbox.combined_port import CombinedApplication
from ordinal.sandbox.members.api import SandboxMembers
from ordinal.sandbox.members.balances import SandboxValuer
from ordinal.sandbox.orders.driver import RuleDriver
from ordinal.sandbox.proxy.first_use import PASSWORD_HASH, FirstUse, Identity
from ordinal.sandbox.proxy.numbers import Forecast
from ordinal.sandbox.proxy.proxy import LOGON_TIMEOUT_S, Handover, Proxy
from ordinal.sandbox.rules.rules import Rules
from ordinal.sandbox.run_ids import RunIds, create_suffix
from ordinal.supervisor.data_directory import write_deployment
from ordinal.supervisor.host import Host, import_bodies
from ordinal.supervisor.node import write_process_config
from ordinal.supervisor.slow_start import explain_unready, waiting_for
from ordinal.web.public_api.source import MarketDataSource
from ordinal.web.run_monitor import run_monitor

CONFIG_NAME = "sandbox.toml"
_POLL_S = 0.002
_IDLE_WAIT_S = 1.0
_CONFIG = f"""\
# Written by `ordinal sandbox` at every start, for commands such as `ordinal audit`. Changes are lost.
[venue]
name = "{SANDBOX_NAME}%s"
layout = "single"
trial = true
accept_clock = true
message_log = false

[[participant]]
name = "{scripts.COUNTERPARTY}"

# A busy CI machine or a debugger can pause any process, which must not cause a reject or a disconnect.
[limits]
logon_timeout_s = {LOGON_TIMEOUT_S}
stall_timeout_ms = 120_000
market_data_stale_ms = 600_000
sending_time_skew_s = 86_400
max_open_orders = 100_000
log_free_bytes = 16_777_216
# A burst is served as fast as the rules run. The proxy reads no faster than that.
messages_per_s = 1_000_000_000
records_per_s = 1_000_000_000
"""
_NAME = re.compile(rf'^name = "{SANDBOX_NAME}(|\.[0-9a-z]+)"$', re.MULTILINE)
_CREDENTIALS = f'[tokens.{DEMO}]\nrole = "administrator"\nsha256 = "{hash_token(DEMO)}"\n'

Serve = Callable[[web.Application, ListenerLimits], Awaitable[None]]
"""Serves the monitor's application on the sandbox's HTTP port."""


def write_config(directory: Path, is_exposed: bool) -> Venue:
    """Write and load the config of a sandbox. If it `is_exposed`, HTTP clients may use any host name for it.

    The venue's name ends with the run's ID suffix (see `run_ids`). The suffix is kept as long as the log exists.
    """
    config = directory / CONFIG_NAME
    has_log = path_exists(config) and path_exists(default_data_dir(config))
    stored = _NAME.search(config.read_text(errors="replace")) if has_log else None
    write_private_file(config, _CONFIG % (create_suffix() if stored is None else stored[1]))
    write_private_file(default_credentials_file(config), _CREDENTIALS)
    return replace(load_venue(config), keeps_day_orders=True, http_hosts=(ANY_HOST,) if is_exposed else ())


def declare_entities(venue: Venue, entities: Entities) -> Venue:
    """Return a venue that starts with these instruments and sessions, and with the participants of the sessions."""
    names = dict.fromkeys(it.participant for it in entities.sessions if it.participant != scripts.COUNTERPARTY)
    return replace(
        venue,
        instruments=entities.instruments,
        participants=(*venue.participants, *(Participant(name=name) for name in names)),
        sessions=entities.sessions,
        password_hashes={session.comp_id: PASSWORD_HASH for session in entities.sessions},
    )


class SandboxVenue:
    """The services of the layout `single`, with the driver and the proxy. Call `open`, and always `close`.

    It is the monitor's Extension. `failed` completes with the reason if the venue cannot continue.
    """

    operator: OperatorService
    proxy: Proxy
    driver: RuleDriver
    members: SandboxMembers
    valuer: SandboxValuer
    _gateway: Gateway

    def __init__(self, venue: Venue, rules: Rules, routes: tuple[Route, ...], serve: Serve) -> None:
        self.routes = routes
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._venue = venue
        self._rules = rules
        self._serve = serve
        self._data_dir = default_data_dir(venue.file)
        self._config = _plan_process(venue, self._data_dir)
        self._stack = AsyncExitStack()
        bodies = import_bodies(self._config) | {
            "gateway": partial(run_gateway, adapt=self._adapt_gateway),
            "monitor": partial(run_monitor, extension=self, create=self._create_members),
        }
        # Do not restart a failed service, because the proxy and the driver would keep using the old instance.
        self._host = Host(self._config, bodies, held=self._config.services, restarts_services=False)

    async def open(self, dialect: str, forecasts: dict[Identity, Forecast], reset_command: str) -> None:
        """Start the services in order. Raises CommandError.

        A session that is created on first use gets `dialect`. For `forecasts`, see NextLogons.
        `reset_command` resets this sandbox from a shell.
        """
        has_run = has_data(self._data_dir, self._data_dir)
        write_deployment(self._venue, self._data_dir)
        write_process_config(self._config)
        running = spawn(self._run_host(), self._fail)
        self._stack.push_async_callback(asyncio.wait, [running])
        self._stack.callback(self._host.stop)
        await self._start("sequencer")
        with waiting_for("the sequencer to store the reference data"):
            publish = publish_reference_data(self._venue, self._data_dir, applies_edits=False)
            if has_run:  # its log may have outdated rules, whose upgrade activates the decoders too
                is_new = await publish
                await activate_installed(self._venue, self._data_dir)
            else:
                is_new, _ = await asyncio.gather(publish, activate_installed(self._venue, self._data_dir))
        if not is_new:
            await check_clock(self._venue, self._data_dir)
        await self._start(DECODER_SERVICE, "gateway")
        await self._start("monitor")  # last, so that its first health check finds the others ready
        # The gateway opens after a timeout even if market data is stale. Wait for the data, or every client would get a
        # News about it, even one that only trades.
        with waiting_for("current market data"):
            await self._wait_until(lambda: not self._gateway.market_data.market.stale)
        first_use = FirstUse(self.operator, self._data_dir / "clients.json", dialect)
        self.proxy = Proxy(
            self._gateway, first_use, RunIds(find_run_suffix(self._venue.name)), forecasts, reset_command
        )
        client = select_engine(self._config).connect()[DEFAULT_SYMBOL_PARTITION]
        self.driver = self.proxy.driver = RuleDriver(client, self._rules, self.proxy, first_use.instruments)
        # aiohttp caches the application after a reset. Its routes must not keep the old orders in memory.
        self.members.proxy = self.valuer.proxy = weakref.proxy(self.proxy)
        self.proxy.tokens = self.members
        client.start()
        watch(client.failed, self._fail)
        self._stack.push_async_callback(client.close)
        with waiting_for("the rules to read the log", lambda: client.reason):
            await self.driver.catch_up()
        self._driving = spawn(self.driver.run(), self._fail)
        self._stack.callback(self._driving.cancel)
        self._stack.push_async_callback(first_use.close)
        self._stack.push_async_callback(self.proxy.close)

    async def close(self) -> None:
        """Disconnect the clients, and stop the services in order."""
        await self._stack.aclose()

    async def detach_clients(self) -> Handover:
        """Stop the rules, and return the connections that are logged on, which `close` then leaves open."""
        self._driving.cancel()
        return await self.proxy.detach()

    async def wait_until_idle(self) -> None:
        """Wait, for at most a second, until the undelayed steps have run for all requests in the message log.

        A test may refer to an order as soon as it has seen the client send it.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_IDLE_WAIT_S):
                while self.proxy.has_unread_input():  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_S)
                await self.driver.wait_until_idle()

    async def _start(self, *services: str) -> None:
        self._host.release(*services)
        for name in services:
            with waiting_for(f"the service {name}", partial(self._explain_wait, name)):
                await self._wait_until(partial(self._host.is_ready, name))

    async def _wait_until(self, is_reached: Callable[[], bool]) -> None:
        while not is_reached():
            if self.failed.done():
                raise CheckFailedError(f"the sandbox did not start: {self.failed.result()}")
            await asyncio.sleep(_POLL_S)

    def _explain_wait(self, service: str) -> str:
        return explain_unready(self._host.status().services.get(service))

    async def _run_host(self) -> None:
        await self._host.run()
        self._end(self._host.reason or last_error())

    def _fail(self, error: Exception) -> None:
        log_failure(error)
        self._end(repr(error))

    def _end(self, reason: str) -> None:
        if not self.failed.done():
            self.failed.set_result(reason)

    def _adapt_gateway(self, gateway: Gateway) -> Application:
        self._gateway = gateway
        gateway.order_entry.holds_requests = True
        return CombinedApplication(gateway.order_entry, gateway.market_data)

    def _create_members(
        self, monitor: Monitor, source: MarketDataSource, venue: Venue, service: Service
    ) -> tuple[SandboxMembers, SandboxValuer]:
        self.members = SandboxMembers(monitor, source, venue, service.connect)
        self.valuer = SandboxValuer(monitor, source, self._data_dir / "deposits.json")
        return self.members, self.valuer

    @asynccontextmanager
    async def serve(
        self, application: web.Application, monitor: Monitor, operator: OperatorService, limits: ListenerLimits
    ) -> AsyncIterator[tuple[()]]:
        """See Extension."""
        self.operator = operator
        await self._serve(application, limits)
        yield ()


def _plan_process(venue: Venue, data_dir: Path) -> ProcessConfig:
    """Return the config of the only process. Its gateway takes free ports, and it may write the `script` stream."""
    (config,) = plan_processes(venue, data_dir).values()
    assert config.gateway is not None
    access = tuple(
        replace(row, writes=(*row.writes, scripts.STREAM))
        if (row.process, row.partition) == (config.name, DEFAULT_SYMBOL_PARTITION)
        else row
        for row in config.access
    )
    return replace(config, access=access, gateway=replace(config.gateway, ports=dict.fromkeys(config.gateway.ports, 0)))
