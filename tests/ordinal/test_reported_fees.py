"""Fees and settlements agree in the reports, the drop copy, the ledger, the trade file and the member's books."""

import csv
import json
from pathlib import Path

import pytest

from tests.kit.configs import CONFIGS, DISTANT_DAY_END, write_demo
from tests.kit.fix_client import values
from tests.kit.operations import administer
from tests.kit.running_venue import RunningVenue, read_transactions, running_venue
from tests.kit.waiting import until_equal
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment

pytestmark = pytest.mark.long

RATES = ('symbol = "ALFA"\n', 'symbol = "ALFA"\nmaker_fee = "-0.1"\ntaker_fee = "0.4"\n')
BOLT_HEARTBEATS = ('comp_id = "BOLT-DC"\n', 'comp_id = "BOLT-DC"\nfeed_heartbeat_s = 1\n')
FEES = {"ACME": ["-1.05", "-0.84", "-0.84"], "BOLT": ["4.22", "3.36", "3.36"]}
"""The fees of 100 at 10.55, of its correction to 80 at 10.50, and of its bust. ACME is the maker."""


def write_config(directory: Path) -> Path:
    limits = "[limits]\nstall_timeout_ms = 120_000\n"
    return write_demo(directory, DISTANT_DAY_END, RATES, BOLT_HEARTBEATS, append=limits, clearing=True, layout="single")


def open_back_office(directory: Path, member: str, venue: RunningVenue) -> Deployment:
    (directory / member).mkdir()
    return Deployment(directory / member, CONFIG.read_text().replace("ACME", member), None, venue.drop_copy_port)


def sum_ledger_fees(venue: RunningVenue) -> dict[str, int]:
    """Return what each account has received in fee entries, in cents."""
    totals: dict[str, int] = {}
    for transaction in read_transactions(venue):
        for index, entry in enumerate(transaction.entries):
            if transaction.is_fee(index):
                totals[entry.account] = totals.get(entry.account, 0) + entry.amount
    return totals


def export_trades(venue: RunningVenue, member: str) -> Path:
    report = venue.report("export", "--participant", member, "--out", str(venue.data.with_name("export")))
    return Path(report["trades"]["path"])


def read_columns(path: Path, columns: str) -> list[str]:
    return [" ".join(row[name] for name in columns.split()) for row in csv.DictReader(path.read_text().splitlines())]


async def test_a_trade_its_correction_and_its_bust_agree_everywhere(tmp_path: Path) -> None:
    with (
        running_venue(tmp_path / "data", write_config(tmp_path)) as venue,
        open_back_office(tmp_path, "ACME", venue) as acme_books,
        open_back_office(tmp_path, "BOLT", venue) as bolt_books,
    ):
        acme_books.start()
        bolt_books.start()
        acme_books.wait_until_healthy()
        bolt_books.wait_until_healthy()

        async def expect_standing_fees(rebates: list[str], fees: list[str], cents: list[int]) -> None:
            await until_equal(lambda: sum_ledger_fees(venue), dict(zip(("ACME", "BOLT", "@fees"), cents, strict=True)))
            acme_books.wait_for(lambda: [it["fees"] for it in acme_books.positions()], rebates)
            bolt_books.wait_for(lambda: [it["fees"] for it in bolt_books.positions()], fees)

        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("S", "sell 100 ALFA 10.55")
        await acme.until("|150=0|")
        await bolt.order("B", "buy 100 ALFA 10.55")
        reports = {"ACME": await acme.until("|150=F|"), "BOLT": await bolt.until("|150=F|")}
        (trade_id,) = values(reports["ACME"], 527)
        await expect_standing_fees(["-1.05"], ["4.22"], [105, -422, 317])
        administer(venue, "correct", trade_id, "--price", "10.50", "--quantity", "80")
        await expect_standing_fees(["-0.84"], ["3.36"], [84, -336, 252])
        administer(venue, "bust", trade_id)
        await expect_standing_fees([], [], [0, 0, 0])

        for member, client, books in (("ACME", acme, acme_books), ("BOLT", bolt, bolt_books)):
            sent = [frame for frame in reports[member] + await client.until("|150=H|") if "|527=" in frame]
            assert [values(sent, tag) for tag in (12, 13, 479)] == [FEES[member], ["3"] * 3, ["USD"] * 3]
            await client.send(client.frame("2", f"7={values(sent, 34)[0]}|16=0|"))
            assert values(await client.until("|150=H|"), 12) == FEES[member]
            client.close()

            path = export_trades(venue, member)
            assert read_columns(path, "exec_id") == values(sent, 17)
            assert read_columns(path, "action quantity price") == [
                "fill 100 10.55", "correction 80 10.50", "bust 80 10.50",
            ]  # fmt: skip
            assert read_columns(path, "fee") == FEES[member]
            result = json.loads(books.command("reconcile", str(path), "--json"))
            assert [result[name] for name in ("matched", "booked", "conflicts", "unlisted")] == [3, 0, 0, 0]

    for member, fees in FEES.items():
        assert values(venue.output("messages", f"{member}-DC", "--raw").splitlines(), 12) == fees
    assert "fee=-1.05" in venue.output("trace", "S")


async def test_a_settlement_closes_the_position_in_the_members_books(tmp_path: Path) -> None:
    with (
        running_venue(tmp_path / "data", write_config(tmp_path)) as venue,
        open_back_office(tmp_path, "BOLT", venue) as books,
    ):
        books.start()
        books.wait_until_healthy()

        def expect_position(quantity: str, realized_pnl: str) -> None:
            expected = [(quantity, realized_pnl)]
            books.wait_for(lambda: [(it["quantity"], it["realized_pnl"]) for it in books.positions()], expected)

        terms = "--tick", "0.01", "--lot", "1", "--largest-order", "100", "--cash-settled"
        venue.output("admin", "instrument", "add", "RAIN", *terms)
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("S", "sell 100 RAIN 0.40")
        await acme.until("|150=0|")
        await bolt.order("B", "buy 100 RAIN 0.40")
        (trade_id,) = values(await bolt.until("|150=F|"), 527)
        expect_position("100", "0")
        administer(venue, "instrument", "settle", "RAIN", "--price", "1", "--confirm")
        expect_position("0", "60")
        administer(venue, "instrument", "settle", "RAIN", "--price", "1", "--again")
        administer(venue, "correct", trade_id, "--quantity", "50")
        expect_position("0", "30")
        acme.close()
        bolt.close()
        path = export_trades(venue, "BOLT")
        assert read_columns(path, "action quantity price") == [
            "fill 100 0.40", "settlement  1", "settlement  1", "correction 50 0.40",
        ]  # fmt: skip
        result = json.loads(books.command("reconcile", str(path), "--json"))
        assert [result[name] for name in ("matched", "booked", "conflicts", "unlisted")] == [4, 0, 0, 0]


async def test_the_trade_file_separates_function_fees_from_rate_fees(tmp_path: Path) -> None:
    """The function charges makers 0.1 % and takers 0.2 %, and carries fractions of a cent forward."""
    with running_venue(tmp_path / "data", write_config(tmp_path)) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("S", "sell 400 ALFA 10.00")
        await acme.until("|150=0|")
        await bolt.order("B1", "buy 50 ALFA 10.00")
        await acme.until("|14=50|")
        await until_equal(lambda: sum_ledger_fees(venue).get("@fees"), 150)
        venue.output("ledger", "function", "register", "trade_fee", str(CONFIGS / "functions" / "tiered_fee.wat"))
        await bolt.order("B2", "buy 100 ALFA 10.00")
        (trade_id,) = values(await acme.until("|14=150|"), 527)
        await acme.order("B3", "buy 10 ALFA 10.00")
        await acme.until("|14=160|")
        administer(venue, "correct", trade_id, "--quantity", "80")
        administer(venue, "correct", trade_id, "--quantity", "70")
        administer(venue, "bust", trade_id)
        await until_equal(lambda: sum(it.trade_id is not None for it in read_transactions(venue)), 6)
        acme.close()
        bolt.close()
    columns = "action side quantity fee function_fee function_fee_base"
    assert read_columns(export_trades(venue, "ACME"), columns) == [
        "fill sell 50 -0.50 0.00 0",
        "fill sell 100 -1.00 1.00 0",
        "fill sell 10 -0.10 0.30 0",
        "fill buy 10 0.40  ",
        "correction sell 80 -0.80 0.80 0",
        "correction sell 70 -0.70 0.70 0",
        "bust sell 70 -0.70 0.70 0",
    ]
    assert read_columns(export_trades(venue, "BOLT"), "function_fee") == ["0.00", "2.00", "1.60", "1.40", "1.40"]


async def test_late_drop_copy_of_two_members_gets_right_books_from_their_trade_files(tmp_path: Path) -> None:
    with (
        running_venue(tmp_path / "data", write_config(tmp_path)) as venue,
        Deployment(tmp_path, CONFIG.read_text().replace("ACME-DC", "LATE-DC"), None, venue.drop_copy_port) as books,
    ):
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")

        async def trade(quantity: int) -> None:
            await acme.order(f"S{quantity}", f"sell {quantity} ALFA 10")
            await acme.until("|150=0|")
            await bolt.order(f"B{quantity}", f"buy {quantity} ALFA 10")
            await bolt.until("|150=F|")

        await trade(2)
        session = "session", "add", "LATE-DC", "--participant", "ACME", "--purpose", "drop_copy"
        keys = "--set", "feed_heartbeat_s=1", "--set", 'scope_participants=["ACME","BOLT"]'
        venue.output("admin", *session, *keys, stdin="demo\n")
        await trade(500)
        acme.close()
        bolt.close()
        books.start()
        books.wait_for(lambda: "BEFORE_SCOPE: 2 trade reports of ACME, BOLT until" in str(books.health()))
        assert books.http_statuses() == [503, 503]
        assert "--by NAME --member MEMBER`" in str(books.health())
        hole = str(books.health()["holes"][0]["id"])
        for member, exit_code in ("ACME", 1), ("BOLT", 0):
            options = "--member", member, "--hole", hole, "--by", "ann"
            books.command("reconcile", str(export_trades(venue, member)), *options, exit_code=exit_code)
        books.wait_until_healthy()
        assert [(it["account"], it["quantity"], it["fees"]) for it in books.positions()] == [
            ("ACME", "-502", "-5.02"),
            ("BOLT", "502", "20.08"),
        ]
