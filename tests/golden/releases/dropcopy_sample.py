"""Records the database and the Parquet files of `ordinal dropcopy`, for a venue that reports both halves of a trade.

The sample of a host has a database with Ordinal's own drop copy.
"""

import asyncio
import re
import signal
import subprocess
from pathlib import Path
from unittest import mock

import psycopg

from tests.golden.releases.samples import in_the_past, write_notes
from tests.kit import fix_client
from tests.kit.postgres import BINARIES, PostgresServer
from tests.ordinal.dropcopy import scripted_venue
from tests.ordinal.dropcopy.scripted_venue import ScriptedVenue
from tests.ordinal.dropcopy.system.deployment import Deployment

BUY, SELL = 1, 2
DUMP = "dump.sql"
_CONFIG = """\
[source]
connect = "venue.example:9880"
sender_comp_id = "ACME-DC"
target_comp_id = "ORDINAL"
password = "demo"

[profile]
name = "generic"
pairing = "trade_id"
both_halves = true
lone_half_timeout_s = 5

[booking]
default_account = "DESK"

[reporting]
directory = "copy"

[monitoring]
staleness_limit_s = 900

[[instrument]]
symbol = "GOLD"
multiplier = 10
fee_rate = 0.001

[[instrument]]
symbol = "TIN"
"""
_CLEARING = """\
exec_id,transact_time,account,symbol,side,quantity,price,trade_id,order_id
5B,2025-03-05T11:00:05Z,DESK,GOLD,buy,1,104,T5,O5B
5S,2025-03-05T11:00:05Z,FUND,GOLD,sell,1,104,T5,O5S
"""


def format_half(trade: int, side: int, terms: str, changes: str = "") -> str:
    """Return the report of one half of a trade, at `trade` seconds past 11. DESK buys, and FUND sells.

    `terms` are such as `2 GOLD 100`. `changes` has FIX fields that replace or follow those of a filled order.
    """
    (quantity, symbol, price), name = terms.split(), f"{trade}{'B' if side == BUY else 'S'}"
    order = f"37=O{name}|1={'DESK' if side == BUY else 'FUND'}|55={symbol}|15=USD|54={side}|39=2|151=0|14={quantity}|"
    fill = f"17={name}|150=F|527=T{trade}|32={quantity}|31={price}|60=20250305-11:{trade // 60:02}:{trade % 60:02}|"
    fields = dict(field.split("=") for field in (order + fill + changes).split("|")[:-1])
    return "".join(f"{tag}={value}|" for tag, value in fields.items())


def send_trade(venue: ScriptedVenue, trade: int, terms: str, changes: str = "") -> None:
    """Send both halves. `{side}` in `changes` stands for B or S."""
    for side, letter in ((BUY, "B"), (SELL, "S")):
        venue.send("8", format_half(trade, side, terms, changes.format(side=letter)))


def create_roles(server: PostgresServer) -> str:
    """Create the roles that a dump needs but does not have, and return the URL of the ingester, `books`."""
    with psycopg.connect(server.url) as connection:
        connection.execute("CREATE ROLE books LOGIN; CREATE ROLE reports LOGIN")
    return server.url.replace("//postgres@", "//books@") + "&options=-csearch_path%3Dbooks"


async def _wait_for_fill(ingester: Deployment, key: str, value: str) -> None:
    await asyncio.to_thread(ingester.wait_for, lambda: any(fill[key] == value for fill in ingester.fills()))


async def _ingest(venue: ScriptedVenue, ingester: Deployment, scratch: Path) -> None:
    ingester.start()
    await venue.logged_on.wait()
    venue.next_out += 2  # both halves of trade 5 are lost
    venue.send("0")
    await asyncio.to_thread(ingester.wait_for, lambda: bool(ingester.health().get("holes")))
    (clearing := scratch / "clearing.csv").write_text(_CLEARING)
    period = "--covers", "2025-03-05T00:00Z", "2025-03-05T23:00Z"
    await asyncio.to_thread(ingester.command, "reconcile", str(clearing), "--hole", "1", "--by", "ann", *period)

    for trade in range(10, 111):  # a position has its first checkpoint after 100 fills
        send_trade(venue, trade, "1 TIN 20")
    send_trade(venue, 1, "2 GOLD 100", "39=1|151=8|12=1.5|13=3|")  # these orders stay open
    send_trade(venue, 2, "3 GOLD 101")
    send_trade(venue, 2, "3 GOLD 101", "17=BUST-{side}|150=H|19=2{side}|14=0|60=20250305-11:02:30|")
    send_trade(venue, 3, "4 GOLD 102")
    send_trade(venue, 3, "4 GOLD 103", "17=CORRECTION-{side}|150=G|19=3{side}|60=20250305-11:03:30|")
    venue.send("8", format_half(4, BUY, "5 GOLD 99"))
    await _wait_for_fill(ingester, "exec_id", "4B")
    await asyncio.sleep(5.5)  # a lone half times out only up to the session's last message
    venue.send("0")
    await _wait_for_fill(ingester, "action", "placeholder")

    await asyncio.to_thread(ingester.command, "confirm", "--by", "bob", "--why", "the portal agrees")

    venue.send("8", format_half(6, SELL, "1 GOLD 105"))  # it still waits for its counterpart
    await _wait_for_fill(ingester, "exec_id", "6S")
    await asyncio.to_thread(ingester.wait_for, lambda: "6S" in ingester.copied("exec_id"))
    assert await asyncio.to_thread(ingester.stop, "run", signal.SIGTERM) == 0


async def _record(sample: Path, scratch: Path, url: str) -> None:
    with in_the_past(scratch), mock.patch.object(scripted_venue, "utc_now", fix_client.utc_now):
        async with ScriptedVenue() as venue:
            with Deployment(sample, _CONFIG, url, int(venue.address.partition(":")[2])) as ingester:
                await _ingest(venue, ingester, scratch)
    write_notes(sample, {"next_in": venue.next_in, "next_out": venue.next_out})


def record_sqlite(sample: Path, scratch: Path) -> None:
    asyncio.run(_record(sample, scratch, f"sqlite:///{sample}/dropcopy.db"))


def record_postgresql(sample: Path, scratch: Path) -> None:
    """Record a dump in plain SQL, which later servers load too. The role `reports` may read two tables."""
    with PostgresServer() as server:
        url = create_roles(server)
        with psycopg.connect(server.url, autocommit=True) as connection:
            connection.execute("CREATE SCHEMA books AUTHORIZATION books; GRANT USAGE ON SCHEMA books TO reports")
            asyncio.run(_record(sample, scratch, url))
            connection.execute("GRANT SELECT ON books.fill_journal, books.net_positions TO reports")
        dump = subprocess.check_output([BINARIES / "pg_dump", "--schema=books", server.url], text=True)
    (sample / DUMP).write_text(re.sub(r"(?m)^\\(un)?restrict .*\n", "", dump))  # not every psql knows these
