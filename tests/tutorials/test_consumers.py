"""docs/venue/consumers.md: its consumers see each trade once through kills, on one host and on a cluster."""

import asyncio
import json
import os
import re
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from ordinal.api.admin_messages import PREFIX, AdminCall
from ordinal.client import AdminClient, ApiError, CorrectTrade, Token, connect_admin
from tests.kit.configs import DISTANT_DAY_END, write_cluster, write_demo
from tests.kit.fix_client import values
from tests.kit.guide import Guide, Terminal
from tests.kit.operations import edit_config
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until_equal

pytestmark = pytest.mark.long

GUIDE = Guide("docs/venue/consumers.md")
(COUNTER,), (PRINTER,) = (GUIDE.take(it, "python") for it in ("Count each trade once", "Read a projection"))
(PROJECTION,) = GUIDE.take("Read a projection", "toml")
ALFA = "projection/sym-1/alfa"


@pytest.fixture(autouse=True)
def set_token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORDINAL_TOKEN", "demo")


def url(venue: RunningVenue, node: int = 0) -> str:
    return f"http://{venue.host}:{venue.http_port + node}"


@contextmanager
def running(program: str, directory: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run a program of the guide, and kill it at the end of the block."""
    command, pipe = [sys.executable, "-c", program, *arguments], subprocess.PIPE
    with subprocess.Popen(command, cwd=directory, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


async def wait_for_totals(consumer: subprocess.Popen[str], directory: Path, trades: int, volume: str) -> None:
    def read() -> list[Any]:
        assert consumer.poll() is None, consumer.communicate()
        with closing(sqlite3.connect(directory / "sym-1.db")) as db, suppress(sqlite3.OperationalError):
            return db.execute("SELECT * FROM totals").fetchall()
        return []

    await until_equal(read, [("ALFA", trades, volume)])


async def trade(venue: RunningVenue, *quantities: int) -> list[str]:
    """Trade ALFA, and return the trade IDs."""
    seller, buyer, ids = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1"), []
    for quantity in quantities:
        for member, side in ((seller, "sell"), (buyer, "buy")):
            await member.order(f"T{quantity}", f"{side} {quantity} ALFA 10.00")
        await seller.until("|150=F|")
        ids += values((await buyer.until("|150=F|"))[-1:], 527)
    for member in (seller, buyer):
        await member.log_off()
    return ids


async def wait_until_trading(venue: RunningVenue, session: str) -> None:
    """Wait until an order is accepted. Just after a kill, readiness does not yet show the elections that follow."""
    async with asyncio.timeout(2 * DEADLINE_S):
        for attempt in count():
            with suppress(AssertionError):  # the Logon was not served in time
                member = await venue.logged_on(session)
                await member.order(f"PROBE{attempt}", "sell 1 ALFA 10.01")
                replies = await member.until(f"=PROBE{attempt}|")  # a report, or the reject of a closed gate
                await member.log_off()
                if "|150=0|" in replies[-1]:
                    return
            await asyncio.sleep(0.1)


async def read(admin: AdminClient, partition: str, **query: object) -> Any:
    """Return a page, or the code of its error."""
    parameters = {"partition": partition} | {name.rstrip("_"): str(value) for name, value in query.items()}
    try:
        return json.loads(await admin.send(AdminCall("GET", f"{PREFIX}/streams/{{partition}}/records", parameters)))
    except ApiError as error:
        return error.code


async def count_before_the_kill(venue: RunningVenue, directory: Path, *urls: str) -> None:
    """Leave the totals at 2 trades and 50, from which the consumer was killed before it had read a correction."""
    async with connect_admin(url(venue), "demo") as admin:
        with running(COUNTER, directory, "sym-1", *urls) as consumer:
            busted, corrected, _ = await trade(venue, 1, 20, 30)
            await admin.bust(busted)
            await wait_for_totals(consumer, directory, 2, "50")
        await admin.correct(corrected, CorrectTrade(quantity="15"))


async def test_consumers_on_one_host(tmp_path: Path) -> None:
    limits = "[limits]\nstall_timeout_ms = 120_000\n"
    config = write_demo(tmp_path, DISTANT_DAY_END, append=PROJECTION + limits, clearing=True, layout="single")
    with ExitStack() as stack:
        venue = stack.enter_context(running_venue(tmp_path / "data", config))
        await count_before_the_kill(venue, tmp_path, url(venue))
        consumer = stack.enter_context(running(COUNTER, tmp_path, "sym-1", url(venue)))
        printer = stack.enter_context(running(PRINTER, tmp_path, url(venue)))
        await wait_for_totals(consumer, tmp_path, 2, "45")
        venue.stop(signal.SIGKILL)

        venue = stack.enter_context(RunningVenue(venue.data, config, port_base=venue.port_base))
        venue.wait_for_banner()
        await trade(venue, 400)
        await wait_for_totals(consumer, tmp_path, 3, "445")
        check_commands(venue, tmp_path)
        async with connect_admin(url(venue), "demo") as admin:
            await check_requests(admin)
            await check_waiting_readers(venue, admin)
            await check_moves(admin)
        output, notice = printer.communicate(timeout=DEADLINE_S)
    assert output == "".join(f"{lots} lots at 1000 ticks\n" for lots in (1, 20, 30, 400))
    assert notice == "instrument_moved: {'partition': 'sym-1', 'symbol': 'ALFA', 'moved_to': 'sym-2'}\n"
    assert "match the replay" in venue.output("audit", "sym-1")


def check_commands(venue: RunningVenue, directory: Path) -> None:
    terminal = Terminal(directory / "elsewhere")
    terminal.directory.mkdir()
    terminal.port_base = venue.port_base
    assert terminal.run(*GUIDE.take("Read a page")).count('"position"') == 2
    for arguments in (
        ("sym-1", "--from", "3", "--to", "60"),
        ("sym-1", "--stream", ALFA, "--last", "3"),
        ("user-1", "--stream", "sym-1/ACME", "--json"),
    ):
        assert venue.output("tail", *arguments, "--url", url(venue)) == venue.output("tail", *arguments) != ""
    assert venue.run("tail", "sym-1", "--raw", "--url", url(venue)).returncode == 2


async def check_requests(admin: AdminClient) -> None:
    listed = await admin.list_streams()
    assert [it.name for it in listed.partitions] == ["sym-1", "user-1", "sym-2", "user-2", "clearing"]
    assert [(it.stream, it.filter, it.problem) for it in listed.projections] == [(ALFA, {"instrument": "ALFA"}, "")]
    assert [await read(admin, name) for name in ("command", "state", "session", "sym-3")] == ["not_found"] * 4
    assert [await read(admin, "user-1", stream=name) for name in ("tape", "sym-1/ACNE")] == ["not_found"] * 2
    for partition, unused in (("user-1", "sym-2/ACME"), ("sym-1", "orders/CRUX/CRUX-1"), ("user-2", "operator")):
        assert (await read(admin, partition, stream=unused))["records"] == []
    assert await read(admin, "sym-1", stream="orders/ACME/CRUX-1") == "not_found"
    assert (await read(admin, "clearing", stream="transactions", limit=1))["records"][0]["kind"] == "transaction"
    assert await read(admin, "sym-1", from_=10**9) == "position_lost"
    assert {await read(admin, "sym-1", limit=10_001), await read(admin, "sym-1", wait_s=61)} == {"invalid_request"}
    assert "argon2" not in str(await read(admin, "sym-1", stream="refdata"))


async def check_waiting_readers(venue: RunningVenue, admin: AdminClient) -> None:
    """A token's readers have a limit, which leaves its commands alone. Revoking it ends their wait."""
    secret = (await admin.set_token(Token(name="desk", role="market_operator"))).secret
    end = (await read(admin, "sym-1"))["end"]
    async with connect_admin(url(venue), str(secret)) as desk:
        waiting = [asyncio.create_task(read(desk, "sym-1", stream=ALFA, from_=end, wait_s=60)) for _ in range(33)]
        assert await next(asyncio.as_completed(waiting)) == "overloaded"
        await desk.halt("BETA")
        await desk.resume("BETA")
        await admin.revoke_token("desk")
        assert sorted(await asyncio.gather(*waiting)) == ["overloaded", *["unauthorized"] * 32]


async def check_moves(admin: AdminClient) -> None:
    await admin.halt("ALFA")
    await admin.change_instrument("ALFA", {"partition": "sym-2"})
    notice = await anext(it async for it in admin.follow("sym-1", ALFA) if it["kind"] == "instrument_moved")
    while not isinstance(page := await read(admin, "sym-1", stream=ALFA, from_=notice["position"] + 1), str):
        (notice,) = page["records"]  # the matcher's response
    assert page == "projection_ended"
    assert "ALFA now trades in sym-2" in (await admin.list_streams()).projections[0].problem
    await admin.change_instrument("ALFA", {"partition": "sym-1"})
    returned = await anext(admin.follow("sym-1", ALFA, notice["position"] + 1))
    assert returned["payload"]["record"]["kind"] == "listing_changed"


async def test_reader_is_told_when_its_projection_is_down_changed_or_removed(tmp_path: Path) -> None:
    config = write_demo(tmp_path, DISTANT_DAY_END, append=PROJECTION, clearing=True, layout="standard")
    with running_venue(tmp_path / "data", config) as venue:
        await trade(venue, 1)
        async with connect_admin(url(venue), "demo") as admin:
            await anext(it async for it in admin.follow("sym-1", ALFA) if it["payload"]["record"]["kind"] == "trade")
            end = (await read(admin, "sym-1"))["end"]
            with venue.paused("clearing-a", "clearing-b"):
                async with asyncio.timeout(DEADLINE_S):
                    while (page := await read(admin, "sym-1", stream=ALFA, from_=end, wait_s=0.2)) != "not_ready":
                        assert page["records"] == []
    edit_config(config, (PROJECTION, PROJECTION.replace("ALFA", "BETA")))
    with running_venue(venue.data, config) as venue:
        async with connect_admin(url(venue), "demo") as admin:
            notice = await anext(admin.follow("sym-1", ALFA, end))
    assert (notice["kind"], notice["payload"]) == ("filter_changed", {"key": "instrument", "value": "BETA"})
    edit_config(config, (PROJECTION.replace("ALFA", "BETA"), ""))
    with running_venue(venue.data, config) as venue:
        async with connect_admin(url(venue), "demo") as admin:
            assert (await read(admin, "sym-1", stream=ALFA, from_=end))["records"] == [notice]
            assert await read(admin, "sym-1", stream=ALFA, from_=notice["position"] + 1) == "projection_ended"


@pytest.mark.soak
async def test_consumer_fails_over_in_a_cluster(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_cluster(tmp_path, DISTANT_DAY_END)) as venue:
        urls = [url(venue, node) for node in (2, 1, 0)]
        await count_before_the_kill(venue, tmp_path, *urls)
        with running(COUNTER, tmp_path, "sym-1", *urls) as consumer:
            await wait_for_totals(consumer, tmp_path, 2, "45")
            for pid in re.findall(r"pid (\d+)", venue.printed)[-2:]:  # the last node and its server
                os.kill(int(pid), signal.SIGKILL)
            for session in ("ACME-1", "BOLT-1"):  # each user partition has a gate of its own
                await wait_until_trading(venue, session)
            await trade(venue, 400)
            await wait_for_totals(consumer, tmp_path, 3, "445")
