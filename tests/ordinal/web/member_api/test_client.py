"""The member's Python client, its guide and its example."""

import asyncio
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import count, islice
from typing import Any
from unittest.mock import patch

import aiohttp
import pandas
import pytest

from ordinal import ApiError, AsyncClient, Client, RejectError, to_frame
from ordinal.client import Instrument, connect_admin
from ordinal.client.ledger import connect
from tests.kit.configs import CONFIGS
from tests.kit.operations import admin
from tests.kit.running_venue import RunningVenue
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until

ROOT = CONFIGS.parent


@pytest.fixture
def url(venue: RunningVenue) -> str:
    return f"http://{venue.host}:{venue.http_port}"


@pytest.fixture
def bolt_client(url: str) -> Iterator[Client]:
    with Client(url, "bolt") as client:
        yield client
        client.cancel_all()


def run_python(code: str) -> tuple[str, str]:
    command = [sys.executable, "-X", "dev", "-c", code]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    # Development mode reports unclosed resources, but also each callback that a busy machine has slowed down.
    return done.stdout, re.sub(r"(?m)^Executing <.* took [\d.]+ seconds\n", "", done.stderr)


def test_importing_the_package_loads_nothing_else() -> None:
    assert run_python("import sys, ordinal; print([it for it in sys.modules if 'ordinal.' in it])") == ("[]\n", "")


@pytest.mark.long
def test_the_guide_runs_and_a_client_needs_no_closing(url: str) -> None:
    code = re.findall(r"```python\n(.*?)```", (ROOT / "docs/bots/python.md").read_text(), re.DOTALL)[0]
    code += f"kept = Client('{url}', 'acme'); kept.get_book('ALFA'); Client('{url}', 'acme').list_orders()"
    assert run_python(code.replace("http://127.0.0.1:9080", url)) == ("new 9.50\n9.60\ncanceled\nPRICE_OFF_TICK\n", "")


@pytest.mark.long
def test_a_trade_appears_in_events_fills_book_and_positions(url: str, bolt_client: Client) -> None:
    def read_gains() -> dict[str, Decimal]:
        return {it.asset: it.quantity - it.net_deposits for it in bolt_client.get_positions().positions}

    cursor = bolt_client.get_cursor()
    assert bolt_client.get_book("GAMA").asks == []
    order = bolt_client.sell("GAMA", Decimal("1E+1"), 20.1, client_order_id="mine")
    bolt_client.sell("GAMA", 1, 21, time_in_force="gtc")
    with Client(url, "acme") as acme:
        assert acme.buy("GAMA", 4).average_price == Decimal("20.1")

    events = list(islice(bolt_client.follow_events(cursor), 3))
    assert [event.event for event in events] == ["accepted", "accepted", "fill"]
    assert bolt_client.list_fills("GAMA") == [events[2].fill]
    assert bolt_client.find_order("mine") == bolt_client.get_order(order.order_id) == events[2].order
    wait_for(lambda: bolt_client.get_book("GAMA").asks, [(Decimal("20.10"), 6), (21, 1)])
    assert bolt_client.get_book("GAMA").last == Decimal("20.10")
    gains = wait_until(read_gains, lambda it: it.get("GAMA"))
    assert (gains["GAMA"], gains["USD"]) == (-4, Decimal("80.40"))
    assert bolt_client.get_balances()["GAMA"].held == 0
    assert bolt_client.cancel_all("GAMA") == 2
    wait_for(lambda: bolt_client.get_book("GAMA").asks, [])


@pytest.mark.long
async def test_reject_of_a_retreat_has_the_canceled_order(url: str) -> None:
    await list_instrument(url, "GONE")
    async with connect_admin(url, "demo") as staff, AsyncClient(url, "acme") as acme:
        order = await acme.buy("GONE", 3, 10)
        await staff.halt("GONE", "news")
        with pytest.raises(RejectError, match=r"^INSTRUMENT_HALTED") as raised:
            await acme.replace(order.order_id, price=9)
    assert (raised.value.outcome.status, raised.value.outcome.reason) == ("canceled", "REPLACE_REFUSED")


@pytest.mark.long
async def test_lists_can_leave_out_a_settled_contract(url: str, venue: RunningVenue) -> None:
    async with connect_admin(url, "demo") as staff, AsyncClient(url, "acme") as acme, AsyncClient(url, "bolt") as bolt:
        await staff.set_instrument(Instrument(symbol="PAID", tick="1", lot="1", largest_order="9", cash_settled=True))
        await acme.sell("PAID", 1, 1)
        await bolt.buy("PAID", 1, 1)
        await staff.settle("PAID", "1", "the result", confirm=True)

    def find_contract(**options: Any) -> list[bool]:
        symbols = [it.symbol for it in client.list_instruments(**options)]
        closed = [it.asset for it in client.get_positions(**options).closed_positions]
        return ["PAID" in names for names in (symbols, closed, client.get_balances(**options))]

    with Client(url, "bolt") as client:
        wait_for(find_contract, [True, True, True])
        wait_for(lambda: find_contract(settled="none"), [False, False, False])
    async with connect(venue.ledger_url, "demo") as ledger:
        assert "PAID" in (await ledger.get_balances("BOLT")).balances
        assert "PAID" not in (await ledger.get_balances("BOLT", settled="none")).balances


@pytest.mark.long
async def test_a_statement_joins_its_pages_and_a_position_has_its_average(url: str) -> None:
    await list_instrument(url, "PAGE")
    async with AsyncClient(url, "acme") as acme, AsyncClient(url, "bolt") as bolt:
        await acme.sell("PAGE", 3, 10, display_quantity=1)
        await acme.sell("PAGE", 1, 12)
        await bolt.buy("PAGE", 4, 12)
        with patch("ordinal.api.member_messages.STATEMENT_TRANSACTIONS", 3):
            statement = await bolt.get_statement("2020-01-01")
        assert [it.price for it in statement.entries if it.asset == "PAGE"] == [12, 10, 10, 10]
        assert (set(statement.opening.values()), statement.next) == ({0}, None)
        assert statement.closing == {asset: it.total for asset, it in (await bolt.get_balances()).items()}
        assert [it.average_price for it in (await bolt.get_positions()).positions if it.asset == "PAGE"] == [10.5]
        with pytest.raises(ApiError, match="first_day: 2021-01-01 is after last_day, 2020-01-01"):
            await bolt.get_statement("2021-01-01", "2020-01-01")


async def list_instrument(url: str, symbol: str) -> None:
    async with connect_admin(url, "demo") as operator:
        await operator.set_instrument(Instrument(symbol=symbol, tick="0.05", lot="1", largest_order="1000"))
    with Client(url) as anyone:
        wait_until(anyone.list_instruments, lambda found: symbol in [each.symbol for each in found])


@pytest.mark.long
async def test_anyone_lists_more_trades_than_the_feed_keeps(
    venue: RunningVenue, url: str, caplog: pytest.LogCaptureFixture
) -> None:
    await list_instrument(url, "BUSY")
    seller = await venue.logged_on("ACME-1")
    prices = [10, 9, *[11] * 508]
    await seller.send(b"".join(seller.order_frame(f"s{at}", f"sell 1 BUSY {it}") for at, it in enumerate(prices)))
    await seller.until("|11=s509|")
    async with AsyncClient(url, "bolt") as bolt, AsyncClient(url) as anyone, connect_admin(url, "demo") as operator:
        await bolt.buy("BUSY", 510, 11)
        first, *_ = fills = (await bolt.list_fills("BUSY", None))[::-1]
        await operator.bust(first.trade_id, "error")
        async for _ in anyone.follow_book("BUSY"):
            if [each.volume for each in await anyone.list_candles("BUSY", "1d")] == [509]:
                break
        trades = await anyone.list_trades("BUSY", start="0001-01-01", end=first.time.date())
        assert [(it.id, it.time, it.price) for it in trades] == [(it.trade_id, it.time, it.price) for it in fills[1:]]
        assert await anyone.list_trades("BUSY", start=first.time + timedelta(microseconds=1)) == []
        assert (await anyone.list_trades("BUSY", limit=3), caplog.messages) == (trades[-3:], [])
        assert await anyone.list_trades("BUSY") == trades[-100:]
        assert caplog.messages == ["list_trades: only the latest 100 are returned; pass a start or a limit"]
        (candle,) = await anyone.list_candles("BUSY", "15m", start=first.time)
        assert (candle.open, candle.low, candle.close, candle.trades) == (10, 10, 11, 509)
        with pytest.raises(ApiError, match=r"^unauthorized: "):
            await anyone.list_orders()
    await seller.log_off()


async def test_removed_trades_are_an_error_only_after_a_start(caplog: pytest.LogCaptureFixture) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        trade = b'{"id": "a", "time": "2030-01-31T12:00:00Z", "price": "1", "quantity": "2", "aggressor": null}'
        writer.write(b'HTTP/1.0 200 OK\r\n\r\n{"trades": [%b], "history_removed": true}' % trade)
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with AsyncClient(url) as client:
            with pytest.raises(ApiError, match=r"^history_removed: .* give a later start") as removed:
                await client.list_trades("ALFA", start="2030-01-01")
            assert await client.list_trades("ALFA") == removed.value.outcome
    assert caplog.messages == ["list_trades: the venue no longer has the older trades of this range"]


@pytest.mark.long
async def test_a_book_is_followed_until_the_timeout_or_the_close(url: str) -> None:
    await list_instrument(url, "SEEN")
    async with AsyncClient(url) as anyone, AsyncClient(url, "bolt") as bolt:
        assert [book.bids async for book in anyone.follow_book("SEEN", timeout_s=0.01)] == [[]]
        books = anyone.follow_book("SEEN")
        assert (await anext(books)).bids == []
        await bolt.buy("SEEN", 2, "9.95")
        assert (await anext(books)).bids == [(Decimal("9.95"), 2)]
        await bolt.cancel_all("SEEN")
        assert (await anext(books)).bids == []
        assert anyone._books._socket is not None
        await anyone._books._socket.close()
        assert [(await anext(books)).stale for _ in range(2)] == [True, False]
        with patch.object(anyone._books, "_connect", side_effect=OSError):
            await anyone._books._socket.close()
            assert (await anext(books)).stale
            assert [book.stale async for book in anyone.follow_book("SEEN", timeout_s=0.01)] == [True]
        assert not (await anext(books)).stale
        with pytest.raises(ApiError, match=r"^unknown_symbol: "):
            await anext(anyone.follow_book("NONE", timeout_s=1))
    assert [book async for book in books] == []


@pytest.mark.long
def test_loops_with_a_timeout_lose_and_repeat_no_event(bolt_client: Client) -> None:
    def read(count: int, cursor: str | None = None, timeout_s: float = 0) -> list[str]:
        found: list[str] = []

        def read_once() -> int:
            nonlocal cursor
            for event in bolt_client.follow_events(cursor, timeout_s):
                found.append(event.client_order_id)
                cursor = cursor and event.cursor
            return len(found)

        wait_until(read_once, lambda it: it >= count)
        return found

    start = bolt_client.get_cursor()
    assert list(bolt_client.follow_events(timeout_s=0.01)) == list(bolt_client.follow_news(timeout_s=0)) == []
    for name in ("t1", "t2", "t3"):
        bolt_client.buy("ALFA", 1, 9, client_order_id=name)
    assert next(bolt_client.follow_events(timeout_s=DEADLINE_S)).client_order_id == "t1"  # as after a `break`
    assert read(2) == ["t2", "t3"]
    assert read(3, start, timeout_s=0.001) == ["t1", "t2", "t3"]
    loops = [bolt_client.follow_events(start, DEADLINE_S) for _ in range(3)]
    assert [next(loop).client_order_id for loop in loops * 2] == ["t1"] * 3 + ["t2"] * 3
    with pytest.raises(ApiError, match=r"^invalid_request: cursor"):
        next(bolt_client.follow_events("sym-9:1", DEADLINE_S))
    assert read(0) == []


@pytest.mark.long
async def test_every_list_makes_a_data_frame(url: str) -> None:
    await list_instrument(url, "ROWS")
    async with AsyncClient(url, "acme") as acme, AsyncClient(url, "bolt") as bolt:
        cursor = await acme.get_cursor()
        await acme.sell("ROWS", 5, "10.05")
        await bolt.buy("ROWS", 2)
        async with aclosing(acme.follow_events(cursor)) as stream:
            events = [await anext(stream) for _ in range(2)]
        async for book in acme.follow_book("ROWS"):
            if book.last:
                break
        fills = await acme.list_fills("ROWS")
        lists = {
            "price": (fills, await acme.list_orders("ROWS"), await acme.list_trades("ROWS"), book.asks),
            "close": (await acme.list_candles("ROWS"),),
            "tick": (await acme.list_instruments(),),
            "quantity": ((await acme.get_positions()).positions,),
            "amount": ((await acme.get_statement()).entries,),
        }
        await acme.cancel_all("ROWS")
    for column, results in lists.items():
        for rows in results:
            assert list(pandas.DataFrame(rows)[column]) == [getattr(row, column) for row in rows] != []
            assert str(to_frame(rows)[column].dtype) == "float64"
    exact = pandas.DataFrame(fills)
    assert ((exact.price * exact.quantity).sum(), str(exact.time.dt.tz)) == (Decimal("20.10"), "UTC")
    frame = to_frame(events)
    assert (list(frame["order.open_quantity"]), list(frame["fill.price"].fillna(0))) == ([5, 3], [0, 10.05])


@pytest.mark.long
def test_ctrl_c_interrupts_a_wait_that_no_signal_wakes(url: str) -> None:
    """`interrupt_main` only sets a flag, which is what Ctrl-C does on Windows."""
    code = f"""
import _thread, threading, ordinal
with ordinal.Client("{url}", "bolt") as client:
    threading.Timer(0.2, _thread.interrupt_main).start()
    try:
        next(client.follow_news())
    except KeyboardInterrupt:
        print(client.get_identity().participant)
"""
    assert run_python(code) == ("BOLT\n", "")


@pytest.mark.long
async def test_failures_have_codes(url: str) -> None:
    async with AsyncClient(url, "acme") as client:
        with pytest.raises(RejectError) as rejected:
            await client.buy("NONE", 1, 1)
        assert rejected.value.code == "UNKNOWN_SYMBOL"
        for code, call in (
            ("unknown_symbol", lambda: client.get_book("NONE")),
            ("unknown_order", lambda: client.cancel("sym-1-0")),
            ("invalid_request", lambda: client.buy("ALFA", float("nan"), 1)),
            ("invalid_request", lambda: client.buy("ALFA", "ten", 1)),
        ):
            with pytest.raises(ApiError, match=f"^{code}: "):
                await call()
        async with aclosing(client.follow_events("sym-9:1")) as events:
            with pytest.raises(ApiError, match=r"^invalid_request: cursor"):
                await anext(events)
        with pytest.raises(ApiError, match=r"Invalid value - at `\$.quantity`; allowed: .* without a sign"):
            await client.buy("ALFA", -1, 1)
    async with AsyncClient(url.removeprefix("http://"), "acme") as client:
        with pytest.raises(ApiError, match="not a valid URL; give one such as http://"):
            await client.buy("ALFA", 1, 1)
    for address, token, code in ((url, "wrong", "unauthorized"), ("http://127.0.0.1:1", "acme", "unreachable")):
        async with AsyncClient(address, token) as client:
            with pytest.raises(ApiError, match=f"^{code}: "):
                await client.buy("ALFA", 1, 1)


@pytest.mark.long
def test_only_an_omitted_price_makes_a_market_or_stop_order(bolt_client: Client) -> None:
    last: Any = bolt_client.get_book("BETA").last
    with pytest.raises(ApiError, match=r"^invalid_request: price: None is not a price"):
        bolt_client.buy("BETA", 1, last)
    with pytest.raises(ApiError, match=r"^invalid_request: stop_price: None is not a price"):
        bolt_client.sell("BETA", 1, stop_price=last)
    assert bolt_client.buy("BETA", 1, stop_price=50).type == "stop"
    assert bolt_client.buy("BETA", 1, 51, stop_price=50).type == "stop_limit"


@pytest.mark.long
def test_a_client_has_every_term_and_its_orders_go_with_it(url: str, bolt_client: Client) -> None:
    expiry = datetime(2200, 1, 1, tzinfo=UTC)
    cursor = bolt_client.get_cursor()
    with Client(url, "bolt", cancel_on_disconnect=True) as bot:
        quote = bot.sell("ALFA", 100, 90, display_quantity=10.0, self_trade_prevention="cancel_both")
        assert bot.replace(quote.order_id, display_quantity=5).display_quantity == 5
        dated = bot.sell("ALFA", 100, 90, expire_time=expiry)
        assert (dated.time_in_force, dated.expire_time) == ("gtd", expiry)
        with pytest.raises(RejectError, match="NO_OPPOSITE_ORDERS"):
            bot.sell("BETA", 1, type="market_to_limit")
    canceled = next(event.order for event in bolt_client.follow_events(cursor) if event.event == "canceled")
    assert (canceled.order_id, canceled.reason) == (quote.order_id, "CANCEL_ON_DISCONNECT")
    wait_for(bolt_client.list_orders, [])


@pytest.mark.long
def test_values_from_pandas_are_arguments(bolt_client: Client) -> None:
    expiry, is_passive = pandas.Timestamp("2200-01-01T01:00:00.000001999+01:00"), pandas.Series([1]).gt(0).iloc[0]
    order = bolt_client.buy("ALFA", pandas.Series([3]).iloc[0], 9, expire_time=expiry, post_only=is_passive)
    assert (order.quantity, order.expire_time, order.post_only) == (3, datetime(2200, 1, 1, 0, 0, 0, 1, UTC), True)
    with pytest.raises(ApiError, match=r"^invalid_request: order_id: .* is not text; pass the order's order_id"):
        bolt_client.cancel(order)
    with pytest.raises(ApiError, match=r"^invalid_request: .* cannot be sent"):
        bolt_client.replace(order.order_id, post_only=pandas.Series([True, False]))
    with pytest.raises(ApiError, match=r"^invalid_request: first_day: .* is a time; pass a day"):
        bolt_client.get_statement(expiry)


@pytest.mark.long
def test_an_empty_result_has_its_columns(bolt_client: Client) -> None:
    client, book = bolt_client, bolt_client.get_book("DLTA")
    lists = (client.list_fills("DLTA"), client.list_orders("DLTA"), client.list_trades("DLTA"), book.bids, book.asks)
    for rows in (*lists, client.get_statement("2199-01-01").entries):
        assert (rows, to_frame(rows).price.sum()) == ([], 0)
    assert list(to_frame(client.list_candles("DLTA")).start.dt.hour) == []
    assert "headline" in to_frame(client.list_news())


@pytest.mark.long
async def test_one_address_can_follow_500_books(url: str) -> None:
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as http, AsyncClient(url, "acme") as last:
        sockets = [await http.ws_connect(f"{url}/api/v1/stream") for _ in range(499)]
        assert (await last.get_book("ALFA")).symbol == "ALFA"
        await asyncio.gather(*(socket.close() for socket in sockets))


@pytest.mark.long
async def test_a_rejected_token_does_not_decide_a_lost_attempt(venue: RunningVenue) -> None:
    connections = count()

    async def drop_first(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"}")
        if next(connections):
            replies, requests = await asyncio.open_connection(venue.host, venue.http_port)
            requests.write(request)
            writer.write(await replies.readuntil(b"}"))
            requests.close()
        writer.close()

    async with await asyncio.start_server(drop_first, "127.0.0.1") as proxy:
        url = f"http://127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
        async with AsyncClient(url, "revoked") as client:
            with pytest.raises(ApiError, match=r"^outcome_unknown: no outcome yet \(unauthorized: ") as unknown:
                await client.buy("ALFA", 1, 1, client_order_id="lost")
    assert unknown.value.outcome == "lost"


async def test_a_throttled_retry_does_not_decide_a_lost_attempt() -> None:
    codes = iter((None, "THROTTLED", "ORDER_ENDED"))

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"}")
        if code := next(codes):
            writer.write(b'HTTP/1.0 422 Rejected\r\n\r\n{"code": "%b", "message": ""}' % code.encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with AsyncClient(url, "acme") as client:
            with pytest.raises(RejectError, match=r"^ORDER_ENDED"):
                await client.replace("sym-1-1", quantity=5)


@pytest.mark.long
def test_the_market_maker_quotes_against_its_position(url: str, bolt_client: Client) -> None:
    def read_quotes() -> list[str]:
        book = bolt_client.get_book("ALFA")
        return [f"{level.quantity} @ {level.price}" for level in (*book.bids, *book.asks)]

    command = [sys.executable, ROOT / "examples/market_maker.py", url, "acme", "ALFA"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as maker:
        try:
            wait_for(read_quotes, ["10 @ 9.95", "10 @ 10.05"])
            bolt_client.sell("ALFA", 10, "9.95")
            wait_for(read_quotes, ["10 @ 9.94", "10 @ 10.04"])
            maker.send_signal(signal.SIGINT)
            assert maker.communicate(timeout=DEADLINE_S)[0] == "position 0\nposition 10\n"
        finally:
            maker.kill()
    wait_for(read_quotes, [])


@pytest.mark.long
def test_the_market_maker_quotes_a_contract_and_the_book_shows_its_result(venue: RunningVenue, url: str) -> None:
    terms = "--tick 0.01 --lot 1 --largest-order 100 --cash-settled --max-price 1 --closes-at 2199-01-01T00:00:00Z"
    assert admin(venue, "instrument", "add", "RAIN", *terms.split())[0] == 0
    assert admin(venue, "participant", "add", "MAKER", "--credit-check", "--set", "credit_lines.USD=10")[0] == 0
    code, text = admin(venue, "token", "add", "maker", "--role", "trader", "--participant", "MAKER")
    assert code == 0, text
    (token,) = re.findall(r"ordinal_\S+", text)
    with Client(url, token) as client:
        wait_for(lambda: "RAIN" in venue.http("/api/v1/instruments")[1], True)
        assert client.get_instrument("RAIN").max_price == 1
        with pytest.raises(ApiError, match="no instrument has the symbol 'RAI'"):
            client.get_instrument("RAI")
        with subprocess.Popen([sys.executable, ROOT / "examples/market_maker.py", url, token, "RAIN"]) as maker:
            try:
                wait_for(lambda: sorted(str(order.price) for order in client.list_orders("RAIN")), ["0.45", "0.55"])
            finally:
                maker.kill()
        assert client.get_book("RAIN").announced_price is None
        assert admin(venue, "instrument", "settle", "RAIN", "--price", "0", "--after", "3600")[0] == 0
        wait_for(lambda: client.get_book("RAIN").announced_price, 0)
        book = client.get_book("RAIN")
    assert (str(book.closes_at), book.open_interest, book.settlement_price) == ("2199-01-01 00:00:00+00:00", 0, None)
    assert book.settles_at < book.closes_at


@pytest.mark.long
def test_the_default_limit_of_fills_is_reported_once(
    url: str, bolt_client: Client, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ordinal.client.member._DEFAULT_FILLS", 2)
    bolt_client.sell("DLTA", 3, "10")
    with Client(url, "acme") as acme:
        for _ in range(2):
            acme.buy("DLTA", 1, "10")
        assert (len(acme.list_fills("DLTA")), caplog.messages) == (2, [])
        acme.buy("DLTA", 1, "10")
        assert [len(acme.list_fills("DLTA", limit)) for limit in (1, None)] == [1, 3]
        assert caplog.messages == []
        assert [len(acme.list_fills("DLTA")) for _ in range(2)] == [2, 2]
    assert caplog.messages == ["list_fills: only the latest 2 fills are returned; pass limit=None for all"]
