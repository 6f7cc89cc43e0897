"""`ordinal export --participant`: a member's trade file, and its reconciliation with the member's books."""

import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.partitioners.user_partitioner import split_tape_record
from exchange.records.trading import operator_commands
from exchange.records.trading.trade_tape import decode_tape
from gateway.messages.execution_report import render
from ordinal.dropcopy.booking.comparison import Reconciliation
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.database.store import Database
from tests.kit.records import amend_trade, bust_trade, instrument_set
from tests.ordinal.dropcopy.booking.books import Books
from tests.ordinal.dropcopy.rig import IDENTITY, NOW
from tests.ordinal.history.reporting.market import Market

TEN = "2030-01-01T10:00:00.000000000Z"
WITH_FEES = instrument_set("ALFA", maker_fee="-0.1", taker_fee="0.4")


@pytest.fixture
def books(tmp_path: Path) -> Iterator[Books]:
    with closing(Database(f"sqlite:///{tmp_path}/dropcopy.db")) as database:
        database.create(IDENTITY)
        yield Books(database, "ordinal")


def render_reports(market: Market, participant: str) -> list[bytes]:
    """Return a participant's ExecutionReports of sym-1."""
    tape = (decode_tape(it.payload) for it in open_local_history(market.data).stream_records("sym-1", "tape"))
    reports = (report for record in tape for report in split_tape_record(record) if report.participant == participant)
    return [b"35=%b\x01%b" % render(report, "sym-1", report.session) for report in reports]


async def export_trades(market: Market, participant: str) -> Path:
    return Path((await market.report("export", "--participant", participant))["trades"]["path"])


async def test_the_file_has_only_the_members_sides(market: Market, books: Books) -> None:
    async with market.running():
        await market.send("sym-1", "refdata", WITH_FEES)
        await market.order("ACME-1", "A1", "SELL_SHORT 200 ALFA 1055", account="DESK")
        await market.order("BOLT-1", "B1", "BUY 100 ALFA 1055", account="SECRET")
        await market.order("ACME-2", "A2", "BUY 10 ALFA 1055")
        amendments = amend_trade(12, price="10.50", quantity="80", who="ada"), bust_trade(12, who="ada")
        await market.send("sym-1", operator_commands.STREAM, *amendments)
    path = await export_trades(market, "ACME")
    assert [file.name for file in market.out.iterdir()] == ["trades-ACME-2030-01-01.csv"]
    assert path.read_text().replace(TEN, "T").splitlines() == [
        "exec_id,transact_time,account,symbol,side,quantity,price,liquidity,fee,fee_currency,trade_id,order_id,action,"
        "ref_exec_id,function_fee,function_fee_base,account_hex",
        "sym-1-12-1,T,DESK,ALFA,sell,100,10.55,add,-1.05,USD,sym-1-12-T1,sym-1-9,fill,,,,",
        "sym-1-16-1,T,DESK,ALFA,sell,10,10.55,add,-0.10,USD,sym-1-16-T1,sym-1-9,fill,,,,",
        "sym-1-16-2,T,,ALFA,buy,10,10.55,remove,0.42,USD,sym-1-16-T1,sym-1-16,fill,,,,",
        "sym-1-20-0,T,DESK,ALFA,sell,80,10.50,add,-0.84,USD,sym-1-12-T1,sym-1-9,correction,sym-1-12-1,,,",
        "sym-1-21-0,T,DESK,ALFA,sell,80,10.50,add,-0.84,USD,sym-1-12-T1,sym-1-9,bust,sym-1-20-0,,,",
    ]
    venue_file = Path((await market.report("export"))["trades"]["path"])
    assert [line.split(",")[-4:] for line in venue_file.read_text().splitlines()] == [
        ["event", "buy_fee", "sell_fee", "fee_asset"],
        ["TRADE", "4.22", "-1.05", "USD"],
        ["TRADE", "0.42", "-0.10", "USD"],
        ["CORRECTION", "3.36", "-0.84", "USD"],
        ["BUST", "3.36", "-0.84", "USD"],
    ]

    # Books that have lost the whole drop copy are restored from the file, and the late reports change nothing.
    positions = ["ACME ALFA 10 10.55 0 0.42 USD", "DESK ALFA -10 10.55 0 -0.1 USD"]
    assert reconcile(books.database, books.config, path, (), "ann", NOW) == Reconciliation(booked=5)
    assert books.positions() == positions
    assert books.book(*render_reports(market, "ACME")) == positions

    path.write_text(path.read_text().replace(",0.42,", ",0.43,"))
    assert reconcile(books.database, books.config, path, (), "ann", NOW).differences == [
        "line 4: ExecID sym-1-16-2: reported_fee is 0.43 USD, but the journal has 0.42 USD"
    ]


async def test_accounts_that_csv_changes_still_reconcile(market: Market, books: Books) -> None:
    accounts = ["=1+1", "-2", "@x", "'=y", "a;+b", 'a,"b"', "x\r\n@y", "a\\n", " padded ", "caf\xe9", "\xc3\xa0"]
    async with market.running():
        await market.order("BOLT-1", "B", "SELL 100 ALFA 990")
        for number, account in enumerate(accounts):
            await market.order("ACME-1", f"A{number}", "BUY 1 ALFA 990", account=account)
    path = await export_trades(market, "ACME")
    assert path.read_text().splitlines()[1].split(",")[2::14] == ["'=1+1", "0x3d312b31"]
    books.book(*render_reports(market, "ACME"))
    assert reconcile(books.database, books.config, path, (), "ann", NOW) == Reconciliation(matched=11)


async def test_an_unknown_participant_is_rejected(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 ALFA 990")
    code, output, error = await market.run("export", "--participant", "../ACME")
    assert (code, output) == (2, "")
    assert re.fullmatch(
        r"--participant: no participant ../ACME; `ordinal config dump .* --data .*` lists them\n", error
    )
