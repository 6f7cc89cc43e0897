"""examples/daily_volume.py reads a backup without Ordinal's code."""

import runpy
from pathlib import Path
from typing import get_args

import pytest

from exchange.copying.local_backup import copy_logs
from exchange.hosting.engine import open_local_history
from exchange.records.trading.trade_tape import TapePayload, Trade, decode_tape
from tests.kit.records import amend_trade, calendar_set
from tests.ordinal.history.audit.outsider import READER, run_reader, select_lines
from tests.ordinal.history.reporting.market import Market
from tests.tidy.sources import imports, within


def test_reader_is_short_and_imports_nothing_from_the_project() -> None:
    assert len(READER.read_text().splitlines()) < 150
    assert [name for name in imports(READER) if within(name, "ordinal", "exchange", "gateway", "tests")] == []


def test_reader_knows_every_kind_on_the_tape() -> None:
    assert runpy.run_path(str(READER))["TAPE_KINDS"] == {each.__struct_config__.tag for each in get_args(TapePayload)}


async def amend(market: Market, partition: str, index: int, quantity: str) -> None:
    tape = (decode_tape(record.payload) for record in open_local_history(market.data).stream_records(partition, "tape"))
    trade = [record for record in tape if isinstance(record, Trade)][index]
    command = amend_trade(trade.cause, trade_number=trade.number, quantity=quantity, who="ada", why="error")
    await market.send(partition, "operator", command)


async def test_volumes_follow_trading_days_busts_and_corrections(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory: Path = tmp_path_factory.mktemp("reader")
    market, backup = Market(directory), directory / "backup"
    async with market.running(segment_blocks=10):
        await market.order("ACME-1", "S1", "SELL 1000 ALFA 990")
        for quantity in (100, 20, 3):
            await market.order("BOLT-1", f"B{quantity}", f"BUY {quantity} ALFA 990")
        await amend(market, "sym-1", 1, "0")
        await amend(market, "sym-1", 0, "90")
        await amend(market, "sym-1", 0, "80")
        await market.order("ACME-1", "S2", "SELL 1500 GAMA 2000")
        await market.order("BOLT-1", "B2", "BUY 1500 GAMA 2000")
        await amend(market, "sym-2", 0, "1.25")
        await market.tick("2030-01-01T22:00:00")
        await market.send("sym-1", "refdata", calendar_set(23 * 3600))  # January 1 does not begin again
        await market.order("ACME-1", "S3", "SELL 7 ALFA 990")
        await market.order("BOLT-1", "B4", "BUY 7 ALFA 990")
        await amend(market, "sym-1", 2, "0")  # a bust belongs to the day of its trade
    copy_logs(market.data, backup, lambda: market.now)
    assert run_reader(backup).stderr == f"{backup}: not a complete backup\n"
    (backup / "manifest.json").touch()
    assert select_lines(run_reader(backup).stdout, "volume") == [
        "volume 2030-01-01 ALFA 80",
        "volume 2030-01-01 GAMA 1.250",
        "volume 2030-01-02 ALFA 7",
    ]
    segment = backup / "log" / "segment-00000002.log"
    segment.write_bytes(segment.read_bytes().replace(b"ALFA", b"ALFB"))
    damaged = run_reader(backup)
    assert (damaged.returncode, damaged.stdout, damaged.stderr.partition(" at ")[0]) == (1, "", f"{segment}: damaged")
