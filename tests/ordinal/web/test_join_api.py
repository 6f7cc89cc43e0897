"""Joining with a code, on a running venue."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from ordinal.client import AdminClient, connect_admin
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.member_client import build_order, open_member
from tests.kit.running_venue import RunningVenue, running_venue

CODE = "K7M2QX"
PLAYER = {"opening_balances": {"USD": "1000"}, "leaderboard": True}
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
        assert running.list_role_failures() == []
        assert running.events("HTTP request failed") == []


def url(venue: RunningVenue, port: int = 0) -> str:
    return f"http://{venue.host}:{port or venue.http_port}"


@pytest.fixture
async def admin(venue: RunningVenue) -> AsyncIterator[AdminClient]:
    async with connect_admin(url(venue), "demo") as client:
        await client.open_joining(PLAYER, CODE, 1_000, confirm=True)
        yield client


async def join(venue: RunningVenue, name: str, code: str = CODE, port: int = 0, **more: str) -> tuple[int, Any]:
    body = {"code": code, "name": name, **more}
    async with aiohttp.request("POST", f"{url(venue, port)}/api/v1/join", json=body) as response:
        return response.status, await response.json()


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
