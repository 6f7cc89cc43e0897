"""The REST and WebSocket API of a running venue. Each test that trades has its own instrument."""

import asyncio
import json
import random
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from unittest.mock import ANY

import aiohttp
import pytest
from openapi_spec_validator import validate

from tests.kit.configs import write_demo
from tests.kit.fix_client import FixClient
from tests.kit.macos import needs_linux
from tests.kit.operations import admin, administer
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.web.public_api.api_client import DOCUMENT, ApiClient, Json, RebuiltBook, Stream, open_api
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

INSTRUMENTS = "".join(
    f'\n[[instrument]]\nsymbol = "{symbol}"\npartition = "sym-1"\ntick = "{tick}"\nlot = "{lot}"\nlargest_order = 999\n'
    + 'min_notional = "0.05"\nname = "Bitcoin"\nidentifiers.ric = "BTC="\n' * (symbol == "BTC/USD")
    for symbol, tick, lot in (("BTC/USD", "0.5", "0.001"), *((name, "0.01", "1") for name in ("DEEP", "WIDE", "HALT")))
)
LIMITS = """
[limits]
max_open_orders = 100_000
records_per_s = 1_000_000
market_data_stale_ms = 600_000
stall_timeout_ms = 120_000
http_client_timeout_ms = 5_000
websocket_connections = 6
websocket_subscriptions = 2
websocket_buffer_bytes = 65_536
"""


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("api")
    config = write_demo(directory, append=INSTRUMENTS + LIMITS, market_data=True)
    with running_venue(directory / "data", config) as running:
        yield running
    assert [event for event in running.events() if event["level"] == "error"] == []
    assert "Traceback" not in running.log.read_text()


@pytest.fixture
async def api(venue: RunningVenue) -> AsyncIterator[ApiClient]:
    async with open_api(venue) as client:
        await client.wait_for("instruments", lambda body: len(body["instruments"]) == 8)
        yield client


@pytest.fixture
async def member(venue: RunningVenue) -> AsyncIterator[FixClient]:
    client = await venue.logged_on("ACME-1")
    yield client
    await client.log_off()


async def enter(member: FixClient, *orders: str) -> list[str]:
    """Enter orders whose ClOrdID is their text, and return the reports up to the last acknowledgement."""
    await member.send(b"".join(member.order_frame(terms.replace(" ", "_"), terms) for terms in orders))
    return await member.until(f"|11={orders[-1].replace(' ', '_')}|")


def level(price: str, quantity: str, orders: int = 1) -> Json:
    return {"price": price, "quantity": quantity, "orders": orders}


def summarize_changes(update: Json) -> list[str]:
    return [" ".join(str(value) for value in change.values()) for change in update["changes"]]


async def test_served_openapi_document_is_valid(api: ApiClient) -> None:
    async with api.session.get("/api/v1/openapi.json") as response:
        assert await response.json() == DOCUMENT
    validate(DOCUMENT)


async def test_rest_shows_the_book_trades_and_candles(api: ApiClient, member: FixClient) -> None:
    symbol = "BTC/USD"
    await enter(member, f"buy 0.2 {symbol} 99.5", f"buy 0.3 {symbol} 99.5", f"buy 0.1 {symbol} 99")
    await enter(member, f"sell 0.001 {symbol} 100", f"sell 0.5 {symbol} 101", f"buy 0.004 {symbol} 101")
    trades = (await api.wait_for("trades", lambda body: body["trades"], symbol=symbol))["trades"]
    assert trades == [
        {"id": ANY, "time": ANY, "price": "100.0", "quantity": "0.001", "aggressor": "buy"},
        {"id": ANY, "time": ANY, "price": "101.0", "quantity": "0.003", "aggressor": "buy"},
    ]
    latest = {"symbol": symbol, "trades": trades[1:], "has_more": True, "next": None, "history_removed": False}
    assert await api.get("trades", symbol=symbol, limit=1) == (200, latest)
    assert not (await api.get("trades", symbol=symbol, limit=2))[1]["has_more"]
    bids, asks = [level("99.5", "0.500", 2), level("99.0", "0.100")], [level("101.0", "0.497")]
    book = {"symbol": symbol, "book_sequence": 7, "position": ANY, "time": trades[0]["time"], "status": "continuous"}
    book |= {"stale": False, "indication": None, "status_reason": None, "band": None, "auction_end": None}
    assert await api.get("book", symbol=symbol, depth=0) == (200, book | {"bids": bids, "asks": asks})
    assert (await api.get("book", symbol=symbol, depth=1))[1]["bids"] == bids[:1]
    totals = {"open": "100.0", "high": "101.0", "low": "100.0", "volume": "0.004", "trades": 2}
    candle = totals | {"close": "101.0", "start": trades[0]["time"][:13] + ":00:00.000000Z"}
    assert (await api.get("candles", symbol=symbol, interval="1h"))[1]["candles"] == [candle]
    assert {
        "symbol": symbol, "partition": "sym-1", "status": "continuous", "stale": False, "tick": "0.5", "lot": "0.001",
        "base": "BTC", "quote": "USD", "bid": bids[0], "ask": asks[0], "statistics": totals | {"last": "101.0"},
        "close": None, "previous_close": None, "indication": None, "min_notional": "0.05", "status_reason": None,
        "band": None, "auction_end": None,
        "name": "Bitcoin", "identifiers": {"ric": "BTC="}, "settlement_price": None, "cash_settled": False,
        "description": None, "max_price": None, "max_position": None, "closes_at": None, "open_interest": None,
        "announced_price": None, "settles_at": None,
    } in (await api.get("instruments"))[1]["instruments"]  # fmt: skip


@pytest.mark.parametrize(
    ("name", "query", "status", "text"),
    [
        ("book", {"symbol": "NONE"}, 404, "no instrument 'NONE'"),
        ("book", {}, 400, "missing required field `symbol`"),
        ("book", {"symbol": "ALFA", "depth": -1}, 400, "Expected `int` >= 0 - at `$.depth`"),
        ("book", {"symbol": "ALFA", "levels": 3}, 400, "unknown field `levels`"),
        ("trades", {"symbol": "ALFA", "limit": 10_001}, 400, "Expected `int` <= 10000 - at `$.limit`"),
        ("trades", {"symbol": "NONE", "start": "2030-01-01T00:00:00Z"}, 404, "no instrument 'NONE'"),
        ("trades", {"symbol": "ALFA", "start": "2030-01-01T00:00:00"}, 400, "`$.start`; allowed: a time with a zone"),
        ("trades", {"symbol": "ALFA", "start": "2030-01-02T00:00:00Z", "end": "2030-01-01T00:00:00Z"}, 400, "before"),
        ("candles", {"symbol": "ALFA", "cursor": "1"}, 400, "`$.cursor`; allowed: the `next`"),
        ("candles", {"symbol": "ALFA", "interval": "2m"}, 400, "Invalid enum value '2m'"),
        ("stream", {}, 400, "needs a WebSocket handshake"),
    ],
)
async def test_invalid_request_is_explained(api: ApiClient, name: str, query: Json, status: int, text: str) -> None:
    answered, error = await api.get(name, **query)
    assert answered == status
    assert text in error["message"]


async def test_foreign_host_and_origin_are_rejected(api: ApiClient) -> None:
    for path, status in (("/", 403), ("/api/v1/instruments", 403), ("/metrics", 403), ("/health/live", 403)):
        async with api.session.get(path, headers={"Host": "evil.test"}) as response:
            assert response.status == status
            assert response.headers["Content-Security-Policy"].startswith("default-src 'self';")
    with pytest.raises(aiohttp.WSServerHandshakeError, match="403"):
        await api.connect(origin="http://evil.test")


async def test_public_metrics_name_no_participant(venue: RunningVenue, api: ApiClient) -> None:
    secret = administer(venue, "token", "add", "scraper").split()[-1]
    for headers, has_names in (({}, False), ({"Authorization": f"Bearer {secret}"}, True)):
        async with api.session.get("/metrics", headers=headers) as response:
            text = await response.text()
        assert ("ordinal_position{" in text, "ACME" in text) == (True, has_names)


async def test_static_route_serves_no_other_file(api: ApiClient) -> None:
    for path in (
        "/static/",
        "/static/..%2Faccess.py",
        "/static/%2Fetc%2Fpasswd",
        "/static/%00",
        "/static/" + "a" * 400,
    ):
        async with api.session.get(path) as response:
            assert response.status == 404


async def test_level_that_moves_into_view_is_sent(api: ApiClient, member: FixClient) -> None:
    await enter(member, *(f"buy 10 DEEP {price}" for price in range(1, 6)))
    await api.wait_for("book", lambda book: len(book["bids"]) == 5, symbol="DEEP")
    stream = await api.connect()
    await stream.subscribe("DEEP", 3)
    await member.cancel("C1", "buy_10_DEEP_5", symbol="DEEP")
    assert summarize_changes(await stream.receive()) == ["delete buy 5.00 0 0", "new buy 2.00 10 1"]
    await enter(member, "buy 7 DEEP 1")  # outside the view, so it causes no message
    await api.wait_for("book", lambda book: book["book_sequence"] == 7, symbol="DEEP")
    await enter(member, "buy 1 DEEP 6")
    update = await stream.receive()
    assert summarize_changes(update) == ["delete buy 2.00 0 0", "new buy 6.00 1 1"]
    assert (update["previous_book_sequence"], update["book_sequence"]) == (6, 8)


async def test_halt_is_sent_as_an_update(venue: RunningVenue, api: ApiClient) -> None:
    stream = await api.connect()
    await stream.subscribe("HALT", 1)
    await asyncio.to_thread(admin, venue, "instrument", "halt", "HALT", "--why", "news")
    update = await stream.receive()
    assert (update["status"], update["changes"], update["book_sequence"]) == ("halted", [], 1)


async def test_rejected_requests_leave_subscriptions_intact(api: ApiClient, member: FixClient) -> None:
    stream = await api.connect()
    await stream.subscribe("GAMA", 1)
    await stream.subscribe("DLTA", 1)
    requests = [("subscribe", "GAMA"), ("subscribe", "NONE"), ("subscribe", "ALFA"), ("unsubscribe", "ALFA"), ("x", "")]
    replies = [await stream.request(*request) for request in requests]
    assert [(reply["code"], reply["symbol"]) for reply in replies] == [
        ("duplicate_subscription", "GAMA"),
        ("unknown_symbol", "NONE"),
        ("too_many_subscriptions", "ALFA"),
        ("unknown_subscription", "ALFA"),
        ("invalid_request", None),
    ]
    assert await stream.request("unsubscribe", "DLTA") == {"type": "unsubscribed", "symbol": "DLTA"}
    await enter(member, "buy 1 DLTA 5", "buy 1 GAMA 4", "buy 1 GAMA 3")
    update = await stream.receive()
    assert (update["symbol"], summarize_changes(update)) == ("GAMA", ["new buy 4.00 1 1"])
    assert await stream.receive(heartbeats=True) == {"type": "heartbeat", "time": ANY, "stale_symbols": []}


async def trade_randomly(member: FixClient, rounds: int) -> list[str]:
    """Enter crossing orders in BETA and cancel some. Return the reports."""
    generator, reports = random.Random(20), []
    for round_number in range(rounds):
        sides = [generator.choice(("buy", "sell")) for _ in range(20)]
        for number, side in enumerate(sides):
            price = generator.randint(990, 1003) if side == "buy" else generator.randint(997, 1010)
            await member.order(f"R{round_number}-{number}", f"{side} {generator.randint(1, 30)} BETA {price / 100:.2f}")
        for number in range(8):
            await member.cancel(f"C{round_number}-{number}", f"R{round_number}-{number}", sides[number], "BETA")
        reports += await member.until(f"|11=C{round_number}-7|")
    return reports


async def test_rebuilt_books_equal_the_matchers(venue: RunningVenue, api: ApiClient, member: FixClient) -> None:
    """Subscribers join while orders arrive. At equal book sequence numbers, all must hold the same levels."""
    seen: dict[int, list[tuple[int, int, Json]]] = {}

    async def follow(stream: Stream, depth: int, resubscribe_every: int, slow: bool) -> RebuiltBook:
        book, count = await stream.subscribe("BETA", depth, slow=slow), 0
        while True:
            entry = (depth, book.latest["position"], book.list_levels())
            seen.setdefault(book.latest["book_sequence"], []).append(entry)
            if any(bid["quantity"] == "99999" for bid in entry[2]["bids"]):
                return book
            book.apply(await stream.receive())
            if (count := count + 1) % resubscribe_every == 0:
                assert (await stream.request("unsubscribe", "BETA"))["type"] == "unsubscribed"
                book = await stream.subscribe("BETA", depth, slow=slow)

    styles = ((0, 10**9, False), (0, 10**9, True), (0, 3, False), (1, 4, True), (3, 5, False), (3, 10**9, True))
    followers = [asyncio.create_task(follow(await api.connect(), *style)) for style in styles]
    await api.wait_for("instruments", lambda _: len(seen.get(0, ())) == len(styles))
    reports = await trade_randomly(member, 40)
    # The first order takes every bid, so that the second is the best bid, which all depths see.
    reports += await enter(member, "sell 100000 BETA 9.00", "buy 99999 BETA 1.00")
    complete, slow, *_ = await asyncio.gather(*followers)

    assert slow.trades == complete.trades
    assert len(complete.trades) == complete.latest["statistics"]["trades"] > 100
    assert (
        len({trade["id"] for trade in complete.trades})
        == sum("|150=F|" in report and "|55=BETA|" in report for report in reports) // 2
    )
    for views in seen.values():
        for _, _, full in (view for view in views if view[0] == 0):
            for depth, _, levels in views:
                assert levels == {side: full[side][: depth or None] for side in full}
    full_views = [view for _, views in sorted(seen.items()) for view in views if view[0] == 0]
    for _, position, levels in (full_views[len(full_views) // 2], full_views[-1]):
        arguments = ("book", str(venue.config), "BETA", "--data", str(venue.data), "--as-of", str(position), "--json")
        printed = json.loads((await asyncio.to_thread(ordinal, *arguments)).stdout)
        assert levels == {"bids": printed["bids"], "asks": printed["asks"]}


@needs_linux
async def test_slow_client_is_closed_and_delays_nobody(venue: RunningVenue, api: ApiClient, member: FixClient) -> None:
    def create_small_socket(_address: object) -> socket.socket:
        created = socket.socket()
        created.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        return created

    async with open_api(venue, socket_factory=create_small_socket) as slow_api:
        slow, fast = await slow_api.connect(), await api.connect()
        await slow.subscribe("WIDE", 0)
        book = await fast.subscribe("WIDE", 1)
        transport = slow.socket._writer.transport
        transport.pause_reading()
        price = 0
        while price < 6_000:
            await enter(member, *(f"buy 1 WIDE {price + step}" for step in range(1, 201)))
            price += 200
            while book.list_levels()["bids"] != [level(f"{price}.00", "1")]:
                book.apply(await fast.receive())
        await until(lambda: "slow WebSocket client disconnected" in venue.log.read_text(), 0.1)
        transport.resume_reading()
        reason = "slow consumer: more than 65536 bytes unsent; read faster or subscribe to less"
        assert await slow.wait_closed() == (4000, reason)

    # The book is now larger than the send buffer, which must not prevent a snapshot.
    assert len((await (await api.connect()).subscribe("WIDE", 0)).latest["bids"]) == price

    async def fetch(path: str) -> None:
        async with api.session.get(path) as response:
            assert response.status == 200
            await response.read()

    flood = [asyncio.create_task(fetch("/api/v1/book?symbol=WIDE&depth=0")) for _ in range(80)]
    await asyncio.wait(flood, return_when=asyncio.FIRST_COMPLETED)
    await fetch("/health/live")
    await fetch("/api/v1/book?symbol=WIDE&depth=10")
    async with open_api(venue, local_addr=("127.0.0.2", 0)) as other:
        assert (await other.get("instruments"))[0] == 200
    assert not all(task.done() for task in flood), "other requests waited for the whole flood"
    await asyncio.gather(*flood)


async def test_misbehaving_client_is_closed_with_a_code(api: ApiClient) -> None:
    large, binary, rapid = [await api.connect() for _ in range(3)]
    await large.socket.send_str(" " * 1024)
    assert (await large.receive())["code"] == "invalid_request"
    await large.socket.send_str(" " * 1025)
    await binary.socket.send_bytes(b"{}")
    for _ in range(3000):
        await rapid.socket.pong()
    assert [await stream.wait_closed() for stream in (large, binary, rapid)] == [
        (1009, ""),
        (1003, "binary message; send JSON as text"),
        (1008, "more than 100 messages in a second; send fewer"),
    ]


async def test_connections_are_limited_and_released(api: ApiClient) -> None:
    async def connect_when_free() -> Stream:
        async with asyncio.timeout(DEADLINE_S):
            while True:
                with suppress(aiohttp.WSServerHandshakeError):
                    return await api.connect()
                await asyncio.sleep(0.02)

    streams = [await connect_when_free() for _ in range(6)]
    with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
        await api.connect()
    streams.pop().socket._writer.transport.abort()
    await (await connect_when_free()).subscribe("ALFA", 1)


async def test_documented_example_prints_the_best_prices(
    venue: RunningVenue, api: ApiClient, member: FixClient
) -> None:
    page = (ROOT / "docs" / "bots" / "http-api.md").read_text()
    program = page.partition("```python\n")[2].partition("```")[0].replace("9080", str(venue.http_port))
    process = await asyncio.create_subprocess_exec(sys.executable, "-uc", program, stdout=asyncio.subprocess.PIPE)
    try:
        async with asyncio.timeout(DEADLINE_S):
            assert await process.stdout.readline() == b"bid None ask None\n"
            await enter(member, "buy 10 ALFA 9.90")
            assert await process.stdout.readline() == b"bid 9.90 ask None\n"
    finally:
        process.kill()
        await process.communicate()
