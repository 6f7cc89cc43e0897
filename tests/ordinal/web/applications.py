"""Builds and serves the applications of a monitor that has no venue."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from aiohttp import ClientSession, web

from exchange.hosting.status_client import StatusClient
from exchange.records.trading.entities import Token
from ordinal.admin.service import OperatorService
from ordinal.config.deployment import Deployment
from ordinal.http.limits import HttpLimits, ListenerLimits
from ordinal.http.listener import HttpListener, bind_tcp
from ordinal.http.tokens import hash_token
from ordinal.monitor.monitor import Monitor
from ordinal.web.member_api.members import Members
from ordinal.web.public_api.server import PublicApi
from ordinal.web.public_api.source import MarketDataSource
from ordinal.web.run_monitor import build_applications
from ordinal.web.valuation import Valuer
from tests.kit.configs import demo_venue
from tests.ordinal.monitor.demo_status import monitor_config


def create_monitor(directory: Path) -> Monitor:
    monitor = Monitor(monitor_config(), StatusClient(directory), dict)
    monitor.tokens = {
        hash_token("V"): Token(name="clerk", role="viewer"),
        hash_token("M"): Token(name="acme", role="viewer", accounts=("ACME",)),
    }
    return monitor


def build(directory: Path, monitor: Monitor | None = None) -> tuple[web.Application, ...]:
    monitor = monitor or create_monitor(directory)
    source = MarketDataSource(monitor.config, dict, lambda: monitor.entities)
    api, operator = (
        PublicApi(source, HttpLimits(), monitor.disconnects, lambda: monitor.tokens),
        OperatorService(Deployment(demo_venue(), directory)),
    )
    return build_applications(monitor, api, operator, Members(monitor, demo_venue(), dict), Valuer(monitor, source))


@asynccontextmanager
async def serve(application: web.Application, headers: dict[str, str] | None = None) -> AsyncIterator[ClientSession]:
    limits = ListenerLimits(1_000, 10_000, 1_000)
    listening = bind_tcp("127.0.0.1", 0, limits)
    listener = HttpListener(listening, application, limits)
    try:
        async with ClientSession(f"http://127.0.0.1:{listening.getsockname()[1]}", headers=headers) as client:
            yield client
    finally:
        await listener.close()


def list_routes(application: web.Application) -> set[tuple[str, str]]:
    return {(route.method, route.resource.canonical) for route in application.router.routes() if route.resource}
