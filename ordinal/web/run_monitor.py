"""The monitor service, which also serves the operator API."""

import asyncio
import ssl
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol

from aiohttp import web

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.hosting.status_client import open_status_client
from exchange.runtime.tasks import start_awaited
from exchange.streams.certificate import BuildContext
from exchange.streams.tls import TlsEntry, server_context
from exchange.telemetry.log import logger
from ordinal.admin.maintenance.clock import follow_clock
from ordinal.admin.service import ADMIN_ROUTES, OperatorService
from ordinal.config.deployment import admin_socket, deployment_path, load_deployment
from ordinal.config.venue import Venue
from ordinal.http.application import add_open_routes, create_application, serve_with_context
from ordinal.http.limits import HttpLimits, ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp, bind_unix
from ordinal.http.request_notes import TRAIL
from ordinal.http.routes import Route
from ordinal.monitor.monitor import Monitor
from ordinal.web.application import build_application, build_public_application
from ordinal.web.join_api import JoinApi
from ordinal.web.member_api.members import Members
from ordinal.web.member_api.server import MemberApi
from ordinal.web.openapi import build_document
from ordinal.web.operator_api import OperatorApi
from ordinal.web.public_api.server import OPENAPI_PATH, PublicApi
from ordinal.web.public_api.source import MarketDataSource
from ordinal.web.sign_in import SIGN_IN_ROUTE
from ordinal.web.valuation import Valuer
from ordinal.web.valuation_routes import LEADERBOARD_ROUTE

log = logger()

_FIRST_READ_S = 5.0
_HEADER_BYTES = 8190
"""The largest header. It is generous, because a browser sends the cookies of every application on the same host."""


class Extension(Protocol):
    """Adds routes to the monitor's own port, as a sandbox or a game does. The extension then listens on that port."""

    routes: tuple[Route, ...]

    def serve(
        self, application: web.Application, monitor: Monitor, operator: OperatorService, limits: ListenerLimits
    ) -> AbstractAsyncContextManager[Iterable[asyncio.Future[None]]]:
        """Add the routes to the application, and serve it. Yield the tasks whose failure must end the monitor."""


def _create_members(
    monitor: Monitor, source: MarketDataSource, venue: Venue, service: Service
) -> tuple[Members, Valuer]:
    return Members(monitor, venue, service.connect), Valuer(monitor, source)


CreateMembers = Callable[[Monitor, MarketDataSource, Venue, Service], tuple[Members, Valuer]]
"""A factory for the `Members` and the `Valuer` behind the member API. A sandbox passes its own."""


async def run_monitor(
    config: ProcessConfig, service: Service, extension: Extension | None = None, create: CreateMembers = _create_members
) -> int:
    """Monitor the venue and serve HTTP until stopped. Return the exit code: 1 if a port cannot be bound."""
    async with open_status_client(config) as client:
        return await _serve_http(config, service, Monitor(config, client, service.connect), extension, create)


def build_applications(
    monitor: Monitor,
    api: PublicApi,
    operator: OperatorService,
    members: Members,
    valuer: Valuer,
    extension: Extension | None = None,
) -> tuple[web.Application, web.Application, web.Application]:
    """Return the applications of the monitor's own port, of the public port and of the Unix socket."""
    timeout_ms = monitor.config.limits.select(HttpLimits).http_client_timeout_ms
    documented: tuple[Route, ...] = (*ADMIN_ROUTES, SIGN_IN_ROUTE)
    if extension is not None:
        documented += extension.routes
    main, public = build_application(monitor, api, documented), build_public_application(monitor, api)
    local = create_application(OPENAPI_PATH, partial(build_document, ADMIN_ROUTES), timeout_ms, None)
    local[TRAIL] = monitor.trail
    operator_api = OperatorApi(operator, monitor, valuer, timeout_ms)
    operator_api.add_to_port(main)
    operator_api.add_to_socket(local)
    member_api = MemberApi(monitor, members, valuer, timeout_ms)
    member_api.add_to(public)
    member_api.add_to(main)
    add_open_routes(public, [LEADERBOARD_ROUTE], serve_with_context(valuer, timeout_ms))
    join_api = JoinApi(monitor, operator, valuer.ledger, timeout_ms)
    join_api.add_to(main)
    join_api.add_to(public)
    return main, public, local


async def _serve_http(
    config: ProcessConfig, service: Service, monitor: Monitor, extension: Extension | None, create: CreateMembers
) -> int:
    assert config.monitor is not None
    source = MarketDataSource(config, service.connect, lambda: monitor.entities)
    await monitor.poll_once()
    http = config.limits.select(HttpLimits)
    limits = ListenerLimits(http.http_connections, http.http_client_timeout_ms, _HEADER_BYTES)
    deployment = load_deployment(Path(config.data_dir))
    if deployment is None:
        log.error("cannot read the deployment", path=str(deployment_path(Path(config.data_dir))))
        return 1
    operator = OperatorService(deployment, config.path, lambda: monitor.health.checks)
    members, valuer = create(monitor, source, deployment.venue, service)
    entry, api = config.monitor, PublicApi(source, http, monitor.disconnects, lambda: monitor.tokens)
    main, public, local = build_applications(monitor, api, operator, members, valuer, extension)
    ports: list[tuple[str, int, web.Application, BuildContext]]
    ports = [(entry.host, entry.port, main, _build_operator_context)] if extension is None else []
    if entry.public_port is not None:
        ports.append((entry.public_host or entry.host, entry.public_port, public, server_context))

    async with AsyncExitStack() as stack:
        stack.callback(monitor.trail.log_counts)
        stack.push_async_callback(valuer.ledger.close)
        stack.push_async_callback(operator.close)
        stack.push_async_callback(source.tapes.close)
        for host, port, application, build_context in ports:
            try:
                listening = bind_tcp(host, port, limits)
            except OSError as error:
                log.error("cannot listen on port", port=port, reason=error.strerror)
                return 1
            context = monitor.certificate.create_context(build_context)
            listener = HttpListener(
                listening, application, limits, context, monitor.disconnects, lambda: monitor.tokens
            )
            stack.push_async_callback(listener.close)
        stack.enter_context(monitor.certificate.following())
        path = admin_socket(Path(config.data_dir), config.name)
        stack.push_async_callback(HttpListener(bind_unix(path), local, limits, None, monitor.disconnects).close)
        stack.callback(path.unlink, missing_ok=True)
        monitor.describe_member_outage = members.gateways.describe_outage
        monitor.describe_feed_failure = lambda: source.failure
        work = [monitor.watch(), source.run(), members.run(), members.gateways.run()]
        work += (operator.complete_plans(monitor.plan_committed), operator.adopt_rules(monitor))
        work += (operator.pay_results(monitor), operator.record_requested_safe_mode(monitor))
        if deployment.venue.accept_clock:
            work.append(follow_clock(deployment.venue, deployment.data_dir, lambda: monitor.health.checks))
        if deployment.venue.nodes:
            work.append(operator.follow_requests())
        tasks = [start_awaited(each) for each in work]
        stack.push_async_callback(asyncio.wait, tasks)
        for task in tasks:
            stack.callback(task.cancel)
        # load the tokens first, so that they work as soon as the venue is reported as open
        with suppress(TimeoutError):
            await asyncio.wait_for(monitor.plan_committed.wait(), _FIRST_READ_S)
        extended = (
            ()
            if extension is None
            else await stack.enter_async_context(extension.serve(main, monitor, operator, limits))
        )
        service.report(monitor.status)
        await service.wait([*tasks, *extended])
    return 0


def _build_operator_context(tls: TlsEntry) -> ssl.SSLContext:
    """Build a context that verifies clients against the operator CAs if configured, else the client CAs."""
    return server_context(replace(tls, client_authorities=tls.operator_authorities or tls.client_authorities))
