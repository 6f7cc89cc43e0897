"""A venue that has reached a documented limit, with the longest names, still trades, checkpoints, restarts and audits.

LIMITS_PERCENT=10 fills each limit only to a tenth, for a quick trial.
"""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from hashlib import sha256
from itertools import islice
from pathlib import Path

import pytest

from exchange.records.ledger.names import SYSTEM_ACCOUNTS
from exchange.telemetry.status import DecoderHostStatus, select_parts
from exchange.telemetry.status_socket import fetch_status
from ordinal import AsyncClient
from ordinal.api.admin_messages import MAX_JOINED
from ordinal.api.ledger.operations import OpenAccount, Operation, PlaceHold
from ordinal.client import AdminClient, ApiError, Apply, connect_admin
from ordinal.client.ledger import connect
from ordinal.config.limits import DEFAULTS
from tests.kit.configs import PASSWORD_HASH, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.joining import CODE, PLAYER, format_url, join
from tests.kit.program import ORDINAL
from tests.kit.running_venue import RunningVenue, call, running_venue
from tests.kit.waiting import wait_for

pytestmark = pytest.mark.soak

PERCENT = int(os.environ.get("LIMITS_PERCENT", "100"))
MEMBERS = MAX_JOINED * PERCENT // 100
CONNECTIONS = DEFAULTS["connections"] * PERCENT // 100
LIMITS = {key: DEFAULTS[key] * PERCENT // 100 for key in ("ledger_accounts", "ledger_assets", "open_holds")}
CONTRACT = {"tick": "1", "lot": "1", "largest_order": 100, "cash_settled": True, "max_price": "100"}


def make_name(number: int, length: int = 32) -> str:
    """Return a name that does not compress as a numbered one would."""
    return sha256(str(number).encode()).hexdigest()[:length]


@asynccontextmanager
async def filled_venue(
    directory: Path, warnings: Iterable[str] = ()
) -> AsyncIterator[tuple[RunningVenue, AdminClient]]:
    """Yield a venue for the test to fill, and then check it. `warnings` are the health checks that must fail."""
    limits = "".join(f"{key} = {value}\n" for key, value in LIMITS.items())
    # A stop may skip a large final checkpoint, which is the one that this test is about.
    append = f"\n[limits]\nstop_grace_ms = 50_000\ntick_interval_ms = 1000\n{limits}"
    config = write_demo(directory, append=append, clearing=True, market_data=True, funded=True, layout="standard")
    with running_venue(directory / "data", config) as venue:
        async with connect_admin(format_url(venue), "demo") as admin:
            yield venue, admin
        await check_trading(venue, set(warnings))
        filled = await list_decoders(venue)
        assert venue.stop() == 0
    with RunningVenue(venue.data, config) as venue:
        venue.wait_for_banner(timeout_s=300)  # the usual deadline is for a venue with hardly any state
        await check_trading(venue, set(warnings))
        restarted = await list_decoders(venue)
    assert [role for role, (position, _) in filled.items() if restarted[role][1] < position] == []
    venue.assert_no_events("checkpoint failed")
    audit = await asyncio.create_subprocess_exec(ORDINAL, "audit", config, "--data", venue.data)
    assert await audit.wait() == 0


async def check_trading(venue: RunningVenue, warnings: set[str]) -> None:
    wait_for(lambda: {name for name, reason in venue.reasons().items() if reason}, warnings)
    async with AsyncClient(format_url(venue), "acme") as acme, AsyncClient(format_url(venue), "bolt") as bolt:
        before = (await acme.get_balances())["ALFA"].total
        await bolt.sell("ALFA", 1, 10)
        assert (await acme.buy("ALFA", 1, 10)).status == "filled"
        assert (await acme.get_balances())["ALFA"].total == before + 1
    assert venue.http("/metrics")[0] == 200
    venue.assert_no_role_failed()
    assert [child.name for child in venue.children().values() if child.deaths] == []


async def list_decoders(venue: RunningVenue) -> dict[tuple[str, str], tuple[int, int]]:
    """Return the position of each decoder, and that of its latest checkpoint."""
    statuses = [await fetch_status(venue.data / "run" / f"{name}.sock") for name in venue.pids()]
    roles = [role for status in statuses for host in select_parts(status, DecoderHostStatus) for role in host.decoders]
    return {(it.kind, it.partition): (it.position, it.checkpoint.end) for it in roles if it.checkpoint is not None}


async def reach_every_member(admin: AdminClient) -> None:
    """Write to all streams of every participant: the longest news item, and a settlement in each symbol partition."""
    await admin.publish_news("h" * 200, "t" * 2_000)
    for partition in ("sym-1", "sym-2"):
        await admin.apply(Apply(instrument=[{"symbol": partition.upper(), "partition": partition, **CONTRACT}]))
        await admin.settle(partition.upper(), "1", "the result", confirm=True)


async def fill_ledger(venue: RunningVenue, count: int, create: Callable[[str], Operation]) -> None:
    """Submit `count` operations with new names, and check that the next one is rejected."""
    operations = (create(make_name(number, 64)) for number in range(count))
    async with connect(venue.ledger_url, "demo", timeout_s=120) as ledger:
        while batch := list(islice(operations, 5_000)):
            assert {outcome.status for outcome in await ledger.submit_batch(batch)} == {"ok"}
        assert [outcome.status for outcome in await ledger.submit_batch([create("more")])] == ["limit_exceeded"]


async def test_members_that_join(tmp_path: Path) -> None:
    async with filled_venue(tmp_path) as (venue, admin):
        await admin.open_joining(PLAYER, CODE, MEMBERS)
        for first in range(0, MEMBERS, 100):
            replies = await asyncio.gather(*(join(venue, make_name(first + number, 40)) for number in range(100)))
            assert [body for status, body in replies if status != 200] == []
        assert (await join(venue, "One more"))[0] == 403
        await reach_every_member(admin)
        assert json.loads(venue.http("/api/v1/leaderboard?limit=1")[1])["total"] == MEMBERS


async def test_members_with_an_account_a_session_and_a_token_each(tmp_path: Path) -> None:
    names = [make_name(number) for number in range(MEMBERS)]
    entities = Apply(
        participant=[{"name": name, "taker_fees": {"*": "0.1"}} for name in names],
        account=[{"name": name, "participant": name} for name in names],
        session=[{"comp_id": name, "participant": name} for name in names],
        password_hashes=dict.fromkeys(names, PASSWORD_HASH),
    )
    async with filled_venue(tmp_path) as (venue, admin):
        await admin.apply(entities)
        tokens = (await admin.add_member_tokens(names)).secrets
        await reach_every_member(admin)
        async with AsyncClient(format_url(venue), tokens[names[0]]) as member:
            assert (await member.buy("BETA", 1, 1)).status == "new"
        assert {row["name"] for row in venue.report("status")["sessions"]} >= set(names)
        assert call(f"{format_url(venue)}/api/v1/operator/sessions?search={names[1]}", "demo")[1]["total"] == 2


async def test_sessions_that_are_logged_on(tmp_path: Path) -> None:
    names = [make_name(number) for number in range(CONNECTIONS)]
    entities = Apply(
        participant=[{"name": name} for name in names],
        session=[{"comp_id": name, "participant": name} for name in names],
        password_hashes=dict.fromkeys(names, PASSWORD_HASH),
    )
    async with filled_venue(tmp_path) as (venue, admin):
        await admin.apply(entities)
        clients = []
        for name in names:
            clients.append(client := await FixClient.connect(venue.order_entry_port, name))
            await client.log_on("98=0|108=300|554=demo|")
            await client.order("c" * 64, "buy 1 BETA 1.00")
            await client.until("|150=0|")
        await reach_every_member(admin)
        for client in clients:
            await client.until("|148=hhh")
            await client.log_off()


async def test_instruments_and_their_assets(tmp_path: Path) -> None:
    terms = {**CONTRACT, "name": "n" * 128, "description": "d" * 1_000}
    symbols = [make_name(number) for number in range(LIMITS["ledger_assets"] - 5)]  # the demo has five assets
    async with filled_venue(tmp_path, ["capacity"]) as (venue, admin):
        await admin.apply(Apply(instrument=[{"symbol": symbol, **terms} for symbol in symbols]))
        with pytest.raises(ApiError, match="ledger_assets"):
            await admin.apply(Apply(instrument=[{"symbol": "MORE", **terms}]))
        await admin.settle(symbols[0], "1", "the result", confirm=True)
        wait_for(lambda: json.loads(venue.http("/api/v1/instruments?settled=none")[1])["total"], len(symbols) + 3)


async def test_ledger_accounts(tmp_path: Path) -> None:
    async with filled_venue(tmp_path, ["capacity"]) as (venue, admin):
        await check_trading(venue, set())
        (ledger,) = venue.report("status")["ledgers"]
        await fill_ledger(venue, LIMITS["ledger_accounts"] - ledger["accounts"] + len(SYSTEM_ACCOUNTS), OpenAccount)
        await admin.add_participant("DUNE", {})
        await reach_every_member(admin)


async def test_open_holds(tmp_path: Path) -> None:
    async with filled_venue(tmp_path) as (venue, _):
        await fill_ledger(
            venue,
            LIMITS["open_holds"],
            lambda it: PlaceHold(it, source="CRUX", target="BOLT", amount="0.01", asset="USD", timeout_s=86_400),
        )
