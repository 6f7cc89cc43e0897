"""Quotes: their routes and commands, their market data, and the price of market orders."""

from pathlib import Path

import pytest

from ordinal.api.errors import ApiError
from tests.kit.fix_client import FixClient, utc_now, values
from tests.kit.program import ordinal
from tests.ordinal.sandbox.sandboxes import RunningSandbox, Trader, rows, rule, run_sandbox

pytestmark = pytest.mark.long

PAIR = "EUR/USD"


async def fill_market_order(client: Trader, side: int, quantity: int = 5_000_000, more: str = "") -> str:
    """Return the quantity and the price of a market order's first fill."""
    cl_ord_id = f"M{client.fix.number}"
    body = f"11={cl_ord_id}|55={client.symbol}|54={side}|60={utc_now()}|38={quantity}|40=1|{more}"
    await client.fix.send(client.fix.frame("D", body))
    frames = await client.fix.frames(2)
    assert rows(frames, 35, 11) == [f"8 {cl_ord_id}"] * 2, frames
    assert rows(frames, 150).count("0") == 1, frames
    return rows(frames, 32, 31)[1]


async def read_entries(client: FixClient) -> list[tuple[str, ...]]:
    """Return MDUpdateAction, MDEntryType and MDEntryPx of each entry of the next increment."""
    frames = await client.frames(1)
    entries = [f"|279={entry}|" for entry in frames[0].split("|279=")[1:]]
    return [tuple(rows([entry], 279, 269, 270)[0].split()) for entry in entries]


@pytest.mark.parametrize("step", ["fill", "match"])
async def test_market_orders_fill_at_the_quote_as_it_moves(sandbox: RunningSandbox, step: str) -> None:
    client = await sandbox.start(rule(f'"{step}"'), PAIR)
    sandbox.venue.set_quote(PAIR, "1.0830", "1.0832")
    assert [await fill_market_order(client, side) for side in (1, 2, 5)] == ["5000000 1.0832", *["5000000 1.083"] * 2]
    assert sandbox.call("PUT", f"/quotes/{PAIR}", {"bid": 1.09, "ask": 2}) == {
        "symbol": PAIR,
        "bid": "1.09",
        "ask": "2",
    }
    assert await fill_market_order(client, 1, more="167=FOR|15=EUR|") == "5000000 2"
    assert await fill_market_order(client, 2, more="15=USD|") == "5000000 1.09"
    sandbox.venue.withdraw_quote(PAIR)
    assert await fill_market_order(client, 1) == ("5000000 100" if step == "fill" else "- -")
    assert sandbox.call("GET", "/quotes") == {"quotes": []}


async def test_quote_feeds_market_data_in_one_update_per_move(sandbox: RunningSandbox) -> None:
    client = await sandbox.log_on(purpose="market_data")
    await client.send(client.frame("V", f"262=M|263=1|264=0|265=1|267=2|269=0|269=1|146=1|55={PAIR}|"))
    assert rows(await client.frames(1), 35, 268) == ["W 0"]
    sandbox.venue.set_quote(PAIR, "1.083", "1.084")
    assert await read_entries(client) == [("0", "0", "1.083"), ("0", "1", "1.084")]
    sandbox.venue.set_quote(PAIR, "1.09", "1.1")
    assert await read_entries(client) == [
        ("2", "0", "1.083"),
        ("2", "1", "1.084"),
        ("0", "0", "1.09"),
        ("0", "1", "1.1"),
    ]
    sandbox.venue.withdraw_quote(PAIR)
    assert await read_entries(client) == [("2", "0", "1.09"), ("2", "1", "1.1")]


async def test_quote_replaces_the_preset_book_and_is_never_used_up(sandbox: RunningSandbox) -> None:
    sandbox.venue.reset()  # BTC/USD has a book around 60000, and a largest order of 100
    client = Trader(await sandbox.log_on(), "BTC/USD")
    sandbox.venue.set_quote("BTC/USD", 61000, 61010)
    assert [await fill_market_order(client, 1, size) for size in (100, 60, 60)] == [
        "100.0000 61010.00",
        *["60.0000 61010.00"] * 2,
    ]
    await client.order(terms="38=1|40=2|44=60500")
    sandbox.venue.list_open_orders()  # waits for the order
    sandbox.venue.set_quote("BTC/USD", 60400, 60410)
    assert await client.read(2, 39, 31) == ["0 -", "2 60500.00"]
    assert sandbox.call("GET", "/quotes") == {"quotes": [{"symbol": "BTC/USD", "bid": "60400.00", "ask": "60410.00"}]}
    sandbox.audit()


async def test_scripted_market_order_takes_the_best_price_of_the_book_or_of_one_side(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(rule('{ do = "fill", price = "limit + 1" }'), "VOD LN")
    sandbox.call("POST", "/book", {"orders": ["sell 1 VOD LN 73", "sell 1 VOD LN 72"]})
    assert [await fill_market_order(client, side, 5) for side in (1, 2)] == ["5 73", "5 73"]
    sandbox.venue.set_quote("VOD LN", bid=70)
    assert await fill_market_order(client, 1, 5) == "5 71"
    await client.order(terms="38=5|40=2|44=80")
    assert await client.read(2, 31) == ["-", "81"]


async def test_quote_prices_the_fix_only_orders_and_a_quote_request(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(symbol=PAIR)
    sandbox.venue.set_quote(PAIR, "1.2", "1.25")
    await client.order("CASH", "152=1000|40=1")
    await client.order("PEG", "38=5|40=P|18=P")
    await client.send("AB", f"11=LEGS|60={utc_now()}|38=1|40=1|555=1|600=A")
    assert (await client.read(6, 11, 32, 31))[1::2] == ["CASH 800 1.25", "PEG 5 1.25", "LEGS 1 1.25"]
    await client.fix.send(client.fix.frame("R", f"131=R|146=2|55={PAIR}|55=OTHER|"))
    assert await client.read(2, 55, 132, 133) == [f"{PAIR} 1.2 1.25", "OTHER 100 100"]


async def test_contract_has_its_own_quote_or_else_that_of_its_symbol(sandbox: RunningSandbox) -> None:
    client = await sandbox.start(symbol="ES")
    march, june = "167=FUT|200=202703|", "167=FUT|200=202706|"
    sandbox.venue.set_quote("ES|167=FUT|200=202703", 5000, 5001)
    assert [await fill_market_order(client, 1, 1, it) for it in (june, march)] == ["1 100", "1 5001"]
    sandbox.venue.set_quote("ES", 4000, 4001)
    assert [await fill_market_order(client, 1, 1, it) for it in (june, march)] == ["1 4001", "1 5001"]
    assert [it["symbol"] for it in sandbox.call("GET", "/quotes")["quotes"]] == ["ES", "ES|167=FUT|200=202703"]


def test_invalid_quote_leaves_the_old_one(shared_sandbox: RunningSandbox) -> None:
    shared_sandbox.venue.reset()
    for symbol, body, start in [
        ("BTC%2FUSD", {}, "bid: missing"),
        (
            "BTC%2FUSD",
            {"bid": 2, "ask": 2},
            'ask: "2" is not allowed; allowed: a price above the bid',
        ),
        (
            "BTC%2FUSD",
            {"bid": 1, "ask": "2.001"},
            "ask 2.001: not allowed; allowed: a multiple above 0 of the tick size 0.01",
        ),
        ("BTC%2FUSD", {"bid": 0}, "bid 0: not allowed"),
        ("BTC%2FUSD", {"bid": "x"}, 'bid: "x" is not allowed'),
        ("BTC%2FUSD", {"bid": 1, "size": 1}, "size: no such key"),
        ("BTC%2FUSD%7C44=1", {"bid": 1}, "BTC/USD|44=1: tag 44 names no instrument"),
        ("%07", {"bid": 1}, r"symbol '\x07': allowed: 1 to 256 printable characters"),
    ]:
        with pytest.raises(ApiError) as caught:
            shared_sandbox.call("PUT", f"/quotes/{symbol}", body)
        assert (caught.value.code, caught.value.message[: len(start)]) == ("invalid_request", start)
    (quote,) = shared_sandbox.call("GET", "/quotes")["quotes"]
    assert quote == {"symbol": "BTC/USD", "bid": "59990.00", "ask": "60010.00"}


def test_commands_set_list_and_withdraw_quotes(sandbox: RunningSandbox) -> None:
    def run(*arguments: str) -> tuple[int, list[str]]:
        done = ordinal("sandbox", "quote", *arguments, "--url", sandbox.venue.url)
        return done.returncode, (done.stdout + done.stderr).splitlines()

    assert run(PAIR, "--bid", "1.083", "--ask", "1.0832") == run() == (0, ["EUR/USD: bid 1.083, ask 1.0832"])
    sandbox.venue.run_command("admin", "instrument", "halt", PAIR)
    assert run(PAIR, "--bid", "1") == (1, ["EUR/USD is halted; it can be quoted only while it trades"])
    assert run(PAIR, "--withdraw") == (0, ["EUR/USD: bid none, ask none"])


async def test_quote_outlasts_a_restart_but_not_a_reset(tmp_path: Path) -> None:
    with run_sandbox("--data", str(tmp_path)) as (sandbox, process):
        sandbox.call("PUT", "/quotes/ES%7C200=202703", {"bid": 1, "ask": 2})
        sandbox.call("PUT", "/quotes/ES%7C200=202706", {"bid": 3, "ask": 4})
        process.terminate()
        process.wait()
    with run_sandbox("--data", str(tmp_path)) as (sandbox, _):
        client = await sandbox.start(symbol="ES")
        assert await fill_market_order(client, 1, 1, "200=202706|") == "1 4"
        sandbox.call("POST", "/reset")
        assert await fill_market_order(await sandbox.start(symbol="ES"), 1, 1, "200=202706|") == "1 100"


async def test_reset_that_keeps_the_sessions_withdraws_the_quotes_from_a_subscriber(sandbox: RunningSandbox) -> None:
    sandbox.venue.set_quote("ES|200=202703", 1, 2)
    client = await sandbox.log_on()
    await client.send(client.frame("V", "262=M|263=1|264=0|265=1|267=2|269=0|269=9|146=1|55=ES|200=202703|"))
    assert rows(await client.frames(1), 35, 200, 268) == ["W 202703 1"]
    sandbox.call("POST", "/reset", {"keep_sessions": True})
    assert rows(await client.frames(1), 35, 200, 268) == ["W 202703 0"]
    sandbox.venue.set_quote("ES", 3, 4)
    assert rows(await client.frames(1), 35, 200, 270) == ["X 202703 3"]


@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])
async def test_request_is_served_with_the_entry_types_that_exist(sandbox: RunningSandbox, version: str) -> None:
    sandbox.venue.set_quote(PAIR, 1, 2)
    client = await sandbox.log_on(version=version)
    types = "267=5|269=0|269=9|269=1|269=H|269=B|"
    await client.send(client.frame("V", f"262=M|263=0|264=500|266=N|{types}146=1|55={PAIR}|15=EUR|"))
    assert values(await client.frames(1), 269) == ["0", "1"]
    (event,) = (it["text"] for it in sandbox.call("GET", "/messages")["messages"] if it["kind"] == "event")
    assert event == f"request M is served without 266=N, 269=9, 269=H, {'269=B, ' * (version == 'FIX.4.2')}264=500"
    await client.send(client.frame("V", f"262=N|263=0|264=0|267=1|269=9|146=1|55={PAIR}|"))
    assert rows(await client.frames(1), 35, 281) == ["Y 8"]
