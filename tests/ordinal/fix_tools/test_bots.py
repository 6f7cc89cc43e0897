"""The bots' config, and the bots in a running venue."""

import asyncio
import os
import signal
import subprocess
from functools import partial
from pathlib import Path

import msgspec
import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.codec import try_decode
from exchange.records.trading.trade_tape import Trade
from ordinal.cli.app import run_command
from ordinal.config.loader import check_self_contained, load_venue
from ordinal.errors import ConfigError
from ordinal.supervisor.supervision import pid_of
from tests.kit.configs import DEMO, write_demo
from tests.kit.operations import admin
from tests.kit.running_venue import RunningVenue, read_transactions, running_venue
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.fix_tools.books import read_book
from tests.tidy.sources import ROOT

SYMBOLS = ("BETA", "GAMA", "DLTA")


wait_until = partial(until, interval_s=0.2)


def read_trades(venue: RunningVenue, symbol: str) -> list[Trade]:
    records = open_local_history(venue.data).stream_records("sym-1" if symbol in ("ALFA", "BETA") else "sym-2", "tape")
    decode = msgspec.msgpack.Decoder(Trade).decode
    trades = (try_decode(decode, record.payload) for record in records)
    return [trade for trade in trades if trade and trade.maker.attributes.symbol == symbol]


def is_quoted(venue: RunningVenue, symbol: str) -> bool:
    """Return whether both sides have the orders of two makers, and no more."""
    return all(15 <= sum(orders for *_, orders in side) <= 22 for side in read_book(venue, symbol))


async def wait_for_trading(venue: RunningVenue, *symbols: str) -> None:
    before = {symbol: len(read_trades(venue, symbol)) for symbol in symbols}

    def is_trading(symbol: str) -> bool:
        return len(read_trades(venue, symbol)) > before[symbol] + 1 and is_quoted(venue, symbol)

    await wait_until(lambda: all(map(is_trading, symbols)))


def count_events(venue: RunningVenue, event: str, **values: str) -> int:
    return sum(values.items() <= logged.items() for logged in venue.poll_events(event))


async def kill_bots(venue: RunningVenue) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while (pid := await pid_of(venue.data / "run" / "bots.sock")) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ('"TAKER1-1"]', '"MAKER1-1"]', "bots: 2 bots of participant MAKER1 would self-trade; allowed: one each"),
        ('"TAKER1-1"]', '"ACME-DC"]', 'bots.takers: "ACME-DC" is not allowed; allowed: ACME-1, ACME-2, BOLT-1, '),
        ("seed = 1", "sed = 1", "bots.sed: no such key; allowed: makers, takers, password, seed"),
        ('"GAMA"\nprice', '"ZETA"\nprice', 'bots.instrument[ZETA].symbol: "ZETA" is not allowed; allowed: ALFA, '),
        ('"GAMA"\nprice', '"BETA"\nprice', "bots.instrument[BETA].symbol: used twice"),
        ('"187.20"', "187.20", "bots.instrument[GAMA].price: 187.2 is not allowed; allowed: decimal text in quotes"),
        ('"187.20"', '"0.19"', 'bots.instrument[GAMA].price: "0.19" leaves no room for bids; allowed: 0.20 or more'),
        ('"0.10"', '"9.40"', 'bots.instrument[GAMA].volatility: "9.40" is not allowed; allowed: up to 5 % of'),
    ],
)
def test_a_config_error_names_the_key(tmp_path: Path, old: str, new: str, error: str) -> None:
    file = write_demo(tmp_path, (old, new), bots=True)
    with pytest.raises(ConfigError) as raised:
        check_self_contained(load_venue(file))
    assert raised.value.lines[0].startswith(f"{file}: {error}")


def test_the_option_requires_a_config_with_bots(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["run", str(DEMO), "--bots", "--data", str(tmp_path)]) == 2
    remedy = "add a [bots] table, as in config/demo.toml, or omit --bots"
    assert capsys.readouterr().err == f"{DEMO}: has no bots; {remedy}\n"


@pytest.mark.parametrize(("config", "options"), [("config/demo.toml", ["--bots"]), ("config/ledger.toml", [])])
def test_make_run_starts_the_bots_of_a_config_that_has_them(config: str, options: list[str]) -> None:
    command = ["make", "--dry-run", "--no-print-directory", "run", f"CONFIG={config}"]
    printed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert printed.splitlines()[-1].split()[2:] == ["run", config, *options]


@pytest.mark.long
async def test_funded_bots_trade_with_each_other_and_with_a_member(tmp_path: Path) -> None:
    config = write_demo(tmp_path, bots=True, clearing=True, funded=True, layout="single")
    with running_venue(tmp_path / "data", config, None, "--bots") as venue:
        assert "  bots             trading BETA, GAMA, DLTA\n" in venue.printed
        await wait_for_trading(venue, *SYMBOLS)
        await (await venue.logged_on("ACME-1")).order("lift", "buy 7 BETA 50.00")
        await wait_until(lambda: any(it.taker.participant == "ACME" for it in read_trades(venue, "BETA")))
        assert venue.stop() == 0
    transactions = read_transactions(venue)
    assert any(transaction.trade_id for transaction in transactions)
    assert [alert for transaction in transactions for alert in transaction.details.alerts] == []
    trades = [trade for symbol in SYMBOLS for trade in read_trades(venue, symbol)]
    assert [trade for trade in trades if trade.maker.participant == trade.taker.participant] == []
    assert [read_book(venue, symbol) for symbol in ("ALFA", *SYMBOLS)] == [([], [])] * 4
    assert read_trades(venue, "ALFA") == []
    assert [event for event in venue.events() if event["process"] == "bots"] == []


@pytest.mark.long
async def test_bots_survive_phases_and_kills_and_their_failure_leaves_the_venue_running(tmp_path: Path) -> None:
    config = write_demo(tmp_path, bots=True, append="[limits]\ncrashes_per_minute = 2\n")
    with running_venue(tmp_path / "data", config, None, "--bots") as venue:
        await wait_for_trading(venue, "GAMA")
        assert admin(venue, "instrument", "halt", "GAMA")[0] == 0
        await wait_until(lambda: count_events(venue, "bot order rejected", reason="INSTRUMENT_HALTED"))
        await wait_for_trading(venue, "BETA")
        assert admin(venue, "instrument", "resume", "GAMA")[0] == 0
        await wait_for_trading(venue, "GAMA")
        for phase, code in (("closed", "MARKET_CLOSED"), ("opening-auction", "WRONG_PHASE")):
            assert admin(venue, "phase", phase, "GAMA")[0] == 0
            await wait_until(lambda: count_events(venue, "bot order rejected", reason=code))  # noqa: B023
        assert admin(venue, "phase", "continuous", "GAMA")[0] == 0
        await wait_for_trading(venue, "GAMA")
        for name in ("gateway-1", "sequencer", "bots"):
            if name == "bots":
                await kill_bots(venue)
            else:
                venue.kill(name)
            await wait_until(lambda: count_events(venue, "process ready", child=name) == 2)  # noqa: B023
            await wait_for_trading(venue, *SYMBOLS)
        await kill_bots(venue)
        await wait_until(lambda: count_events(venue, "process failed", child="bots"))
        await wait_until(lambda: read_book(venue, "GAMA") == ([], []))
        assert venue.stop() == 0


@pytest.mark.long
async def test_bots_find_a_distant_price_band_and_continue_there_after_a_restart(tmp_path: Path) -> None:
    config = write_demo(tmp_path, bots=True, layout="single")
    with running_venue(tmp_path / "data", config) as venue:
        acme = await venue.logged_on("ACME-1")
        await acme.order("buy", "buy 1 DLTA 100.00")
        await acme.order("sell", "sell 1 DLTA 100.00")
        await wait_until(lambda: read_trades(venue, "DLTA"))
    with running_venue(tmp_path / "data", config, None, "--bots") as venue:
        await wait_for_trading(venue, "DLTA")
    rejects = count_events(venue, "bot order rejected", reason="PRICE_OUTSIDE_BAND")
    with running_venue(tmp_path / "data", config, None, "--bots") as venue:
        await wait_for_trading(venue, "DLTA")
    assert count_events(venue, "bot order rejected") == rejects > 0
    assert all(8000 < trade.price <= 10_000 for trade in read_trades(venue, "DLTA"))


def test_bots_in_a_collateralized_contract_need_a_lower_price_and_the_credit_check(tmp_path: Path) -> None:
    listing = '[[instrument]]\nsymbol = "RAIN"\ntick = "0.01"\nlot = "1"\nlargest_order = 9\n'
    listing += 'cash_settled = true\nmax_price = "1"\n'
    table = '[[bots.instrument]]\nsymbol = "RAIN"\nprice = "1"\nvolatility = "0.01"\n'
    with pytest.raises(ConfigError) as raised:
        load_venue(write_demo(tmp_path, bots=True, clearing=True, append=listing + table))
    assert [line.split(": ", 1)[1] for line in raised.value.lines[:2]] == [
        'bots.instrument[RAIN].price: "1" leaves no room for offers; allowed: below 1',
        "bots.instrument[RAIN]: has a max_price, so participant MAKER1 needs credit_check = true to trade it",
    ]
