"""Ingestion from the demo venue, with and without process kills."""

import asyncio
import itertools
import json
import random
import signal
import time
from contextlib import closing
from fractions import Fraction

import pytest
from sqlalchemy import text

from ordinal.dropcopy.database.store import Database
from tests.kit.configs import SINGLE
from tests.kit.running_venue import running_venue
from tests.kit.wire import split_tags
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment

pytestmark = pytest.mark.long

PROGRESS = {
    "record": text("SELECT last_position FROM source"),
    "consume": text("SELECT watermark FROM consumer_watermarks WHERE name = 'trades'"),
}


@pytest.fixture
def venue(tmp_path):
    with running_venue(tmp_path / "venue", SINGLE) as venue:
        yield venue


async def test_first_trade_appears_in_positions(tmp_path, venue, database_url):
    url = None if database_url.startswith("sqlite") else database_url  # SQLite is the config's own database
    with Deployment(tmp_path, CONFIG.read_text(), url, venue.drop_copy_port) as member:
        member.start()
        member.wait_until_healthy()
        await (await venue.logged_on("ACME-1")).order("S", "sell 100 ALFA 10.50")
        await (await venue.logged_on("BOLT-1")).order("B", "buy 40 ALFA 10.50")
        amounts = {"quantity": "-40", "average_price": "10.5", "realized_pnl": "0", "fees": "0", "fees_by_currency": {}}
        member.wait_for(member.positions, [{"account": "ACME", "symbol": "ALFA", **amounts}])
        assert member.stop("run", signal.SIGINT) == 0
        assert json.loads(member.command("prune", "--keep-days", "0", "--json"))["rows"] > 0
        assert [fill["quantity"] for fill in member.fills()] == ["40"]


@pytest.mark.parametrize("kills", [6, pytest.param(200, marks=pytest.mark.soak)])
async def test_books_equal_the_venues_after_random_kills(tmp_path, venue, database_url, kills, request):
    postgres = None if database_url.startswith("sqlite") else request.getfixturevalue("postgres")
    config = CONFIG.read_text() + '[reporting]\ndirectory = "copy"\n'
    with Deployment(tmp_path, config, database_url, venue.drop_copy_port) as member:
        member.start("record")
        member.start("consume")
        member.wait_until_healthy()
        killing = asyncio.create_task(asyncio.to_thread(kill_at_random, member, database_url, postgres, kills))
        try:
            fills = await trade_until(venue, killing)
        finally:
            await killing
        assert len(fills) > kills

        member.wait_for(lambda: {fill[0] for fill in fills} <= set(member.copied("exec_id")))
        member.wait_for(lambda: len(member.fills()), len(fills))
        member.wait_until_healthy()
        assert sorted(fills) == sorted(
            (row["exec_id"], row["symbol"], row["side"], int(row["quantity"]), Fraction(row["price"]))
            for row in member.fills()
        )
        positions = member.positions()
        assert [row["symbol"] for row in positions] == ["ALFA", "GAMA"]
        for row in positions:
            actual = [float(row[name] or 0) for name in ("quantity", "average_price", "realized_pnl")]
            assert actual == pytest.approx(compute_position(fills, row["symbol"]), abs=1e-6, rel=0)
        copied = member.copied("position")
        assert copied == list(range(1, len(copied) + 1))


def kill_at_random(member, database_url, postgres, kills):
    """Kill each victim only once it has worked since its last restart, because a kill during imports tests nothing."""
    rng = random.Random(kills)
    victims = list(itertools.islice(itertools.cycle([*PROGRESS, "postgres"] if postgres else PROGRESS), kills))
    rng.shuffle(victims)
    with closing(Database(database_url)) as database:

        def read_progress(name):
            with database.read() as connection:
                return connection.scalar(PROGRESS[name])

        for victim in victims:
            name = "record" if victim == "postgres" else victim
            before = read_progress(name)
            member.wait_for(lambda: read_progress(name) > before)  # noqa: B023
            time.sleep(rng.uniform(0, 0.15))
            if victim == "postgres":
                postgres.kill()
                member.wait_for(lambda: 200 not in member.http_statuses())
                postgres.start()
            else:
                assert member.stop(victim) == -signal.SIGKILL
                member.start(victim)


async def trade_until(venue, task):
    """Trade in both symbol partitions, and return ACME's fills as order entry reported them."""
    rng, fills = random.Random(0), []
    acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
    while not task.done():
        terms = f"{rng.randint(1, 99)} {rng.choice(['ALFA', 'GAMA'])} 10.{rng.randint(10, 99)}"
        for client, side in zip((acme, bolt), rng.sample(["buy", "sell"], 2), strict=True):
            await client.order(f"O{len(fills)}", f"{side} {terms}")
        await bolt.until("|150=F|")
        report = split_tags((await acme.until("|150=F|"))[-1])
        side = "buy" if report["54"] == "1" else "sell"
        fills.append((report["17"], report["55"], side, int(report["32"]), Fraction(report["31"])))
        await asyncio.sleep(0.01)
    return fills


def compute_position(fills, symbol):
    """Return quantity, average price and realized PnL, one unit at a time and without the product's code."""
    held, average, realized = 0, 0.0, 0.0
    for _, _, side, quantity, price in (fill for fill in fills if fill[1] == symbol):
        step = 1 if side == "buy" else -1
        for _ in range(quantity):
            if held * step >= 0:
                average += (float(price) - average) / (abs(held) + 1)
            else:
                realized += (average - float(price)) * step
            held += step
    return [held, average if held else 0, realized]
