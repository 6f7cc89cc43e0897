"""The monitor's ports with a public URL, as a proxy on loopback reaches them."""

from dataclasses import replace
from pathlib import Path

import pytest
import structlog
from aiohttp import web

from ordinal.http.tokens import hash_token
from tests.ordinal.web.applications import build, create_monitor, serve

PUBLIC_URL = "https://school.test:8443/class"
FORWARDED = {"X-Forwarded-For": "192.0.2.1"}


def build_proxied(directory: Path, trusted: str = "127.0.0.1/32", **keys: object) -> tuple[web.Application, ...]:
    monitor = create_monitor(directory)
    entry = replace(monitor.config.monitor, public_url=PUBLIC_URL, trusted_proxies=(trusted,), **keys)
    monitor.config = replace(monitor.config, monitor=entry)
    monitor.tokens = {hash_token("demo"): monitor.tokens[hash_token("V")]}
    return build(directory, monitor)


@pytest.mark.parametrize("prefix", ["", "/class"], ids=["removed", "kept"])
@pytest.mark.parametrize("host", ["school.test:8443", "127.0.0.1:9081"], ids=["passed", "replaced"])
async def test_public_port_serves_its_own_pages_under_the_prefix(tmp_path: Path, prefix: str, host: str) -> None:
    async with serve(build_proxied(tmp_path)[1], {"Host": host, "Origin": "https://school.test:8443"}) as client:
        module = await client.get(f"{prefix}/client/wheel.js")
        assert f'PUBLIC_URL = "{PUBLIC_URL}"' in await module.text()
        assert module.headers["X-Content-Type-Options"] == "nosniff"
        moved = await client.get(f"{prefix}/client/ordinal_client-0.whl", allow_redirects=False)
        assert moved.headers["Location"].startswith("ordinal_client-")
        assert (await client.get(f"{prefix}/client/wheel.js", headers={"Origin": "https://school.test"})).status == 403
        private = ("/", "/metrics", "/health/ready", "/api/v1/pipeline", "/api/v1/admin/tokens", "/class/metrics")
        assert [(await client.get(prefix + path)).status for path in private] == [404] * 6


async def test_documents_and_redirects_have_the_prefix(tmp_path: Path) -> None:
    main, public, _ = build_proxied(tmp_path)
    for application, server in ((main, "/class"), (public, PUBLIC_URL)):
        async with serve(application) as client:
            assert (await (await client.get("/api/v1/openapi.json")).json())["servers"] == [{"url": server}]
            assert (await client.get("/class", allow_redirects=False)).headers["Location"] == "/class/"


async def test_no_request_is_local_but_probes_and_scrapes_work(tmp_path: Path) -> None:
    async with serve(build_proxied(tmp_path)[0]) as client:
        paths = ("/api/v1/operator/sessions", "/health/live", "/metrics")
        assert [(await client.get(path)).status for path in paths] == [401, 200, 200]


@pytest.mark.parametrize(
    ("trusted", "expected"),
    [
        ("127.0.0.0/8", [("wrong token", "192.0.2.1"), ("wrong token", "192.0.2.2"), ("wrong token", "127.0.0.1")]),
        ("10.0.0.1/32", [("X-Forwarded-For ignored", "127.0.0.1"), *[("wrong token", "127.0.0.1")] * 3]),
    ],
)
async def test_wrong_tokens_count_for_the_client(tmp_path: Path, trusted: str, expected: list[object]) -> None:
    forged = {"Authorization": "Bearer wrong", "Forwarded": "for=203.0.113.9", "X-Real-IP": "203.0.113.9"}
    with structlog.testing.capture_logs() as lines:
        async with serve(build_proxied(tmp_path, trusted)[1], forged) as client:  # all on one connection
            for headers in ({"X-Forwarded-For": "203.0.113.9, 192.0.2.1"}, {"X-Forwarded-For": "192.0.2.2"}, {}):
                await (await client.get("/api/v1/orders", headers=headers)).read()
    assert [(line["event"], line["peer"]) for line in lines if "busy" not in line["event"]] == expected


@pytest.mark.parametrize(
    ("path", "headers", "events"),
    [
        ("/client/wheel.js", {}, []),  # a program on this machine
        ("/class/client/wheel.js", FORWARDED, []),
        ("/class/client/wheel.js", {}, ["X-Forwarded-For missing"]),
        ("/client/wheel.js", {"Host": "school.test:8443"}, ["X-Forwarded-For missing"]),
        ("/client/wheel.js", {"Origin": "https://school.test:8443"}, ["X-Forwarded-For missing"]),
        ("/class/api/v1/stream", FORWARDED | {"Sec-WebSocket-Key": "A"}, ["WebSocket not passed on"]),
        ("/class/client/wheel.js", FORWARDED | {"Origin": "https://www.school.test"}, ["Host or Origin refused"] * 2),
    ],
)
async def test_log_names_a_mistake(tmp_path: Path, path: str, headers: dict[str, str], events: list[str]) -> None:
    with structlog.testing.capture_logs() as lines:
        async with serve(build_proxied(tmp_path)[1], headers) as client:
            for _ in range(2):
                await (await client.get(path)).read()
    assert [line["event"] for line in lines if "busy" not in line["event"]] == events


async def test_a_wrong_prefix_is_told_the_right_one(tmp_path: Path) -> None:
    async with serve(build_proxied(tmp_path)[1]) as client:
        assert f"The public URL is {PUBLIC_URL}," in (await (await client.get("/course/play")).json())["message"]


async def test_operators_port_refuses_a_proxy_unless_it_has_a_name_for_it(tmp_path: Path) -> None:
    async with serve(build_proxied(tmp_path, public_port=9081, http_hosts=("console.test",))[0]) as client:
        for path, headers in (("/class/metrics", {}), ("/metrics", FORWARDED), ("/api/v1/admin/tokens", FORWARDED)):
            refusal = await client.get(path, headers=headers)
            assert (refusal.status, "point the proxy at port 9081" in await refusal.text()) == (403, True)
        for headers in ({}, FORWARDED | {"Host": "console.test"}):
            assert (await client.get("/metrics", headers=headers)).status == 200
