"""Lists every route of the monitor's ports that needs no token. Adding a line here publishes a route."""

import re
from copy import replace
from pathlib import Path

import pytest
from aiohttp import web

from exchange.records.trading.entities import Participant, Token
from exchange.records.trading.reference_data import JoiningOpened, ParticipantSet
from ordinal.http.connections import IS_INVITED
from ordinal.http.tokens import hash_token
from tests.ordinal.web.applications import build, create_monitor, list_routes, serve

PUBLIC = {
    "GET /api/v1/book",
    "GET /api/v1/candles",
    "GET /api/v1/demo-tokens",
    "GET /api/v1/instruments",
    "GET /api/v1/leaderboard",
    "GET /api/v1/member/stream",  # its first message must have a token
    "GET /api/v1/news",  # a token adds the member's own
    "GET /api/v1/openapi.json",
    "GET /api/v1/stream",
    "GET /api/v1/trades",
    "GET /client/wheel.js",
    "GET /client/{name}",
    "POST /api/v1/join",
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


async def list_open_routes(application: web.Application) -> set[str]:
    found = set()
    async with serve(application) as client:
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


@pytest.mark.parametrize(
    ("host", "probes"), [("127.0.0.1", set()), ("0.0.0.0", {"/metrics", "/health/live", "/health/ready"})]
)
async def test_a_foreign_host_reaches_only_the_probes_of_a_published_port(
    tmp_path: Path, host: str, probes: set[str]
) -> None:
    monitor = create_monitor(tmp_path)
    monitor.config = replace(monitor.config, monitor=replace(monitor.config.monitor, host=host))
    main, public, _ = build(tmp_path, monitor)
    for application, expected in ((main, probes), (public, set())):
        served = set()
        async with serve(application, headers={"Host": "evil.test"}) as client:
            for method, path in list_routes(application):
                async with client.request(method, re.sub(r"\{\w+\}", "x", path)) as response:
                    served |= set() if response.status == 403 else {path}
        assert served == expected


async def test_a_token_for_some_accounts_gets_no_operator_data(tmp_path: Path) -> None:
    async with serve(build(tmp_path)[0]) as client:
        for path in ("/metrics", "/api/v1/operator/kill-switches"):
            responses = [await client.get(path, headers={"Authorization": f"Bearer {secret}"}) for secret in "MV"]
            assert [response.status for response in responses] == [403, 200]


async def test_onboarding_token_reaches_only_its_own_routes(tmp_path: Path) -> None:
    monitor = create_monitor(tmp_path)
    monitor.tokens = {hash_token("stolen"): Token(name="page", role="onboarding")}
    main, served = build(tmp_path, monitor)[0], set()
    async with serve(main, {"Authorization": "Bearer stolen"}) as client:
        for method, path in list_routes(main):
            async with client.request(method, re.sub(r"\{\w+\}", "x", path) + "?unknown=1") as response:
                if response.status != 403:
                    served.add(f"{method.replace('HEAD', 'GET')} {re.sub('/static/.*', '/static/*', path)}")
        async with client.ws_connect("/api/v1/member/stream") as stream:
            await stream.send_json({"type": "authenticate", "token": "stolen"})
            assert (await stream.receive_json())["code"] == "forbidden"
    assert served - (PUBLIC | ONLY_ON_THE_MONITORS_PORT - {"GET /metrics"}) == {
        "PUT /api/v1/admin/participants/{name}",
        "PUT /api/v1/admin/tokens/{name}",
        "POST /api/v1/admin/tokens/{name}/revoke",
    }


async def test_every_place_that_takes_a_secret_counts_a_wrong_one(tmp_path: Path) -> None:
    monitor = create_monitor(tmp_path)
    main, public, _ = build(tmp_path, monitor)
    wrong = {"Authorization": "Bearer wrong"}
    async with serve(main) as own, serve(public) as anyone:
        for path in ("/metrics", "/api/v1/operator/sessions", "/api/v1/admin/tokens", "/api/v1/orders"):
            assert (await own.get(path, headers=wrong)).status == 401
        assert (await own.post("/api/v1/sign-in?code=wrong")).status == 401
        assert (await anyone.get("/api/v1/orders", headers=wrong)).status == 401
        async with anyone.ws_connect("/api/v1/member/stream") as stream:
            await stream.send_json({"type": "authenticate", "token": "wrong"})
            assert (await stream.receive_json())["code"] == "unauthorized"
    assert monitor.status().wrong_tokens == 7


async def test_only_a_join_code_that_its_address_has_sent_before_passes_a_flood(tmp_path: Path) -> None:
    monitor = create_monitor(tmp_path)
    monitor.entities.apply(JoiningOpened(Participant(name="joining"), "K7M2QX", 1))
    monitor.entities.apply(ParticipantSet(Participant(name="ACME")))
    public = build(tmp_path, monitor)[1]

    def is_invited(code: bytes, address: str = "127.0.0.1") -> bool:
        return public[IS_INVITED](b'POST /api/v1/join HTTP/1.1\r\n\r\n{"name":"Bo","code":"%b"}' % code, address)

    assert not is_invited(b"K7M2QX")
    async with serve(public) as client:
        for code, status in (("K7M2QY", 401), ("K7M2QX", 409)):
            assert (await client.post("/api/v1/join", json={"code": code, "name": "acme"})).status == status
    assert [is_invited(b"k7m 2qx"), is_invited(b"K7M2QY"), is_invited(b"K7M2QX", "10.0.0.1")] == [True, False, False]
