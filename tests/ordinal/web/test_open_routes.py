"""Lists every route of the monitor's ports that needs no token. Adding a line here publishes a route."""

import re
from pathlib import Path

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from ordinal.admin.service import OperatorService
from ordinal.config.deployment import Deployment
from ordinal.exchange.hosting.status_client import StatusClient
from ordinal.gateway.http.limits import HttpLimits
from ordinal.gateway.public_api.server import PublicApi
from ordinal.gateway.public_api.source import MarketDataSource
from ordinal.monitor.monitor import Monitor
from ordinal.web.member_api.members import Members
from ordinal.web.run_monitor import build_applications
from ordinal.web.valuation import Valuer
from tests.kit.configs import demo_venue
from tests.ordinal.monitor.demo_status import monitor_config

PUBLIC = {
    "GET /api/v1/book",
    "GET /api/v1/candles",
    "GET /api/v1/demo-tokens",
    "GET /api/v1/instruments",
    "GET /api/v1/leaderboard",
    "GET /api/v1/member/stream",  # its first message must have a token
    "GET /api/v1/openapi.json",
    "GET /api/v1/stream",
    "GET /api/v1/trades",
}
ONLY_ON_THE_MONITORS_PORT = {
    "GET /",
    "GET /api/v1/pipeline",
    "GET /health/live",
    "GET /health/ready",
    "GET /metrics",
    "GET /static/*",
    "POST /api/v1/sign-in",
}


def build(directory: Path) -> tuple[web.Application, ...]:
    monitor = Monitor(monitor_config(), StatusClient(directory), dict)
    monitor.tokens = {}
    source = MarketDataSource(monitor.config, dict, lambda: monitor.entities)
    api, operator = (
        PublicApi(source, HttpLimits(), monitor.disconnects),
        OperatorService(Deployment(demo_venue(), directory)),
    )
    return build_applications(monitor, api, operator, Members(monitor, demo_venue(), dict), Valuer(monitor, source))


def list_routes(application: web.Application) -> set[tuple[str, str]]:
    return {(route.method, route.resource.canonical) for route in application.router.routes() if route.resource}


async def list_open_routes(application: web.Application) -> set[str]:
    found = set()
    async with TestClient(TestServer(application)) as client:
        for method, path in list_routes(application):
            async with client.request(method, re.sub(r"\{\w+\}", "x", path)) as response:
                if response.status != 401:
                    found.add(f"{method.replace('HEAD', 'GET')} {re.sub('/static/.*', '/static/*', path)}")
    return found


async def test_only_the_listed_routes_are_served_without_a_token(tmp_path: Path) -> None:
    main, public, _ = build(tmp_path)
    assert await list_open_routes(public) == PUBLIC
    assert await list_open_routes(main) == PUBLIC | ONLY_ON_THE_MONITORS_PORT


async def test_the_socket_has_the_operator_routes_of_the_port(tmp_path: Path) -> None:
    main, public, local = (
        {path for _, path in list_routes(application) if path.startswith(("/api/v1/admin/", "/api/v1/operator/"))}
        for application in build(tmp_path)
    )
    assert {"/api/v1/admin/venue/kill", "/api/v1/operator/sessions", "/api/v1/operator/ranking"} <= local
    assert (main, public) == (local, set())
