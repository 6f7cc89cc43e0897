"""The HTTP APIs during a large event, and during pauses of the venue or of the monitor."""

import asyncio
import json
from collections.abc import Iterator

import aiohttp
import pytest

from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.member_client import MemberStream, build_order, open_member
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S, until
from tests.ordinal.web.public_api.api_client import RebuiltBook, open_api

pytestmark = pytest.mark.long

TRADES = 10_000
LIMITS = """
[limits]
max_open_orders = 1_000_000
records_per_s = 1_000_000
messages_per_s = 1_000_000
stall_timeout_ms = 120_000
hang_timeout_s = 600
"""


@pytest.fixture(scope="module")
def venue(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningVenue]:
    directory = tmp_path_factory.mktemp("bursts")
    config = write_demo(directory, DISTANT_DAY_END, append=LIMITS, market_data=True, clearing=True, layout="standard")
    with running_venue(directory / "data", config) as running:
        yield running
    assert "Traceback" not in running.log.read_text()


async def read_trades(socket: aiohttp.ClientWebSocketResponse, depth: int, count: int) -> tuple[int, int]:
    """Follow a book until it has had `count` trades. Return the number of distinct trades, and of the bids left."""
    book, sequence = None, 0
    while book is None or len(book.trades) < count:
        message = json.loads(await socket.receive_str())
        assert message["sequence"] == (sequence := sequence + 1)
        if message["type"] == "snapshot":
            book = RebuiltBook(message, depth)
        elif message["type"] == "update" and book is not None:
            book.apply(message)
    return len({trade["id"] for trade in book.trades}), len(book.list_levels()["bids"])


async def count_fills(stream: MemberStream, count: int) -> int:
    """Read events until there have been `count` fills, and return the number of distinct ones."""
    fills: list[str] = []
    while len(fills) < count:
        message = await stream.socket.receive_json()
        assert message["type"] in ("event", "heartbeat"), message
        if message.get("event") == "fill":
            fills.append(message["cursor"])
    return len(set(fills))


async def test_prompt_readers_get_every_trade_and_fill_of_a_large_cross(venue: RunningVenue) -> None:
    async with asyncio.timeout(3 * DEADLINE_S), open_api(venue) as api, open_member(venue, "bolt") as bolt:
        buyer = await venue.logged_on("ACME-1")
        for first in range(0, TRADES, 500):
            orders = (buyer.order_frame(f"B{it}", f"buy 1 ALFA {it // 4 + 1}") for it in range(first, first + 500))
            await buyer.send(b"".join(orders))
            await buyer.until(f"|11=B{first + 499}|")
        await buyer.log_off()
        await api.wait_for("book", lambda book: book["book_sequence"] >= TRADES, symbol="ALFA")
        async with bolt.open_stream(cancel_on_disconnect=True) as stream, asyncio.TaskGroup() as group:
            fills, readers = group.create_task(count_fills(stream, TRADES + 1)), []
            for depth in (0, 0, 10, 1):
                socket = (await api.connect(max_msg_size=2**20)).socket  # the default of the library `websockets`
                await socket.send_json({"type": "subscribe", "symbol": "ALFA", "depth": depth})
                readers.append(group.create_task(read_trades(socket, depth, TRADES + 1)))
            await api.get("book", symbol="ALFA", depth=0)  # it waits for the snapshots
            await bolt.enter("sell", str(TRADES + 1), "1")
            async with open_member(venue, "acme") as acme:
                await acme.enter("buy", "1", "1")
        assert ([reader.result() for reader in readers], fills.result()) == ([(TRADES + 1, 0)] * 4, TRADES + 1)


async def test_pause_of_the_log_does_not_trigger_cancel_on_disconnect(venue: RunningVenue) -> None:
    async with open_member(venue, "bolt") as bolt, bolt.open_stream(cancel_on_disconnect=True) as stream:
        quote = await bolt.enter(symbol="BETA")
        assert (await stream.receive())["event"] == "accepted"
        replies = asyncio.create_task(read_replies(stream, 150))
        with venue.paused(venue.find("sequencer")):
            for number in range(150):  # more than `member_socket_requests`, so the pongs wait behind them
                order = build_order(symbol="BETA", time_in_force="ioc")
                await stream.socket.send_json({"type": "enter", "request_id": f"r{number}", "order": order})
            await asyncio.sleep(7)  # longer than `member_silence_s`, and than two heartbeats of the hop
        assert await replies == {"order"}
        assert (await bolt.expect("GET", f"orders/{quote['order_id']}"))["status"] == "new"


async def read_replies(stream: MemberStream, count: int) -> set[str]:
    """Return the types of the next replies, or for errors their codes."""
    replies = [await stream.receive("event") for _ in range(count)]
    return {reply.get("code", reply["type"]) for reply in replies}


async def test_long_stop_of_the_monitor_refuses_late_orders_and_cancels_on_disconnect(venue: RunningVenue) -> None:
    async with (
        open_member(venue, "acme") as acme,
        acme.open_stream() as stream,
        open_member(venue, "bolt") as bolt,
        bolt.open_stream(cancel_on_disconnect=True) as watched,
    ):
        await bolt.enter(symbol="BETA")
        first, second = [(await acme.enter(symbol="GAMA"))["order_id"] for _ in range(2)]
        with venue.paused(venue.find("monitor")):
            await stream.socket.send_json({"type": "enter", "request_id": "r", "order": build_order(symbol="GAMA")})
            calls = asyncio.gather(
                acme.fail("POST", "orders", build_order(symbol="GAMA")),
                acme.fail("PATCH", f"orders/{first}", {"client_order_id": "late", "quantity": "4"}),
                acme.expect("DELETE", f"orders/{second}"),
            )
            await asyncio.sleep(10.5)  # longer than `member_request_timeout_s`
            await until(
                lambda: any("PEER_SILENT" in event["reason"] for event in venue.poll_events("disconnected")), 0.1
            )
        assert (await calls)[:2] == [(503, "not_ready"), (422, "STALE_ORDER")]
        assert (await stream.receive("event"))["code"] == "not_ready"
        orders = (await acme.expect("GET", "orders", symbol="GAMA"))["orders"]
        assert [(order["order_id"], order["quantity"]) for order in orders] == [(first, "4")]
        assert [(await watched.receive())["order"]["reason"] for _ in range(2)] == [None, "CANCEL_ON_DISCONNECT"]
