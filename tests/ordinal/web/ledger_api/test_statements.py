"""Daily statements, from a log that a real sequencer and transactor wrote over several days."""

import asyncio
import csv
import io
from collections.abc import AsyncIterator
from datetime import UTC, date, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import astuple

from exchange.hosting.engine import open_local_history
from exchange.ledger.service.errors import HistoryUnavailableError, NotFoundError
from exchange.records.ledger.operations import DefineAsset, Deposit, PlaceHold, Submission
from exchange.records.ledger.trades import TradeBusted
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.reference_data import LimitSet
from ordinal.cli import ledger_target
from ordinal.cli.app import run_command
from ordinal.web.ledger_api.statements import write_statement
from tests.exchange.ledger.service.harness import LedgerVenue, funded_venue, transfers
from tests.kit.clearing_partition import TRADE
from tests.kit.configs import LEDGER


def set_day(venue: LedgerVenue, day: int, offset_ns: int = 0) -> None:
    venue.wall_time = int(datetime(2100, 1, day, tzinfo=UTC).timestamp()) * 10**9 + offset_ns


def read_statement(
    venue: LedgerVenue, day: int, account: str | None, durable: int | None = None
) -> tuple[list[str], bool]:
    """Return the rows without their date, and whether the statement is final."""
    out = io.StringIO()
    is_final = write_statement(open_local_history(venue.directory), date(2100, 1, day), out, account, durable)
    header, *rows = csv.reader(io.StringIO(out.getvalue()))
    assert ",".join(header) == "date,account,asset,type,amount,total,held,transaction,time,operation,reference,memo"
    return [",".join(row[1:]).rstrip(",") for row in rows], is_final


@pytest.fixture
async def venue(tmp_path: Path) -> AsyncIterator[LedgerVenue]:
    start_time = int(datetime(2099, 12, 30, tzinfo=UTC).timestamp()) * 10**9
    async with funded_venue(tmp_path, start_time, segment_bytes=3 * 1024 * 1024) as running:
        await running.checkpoint()
        set_day(running, 2, -1)
        await running.submit(DefineAsset("BTC", 8), Deposit("alice", "BTC", str(2**70)))
        set_day(running, 2)
        yield running


async def test_a_statement_covers_exactly_one_day_and_every_asset(venue: LedgerVenue) -> None:
    await venue.service.submit(transfers(250, 20_000))
    await venue.checkpoint()
    set_day(venue, 3, -1)
    await venue.submit(PlaceHold("h", source="alice", target="bob", asset="USD", amount=5))
    expected = [
        "alice,BTC,opening,,11805916207174.11303424,0.00000000",
        "alice,USD,opening,,100.00,0.00",
        "alice,USD,entry,-2.50,97.50,0.00,7,2100-01-02T00:00:00.000000Z,transfer,250",
        "alice,USD,entry,0.00,97.50,0.05,9,2100-01-02T23:59:59.999999Z,place_hold",
        "alice,BTC,closing,,11805916207174.11303424,0.00000000",
        "alice,USD,closing,,97.50,0.05",
    ]
    assert read_statement(venue, 2, "alice") == (expected, False)
    set_day(venue, 3)
    await venue.service.submit(transfers(1))
    assert read_statement(venue, 2, "alice") == (expected, True)


async def test_a_checkpoint_makes_a_day_without_activity_final(venue: LedgerVenue) -> None:
    await venue.service.submit(transfers(1))
    set_day(venue, 4)
    await venue.publish("clock", TRADE)
    rows = ["bob,USD,opening,,0.01,0.00", "bob,USD,closing,,0.01,0.00"]
    assert read_statement(venue, 3, "bob") == (rows, False)
    await venue.checkpoint()
    assert read_statement(venue, 3, "bob") == (rows, True)


async def test_a_new_account_opens_at_zero_and_a_trade_has_its_fix_id(venue: LedgerVenue) -> None:
    await venue.publish("trades/sym-1", TRADE)
    await venue.service.submit(transfers(1))
    rows, _ = read_statement(venue, 2, None)
    assert [row for row in rows if row.startswith("ACME,USD")] == [
        "ACME,USD,opening,,0.00,0.00",
        "ACME,USD,entry,-31.50,-31.50,0.00,7,2100-01-02T00:00:00.000000Z,trade,sym-1-7-T1",
        "ACME,USD,closing,,-31.50,0.00",
    ]
    assert [row for row in rows if row.startswith("ACME")] == read_statement(venue, 2, "ACME")[0]
    assert "'@external,USD,closing,,-100.00,0.00" in rows
    with pytest.raises(NotFoundError):
        read_statement(venue, 1, "ACME")


async def test_the_command_says_that_earlier_days_are_left_out(
    venue: LedgerVenue, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(*arguments: str) -> tuple[list[str], bool]:
        """Return the date and type of each row, and whether there is a notice."""
        capsys.readouterr()
        command = ["ledger", str(LEDGER), "statement", *arguments, "--data", str(venue.directory)]
        assert await asyncio.to_thread(run_command, command) == 0
        out, err = capsys.readouterr()
        rows = [f"{row['date']} {row['type']}" for row in csv.DictReader(io.StringIO(out)) if row["asset"] == "USD"]
        return rows, "the entries of earlier trading days are left out; pass --all" in err

    monkeypatch.setattr(ledger_target, "time", SimpleNamespace(time_ns=lambda: venue.wall_time))
    await venue.service.submit(transfers(1))
    second, third = ([f"2100-01-0{day} {row}" for row in ("opening", "entry", "closing")] for day in (2, 3))
    assert await run("bob") == (second, False)
    set_day(venue, 3)
    await venue.service.submit(transfers(2))
    assert await run("bob") == (third, True)
    assert await run("bob", "--day", "2100-01-03") == (third, False)
    assert await run("bob", "--all") == (second + third, False)


async def test_a_bust_has_the_id_of_its_trade(venue: LedgerVenue) -> None:
    await venue.publish("refdata", LimitSet("remembered_trades", 10))
    await venue.publish("trades/sym-1", TRADE)
    await venue.publish("trades/sym-1", TradeBusted(*astuple(TRADE)))
    await venue.service.submit(transfers(1))
    assert read_statement(venue, 2, "ACME")[0][-3:] == [
        "ACME,USD,entry,31.50,0.00,0.00,9,2100-01-02T00:00:00.000000Z,trade_busted,sym-1-7-T1",
        "ACME,ALFA,closing,,0,0",
        "ACME,USD,closing,,0.00,0.00",
    ]


async def test_transactions_not_yet_durable_are_left_out(venue: LedgerVenue) -> None:
    durable = open_local_history(venue.directory).partitions["clearing"].end
    await venue.service.submit(transfers(1))
    assert read_statement(venue, 2, "bob", durable) == ([], False)


async def test_references_and_memos_cannot_become_formulas(venue: LedgerVenue) -> None:
    escaped = {
        "=A1": "'=A1",
        " +1": "' +1",
        "-1": "'-1",
        "@x": "'@x",
        "\t=1": "\\t=1",
        "a\r\n=1": "a\\r\\n=1",
        "'": "''",
    }
    escaped |= {"a;=1": "a;'=1", 'a;"=1': "a;'\"=1", "a-1": "a-1"}
    await venue.service.submit([Submission(Deposit("bob", "USD", 1), text, memo=text) for text in escaped])
    rows = read_statement(venue, 2, "bob")[0][1:-1]
    assert [row.split(",")[-2:] for row in rows] == [[text, text] for text in escaped.values()]


async def test_only_a_day_with_removed_history_fails(venue: LedgerVenue) -> None:
    for _ in range(10):
        await venue.service.submit([Submission(Deposit("alice", "USD", 1), submitter="x" * 128)] * 1_000)
    await venue.checkpoint()
    set_day(venue, 3)
    await venue.service.submit(transfers(1))
    venue.retain("remove")
    assert read_statement(venue, 3, "alice")[0][-1] == "alice,USD,closing,,199.99,0.00"
    with pytest.raises(HistoryUnavailableError, match="the history of 2100-01-02 has been removed"):
        read_statement(venue, 2, "bob")


async def test_transactions_of_a_false_future_belong_to_the_day_on_which_time_was_set_back(venue: LedgerVenue) -> None:
    set_day(venue, 5)
    await venue.service.submit(transfers(1))
    await venue.checkpoint()
    previous_time = venue.wall_time
    set_day(venue, 2, 10**9)
    await venue.publish("_time", ClockAccepted(previous_time, "ada", ""))
    await venue.service.submit(transfers(2))
    rows = [
        "bob,USD,opening,,0.00,0.00",
        "bob,USD,entry,0.01,0.01,0.00,7,2100-01-05T00:00:00.000000Z,transfer,1",
        "bob,USD,entry,0.02,0.03,0.00,9,2100-01-02T00:00:01.000000Z,transfer,2",
        "bob,USD,closing,,0.03,0.00",
    ]
    assert read_statement(venue, 2, "bob") == (rows, False)
    set_day(venue, 6)
    await venue.service.submit(transfers(3))
    assert read_statement(venue, 5, "bob") == (["bob,USD,opening,,0.03,0.00", "bob,USD,closing,,0.03,0.00"], True)
