"""The operator API of a running venue, over HTTP and through its clients."""

import asyncio
import json
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from ordinal.admin.service import ADMIN_ROUTES
from ordinal.client import ApiError, CorrectTrade, Participant, Session, Token, connect_admin
from ordinal.config.loader import load_venue
from tests.kit.configs import PASSWORD_HASH, write_demo
from tests.kit.fix_client import summarize_reports, values
from tests.kit.operations import USER, admin, apply
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long

EPSI = {"tick": "0.01", "lot": "1", "largest_order": 1000}
UNUSABLE_HASH = "$argon2id$v=19$m=8,t=1,p=1$!$!"
LARGE_HASH = PASSWORD_HASH.replace("m=8,", "m=4194304,")
SLOW_HASH = PASSWORD_HASH.replace(",t=1,", ",t=9999,")
VIEWER = {
    "GET config", "GET instruments", "GET participants", "GET sessions", "GET orders", "GET commands",
    "GET trades", "GET streams", "GET streams/X/records",
    "GET instruments/X", "GET participants/X", "GET sessions/X",
}  # fmt: skip
MARKET_OPERATOR = {
    "PUT instruments/X", "POST instruments/X/halt", "POST instruments/X/resume",
    "POST instruments/X/settle", "POST instruments/X/withdraw-result", "POST phase", "POST orders/X/cancel",
    "POST sessions/X/kill", "POST sessions/X/disable", "POST sessions/X/reset",
    "POST participants/X/kill", "POST venue/kill", "POST news", "GET news",
}  # fmt: skip
ADMINISTRATOR = {
    "POST trades/X/bust", "POST trades/X/correct", "PATCH instruments/X", "POST instruments/X/delist",
    "POST sessions/X/unkill", "POST participants/X/unkill", "POST venue/unkill", "POST sessions/X/enable",
    "POST leaderboard", "POST member-tokens", "PATCH participants/X", "PATCH sessions/X",
    "GET tokens", "PUT tokens/X", "POST tokens/X/revoke", "PUT participants/X", "PUT accounts/X", "PUT sessions/X",
    "POST sessions/X/password", "POST sessions/X/remove", "POST apply", "POST quarantine", "POST activate",
    "POST participants/X/reset-budgets", "GET joining", "POST joining/open", "POST joining/close",
    "POST apply-config", "POST accept-clock", "POST accept-damage", "POST participants/X/close-out",
}  # fmt: skip


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("api")
    config = write_demo(
        directory,
        ('day_end = "00:00"', ""),
        append="[limits]\nstall_timeout_ms = 120_000\n",
        clearing=True,
        layout="single",
    )
    with running_venue(directory / "data", config) as running:
        yield running


def url(venue: RunningVenue) -> str:
    return f"http://{venue.host}:{venue.http_port}"


async def send(
    venue: RunningVenue, request: str, body: Any = None, token: str = "demo", key: str = ""
) -> tuple[int, Any]:
    method, path = request.split()
    headers = {"Authorization": f"Bearer {token}"} | ({"Idempotency-Key": key} if key else {})
    async with aiohttp.request(method, f"{url(venue)}/api/v1/admin/{path}", json=body, headers=headers) as response:
        return response.status, await response.json()


async def test_member_is_onboarded_trades_and_is_killed(venue: RunningVenue) -> None:
    session = {"participant": "DUNE", "password": "secret"}
    for request, body in (("instruments/E%2FP%20SI", EPSI), ("participants/DUNE", {}), ("sessions/DUNE-1", session)):
        assert (await send(venue, f"PUT {request}", body))[0] == 200
        assert await send(venue, f"PUT {request}", body) == (200, {"message": "nothing to change", "changes": []})
    assert (await send(venue, "PUT instruments/EPSI", EPSI))[1]["changes"] == [
        "asset[EPSI] added",
        "instrument[EPSI] added",
    ]
    dune = await venue.logged_on("DUNE-1", "secret")
    await dune.order("A", "buy 10 EPSI 9.91")
    assert summarize_reports(await dune.frames(1)) == [("0", "")]
    (order,) = (await send(venue, "GET orders?participant=DUNE"))[1]["orders"]
    assert (order["cl_ord_id"], order["price"], order["open_quantity"]) == ("A", "9.91", "10")

    status, error = await send(venue, "PUT instruments/EPSI", EPSI | {"tick": "0.05"})
    assert (status, error["code"]) == (409, "conflict")
    assert (await send(venue, "POST instruments/EPSI/halt", {"why": "new tick"}))[0] == 200
    assert (await send(venue, "PUT instruments/EPSI", EPSI | {"tick": "0.05"}))[0] == 200
    assert (await send(venue, "POST instruments/EPSI/resume"))[0] == 200
    await dune.order("B", "buy 10 EPSI 9.95")
    assert summarize_reports(await dune.frames(2)) == [("4", "INSTRUMENT_CHANGED"), ("0", "")]
    assert (await send(venue, "POST participants/DUNE/kill", {"why": "runaway"}))[0] == 200
    assert summarize_reports(await dune.frames(1)) == [("4", "KILL_SWITCH")]
    await dune.log_off()

    commands = (await send(venue, "GET commands?limit=5"))[1]["commands"]
    assert [(each["kind"], each["who"], each["why"]) for each in commands] == [
        ("kill_switch_set", "token:demo", "runaway"), ("kill_switch_set", "token:demo", "runaway"),
        ("instrument_resumed", "token:demo", ""), ("instrument_set", "token:demo", ""),
        ("instrument_halted", "token:demo", "new tick"),
    ]  # fmt: skip
    assert commands[0]["details"] == {"scope": "participant", "name": "DUNE", "active": True}
    stored = (await send(venue, "GET sessions"))[1]["sessions"][-1]
    assert (stored["comp_id"], stored["next_out"]) == ("DUNE-1", 7 + len(dune.ack_requests))
    for path in ("config", "sessions", "tokens", "commands?limit=1000"):
        assert not re.search(
            r"argon2|[0-9a-f]{64}\"",
            re.sub(r'"source_digest": "\w+"', "", json.dumps(await send(venue, f"GET {path}"))),
        )


async def test_every_route_against_every_role(venue: RunningVenue) -> None:
    requests = {re.sub(r"{\w+}", "X", f"{it.method} {it.path.removeprefix('/api/v1/admin/')}") for it in ADMIN_ROUTES}
    assert requests == VIEWER | MARKET_OPERATOR | ADMINISTRATOR

    async def find_allowed(token: str, denied: int) -> set[str]:
        # The unknown parameter makes an allowed request fail before it changes anything.
        # They are sent together, because a wrong token is answered late.
        statuses, remaining = {}, list(requests)
        while batch := remaining[:24]:
            replies = await asyncio.gather(*(send(venue, f"{it}?unknown=1", token=token) for it in batch))
            statuses |= {request: status for request, (status, _) in zip(batch, replies, strict=True)}
            del remaining[:24]
        assert set(statuses.values()) <= {400, denied}
        return {request for request, status in statuses.items() if status == 400}

    async with connect_admin(url(venue), "demo") as client:
        for token, allowed in (
            (Token(name="a", role="viewer"), VIEWER),
            (Token(name="b", role="treasury"), VIEWER),
            (Token(name="c", role="market_operator"), VIEWER | MARKET_OPERATOR),
            (Token(name="d", role="administrator"), requests),
            (Token(name="e", role="viewer", accounts=("ACME",)), set()),
            (Token(name="f", role="onboarding"), {"PUT participants/X", "PUT tokens/X", "POST tokens/X/revoke"}),
        ):
            secret = str((await client.set_token(token)).secret)
            assert await find_allowed(secret, 403) == allowed
            await client.revoke_token(token.name)
            assert await find_allowed(secret, 401) == set()
    assert await find_allowed("", 401) == set()


@pytest.mark.parametrize(
    ("request_line", "body", "status", "start"),
    [
        ("PUT instruments/ZETA", EPSI | {"tick": 0.01}, 400, "instrument[ZETA].tick: 0.01 is not allowed"),
        ("PUT instruments/ZETA", EPSI | {"symbol": "ETA"}, 400, 'symbol: "ETA" is not allowed'),
        ("PUT instruments/ZETA", [], 400, "Expected `object`"),
        ("PUT sessions/NEW-1", {"participant": "ACME"}, 400, "session[NEW-1].password: missing"),
        ("PUT sessions/NEW-1", {"participant": "ACME", "password": 5}, 400, "password: not allowed"),
        ("PUT sessions/ACME-1", {"participant": "BOLT"}, 409, "session[ACME-1].participant: changed"),
        ("PUT participants/NEW", {"why": "x" * 70_000}, 400, "why: makes a record"),
        ("POST instruments/NONE/halt", {}, 404, "no instrument NONE"),
        ("POST instruments/ALFA/resume", {}, 422, "rejected: NOTHING_TO_DO"),
        ("POST orders/x/cancel", {}, 400, "x is not an OrderID"),
        ("POST trades/sym-1-999999999-T1/correct", {"price": "1"}, 422, "rejected: UNKNOWN_TRADE"),
        ("POST apply", {"instrument": [{"symbol": "ZETA", **EPSI}, {}]}, 400, "instrument[2].symbol: missing"),
        ("POST apply", {"password_hashes": {"ACME-1": PASSWORD_HASH + "é"}}, 400, "passwords.ACME-1: not an argon2"),
        ("POST apply", {"password_hashes": {"ACME-1": UNUSABLE_HASH}}, 400, "passwords.ACME-1: not an argon2"),
        ("POST apply", {"password_hashes": {"ACME-1": LARGE_HASH}}, 400, "passwords.ACME-1: m=4194304,t=1,p=1 is not"),
        ("POST apply", {"password_hashes": {"ACME-1": SLOW_HASH}}, 400, "passwords.ACME-1: m=8,t=9999,p=1 is not"),
        ("PUT tokens/many", {"role": "viewer", "accounts": ["A" * 128] * 600}, 400, "token[many].accounts: "),
    ],
)
async def test_bad_input_changes_nothing(
    venue: RunningVenue, request_line: str, body: Any, status: int, start: str
) -> None:
    before = await send(venue, "GET config")
    answered, error = await send(venue, request_line, body)
    assert (answered, error["message"][: len(start)]) == (status, start)
    assert await send(venue, "GET config") == before


async def test_repeated_key_returns_the_first_outcome_in_any_process(venue: RunningVenue) -> None:
    assert (await send(venue, "POST instruments/NONE/halt", key="k1"))[0] == 404  # which frees the key
    first = await send(venue, "POST instruments/BETA/halt", key="k1")
    assert (first[0], (await send(venue, "POST instruments/BETA/resume"))[0]) == (200, 200)
    assert await send(venue, "POST instruments/BETA/halt", key="k1") == first
    assert (await send(venue, "POST instruments/BETA/resume"))[0] == 422
    assert (await send(venue, "POST instruments/ALFA/halt", key="k1"))[0] == 409
    halt = "instrument", "halt", "BETA", "--key", "k1"
    assert admin(venue, *halt) == admin(venue, *halt) == (0, "BETA halted: sym-1 position N\n")


async def test_repeated_key_with_another_password_is_a_conflict(venue: RunningVenue) -> None:
    request = "POST sessions/CRUX-2/password"
    first = await send(venue, request, {"password": "one"}, key="k2")
    assert (first[0], await send(venue, request, {"password": "one"}, key="k2")) == (200, first)
    assert (await send(venue, request, {"password": "two"}, key="k2"))[0] == 409


async def test_error_lists_a_limited_number_of_problems(venue: RunningVenue) -> None:
    for request, body in (
        ("PUT instruments/ZETA", {f"key{number}": 1 for number in range(5_000)}),
        ("POST apply", {"instrument": [{}] * 5_000}),
    ):
        status, error = await send(venue, request, body)
        lines = error["message"].split("\n")
        assert (status, len(lines), lines[-1]) == (400, 101, "and further problems; correct these first")


@pytest.mark.parametrize(
    ("request_line", "body"),
    [("PUT tokens/backdoor", b'{"role": "administrator"}'), ("POST instruments/GAMA/halt", b"{}")],
)
async def test_token_is_checked_again_when_the_body_arrives(
    venue: RunningVenue, request_line: str, body: bytes
) -> None:
    token = Token(name="stolen", role="administrator")
    method, path = request_line.split()
    async with connect_admin(url(venue), "demo") as client:
        secret = (await client.set_token(token)).secret
        reader, writer = await asyncio.open_connection(venue.host, venue.http_port)
        headers = f"Host: localhost\r\nAuthorization: Bearer {secret}\r\nContent-Length: {len(body)}"
        writer.write(f"{method} /api/v1/admin/{path} HTTP/1.1\r\n{headers}\r\nExpect: 100-continue\r\n\r\n".encode())
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        await client.revoke_token("stolen")
        await client.set_token(token)  # its owner gets a new secret
        writer.write(body)
        status = await reader.readline()
        writer.close()
        await client.revoke_token("stolen")
    assert status == b"HTTP/1.1 401 Unauthorized\r\n"


async def test_far_price_needs_confirmation(venue: RunningVenue) -> None:
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    await acme.order("C1", "buy 10 ALFA 10.00")
    await acme.frames(1)
    await bolt.order("C2", "sell 10 ALFA 10.00")
    (trade,) = values(await acme.frames(1), 527)
    async with connect_admin(url(venue), "demo") as client:
        await client.correct(trade, CorrectTrade(price="11.00"))
        with pytest.raises(ApiError, match=r"confirmation_required: price: 11.01 is more than 10% from .* 10.00"):
            await client.correct(trade, CorrectTrade(price="11.01"))
    assert admin(venue, "correct", trade, "--price", "1000")[0] == 2
    assert admin(venue, "correct", trade, "--price", "1000", "--confirm")[0] == 0


async def test_dump_then_apply_changes_nothing(venue: RunningVenue) -> None:
    async with connect_admin(venue.data / "run" / "venue.api") as client:
        await client.set_participant(Participant(name="ECHO", max_notional="5"), why="by socket")
        await client.set_session(Session(comp_id="ECHO-1", participant="ECHO"), "secret")
        assert (await client.list_commands(1)).commands[0].who == USER
        assert (await client.list_sessions()).sessions[-1].next_in == 1
    status, text = apply(venue, "--prune", "--dry-run")
    assert (status, "session[ECHO-1] removed\n" in text, "participant[ECHO] stays" in text) == (0, True, True)
    dump = ordinal("config", "dump", str(venue.config), "--data", str(venue.data)).stdout
    assert tomllib.loads(dump)["participant"][-1] == {"name": "ECHO", "max_notional": "5"}
    venue.config.write_text("")
    warning = ordinal("config", "dump", str(venue.config), "--data", str(venue.data)).stderr
    assert warning.startswith(f"{venue.config}: empty or unreadable, so the output has only the entities; ")
    venue.config.write_text(dump)
    assert load_venue(venue.config).sessions[-1].comp_id == "ECHO-1"
    assert apply(venue, "--prune") == (0, "nothing to change: the venue already matches\n")


def test_csv_files_are_imported_together(venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    members, sessions = tmp_path / "members.csv", tmp_path / "sessions.csv"
    members.write_text("name,max_open_orders\nFOXT,5\n")
    sessions.write_text("comp_id,participant,password,throttle\nFOXT-1,FOXT,secret,maybe\n")
    files = "--csv", str(members), "--csv", str(sessions)
    assert apply(venue, *files) == (
        2,
        f'{sessions}: line 2: throttle: "maybe" is not allowed; allowed: true or false\n',
    )
    sessions.write_text("comp_id,participant,password,throttle\nFOXT-1,FOXT,secret,true\n")
    assert json.loads(apply(venue, *files, "--json")[1])["changes"] == [
        "participant[FOXT] added",
        "session[FOXT-1] added",
    ]
    assert admin(venue, "session", "password", "FOXT-1", stdin="another")[0] == 0
    assert apply(venue, *files) == (0, "nothing to change: the venue already matches\n")
    assert admin(venue, "session", "remove", "FOXT-1")[0] == 0
    assert "session[FOXT-1].password: was replaced before" in apply(venue, *files)[1]
    monkeypatch.setenv("ORDINAL_TOKEN", "demo")
    listed = ordinal("admin", "participant", "list", "--url", url(venue)).stdout
    assert listed.endswith('name="FOXT" user_partition="user-1" max_open_orders=5\n')


async def test_file_with_only_a_member_keeps_the_calendar(venue: RunningVenue, tmp_path: Path) -> None:
    assert (await send(venue, "POST apply", {"calendar": {"time_zone": "Asia/Tokyo"}}))[0] == 200
    (tmp_path / "member.toml").write_text('[[participant]]\nname = "GOLF"\n')
    applied = ordinal("apply", str(tmp_path / "member.toml"), "--data", str(venue.data), "--json").stdout
    assert json.loads(applied)["changes"] == ["participant[GOLF] added"]


def test_apply_by_url_names_the_tables_that_it_skips(
    venue: RunningVenue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ORDINAL_TOKEN", "demo")
    file = tmp_path / "member.toml"
    file.write_text('[[session]]\ncomp_id = "ACME-9"\nparticipant = "ACME"\npassword = "secret"\n[limits]\n')
    (tmp_path / "member.credentials.toml").write_text("[tokens.desk]\n")
    done = ordinal("apply", str(file), "--url", url(venue), "--dry-run")
    assert done.stdout == "session[ACME-9] added\ndry run: nothing was changed\n"
    assert done.stderr == f"{file}: limits, tokens: not applied, because only a start reads these\n"


def test_openapi_describes_the_tables(venue: RunningVenue) -> None:
    document = json.loads(venue.http("/api/v1/openapi.json")[1])
    assert document["components"]["schemas"]["PutInstrument"]["required"] == ["tick", "lot", "largest_order"]
    assert document["paths"]["/api/v1/admin/venue/kill"]["post"]["security"] == [{"token": []}]
