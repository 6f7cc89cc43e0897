"""`ordinal export` on logs with chosen times: rows, formats, trading days, cuts and unreadable history."""

import csv
import shlex
import sys
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from pyarrow import parquet

from exchange.hosting.engine import open_local_history
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.order_entry import (
    TimeInForce,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.reference.published_calendar import PublishedCalendar
from exchange.reference.trading_calendar import TradingCalendar
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.retainer import retain
from exchange.streams.local.storage.segment import list_segments
from exchange.streams.retention import Retention
from ordinal.history.reporting import export, merged_tape
from ordinal.history.reporting.merged_tape import MergedTape, parse_cut
from tests.kit.records import cancel_order, day_end_at, invalid_order, mass_cancel, replace_order
from tests.ordinal.history.reporting.market import Market

GTC = TimeInForce.GOOD_TILL_CANCEL
TEN = "2030-01-01T10:00:00.000000000Z"
ORDERS = [
    "sequencing_time,partition,position,transact_time,event,participant,session,order_id,exec_id,cl_ord_id,"
    "orig_cl_ord_id,account,symbol,side,order_type,time_in_force,price,quantity,min_quantity,status,"
    "cum_quantity,leaves_quantity,trade_id,last_price,last_quantity,liquidity,requesting_session,reason,"
    "detail,stop_price,display_quantity,post_only,expire_time,expire_date,self_trade_prevention,self_trade_id",
    "T,sym-1,8,T,ACCEPTED,ACME,ACME-1,sym-1-6,sym-1-6-0,A1,,DESK,ALFA,BUY,LIMIT,DAY,9.90,10,,NEW,0,10,,,,,,,,,"
    ",false,,,,",
    "T,sym-1,11,T,ACCEPTED,BOLT,BOLT-1,sym-1-10,sym-1-10-0,B1,,,ALFA,SELL_SHORT,LIMIT,DAY,9.80,4,,NEW,0,4,,,,,"
    ",,,,,false,,,,",
    "T,sym-1,12,T,FILL,ACME,ACME-1,sym-1-6,sym-1-10-1,A1,,DESK,ALFA,BUY,LIMIT,DAY,9.90,10,,PARTLY_FILLED,4,6,"
    "sym-1-10-T1,9.90,4,ADDED,,,,,,false,,,,",
    "T,sym-1,12,T,FILL,BOLT,BOLT-1,sym-1-10,sym-1-10-2,B1,,,ALFA,SELL_SHORT,LIMIT,DAY,9.80,4,,FILLED,4,0,"
    "sym-1-10-T1,9.90,4,REMOVED,,,,,,false,,,,",
    "T,sym-1,16,T,REPLACED,ACME,ACME-1,sym-1-6,sym-1-14-0,A2,A1,DESK,ALFA,BUY,LIMIT,DAY,9.91,8,,PARTLY_FILLED,"
    "4,4,,,,,ACME-2,,,,,false,,,,",
    "T,sym-1,17,T,CANCELED,ACME,ACME-1,sym-1-6,sym-1-15-0,A3,A2,DESK,ALFA,BUY,LIMIT,DAY,9.91,8,,CANCELED,4,0,,"
    ",,,ACME-2,REQUESTED,,,,false,,,,",
    "T,sym-1,19,T,CANCEL_REJECTED,ACME,ACME-1,,,A4,A0,,,,,,,,,,,,,,,,,UNKNOWN_ORDER,,,,,,,,",
    "T,sym-1,21,T,REJECTED,BOLT,BOLT-1,sym-1-20,sym-1-20-0,B2,,,X,BUY,,,,,,REJECTED,,,,,,,,UNKNOWN_SYMBOL,why,,,,,,,",
    "T,sym-2,8,T,ACCEPTED,BOLT,BOLT-1,sym-2-6,sym-2-6-0,B3,,,GAMA,SELL,LIMIT,DAY,0.0015,1.500,,NEW,0.000,"
    "1.500,,,,,,,,,,false,,,,",
    "T,sym-2,10,T,CANCELED,BOLT,BOLT-1,sym-2-6,sym-2-9-0,B3,,,GAMA,SELL,LIMIT,DAY,0.0015,1.500,,CANCELED,"
    "0.000,0.000,,,,,BOLT-1,MASS_CANCEL,M1,,,false,,,,",
]
TRADES = [
    "sequencing_time,partition,position,transact_time,trade_id,symbol,price,quantity,aggressor,buy_participant,"
    "buy_session,buy_account,buy_order_id,buy_exec_id,buy_cl_ord_id,sell_participant,sell_session,sell_account,"
    "sell_order_id,sell_exec_id,sell_cl_ord_id,sell_side,event,buy_fee,sell_fee,fee_asset",
    "T,sym-1,12,T,sym-1-10-T1,ALFA,9.90,4,SELL,ACME,ACME-1,DESK,sym-1-6,sym-1-10-1,A1,BOLT,BOLT-1,,sym-1-10,"
    "sym-1-10-2,B1,SELL_SHORT,TRADE,,,",
]


def read_rows(report: dict[str, Any], *columns: str, file: str = "orders") -> list[str]:
    with Path(report[file]["path"]).open(newline="", encoding="utf-8") as stream:
        return [" ".join(row[column] for column in columns) for row in csv.DictReader(stream)]


def read_body(report: dict[str, Any], file: str) -> bytes:
    return Path(report[file]["path"]).read_bytes().partition(b"\r\n")[2]


async def test_every_order_event_has_a_row(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 10 ALFA 990", account="DESK")
        await market.order("BOLT-1", "B1", "SELL_SHORT 4 ALFA 980")
        replace = replace_order("A2", orig_cl_ord_id="A1", quantity=8, price=991, sequence_index=0, msg_seq_num=9)
        await market.request(
            "ACME-2", "ALFA", replace, cancel_order("A3", orig_cl_ord_id="A2", sequence_index=0, msg_seq_num=10)
        )
        await market.request(
            "ACME-1", "ALFA", cancel_order("A4", orig_cl_ord_id="A0", sequence_index=0, msg_seq_num=11)
        )
        await market.request(
            "BOLT-1",
            "ALFA",
            invalid_order(
                "B2", RejectReason.UNKNOWN_SYMBOL, detail="why", symbol="X", sequence_index=0, msg_seq_num=12
            ),
        )
        await market.order("BOLT-1", "B3", "SELL 1500 GAMA 3")
        await market.request("BOLT-1", "GAMA", mass_cancel("M1", targets=("sym-2",), sequence_index=0, msg_seq_num=13))
    report = await market.report("export")
    assert Path(report["orders"]["path"]).read_text().replace(TEN, "T").splitlines() == ORDERS
    assert Path(report["trades"]["path"]).read_text().replace(TEN, "T").splitlines() == TRADES


@pytest.mark.long
async def test_member_text_is_inert_in_csv_and_unchanged_in_parquet(market: Market) -> None:
    texts = ["=1+1", "-2", 'a,"b"', "x\r\n@y", "a;+b", "\xe9\x1b[2J"]
    async with market.running():
        for text in texts:
            await market.order("ACME-1", text, "BUY 1 ALFA 990", account=text)
    escaped = ["'=1+1", "'-2", 'a,"b"', "x\\r\\n@y", "a;'+b", "\xe9\\x1b[2J"]
    report = await market.report("export")
    assert read_rows(report, "cl_ord_id") == read_rows(report, "account") == escaped
    report = await market.report("export", "--format", "parquet")
    assert parquet.read_table(report["orders"]["path"])["cl_ord_id"].to_pylist() == texts


async def test_parquet_is_exact_typed_and_reproducible(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(export, "BATCH_ROWS", 3)
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1001 GAMA 123456789013")
        await market.order("BOLT-1", "B1", "SELL 1001 GAMA 1")
    report = await market.report("export", "--format", "parquet")
    orders, trades = (parquet.read_table(report[name]["path"]) for name in ("orders", "trades"))
    assert orders["event"].to_pylist() == ["ACCEPTED", "ACCEPTED", "FILL", "FILL"]
    assert parquet.read_metadata(report["orders"]["path"]).num_row_groups == 2
    assert trades.select(["position", "price", "quantity", "buy_account"]).to_pylist() == [
        {"position": 12, "price": Decimal("61728394.5065"), "quantity": Decimal("1.001"), "buy_account": None}
    ]
    assert (str(trades["transact_time"].type), trades["transact_time"][0].value) == (
        "timestamp[ns, tz=UTC]",
        market.now,
    )
    before = {path.name: path.read_bytes() for path in market.out.iterdir()}
    await market.report("export", "--format", "parquet")
    assert {path.name: path.read_bytes() for path in market.out.iterdir()} == before


async def test_parquet_without_pyarrow_names_the_extra(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(export, "find_spec", lambda name: None)
    error = (
        "--format: parquet needs pyarrow; in the directory of Ordinal's constraints.txt, "
        f"run: {shlex.quote(sys.executable)} -m pip install --constraint constraints.txt pyarrow\n"
    )
    assert await market.run("export", "--format", "parquet") == (2, "", error)


@pytest.mark.parametrize(
    ("day_end_s", "time_s", "day"), [(0, 86_399, 1), (0, 86_400, 2), (79_200, 79_199, 1), (79_200, 79_200, 2)]
)
def test_a_day_is_named_by_its_last_second(day_end_s: int, time_s: int, day: int) -> None:
    days = TradingCalendar()
    days.apply(day_end_at(day_end_s), 0)
    calendar = PublishedCalendar(days)
    assert calendar.find_day(time_s * 10**9) == date(1970, 1, day)
    assert calendar.find_day(calendar.find_span(date(1970, 1, day))[1] - 1) == date(1970, 1, day)


async def test_a_day_includes_its_expiries_even_if_the_matcher_lags(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "day", "BUY 1 ALFA 990")
        await market.order("ACME-1", "gtc", "BUY 1 GAMA 990", GTC)
        market.is_lagging = True
        await market.tick("2030-01-01T22:00:01")
        await market.order("BOLT-1", "next-1", "BUY 1 ALFA 980")
        await market.order("BOLT-1", "next-2", "BUY 1 GAMA 980")
        assert (await market.report("export", "--day", "2030-01-01"))["notes"] == [
            "2030-01-01 is incomplete: no tape record or matcher checkpoint follows its end yet in sym-1, sym-2"
            "; repeat the command once the venue has run for checkpoint_s"
        ]
        await market.catch_up()
    first = await market.report("export", "--day", "2030-01-01")
    assert read_rows(first, "cl_ord_id", "event") == ["day ACCEPTED", "gtc ACCEPTED", "day EXPIRED", "gtc RESTATED"]
    second = await market.report("export")
    assert read_rows(second, "cl_ord_id") == ["next-1", "next-2"]
    assert (first["complete"], first["notes"], first["end_cut"]) == (True, [], second["start_cut"])
    assert (second["day"], second["complete"]) == ("2030-01-02", False)


async def test_the_default_day_says_what_it_leaves_out(market: Market, monkeypatch: pytest.MonkeyPatch) -> None:
    async def trade(name: str, seller: str = "BOLT-1") -> None:
        await market.order("ACME-1", f"{name}-buy", "BUY 1 ALFA 990")
        await market.order(seller, f"{name}-sell", "SELL 1 ALFA 990")

    async with market.running():
        await trade("first")
        await trade("second", "ACME-2")
        await market.tick("2030-01-01T22:00:01")
        await trade("third")
    notice = (
        "only 2030-01-02 is included: {} of earlier trading days {} left out; "
        "pass --all for every day, or --day for another"
    )
    for command in ("export", "surveillance"):
        assert (await market.run(command))[2].splitlines()[0] == notice.format("2 trades", "are")
        assert (await market.report(command))["omits_earlier_days"]
        assert not (await market.report(command, "--day", "2030-01-02"))["omits_earlier_days"]
        assert (await market.report(command, "--all"))["notes"] == []
    assert (await market.report("export", "--participant", "BOLT"))["notes"][0] == notice.format("1 trade", "is")
    whole = await market.report("export", "--all")
    assert Path(whole["trades"]["path"]).name == "trades-all.csv"
    assert read_rows(whole, "buy_cl_ord_id", file="trades") == ["first-buy", "second-buy", "third-buy"]
    assert (await market.run("export", "--all", "--day", "2030-01-01"))[0] == 2
    monkeypatch.setattr(merged_tape, "EARLIER_RECORDS", 5)
    assert (await market.report("export"))["notes"][0] == notice.format("at least 1 trade", "is")


@pytest.mark.parametrize("has_order", [False, True])
async def test_an_earlier_day_without_rows_is_not_mentioned(market: Market, has_order: bool) -> None:
    async with market.running():
        if has_order:
            await market.order("ACME-1", "old", "BUY 1 ALFA 990")
        await market.tick("2030-01-01T22:00:01")
        await market.order("ACME-1", "new", "BUY 1 ALFA 990")
    assert (await market.report("export"))["omits_earlier_days"] == has_order
    assert not (await market.report("export", "--participant", "ACME"))["omits_earlier_days"]


async def test_an_order_that_ends_the_day_belongs_to_the_next(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "old", "BUY 1 ALFA 990")
        market.set_time("2030-01-01T22:00:00")
        await market.order("BOLT-1", "new", "SELL 1 ALFA 990")
        await market.tick("2030-01-01T22:00:01")
    days = ["2030-01-01", "2030-01-02"]
    rows = [read_rows(await market.report("export", "--day", day), "cl_ord_id", "event") for day in days]
    assert rows == [["old ACCEPTED", "old EXPIRED"], ["new ACCEPTED"]]


async def test_days_during_an_outage_and_before_the_log_are_empty(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "old", "BUY 1 ALFA 990")
        await market.tick("2030-01-04T08:00:00")
        await market.order("ACME-1", "new", "BUY 1 ALFA 990")
    days = ["2029-12-31", "2030-01-01", "2030-01-02", "2030-01-04"]
    rows = [read_rows(await market.report("export", "--day", day), "cl_ord_id", "event") for day in days]
    assert rows == [[], ["old ACCEPTED", "old EXPIRED"], [], ["new ACCEPTED"]]
    error = "--day: 2030-01-05 is not in the log; the latest trading day is 2030-01-04\n"
    assert await market.run("export", "--day", "2030-01-05") == (2, "", error)


async def test_increments_concatenate_across_restarts_and_a_new_partition(market: Market) -> None:
    """The clock stands still, so only the sequencer's restart separates the last record of a part from the next."""
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 GAMA 990")
        await market.order("BOLT-1", "B1", "SELL 1 GAMA 990")
    parts = [await market.report("export")]
    bodies = {file: read_body(parts[0], file) for file in ("orders", "trades")}
    for symbol in ("ALFA", "ZETA"):
        async with market.running(("sym-1", "sym-2", "sym-3")):
            await market.order("ACME-1", symbol, f"BUY 1 {symbol} 990")
            await market.order("BOLT-1", symbol, f"SELL 1 {symbol} 990")
        parts.append(await market.report("export", "--after", parts[-1]["end_cut"]))
    assert [Path(part["trades"]["path"]).name for part in parts] == [
        "trades-2030-01-01.csv", "trades-after-5-13.csv", "trades-after-13-13-5.csv",
    ]  # fmt: skip
    full = await market.report("export")
    assert read_rows(full, "symbol", file="trades") == ["GAMA", "ALFA", "ZETA"]
    for file, body in bodies.items():
        assert body + b"".join(read_body(part, file) for part in parts[1:]) == read_body(full, file)


async def test_a_running_venue_yields_only_durable_records_that_all_partitions_have_passed(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "A1", "BUY 1 ALFA 990")
        market.set_time("2030-01-01T10:00:01")
        await market.order("ACME-1", "A2", "BUY 1 ALFA 990")
        await market.order("ACME-1", "A3", "BUY 1 ALFA 990")
        await market.tick("2030-01-01T10:00:02")
    history = open_local_history(market.data)

    def read(durable: str) -> tuple[list[str], int, str, list[str]]:
        tape = MergedTape(history, parse_cut(durable), None, None)
        cl_ord_ids = [event.record.cl_ord_id for event in tape.read(lambda *_: None)]
        return cl_ord_ids, tape.describe().held_back, tape.describe().end_cut, tape.describe().notes[1:]

    note = (
        "2 tape records are held back until sym-2 has passed their sequencing time; "
        "repeat the command, or continue from the end cut with --after"
    )
    assert read("sym-1=15,sym-2=5") == (["A1"], 2, "sym-1=10,sym-2=5", [note])
    assert read("sym-1=15,sym-2=0")[:3] == ([], 3, "sym-1=8,sym-2=0")
    assert read("sym-1=12,sym-2=7") == (["A1", "A2"], 0, "sym-1=12,sym-2=7", [])
    assert read("sym-1=15,sym-2=7") == (["A1", "A2", "A3"], 0, "sym-1=15,sym-2=7", [])


async def test_a_wrong_cut_is_rejected(market: Market) -> None:
    async with market.running():
        await market.tick("2030-01-01T11:00:00")
    errors = {
        "12": "12 is not a cut; expected one position per partition, as in sym-1=120,sym-2=95",
        "a=1,a=2": "a=1,a=2 is not a cut; expected one position per partition, as in sym-1=120,sym-2=95",
        "user-1=3": "no symbol partition user-1; allowed: sym-1, sym-2",
        "sym-1=7": "sym-1=7 has no position for sym-2; pass the whole end cut",
        "sym-1=8,sym-2=7": "sym-1=8 is beyond the end of the partition, 7; "
        "use an end cut that was printed for this data directory",
    }
    for cut, error in errors.items():
        assert await market.run("export", "--after", cut) == (2, "", f"--after: {error}\n")


async def write_long_first_day(market: Market) -> None:
    """Write 4 MB on the first day, which ends in a later segment, and one order on the third day."""
    async with market.running(segment_blocks=30):
        for number in range(4):
            await market.order("ACME-1", f"old-{number}", "BUY 1 ALFA 990", TimeInForce.IMMEDIATE_OR_CANCEL)
            await market.publish("sym-1", "orders/ACME/ACME-1", [bytes(50_000)] * 20)
        for _ in range(20):
            await market.tick("2030-01-02T10:00:00")
        await market.tick("2030-01-02T22:00:00")
        await market.order("ACME-1", "new", "BUY 1 ALFA 990")


async def test_only_a_day_with_removed_history_fails(market: Market) -> None:
    await write_long_first_day(market)
    retain(DISK, list_segments(DISK, market.data / "log")[0], Retention("remove"), {})
    code, stdout, stderr = await market.run("export", "--day", "2030-01-01")
    assert (code, stdout, list(market.out.glob("*"))) == (1, "", [])
    assert stderr.startswith("part of this range is no longer in the log: ")
    latest = await market.report("export")
    assert read_rows(latest, "cl_ord_id") == ["new"]
    assert latest["notes"][0].startswith("only 2030-01-03 is included: retention has removed records of earlier")
    _, stdout, stderr = await market.run("tail", "sym-1", "--stream", "tape", "--last", "100000")
    assert stderr.startswith(f"only {len(stdout.splitlines())} records are left after retention; ")
    assert (await market.run("tail", "sym-1", "--last", "1"))[2] == ""
    assert (await market.run("trace", "new"))[2].startswith("new: older orders may have had this ClOrdID; sym-1 has ")


async def test_damage_fails_the_export_and_keeps_the_previous_files(market: Market) -> None:
    await write_long_first_day(market)
    await market.report("export", "--after", "sym-1=0,sym-2=0")
    before = {path.name: path.read_bytes() for path in market.out.iterdir()}
    segment = list_segments(DISK, market.data / "log")[0].path
    segment.write_bytes(segment.read_bytes().replace(b"old-2", b"bad-2"))
    code, stdout, stderr = await market.run("export", "--after", "sym-1=0,sym-2=0")
    assert (code, stdout) == (1, "")
    assert stderr.startswith(f"the log is damaged: {segment}")
    assert {path.name: path.read_bytes() for path in market.out.iterdir()} == before


async def test_an_unwritable_directory_is_reported(market: Market) -> None:
    async with market.running():
        market.out.touch()
    assert await market.run("export") == (1, "", f"export to {market.out} failed: File exists\n")


async def test_rows_of_a_false_future_belong_to_the_day_on_which_time_was_set_back(market: Market) -> None:
    async with market.running():
        await market.order("ACME-1", "before", "BUY 1 ALFA 990")
        await market.tick("2030-01-03T10:00:00")
        for number in range(9):
            await market.order("ACME-1", f"ahead{number}", "BUY 1 GAMA 3", TimeInForce.IMMEDIATE_OR_CANCEL)
        accepted = ClockAccepted(market.now, "ada", "")
        market.set_time("2030-01-01T11:00:00")
        for partition in ("sym-1", "sym-2"):
            await market.send(partition, "_time", accepted)
    async with market.running():
        await market.order("ACME-1", "after", "BUY 1 ALFA 990")
        await market.tick("2030-01-01T22:00:00")
        await market.tick("2030-01-03T10:00:00")
        await market.order("ACME-1", "later", "BUY 1 ALFA 990")
    ahead = [f"{event} ahead{number}" for number in range(9) for event in ("ACCEPTED", "CANCELED")]
    first_day = ["ACCEPTED before", "EXPIRED before", *ahead, "ACCEPTED after", "EXPIRED after"]
    for day, rows in (("2030-01-01", first_day), ("2030-01-02", []), ("2030-01-03", ["ACCEPTED later"])):
        assert read_rows(await market.report("export", "--day", day), "event", "cl_ord_id") == rows
