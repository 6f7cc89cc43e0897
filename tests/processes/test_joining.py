"""A whole class joins from one address: under a flood, across kills, and on a cluster."""

import asyncio
from contextlib import AsyncExitStack, suppress
from itertools import count
from pathlib import Path

import aiohttp
import pytest

from ordinal import ApiError, AsyncClient
from ordinal.client import connect_admin
from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.joining import CODE, PLAYER, format_url, join
from tests.kit.member_client import MemberClient, build_order, open_member
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long

PLAYERS = 100
GUESSERS = 300
LIMITS = "\n[limits]\nstall_timeout_ms = 120_000\n"


def write_single(directory: Path, *replacements: tuple[str, str]) -> Path:
    return write_demo(
        directory, DISTANT_DAY_END, *replacements, append=LIMITS, clearing=True, market_data=True, layout="single"
    )


async def enter_patiently(member: MemberClient, *terms: str) -> None:
    """Enter an order, and send it again for as long as a busy machine makes it time out."""
    order = build_order(*terms)
    while (reply := await member.call("POST", "orders", order))[0] != 200:
        assert reply[1]["code"] in ("not_ready", "outcome_unknown"), reply


async def play(venue: RunningVenue, number: int, everyone: asyncio.Barrier) -> str:
    """Join, hold both WebSockets, and trade together with everyone else. Return the participant."""
    status, joined = await join(venue, f"Player {number}")
    assert status == 200, joined
    async with AsyncExitStack() as stack:
        member = await stack.enter_async_context(open_member(venue, joined["token"]))
        events = await stack.enter_async_context(member.open_stream())
        feed = await stack.enter_async_context(member.session.ws_connect("/api/v1/stream"))
        await feed.send_json({"type": "subscribe", "symbol": "ALFA"})
        await everyone.wait()
        await enter_patiently(member, "buy", "1", "10.00")
        await everyone.wait()
        if number == 0:
            async with open_member(venue, "acme") as seller:
                await enter_patiently(seller, "sell", str(everyone.parties), "10.00")
        assert [(await events.receive())["event"] for _ in range(2)] == ["accepted", "fill"]
        while not (await feed.receive_json()).get("trades"):
            pass
    return str(joined["participant"])


async def test_a_class_joins_and_trades_while_one_of_them_guesses(tmp_path: Path) -> None:
    statuses: list[int] = []
    guesses = (f"WRONG{number}" for number in count())

    async def guess() -> None:
        while True:
            with suppress(aiohttp.ClientError):
                statuses.append((await join(venue, "Eve", next(guesses)))[0])

    with running_venue(tmp_path / "data", write_single(tmp_path)) as venue:
        async with connect_admin(format_url(venue), "demo") as admin, asyncio.TaskGroup() as group:
            await admin.open_joining(PLAYER, CODE)
            guessers = [group.create_task(guess()) for _ in range(GUESSERS)]
            await until(lambda: len(statuses) > 30)
            everyone, answered = asyncio.Barrier(PLAYERS), len(statuses)
            players = [group.create_task(play(venue, number, everyone)) for number in range(PLAYERS)]
            await until(lambda: everyone.n_waiting)
            assert len(statuses) - answered < GUESSERS / 2  # the class has not waited for the guesses before it
            await admin.halt("BETA")
            assert len(set(await asyncio.gather(*players))) == PLAYERS
            for guesser in guessers:
                guesser.cancel()
        assert set(statuses) == {401}
        venue.assert_no_role_failed()


async def test_joins_that_a_kill_interrupts_are_complete_and_happen_once(tmp_path: Path) -> None:
    checked = ("require_credit_check = false", "require_credit_check = true")
    with running_venue(tmp_path / "data", write_single(tmp_path, checked)) as venue:
        url, names = format_url(venue), [f"Player {number}" for number in range(20)]
        async with connect_admin(url, "demo") as admin:
            with pytest.raises(ApiError, match="the venue has require_credit_check"):
                await admin.open_joining({"credit_check": False})
            await admin.open_joining(PLAYER, CODE)
        joins = [asyncio.create_task(AsyncClient.join(url, CODE, name, timeout_s=120)) for name in names]
        while not (await asyncio.to_thread(venue.http, "/api/v1/leaderboard"))[1].count("Player"):
            pass
        venue.kill(venue.find("monitor"))
        for client in await asyncio.gather(*joins):
            async with client:
                assert (await client.buy("ALFA", 100, "10.00")).status == "new"
                assert (await client.get_balances())["USD"].total == 1_000
        async with connect_admin(url, "demo") as admin:
            joined = [it.display_name for it in (await admin.list_participants()).participants if it.display_name]
            assert sorted(joined) == sorted(names)
            assert ((await admin.get_joining()).code, (await join(venue, "Late"))[0]) == (CODE, 200)


@pytest.mark.soak
async def test_nodes_of_a_cluster_share_names_places_and_tokens(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_cluster(tmp_path)) as venue:
        ports, key = [venue.http_port + node for node in range(3)], "k" * 32
        async with connect_admin(format_url(venue), "demo") as admin:
            await admin.open_joining(PLAYER, CODE, max_participants=4)
        repeated = await asyncio.gather(*(join(venue, "Ana", port=port, retry_key=key) for port in ports))
        assert (repeated[0][0], repeated) == (200, [repeated[0]] * 3)
        for port in ports:
            async with open_member(venue, repeated[0][1]["token"], port) as member:
                assert (await member.enter("buy", "30", "10.00"))["status"] == "new"
        same_name = await asyncio.gather(*(join(venue, "Bo", port=port) for port in ports))
        last_places = await asyncio.gather(*(join(venue, f"Cy {port}", port=port) for port in ports))
        assert sorted(status for status, _ in same_name) == [200, 409, 409]
        assert sorted(status for status, _ in last_places) == [200, 200, 403]
