"""The trail has each token's addresses, changes and refusals on every port, within bounds and without secrets."""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from exchange.records.trading.entities import Token
from exchange.records.trading.reference_data import SafeModeSet, TokenRevoked, TokenSet
from ordinal.api.operator_users import add_sudo_user
from ordinal.http.summaries import summarize_json
from ordinal.http.tokens import generate_token, hash_token
from ordinal.http.trail import Action, Caller, Event, Trail
from ordinal.monitor.monitor import Monitor
from tests.ordinal.web.applications import build, create_monitor, serve

Lines = list[dict[str, Any]]
NEW = "token used from new address"
SECRETS = {"ops": generate_token(), "desk": generate_token(), "old": generate_token(), "chosen": "my-own-secret"}
TRANSFER = Action("POST /v1/operations", "POST", "/v1/operations")


@pytest.fixture
def lines() -> Iterator[Lines]:
    with capture_logs() as captured:
        yield captured


@pytest.fixture
def monitor(tmp_path: Path) -> Monitor:
    """It trusts a proxy on loopback. `ops` is an administrator, `old` is revoked, and the others are viewers."""
    monitor = create_monitor(tmp_path)
    monitor.config = replace(monitor.config, monitor=replace(monitor.config.monitor, trusted_proxies=("127.0.0.1/32",)))
    for name, secret in SECRETS.items():
        token = Token(name=name, role="administrator" if name == "ops" else "viewer")
        monitor.entities.apply(TokenSet(token, hash_token(secret)))
    monitor.entities.apply(TokenRevoked("old"))
    monitor.tokens = monitor.entities.index_tokens()
    return monitor


def bearer(name: str, address: str = "192.0.2.1") -> dict[str, str]:
    return {"Authorization": f"Bearer {SECRETS[name]}", "X-Forwarded-For": f"10.9.9.9, {address}"}


def select(lines: Lines, *keys: str) -> list[tuple[object, ...]]:
    return [tuple(line.get(key) for key in ("event", *keys)) for line in lines if "who" in line]


@pytest.mark.parametrize(
    ("port", "path"),
    [
        (0, "/metrics"),
        (0, "/api/v1/operator/role"),
        (0, "/health/live"),
        (0, "/no/such/path"),
        (1, "/api/v1/admin/tokens"),
        (1, "/api/v1/stream"),
    ],
)
async def test_each_address_is_logged_once_and_a_revoked_token_each_time(
    tmp_path: Path, monitor: Monitor, lines: Lines, port: int, path: str
) -> None:
    async with serve(build(tmp_path, monitor)[port]) as client:
        for headers in (bearer("desk"), bearer("desk"), bearer("desk", "2001:db8::1"), bearer("old"), bearer("old")):
            await client.get(path, headers=headers)
    assert select(lines, "who", "peer", "proxy", "path") == [
        (NEW, "token:desk", "192.0.2.1", "127.0.0.1", path),
        (NEW, "token:desk", "2001:db8::1", "127.0.0.1", path),
        *[("revoked token used", "token:old", "192.0.2.1", "127.0.0.1", path)] * 2,
    ]


async def test_an_address_that_no_trusted_proxy_has_named_is_not_believed(
    tmp_path: Path, monitor: Monitor, lines: Lines
) -> None:
    monitor.config = replace(monitor.config, monitor=replace(monitor.config.monitor, trusted_proxies=("10.0.0.1/32",)))
    async with serve(build(tmp_path, monitor)[0]) as client:
        await client.get("/metrics", headers=bearer("chosen"))
    assert select(lines, "who", "peer", "proxy") == [(NEW, "token:chosen", "127.0.0.1", None)]


async def test_a_token_in_a_websocket_leaves_a_trail(tmp_path: Path, monitor: Monitor, lines: Lines) -> None:
    async with serve(build(tmp_path, monitor)[1]) as client:
        for name in ("desk", "old"):
            async with client.ws_connect("/api/v1/member/stream") as socket:
                await socket.send_json({"type": "authenticate", "token": SECRETS[name]})
                await socket.receive()
    assert select(lines, "who", "code") == [
        (NEW, "token:desk", None),
        ("token refused", "token:desk", "forbidden"),
        ("revoked token used", "token:old", None),
    ]


async def test_each_kind_of_refusal_is_logged(tmp_path: Path, monitor: Monitor, lines: Lines) -> None:
    async with serve(build(tmp_path, monitor)[0]) as client:
        await client.post("/api/v1/admin/instruments/ALFA/halt", headers=bearer("desk"))
        await client.get("/api/v1/admin/orders", headers=bearer("desk") | {"Host": "evil.test"})
        await client.get("/api/v1/admin/orders", headers=bearer("desk") | {"Sec-Fetch-Site": "cross-site"})
        await client.delete("/api/v1/admin/tokens", headers=bearer("ops"))
        await client.post(
            "/api/v1/admin/member-tokens", headers=bearer("ops"), data='{"participants": ["EVE"], "x": 1}'
        )
        monitor.entities.apply(SafeModeSet(active=True))
        await client.put("/api/v1/admin/tokens/mine", headers=bearer("ops"))
    assert [it for it in select(lines, "who", "code", "request") if it[0] != NEW] == [
        ("token refused", "token:desk", "forbidden", None),
        ("token refused", "token:desk", "forbidden_host", None),
        ("token refused", "token:desk", "forbidden_origin", None),
        ("change failed", "token:ops", "method_not_allowed", None),
        ("change failed", "token:ops", "invalid_request", "participants=EVE"),
        ("token refused", "token:ops", "safe_mode", None),
    ]


async def test_a_secret_in_place_of_a_name_is_not_logged(tmp_path: Path, monitor: Monitor, lines: Lines) -> None:
    async with serve(build(tmp_path, monitor)[0]) as client:
        for secret in (SECRETS["ops"], SECRETS["chosen"], f"x{generate_token()}"):
            await client.post(f"/api/v1/admin/tokens/{secret}/revoke?why={secret}", headers=bearer("desk"))
    paths = [path.removeprefix("/api/v1/admin/tokens/") for _, path in select(lines, "path")[1:]]
    assert paths == ["***/revoke", "***/revoke", "x***/revoke"]


@pytest.mark.parametrize(
    ("body", "summary"),
    [
        ({"participant": "EVE", "password": "a", "code": "b", "why": "c", "secret": "d"}, "participant=EVE"),
        ({"password_hashes": {"name": "$argon2id"}, "secrets": {"account": "e"}}, ""),
        ({"account": 'A amount=1\n\x1b[2J"'}, r'account="A amount=1\n\u001b[2J\""'),
        (
            [{"operation": {"type": "deposit", "force": True}}, {"status": "ok"}],
            "items=2 type=deposit force=true status=ok",
        ),
        ({"name": "x" * 100_000}, "bytes=100012"),
    ],
)
def test_a_summary_has_only_listed_keys_and_quotes_hostile_text(body: object, summary: str) -> None:
    assert summarize_json(json.dumps(body).encode(), lambda _: False) == summary


def test_padding_hides_no_value() -> None:
    assert summarize_json(b'{"amount": "5"' + b" " * 70_000 + b"}", lambda _: False) == "amount=5"


@pytest.mark.parametrize("body", [b"[" * 60_000, b'{"name": "\xff"}', b'{"name": "\\ud800"}', b'{"amount": 1e999}'])
def test_a_malformed_body_has_no_summary(body: bytes) -> None:
    assert summarize_json(body, lambda _: False) == ""


async def test_a_flood_is_counted_and_hides_no_other_token_route_or_address(lines: Lines) -> None:
    trail, thief = Trail(dict, dict, lambda: 0), Caller("token:ops", "1", "192.0.2.1")
    for _ in range(1_000):
        trail.add(Event.REFUSAL, thief, TRANSFER, "forbidden")
        trail.add(Event.CHANGE, thief, TRANSFER)
    assert Counter(select(lines)) == {("token refused",): 20, ("change made",): 200}
    lines.clear()
    trail.add(Event.CHANGE, Caller("token:bank", "2", "192.0.2.1"), TRANSFER)
    trail.add(Event.CHANGE, thief._replace(peer="192.0.2.2"), TRANSFER)
    trail.add(Event.CHANGE, thief, Action("PUT /tokens/{name}", "PUT", "/tokens/mine"))
    trail.log_counts()
    assert select(lines, "who", "peer", "path", "of", "count") == [
        ("change made", "token:bank", "192.0.2.1", "/v1/operations", None, None),
        ("change made", "token:ops", "192.0.2.2", "/v1/operations", None, None),
        ("change made", "token:ops", "192.0.2.1", "/tokens/mine", None, None),
        ("lines omitted", "token:ops", "192.0.2.1", None, "token refused", 980),
        ("lines omitted", "token:ops", "192.0.2.1", None, "change made", 800),
    ]


async def test_rotating_addresses_hide_no_change_and_are_logged_later(lines: Lines) -> None:
    now = 0
    trail = Trail(dict, dict, lambda: now)
    for number in range(1_000):
        thief = Caller("token:ops", "1", f"2001:db8::{number}")
        trail.add_use(thief, TRANSFER)
        trail.add(Event.CHANGE, thief, TRANSFER)
    trail.log_counts()
    assert Counter(select(lines, "count")) == {
        (NEW, None): 21,
        ("change made", None): 200,
        ("lines omitted", 979): 1,
        ("lines omitted", 800): 1,
    }
    lines.clear()
    trail.add(Event.CHANGE, thief, Action("PUT /tokens/{name}", "PUT", "/tokens/mine"))
    for now in (60, 120, 86_400):  # noqa: B007 - the clock reads it
        trail.add_use(thief, TRANSFER)
    assert select(lines, "peer") == [(event, "2001:db8::999") for event in ("change made", NEW, NEW)]


@pytest.mark.parametrize(
    ("claim", "who"),
    [("", "user:root"), ("root", "user:root"), ("ana", "user:root (sudo ana)"), ("a) b\n", "user:root (sudo a??b?)")],
)
def test_sudo_user_is_one_word_beside_the_unix_user(claim: str, who: str) -> None:
    assert add_sudo_user("user:root", claim) == who
