"""Lists every route that changes something, and that an administrator's token can still reach in safe mode."""

import re
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web

from exchange.hosting.safe_mode_request import SafeModeRequest, save_request
from exchange.hosting.status_client import StatusClient
from exchange.records.trading.entities import Token
from exchange.records.trading.reference_data import SafeModeSet
from ordinal.game import routes as game
from ordinal.http.routes import Route
from ordinal.http.tokens import hash_token
from ordinal.monitor.monitor import Monitor
from ordinal.web.ledger_api import routes as ledger
from tests.ordinal.monitor.demo_status import monitor_config
from tests.ordinal.web.applications import build, list_routes, serve

FOR_MEMBERS = {
    "POST /api/v1/orders",  # the matcher rejects it
    "PATCH /api/v1/orders/{order_id}",  # likewise
    "DELETE /api/v1/orders",
    "DELETE /api/v1/orders/{order_id}",
}
FOR_OPERATORS = {
    "POST /api/v1/admin/instruments/{symbol}/halt",
    "POST /api/v1/admin/instruments/{symbol}/withdraw-result",
    "POST /api/v1/admin/joining/close",
    "POST /api/v1/admin/orders/{order_id}/cancel",
    "POST /api/v1/admin/participants/{name}/kill",
    "POST /api/v1/admin/sessions/{comp_id}/disable",
    "POST /api/v1/admin/sessions/{comp_id}/kill",
    "POST /api/v1/admin/tokens/{name}/revoke",
    "POST /api/v1/admin/venue/kill",
    "POST /api/v1/sign-in",
}


async def list_served(application: web.Application, routes: Iterable[tuple[str, str]]) -> set[str]:
    """Send each request with a parameter that no route has, so that no handler runs."""
    served = set()
    async with serve(application, {"Authorization": "Bearer stolen"}) as client:
        for method, path in routes:
            async with client.request(method, re.sub(r"\{\w+\}", "x", path) + "?unknown=1") as response:
                if (response.status, (await response.json())["code"]) != (409, "safe_mode"):
                    served.add(f"{method} {path}")
    return served


def list_changing(application: web.Application) -> set[tuple[str, str]]:
    return {(method, path) for method, path in list_routes(application) if method not in ("GET", "HEAD")}


@pytest.mark.parametrize("is_recorded", [True, False], ids=["recorded", "requested"])
async def test_only_the_listed_routes_can_change_anything(tmp_path: Path, is_recorded: bool) -> None:
    monitor = Monitor(replace(monitor_config(), data_dir=str(tmp_path)), StatusClient(tmp_path), dict)
    monitor.tokens = {hash_token("stolen"): Token(name="root", role="administrator")}
    if is_recorded:
        monitor.entities.apply(SafeModeSet(True))
    else:
        save_request(tmp_path, SafeModeRequest("user:ana", ""))
    main, public, local = build(tmp_path, monitor)
    assert await list_served(main, list_changing(main)) == FOR_MEMBERS | FOR_OPERATORS
    assert await list_served(public, list_changing(public)) == FOR_MEMBERS
    reads = [("GET", "/api/v1/admin/joining"), ("GET", "/api/v1/admin/tokens")]
    assert await list_served(build(tmp_path, monitor)[0], reads) == {"GET /api/v1/admin/tokens"}
    assert not [path for _, path in list_routes(main) | list_routes(local) if "safe" in path]


def test_data_directory_that_gives_errors_neither_breaks_health_nor_requests_safe_mode(tmp_path: Path) -> None:
    broken = tmp_path / ("x" * 300)  # every call fails, and not with "no such file", as on a broken disk
    monitor = Monitor(replace(monitor_config(), data_dir=str(broken)), StatusClient(tmp_path), dict)
    monitor.tokens = {}
    assert "safe mode" not in [check.name for check in monitor.health.checks]


@pytest.mark.parametrize("routes", [ledger.ROUTES, game.GUARDED_ROUTES], ids=["ledger", "game"])
def test_other_apis_serve_only_reads(routes: tuple[Route, ...]) -> None:
    assert {route.method for route in routes if route.is_served_in_safe_mode} == {"GET"}


def test_game_does_not_show_its_join_code() -> None:
    assert game.get_teacher not in [route.handler for route in game.GUARDED_ROUTES if route.is_served_in_safe_mode]
