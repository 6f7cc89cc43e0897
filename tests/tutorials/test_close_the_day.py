"""docs/drop-copy/close-the-day.md works as written, on PostgreSQL, and its books equal the venue's export."""

import asyncio
import csv
import shlex
import time
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from tests.kit.configs import write_demo
from tests.kit.guide import Guide, Terminal
from tests.kit.operations import administer
from tests.kit.postgres import BINARIES, PostgresServer
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.wire import split_tags
from tests.ordinal.dropcopy.conftest import postgres  # noqa: F401 - a fixture
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.tutorials.demo_steps import repeat_until_shown, shows

pytestmark = pytest.mark.long

ZONE = ZoneInfo(f"Etc/GMT{datetime.now(UTC).hour - 12:+}")
"""A time zone in which it is about noon, so that midnight ends no day during the test."""
MIDNIGHT = 'day_end = "00:00"'


async def end_the_day(venue: RunningVenue, config: Path) -> datetime:
    """Move the venue's day end to the next seconds, and return it once it has passed."""
    text, delay_s = config.read_text(), 2
    while True:
        end = datetime.fromtimestamp(int(time.time()) + delay_s, ZONE)
        config.write_text(text.replace(MIDNIGHT, f'day_end = "{end:%H:%M:%S}"'))
        venue.output("apply")
        if (remaining_s := end.timestamp() - time.time()) > 0:
            await asyncio.sleep(remaining_s)
            return end
        delay_s *= 2


def read_rows(*files: Path) -> list[dict[str, str]]:
    return [row for file in files for row in csv.DictReader(file.read_text().splitlines())]


def describe_fill(row: dict[str, str]) -> tuple[object, ...]:
    amounts = (Decimal(row[name]) for name in ("quantity", "price", "fee"))
    return row["trade_id"], row["order_id"], row["side"], *amounts, row["fee_currency"]


async def test_two_trade_dates_with_a_late_bust_and_correction(tmp_path: Path, postgres: PostgresServer) -> None:  # noqa: F811
    guide, terminal = Guide("docs/drop-copy/close-the-day.md"), Terminal(tmp_path)
    fees = 'symbol = "ALFA"', 'symbol = "ALFA"\nmaker_fee = "0.05"\ntaker_fee = "0.1"'
    zone = MIDNIGHT, f'time_zone = "{ZONE}"\n{MIDNIGHT}'
    config = write_demo(tmp_path, fees, zone, clearing=True, layout="single")
    export, reconcile = guide.take("Reconcile")
    write_reports, show_pnl = guide.take("Write the reports")

    note_position, list_changes = guide.take("After a late bust or correction", "sql")

    def ask(query: str) -> str:
        return terminal.run(shlex.join([str(BINARIES / "psql"), "-Xc", query, postgres.url]))

    with running_venue(tmp_path / "data", config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")

        async def trade(name: str, side: str, terms: str) -> str:
            """Let ACME take an order of BOLT, and return the trade ID."""
            await bolt.order(name, f"{'sell' if side == 'buy' else 'buy'} {terms}")
            await bolt.until("|150=0|")
            await acme.order(name, f"{side} {terms}")
            return split_tags((await acme.until("|150=F|"))[-1])["527"]

        def close(day: date, matched: int) -> None:
            """Follow the page. The export lags a running venue by about a second."""
            set_day, operator = export.replace("2026-06-29", str(day)).splitlines()
            operator += f" {config} --data {tmp_path / 'data'}"
            repeat_until_shown(terminal, f"{set_day}\n{operator}\n", f"...: {matched} rows")
            member.wait_until_healthy()
            (summary,) = guide.take("Reconcile", "text")
            repeat_until_shown(terminal, f"{set_day}\n{reconcile}", summary.replace("3", str(matched)))
            terminal.run(f"{set_day}\n{reconcile}{write_reports}")

        await trade("A", "buy", "100 ALFA 10.00")
        busted = await trade("B", "buy", "30 ALFA 10.00")
        corrected = await trade("C", "sell", "40 ALFA 10.50")
        end = await end_the_day(venue, config)
        first, second = end.date(), end.date() + timedelta(1)

        (booking,) = guide.take("Say when your day ends", "toml")
        booking = booking.replace("17:00", f"{end:%H:%M:%S}").replace("America/New_York", str(ZONE))
        text = f'database = "{postgres.url}"\n' + CONFIG.read_text().replace("[booking]\n", booking)
        with Deployment(tmp_path, text, None, venue.drop_copy_port) as member:
            member.start()
            close(first, 3)
            assert shows(terminal.run(f"DAY={first}\n{show_pnl}"), *guide.take("Write the reports", "text"))
            assert shows(ask(note_position), "3")

            administer(venue, "bust", busted)
            administer(venue, "correct", corrected, "--quantity", "30", "--price", "11")
            await trade("D", "sell", "20 ALFA 12.00")
            close(second, 3)
            close(first, 3)
        acme.close()
        bolt.close()

    (changes,) = guide.take("After a late bust or correction", "text")
    answer = ask(list_changes.replace("2026-06-29", str(first)))
    assert shows(answer, changes.replace("2026-06-29", str(first)) + "(2 rows)"), answer

    exported = read_rows(*(tmp_path / f"reports/trades-ACME-{day}.csv" for day in (first, second)))
    standing = [row for row in {row["trade_id"]: row for row in exported}.values() if row["action"] != "bust"]
    booked = read_rows(*(tmp_path / f"fills-{day}.csv" for day in (first, second)))
    assert list(map(describe_fill, booked)) == list(map(describe_fill, standing))
    assert [(row["trade_date"], row["cl_ord_id"], row["fee"], bool(row["corrected_by"])) for row in booked] == [
        (str(first), "A", "1", False),
        (str(first), "C", "0.33", True),
        (str(second), "D", "0.24", False),
    ]
    assert booked[1]["transact_time"][:26] == exported[2]["transact_time"][:26]  # FIX has microseconds
    reports = [tmp_path / f"{name}-{day}.csv" for name in ("positions", "pnl") for day in (first, second)]
    assert [" ".join(row.values()) for row in read_rows(*reports)] == [
        "ACME ALFA 70 10 30 1.33 USD",
        "ACME ALFA 50 10 70 1.57 USD",
        "ACME ALFA 2 30 1.33 USD",
        "ACME ALFA 1 40 0.24 USD",
    ]
    assert guide.list_untested() == []
