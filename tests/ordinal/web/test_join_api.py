"""Joining with a code, on a running venue."""

import asyncio
import json
import tomllib
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ordinal import Client
from ordinal.client import AdminClient, ApiError, Token, connect_admin
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.joining import CODE, PLAYER, format_url, join
from tests.kit.member_client import build_order, open_member
from tests.kit.operations import administer, apply
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.long

KEY = "0123456789abcdef0123456789abcdef"
PUBLIC_OFFSET = 81
TAKEN = "This name is taken, or looks like one that is. Add an initial or a number."


def write_config(directory: Path) -> Path:
    port = ("[venue]\n", '[venue]\npublic_host = "127.0.0.1"\n')
    limits = "\n[limits]\nstall_timeout_ms = 120_000\n"
    return write_demo(directory, DISTANT_DAY_END, port, append=limits, clearing=True, market_data=True, layout="single")


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("join")
    with running_venue(directory / "data", write_config(directory)) as running:
        yield running
        running.assert_no_role_failed()
        running.assert_no_events("HTTP request failed")


@pytest.fixture
async def admin(venue: RunningVenue) -> AsyncIterator[AdminClient]:
    async with connect_admin(format_url(venue), "demo") as client:
        await client.open_joining(PLAYER, CODE, 1_000, confirm=True)
        yield client


async def test_a_joined_member_trades_with_its_cash_at_once_and_no_more(
    venue: RunningVenue, admin: AdminClient
) -> None:
    for name, port in (("Zoë", venue.http_port), ("李明", venue.port_base + PUBLIC_OFFSET)):
        status, joined = await join(venue, f" {name} ", "k7m 2qx", port)
        assert (status, list(joined)) == (200, ["participant", "token"])
        async with open_member(venue, joined["token"], port) as member:
            assert (await member.expect("GET", "balances"))["balances"]["USD"]["total"] == "1000.00"
            assert (await member.enter("buy", "100", "10.00"))["status"] == "new"
            assert await member.fail("POST", "orders", build_order("buy", "1", "10.00")) == (422, "INSUFFICIENT_CREDIT")
            await member.expect("DELETE", "orders")
        assert (await admin.get_participant(joined["participant"])).display_name == name


async def test_a_display_name_is_shown_and_can_be_changed(venue: RunningVenue, admin: AdminClient) -> None:
    _, joined = await join(venue, "علی")
    name = joined["participant"]
    await admin.change_participant(name, {"display_name": " Reza  🙂"})
    async with open_member(venue, joined["token"]) as member:
        assert (await member.expect("GET", "member"))["display_name"] == "Reza 🙂"
    public = wait_until(lambda: json.loads(venue.http("/api/v1/leaderboard?search=reza")[1])["members"])
    assert [(it["participant"], it["display_name"]) for it in public] == [(name, "Reza 🙂")]
    assert [it.display_name for it in (await admin.get_ranking("reza")).members] == ["Reza 🙂"]
    with pytest.raises(ApiError, match=r"conflict.*looks like the name of ACME"):
        await admin.change_participant(name, {"display_name": "acme"})


async def test_errors_are_sentences_for_the_person_who_joins(venue: RunningVenue, admin: AdminClient) -> None:
    async def fail(name: str, code: str = CODE) -> tuple[int, str]:
        status, error = await join(venue, name, code)
        return status, error["message"]

    assert await fail("Ana", "K7M2QY") == (401, "This code is wrong. Check it and try again.")
    assert await fail("acme", "K7M2QY") == (401, "This code is wrong. Check it and try again.")
    assert await fail("acme") == (409, TAKEN)
    assert await fail("\u200b ") == (400, "Type a name with at least one letter, digit or emoji.")
    assert (await fail("x" * 5_000))[0] == 413
    assert (await join(venue, "Ana", retry_key="short"))[0] == 400
    await admin.close_joining()
    assert await fail("Ana") == (403, "Joining is closed. Ask the organizer to open it.")


async def test_only_the_same_key_and_name_get_the_same_token(venue: RunningVenue, admin: AdminClient) -> None:
    taps = await asyncio.gather(*(join(venue, "Dana", retry_key=KEY) for _ in range(3)))
    assert (taps[0][0], taps) == (200, [taps[0]] * 3)
    for more in ({}, {"retry_key": KEY[::-1]}):
        assert await join(venue, "Dana", **more) == (409, {"code": "conflict", "message": TAKEN})
    assert (await join(venue, "Dirk", retry_key=KEY))[1]["token"] != taps[0][1]["token"]
    without_key = await asyncio.gather(*(join(venue, name) for name in ("Emil", "EMIL", "Emil")))
    assert sorted(status for status, _ in without_key) == [200, 409, 409]

    await admin.close_joining()
    assert await join(venue, "Dana", retry_key=KEY) == taps[0]
    await admin.revoke_token(taps[0][1]["participant"])
    assert (await join(venue, "Dana", retry_key=KEY))[0] == 409


async def test_places_are_limited_and_a_removal_frees_one(venue: RunningVenue, admin: AdminClient) -> None:
    await admin.open_joining(PLAYER, max_participants=(await admin.get_joining()).joined + 2)
    outcomes = sorted(await asyncio.gather(*(join(venue, f"Fay {n}") for n in range(5))), key=lambda it: it[0])
    assert [status for status, _ in outcomes] == [200, 200, 403, 403, 403]
    assert outcomes[-1][1]["message"] == "All places are taken. Ask the organizer to make room."
    await admin.change_participant(outcomes[0][1]["participant"], {"display_name": None})
    assert [(await join(venue, name))[0] for name in ("Gus", "Hal")] == [200, 403]


async def test_the_terms_are_checked_when_joining_is_opened(admin: AdminClient) -> None:
    for keys, code, problem in (
        ({"opening_balances": {"EUR": "1"}}, None, 'participant.opening_balances: "EUR" is not allowed'),
        ({"cash": 1}, None, "participant.cash: no such key"),
        ({"display_name": "Ana"}, None, "participant.display_name: is set by each join"),
        ({}, "AB12", 'code: "AB12" is not allowed'),
    ):
        with pytest.raises(ApiError, match=f"invalid_request: {problem}"):
            await admin.open_joining(keys, code)
    await admin.open_joining({"max_notional": "500"})
    with pytest.raises(ApiError, match=r"confirmation_required: participant.max_notional: omitted"):
        await admin.open_joining({})


async def test_joins_are_attributed_and_only_an_administrator_sees_the_code(
    venue: RunningVenue, admin: AdminClient
) -> None:
    await admin.with_key("open").open_joining(PLAYER, CODE, 1_000, why="lecture 3")
    await join(venue, "Ida")
    secret = (await admin.set_token(Token(name="clerk", role="viewer"))).secret or ""
    async with connect_admin(format_url(venue), secret) as viewer:
        commands = (await viewer.list_commands(6)).commands[1:]
        with pytest.raises(ApiError, match="forbidden"):
            await viewer.get_joining()
    kinds = ("participant_joined", "session_set", "token_set", "participant_set")
    assert [(it.kind, it.who, it.why) for it in commands] == [
        *((kind, "joining", "opened by token:demo") for kind in kinds),
        ("joining_opened", "token:demo", "lecture 3"),
    ]
    assert CODE not in repr(commands) + venue.log.read_text()


def test_commands_open_joining_and_keep_those_who_have_joined(venue: RunningVenue) -> None:
    administer(venue, "joining", "close")
    code = administer(venue, "joining", "open", "--set", "opening_balances.USD=50").partition("join code: ")[2].strip()
    name = 'Jo "👩\u200d🚀" \\'
    with Client.join(format_url(venue), code, name) as client, Client(format_url(venue), client.token) as again:
        assert again.get_balances()["USD"].total == 50
        participant = again.get_identity().participant
    assert administer(venue, "joining", "show").splitlines()[1:] == [
        f"join code: {code}",
        'new participants: user_partition="user-1" credit_check=true opening_balances={"USD":"50"}',
    ]
    assert apply(venue, "--prune") == (0, "nothing to change: the venue already matches\n")
    dump = ordinal("config", "dump", str(venue.config), "--data", str(venue.data)).stdout
    assert [it["display_name"] for it in tomllib.loads(dump)["participant"] if it["name"] == participant] == [name]
    (dumped := venue.config.with_name("dump.toml")).write_text(dump)
    applied = ordinal("apply", str(dumped), "--data", str(venue.data))
    assert applied.stdout == "nothing to change: the venue already matches\n"
