"""A venue from `ordinal init --template prediction`: its guide works as written, and all views of a contract agree."""

import asyncio
import csv
import json
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from ordinal import AsyncClient, Client, RejectError
from ordinal.client import ApiError, Instrument, Session, Token, connect_admin
from tests.kit.fix_client import values
from tests.kit.guide import Guide, Terminal
from tests.kit.program import ordinal, start_ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until_equal, wait_for

pytestmark = pytest.mark.long

GUIDE = "docs/venue/prediction-market.md"
INGESTION = """
[source]
connect = "127.0.0.1:{port}"
sender_comp_id = "cy-books"
target_comp_id = "ORDINAL"
password = "{password}"
[profile]
name = "ordinal"
[booking]
default_account = "cy"
[monitoring]
http = "127.0.0.1:0"
"""
PASSWORD = "a-password-for-tests"


@pytest.fixture
def venue(tmp_path: Path) -> Iterator[RunningVenue]:
    Terminal(tmp_path).run(Guide(GUIDE).take("Create the venue")[0])
    config = tmp_path / "venue.toml"
    config.write_text(config.read_text().replace("# layout", "layout") + "[limits]\nstall_timeout_ms = 120_000\n")
    with running_venue(tmp_path / "data" / "venue", config) as running:
        yield running


def read_contract(venue: RunningVenue, symbol: str, *keys: str) -> list[Any]:
    (found,) = json.loads(venue.http(f"/api/v1/instruments?search={symbol}")[1])["instruments"]
    return [found[key] for key in keys]


def test_guide_leads_from_the_first_deposit_to_the_last_withdrawal(venue: RunningVenue, tmp_path: Path) -> None:
    def expect_output(block: str) -> None:
        command, output = block.removeprefix("$ ").split("\n", 1)
        wait_for(lambda: ordinal(*command.split()[1:], cwd=tmp_path).stdout, output)

    guide, terminal = Guide(GUIDE), Terminal(tmp_path)
    _, start = guide.take("Create the venue")
    (program,), (short_balance,) = guide.take("Trade", "python"), guide.take("Trade", "text")
    assert start == "ordinal run\n"
    (tmp_path / "trade.py").write_text(program.replace("9080", str(venue.http_port)))
    terminal.run(*guide.take("Add members and their deposits"))
    for name in ("tokens.csv", "passwords.toml", "venue.credentials.toml"):
        assert (tmp_path / name).stat().st_mode & 0o777 == 0o600
    assert terminal.run(*guide.take("Trade")) == "new\nfilled\n"
    expect_output(short_balance)
    assert "insufficient_funds" in venue.run("ledger", "withdraw", "bob", "40.01", "USD").stderr

    (add_contract,) = guide.take("Add a second contract")
    assert terminal.run(add_contract.replace("2030-", "2130-")).endswith("new\nfilled\n")
    tokens = dict(csv.reader((tmp_path / "tokens.csv").read_text().splitlines()))
    with Client(f"http://127.0.0.1:{venue.http_port}", tokens["ada"]) as ada:
        assert [ada.buy("FINAL", 1, "0.10").reason, ada.sell("FINAL", 1, "0.10").reason] == [None, "SELF_TRADE"]
        soon = datetime.now(UTC) + timedelta(seconds=2)
        venue.output("admin", "instrument", "change", "FINAL", "--set", f"closes_at={soon:%Y-%m-%dT%H:%M:%SZ}")
        wait_for(lambda: read_contract(venue, "FINAL", "status", "bid"), ["closed", None])
        with pytest.raises(RejectError, match="CONTRACT_CLOSED"):
            ada.buy("FINAL", 1, "0.10")

    announce, replace = guide.take("Announce the results")
    terminal.run(announce)
    wait_for(lambda: read_contract(venue, "RAIN", "announced_price", "settlement_price"), ["0", None])
    too_soon = venue.run("admin", "instrument", "settle", "RAIN", "--price", "1", "--after", "1")
    assert "is below the min_settlement_delay_s" in too_soon.stderr
    for symbol in ("RAIN", "FINAL"):
        venue.output("admin", "instrument", "change", symbol, "--set", "min_settlement_delay_s=1")
    terminal.run(replace.replace("--after 600", "--after 1"))
    expect_output(*guide.take("Announce the results", "text"))
    terminal.run(*guide.take("Pay out"))
    assert venue.report("ledger", "balance", "@external")["balances"]["USD"]["total"] == "0.00"
    assert venue.output("ledger", "alerts") == "none\n"
    assert guide.list_untested() == []


async def test_later_contracts_get_the_defaults_and_only_an_administrator_may_lower_the_delay(
    venue: RunningVenue, tmp_path: Path
) -> None:
    secret = re.findall(r"ordinal_\S+", venue.output("admin", "token", "add", "desk", "--role", "market_operator"))[0]
    terms: dict[str, Any] = {"tick": "1", "lot": "1", "largest_order": "100", "max_price": "100", "cash_settled": True}
    async with connect_admin(f"http://127.0.0.1:{venue.http_port}", secret) as staff:
        with pytest.raises(ApiError, match="min_settlement_delay_s: loosening it from 600 to 0"):
            await staff.set_instrument(Instrument(symbol="SNOW", min_settlement_delay_s=0, **terms))
        await staff.set_instrument(Instrument(symbol="SNOW", **terms))
        venue.output("admin", "instrument", "change", "SNOW", "--unset", "taker_fee")
        config = tmp_path / "venue.toml"
        dump = ordinal("config", "dump", cwd=tmp_path).stdout
        config.write_text(dump.replace('taker_fee = "1"', 'taker_fee = "2"', 1))
        assert venue.report("apply")["changes"] == ['instrument_defaults.taker_fee: "1" -> "2"']
        await staff.set_instrument(Instrument(symbol="HAIL", **terms))
        listed = (await staff.list_instruments()).instruments
    assert [(it.symbol, it.taker_fee) for it in listed] == [("RAIN", "1"), ("SNOW", None), ("HAIL", "2")]
    settings = {(it.price_protection, it.fee_basis, it.max_position, it.min_settlement_delay_s) for it in listed}
    assert settings == {("10%", "symmetric", "10000", 600)}


@contextmanager
def ingesting(venue: RunningVenue, directory: Path) -> Iterator[None]:
    (directory / "books.toml").write_text(INGESTION.format(port=venue.drop_copy_port, password=PASSWORD))
    process = start_ordinal("dropcopy", "run", "books.toml", cwd=directory)
    try:
        yield
    finally:
        process.kill()
        process.wait()


async def test_every_view_of_a_contract_agrees_from_listing_to_payout(venue: RunningVenue, tmp_path: Path) -> None:
    """cy takes three times: it sells 100 short, buys 30 back, and sells 20 more in a trade that is busted."""
    url = f"http://127.0.0.1:{venue.http_port}"
    secret = re.findall(r"ordinal_\S+", venue.output("admin", "token", "add", "desk", "--role", "administrator"))[0]
    async with connect_admin(url, secret) as staff:
        terms = {"tick": "0.01", "lot": "1", "largest_order": "100", "max_price": "1"}
        await staff.set_instrument(Instrument(symbol="SNOW", cash_settled=True, min_settlement_delay_s=1, **terms))
        tokens = []
        for name in ("cy", "di"):
            await staff.add_participant(name, {"opening_balances": {"USD": "100"}})
            tokens.append((await staff.set_token(Token(name=name, role="trader", participant=name))).secret)
        await staff.set_session(Session(comp_id="cy-1", participant="cy"), PASSWORD)
        for name in ("cy-dc", "cy-books"):
            await staff.set_session(Session(comp_id=name, participant="cy", purpose="drop_copy"), PASSWORD)
    entry = await venue.logged_on("cy-1", PASSWORD)
    drop_copy = await venue.logged_on("cy-dc", PASSWORD, port=venue.drop_copy_port)

    async with AsyncClient(url, tokens[0]) as cy, AsyncClient(url, tokens[1]) as di:
        cursor, reports = await cy.get_cursor(), []
        for side, quantity, price in (("sell", 100, "0.40"), ("buy", 30, "0.50"), ("sell", 20, "0.45")):
            await (di.buy if side == "sell" else di.sell)("SNOW", quantity, price)
            await entry.order(f"c{quantity}", f"{side} {quantity} SNOW {price}")
            reports.append((await entry.until("|150=F|"))[-1])
        venue.output("admin", "bust", values(reports, 527)[-1])
        reports.append((await entry.until("|150=H|"))[-1])
        await until_equal(lambda: read_contract(venue, "SNOW", "open_interest"), ["70"])
        await until_equal(lambda: read_cash(venue, "cy"), ("124.69", "70.00"))

        venue.output("admin", "instrument", "settle", "SNOW", "--price", "0", "--after", "3600")
        await until_equal(lambda: read_contract(venue, "SNOW", "announced_price"), ["0"])
        venue.output("admin", "instrument", "settle", "SNOW", "--price", "1", "--after", "1")
        events = []
        async with asyncio.timeout(DEADLINE_S):
            async for event in cy.follow_events(cursor):
                events.append(event)
                if event.settlement:
                    break

    # The ExecID, quantity, price and fee of the three fills and the bust.
    exec_ids = values(reports, 17)
    terms_of_fills = [("100", "0.40", "0.24"), ("30", "0.50", "0.07"), ("20", "0.45", "0.05")]
    fills = [(exec_id, *it) for exec_id, it in zip(exec_ids, terms_of_fills, strict=False)]
    copies = await drop_copy.until("CONTRACT_SETTLED")
    copied = [frame for frame in copies if re.search(r"\|150=[FH]\|", frame)]
    for frames in (reports, copied):
        assert values(frames, 17) == exec_ids and values(frames, 19) == [exec_ids[2]]
        assert list(zip(*(values(frames[:3], tag) for tag in (17, 32, 31, 12)), strict=True)) == fills
    (news,) = [frame for frame in copies if not re.search(r"35=[80]\|", frame)]
    assert "|58=SNOW price 1 exec_id " in news  # and nothing about the result that was replaced

    streamed = [(it.exec_id, str(it.fill.quantity), str(it.fill.price), str(it.fill.fee)) for it in events if it.fill]
    assert streamed[:3] == fills and [it[0] for it in streamed] == exec_ids
    paid = events[-1].settlement
    assert paid is not None and (paid.position, paid.price, paid.payment) == (-70, 1, -70)

    # 100 + 40 - 15 - 0.31 in fees - 70, and the opposite without fees.
    assert [read_cash(venue, name) for name in ("cy", "di", "@fees")] == [
        ("54.69", "0.00"), ("145.00", "0.00"), ("0.31", "0.00"),
    ]  # fmt: skip

    venue.output("export", "--participant", "cy", "--all", "--out", str(tmp_path))
    trade_file = tmp_path / "trades-cy-all.csv"
    rows = list(csv.DictReader(trade_file.read_text().splitlines()))
    assert [row["action"] for row in rows] == ["fill", "fill", "fill", "bust", "settlement"]
    assert [(row["exec_id"], row["quantity"], row["price"], row["fee"]) for row in rows[:3]] == fills
    assert (rows[3]["exec_id"], rows[3]["ref_exec_id"]) == (exec_ids[3], exec_ids[2])
    assert f"price {rows[4]['price']} exec_id {rows[4]['exec_id']} " in news

    def read_books() -> object:
        done = ordinal("dropcopy", "positions", "books.toml", "--json", cwd=tmp_path)
        keys = "account", "symbol", "quantity", "realized_pnl", "fees"
        return done.returncode or [tuple(row[key] for key in keys) for row in json.loads(done.stdout)]

    with ingesting(venue, tmp_path):
        await until_equal(read_books, [("cy", "SNOW", "0", "-45", "0.31")])
        reconciled = ordinal("dropcopy", "reconcile", "books.toml", str(trade_file), "--dry-run", cwd=tmp_path)
    assert reconciled.returncode == 0
    assert reconciled.stdout.endswith("\n0 to book, 5 matched, 0 in conflict, 0 not in the file\n")
    for client in (entry, drop_copy):
        await client.log_off()


async def test_the_venue_recovers_a_chargeback_by_a_close_out(venue: RunningVenue, tmp_path: Path) -> None:
    """cy has spent its deposit on 100 RAIN, which are now bid at 0.90. It is frozen and killed."""
    url = f"http://127.0.0.1:{venue.http_port}"
    secret = re.findall(r"ordinal_\S+", venue.output("admin", "token", "add", "desk", "--role", "administrator"))[0]
    async with connect_admin(url, secret) as staff:
        await staff.change_instrument("RAIN", {"maker_fee": "0", "taker_fee": "0"})
        tokens = []
        for name, keys in (("cy", {}), ("di", {"opening_balances": {"USD": "200"}})):
            await staff.add_participant(name, keys)
            tokens.append((await staff.set_token(Token(name=name, role="trader", participant=name))).secret)
        await staff.set_session(Session(comp_id="cy-0", participant="cy"), PASSWORD)  # it never logs on
        await staff.set_session(Session(comp_id="cy-1", participant="cy"), PASSWORD)
        await staff.set_session(Session(comp_id="cy-books", participant="cy", purpose="drop_copy"), PASSWORD)
        deposit = venue.report("ledger", "deposit", "cy", "10", "USD")["transaction"]
        entry = await venue.logged_on("cy-1", PASSWORD)
        async with AsyncClient(url, tokens[0]) as cy, AsyncClient(url, tokens[1]) as di:
            await di.sell("RAIN", 100, "0.10")
            await cy.buy("RAIN", 100, "0.10")
            await di.buy("RAIN", 100, "0.90")
            venue.output("ledger", "reverse", str(deposit), "--force")
            venue.output("ledger", "freeze", "cy")
            await staff.set_kill_switch("participant", "cy")

            (block,) = Guide("docs/venue/credit.md").take("Close out a position", "text")
            command, output = block.removeprefix("$ ordinal ").split("\n", 1)
            printed = venue.output(*shlex.split(command.replace("DUNE", "cy")))
            assert re.sub(r"(sym-1-|position )\d+", r"\g<1>412", printed) == output.replace("DUNE", "cy")
            fill, *_ = await cy.list_fills("RAIN")
            assert (fill.side, fill.quantity, str(fill.price)) == ("sell", 100, "0.90")
            assert (await cy.get_order(fill.order_id)).session == "close-out:cy-1"
        past = (await staff.list_commands()).commands[0]
        assert (past.kind, past.who[:5], past.why) == ("close_out", "user:", "chargeback 881")

    assert [read_cash(venue, name)[0] for name in ("cy", "di", "@external")] == ["80.00", "120.00", "-200.00"]
    reports = await entry.until("|150=F|")
    assert values(reports, 11) == [f"CLOSE-OUT-{fill.order_id}"] * 2 and values(reports, 39) == ["0", "2"]
    await entry.log_off()
    trace = venue.output("trace", fill.client_order_id)
    assert "why=chargeback 881" in trace and "last_qty=100 last_px=0.90" in trace

    def read_books() -> object:
        done = ordinal("dropcopy", "positions", "books.toml", "--json", cwd=tmp_path)
        return done.returncode or [(row["quantity"], row["realized_pnl"]) for row in json.loads(done.stdout)]

    with ingesting(venue, tmp_path):
        await until_equal(read_books, [("0", "80")])


def read_cash(venue: RunningVenue, account: str) -> tuple[str, str]:
    """Return the total and the collateral."""
    cash = venue.report("ledger", "balance", account)["balances"]["USD"]
    return cash["total"], cash["collateral"]
