"""Stock QuickFIX subscribers rebuild the book while orders flow and processes are killed."""

import asyncio
import itertools
import json
import os
import random
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import quickfix

from gateway.fix.dictionary.tags import Version
from tests.gateway.market_data.books import BID, OFFER, RebuiltBook, parse_refresh
from tests.kit.configs import ALL_LAYOUTS, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.members import Trader
from tests.kit.operations import administer
from tests.kit.program import checkout
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.stock_quickfix import StockClient
from tests.kit.waiting import DEADLINE_S, until_equal
from tests.soak import soak_except

pytestmark = pytest.mark.long

VICTIMS = (
    ("marketdata:sym-1:a",),
    ("marketdata:sym-1:a", "marketdata:sym-1:b"),
    ("matcher:sym-1:a", "matcher:sym-1:b"),
    ("sequencer",),
)
"""The roles whose processes are killed together, after the market data gateway."""
LIMITS = """
[limits]
checkpoint_records = 500
crashes_per_minute = 1000
conflation_ms = 20
stall_timeout_ms = 120_000  # restarting both matchers can take long enough to close the gate
"""
SYMBOLS = ("ALFA", "GAMA")
SESSIONS = {"ACME-MD": Version.FIX_4_2, "BOLT-MD": Version.FIX_4_4, "CRUX-MD": Version.FIX_5_0_SP2}
MAX_SUBSCRIPTIONS = 6

Levels = dict[str, list[tuple[str, str, int]]]


class StockSubscriber:
    """Keeps a book for each MDReqID and symbol. `active` lists the subscriptions of the current connection."""

    def __init__(self, client: StockClient, rng: random.Random) -> None:
        self.client = client
        self.books: dict[tuple[str, str], RebuiltBook] = {}
        self.active: list[str] = []
        self._rng = rng
        self._is_logged_on = True

    def subscribe(self) -> None:
        if not self._is_logged_on:
            return
        if len(self.active) == MAX_SUBSCRIPTIONS:  # the oldest stays, so that it lives through the kills
            self.client.send("V", {262: self.active.pop(1), 263: "2"}, timed=False)
        request_id, depth = f"M{len(self.books)}", self._rng.choice((0, 0, 1, 2, 3))
        message = quickfix.Message()
        message.getHeader().setField(35, "V")
        for tag, value in {262: request_id, 263: "1", 264: str(depth), 265: self._rng.choice("0111")}.items():
            message.setField(tag, value)
        for count_tag, tag, values in ((267, 269, "012478"), (146, 55, SYMBOLS)):
            for value in values:
                group = quickfix.Group(count_tag, tag)
                group.setField(tag, value)
                message.addGroup(group)
        self.books |= {(request_id, symbol): RebuiltBook(depth) for symbol in SYMBOLS}
        self.active.append(request_id)
        quickfix.Session.sendToTarget(message, self.client.session)

    def read(self) -> None:
        """Apply what QuickFIX has received. The books check every entry."""
        while not self.client.events.empty():
            self._is_logged_on, self.active = self.client.events.get() == "logon", []
        while not self.client.reports.empty():
            fields, entries = parse_refresh(self.client.reports.get())
            if fields[35] in ("W", "X"):
                self.books[fields[262], fields.get(55) or entries[0][55]].apply(fields, entries)
            else:
                assert fields[35] == "B" or fields[58].startswith("MD_UNKNOWN_REQUEST_ID"), fields
        assert self.client.rejected == []

    def find_differences(self, expected: dict[str, Levels]) -> list[object]:
        return [
            (request_id, symbol, book.sides, expected[symbol])
            for request_id, symbol in itertools.product(self.active, SYMBOLS)
            if not (book := self.books[request_id, symbol]).sides
            or any(book.levels(side) != levels[: book.depth or None] for side, levels in expected[symbol].items())
        ]


class Market:
    """Traders and subscribers, which act at random while `is_busy`."""

    def __init__(self, venue: RunningVenue, subscribers: list[StockSubscriber], rng: random.Random) -> None:
        self.venue = venue
        self.subscribers = subscribers
        self.traders = [Trader(name, "127.0.0.1", venue.order_entry_port, 0, SYMBOLS) for name in ("ACME-1", "BOLT-1")]
        for trader in self.traders:
            trader.password = "demo"
        self.is_busy = True
        self._rng = rng

    async def run(self) -> None:
        while True:
            for trader in self.traders:
                if self.is_busy and trader.fix.established and len(trader.unanswered) < 50:
                    trader.send_request()
                    trader.send_request()
                trader.on_time()
            for subscriber in self.subscribers:
                subscriber.read()
                if not subscriber.active or (self.is_busy and self._rng.random() < 0.03):
                    subscriber.subscribe()
            await asyncio.sleep(0.01)

    async def trade(self, requests: int) -> None:
        end = self.traders[0].requests + requests
        await wait_until(lambda: [str(self.traders[0])] * (self.traders[0].requests < end))

    async def kill(self, names: list[str]) -> None:
        pids = await asyncio.to_thread(self.venue.pids)
        for name in names:
            os.kill(pids[name], signal.SIGKILL)
        async with asyncio.timeout(DEADLINE_S):
            for name in names:
                has_restarted = False
                while not (has_restarted and await self.venue.is_ready(name)):
                    await asyncio.sleep(0.05)
                    has_restarted = (await asyncio.to_thread(self.venue.pids))[name] != pids[name]

    async def compare_books(self) -> None:
        """Pause the traders, and wait until every active subscription equals `ordinal book`."""
        await wait_until(lambda: [each for each in self.subscribers if len(each.active) < 2])
        self.is_busy = False
        await wait_until(lambda: [str(trader) for trader in self.traders if not trader.is_idle])
        books = await asyncio.gather(*(asyncio.to_thread(read_book, self.venue, symbol) for symbol in SYMBOLS))
        expected = dict(zip(SYMBOLS, books, strict=True))
        await wait_until(lambda: [it for each in self.subscribers for it in each.find_differences(expected)])
        self.is_busy = True


async def wait_until(find_problems: Callable[[], list]) -> None:
    await until_equal(find_problems, [])


def read_book(venue: RunningVenue, symbol: str) -> Levels:
    book = json.loads(venue.output("book", symbol, "--json"))
    return {
        side: [(level["price"], str(level["quantity"]), level["orders"]) for level in book[key]]
        for side, key in ((BID, "bids"), (OFFER, "asks"))
    }


@pytest.mark.parametrize(
    ("layout", "rounds"), soak_except([("low-latency", 1)], [("low-latency", 1), *itertools.product(ALL_LAYOUTS, [10])])
)
async def test_quickfix_books_equal_ordinal_book_after_kills(scratch: Path, layout: str, rounds: int) -> None:
    rng = random.Random(rounds)
    config = write_demo(scratch, append=LIMITS, market_data=True, layout=layout)
    with running_venue(scratch / "venue", config) as venue, ExitStack() as stack:
        clients = (
            StockClient(scratch, venue.market_data_port, name, reset="Y" if name == "ACME-MD" else "N", version=version)
            for name, version in SESSIONS.items()
        )
        victims = [venue.find_all("gateway")[-1:], *(venue.find_all(*roles) for roles in VICTIMS)]
        market = Market(venue, [StockSubscriber(stack.enter_context(client), rng) for client in clients], rng)
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(work) for work in (market.run(), *(it.stay_connected() for it in market.traders))
            ]
            for names in victims * rounds:
                await market.trade(rng.randint(50, 150))
                await market.kill(names)
                await market.trade(100)
                await market.compare_books()
            for task in tasks:
                task.cancel()
            for trader in market.traders:
                trader.die()
        await asyncio.sleep(0)
    for subscriber in market.subscribers:
        books = subscriber.books.values()
        assert any(book.trade_ids for book in books)
        assert all(len(set(book.trade_ids)) == len(book.trade_ids) for book in books)


@pytest.mark.soak
def test_quickfix_book_has_the_transact_time_of_the_replace_that_it_shows(scratch: Path) -> None:
    with running_venue(scratch / "venue", write_demo(scratch, market_data=True)) as venue:
        for name, version in SESSIONS.items():
            with (
                StockClient(scratch, venue.order_entry_port, name.replace("MD", "1"), version=version) as trader,
                StockClient(scratch, venue.market_data_port, name, version=version) as subscriber,
            ):
                subscriber.send_text("35=V|262=M1|263=1|264=1|265=1|267=1|269=0|146=1|55=ALFA|", version)
                assert subscriber.report()[268] == "0"
                terms = {21: "1", 55: "ALFA", 54: "1", 38: "10", 40: "2"}
                for msg_type, fields, actions in (
                    ("D", terms | {11: "A1", 44: "9.90"}, ["0"]),
                    ("G", terms | {11: "A2", 41: "A1", 44: "9.91"}, ["2", "0"]),
                    ("F", {11: "A3", 41: "A2", 55: "ALFA", 54: "1", 38: "10"}, ["2"]),
                ):
                    trader.send(msg_type, fields)
                    time = trader.report()[60]
                    _, entries = parse_refresh(subscriber.reports.get(timeout=DEADLINE_S))
                    assert [(it[279], f"{it[272]}-{it[273]}") for it in entries] == [(it, time) for it in actions]
                assert subscriber.rejected == []


@asynccontextmanager
async def subscribed(venue: RunningVenue, comp_id: str, symbol: str) -> AsyncIterator[FixClient]:
    client = await venue.logged_on(comp_id, port=venue.market_data_port)
    try:
        await client.send(client.frame("V", f"262=M1|263=1|264=0|267=1|269=0|146=1|55={symbol}|"))
        yield client
    finally:
        client.close()


async def test_venue_trades_and_subscribers_are_told_while_the_decoders_are_down(scratch: Path) -> None:
    config = write_demo(scratch, append="\n[limits]\nmarket_data_stale_ms = 2000\n", market_data=True)
    with running_venue(scratch / "venue", config) as venue:
        trader = await venue.logged_on("ACME-1")
        async with subscribed(venue, "ACME-MD", "ALFA") as subscriber:
            await subscriber.until("35=W|")
            with venue.paused("marketdata-a", "marketdata-b"):
                await subscriber.until("|148=MARKET_DATA_STALE|33=1|58=ALFA BETA|")
                await trader.order("A1", "buy 10 ALFA 9.90")
                await trader.until("|150=0|")
                reason = "sym-1 has stale market data"
                await wait_until(lambda: [reason] * (reason not in venue.http("/health/ready")[1]))
                assert venue.http("/health/ready")[0] == 200
            await subscriber.until("|279=0|269=0|55=ALFA|270=9.90|271=10|")
            assert b"MARKET_DATA_CURRENT" in subscriber.received or await subscriber.until("|148=MARKET_DATA_CURRENT|")
        trader.close()


async def test_venue_opens_although_the_decoders_cannot_start(scratch: Path) -> None:
    failing = "    def apply(self, *record):\n        __import__('os')._exit(9)\n\n    def apply_unchecked("
    sources = checkout(scratch / "sources", ("exchange/market_data/decoder.py", "    def apply(", failing))
    config = write_demo(scratch, append="\n[limits]\ncrashes_per_minute = 1\n", market_data=True)
    with running_venue(scratch / "venue", config, sources) as venue:
        trader = await venue.logged_on("ACME-1")
        await trader.order("A1", "buy 10 ALFA 9.90")
        await trader.until("|150=0|")
        trader.close()
        async with subscribed(venue, "ACME-MD", "ALFA") as subscriber:
            await subscriber.until("|148=MARKET_DATA_STALE|33=1|58=ALFA BETA|")


SYM_3 = """
[partition.sym-3]
home = "sequencer"

[process.market-3]
runs = ["matcher:sym-3:a", "partitioner:sym-3:a", "clock:sym-3:a", "marketdata:sym-3:a"]

[[instrument]]
symbol = "HOTL"
partition = "sym-3"
tick = "0.5"
lot = "10"
largest_order = 1000
"""


async def test_session_added_at_run_time_is_served(scratch: Path) -> None:
    with running_venue(scratch / "venue", write_demo(scratch, append=SYM_3, market_data=True)) as venue:
        options = ("--participant", "BOLT", "--purpose", "market_data", "--home-partition", "sym-3")
        administer(venue, "session", "add", "NEW-MD", *options, stdin="demo\n")
        sessions = json.loads(venue.output("status", "--json"))["sessions"]
        assert sorted(row["name"] for row in sessions if row["gateway"] == "gateway-md") == [*SESSIONS, "NEW-MD"]
        trader = await venue.logged_on("ACME-1")
        async with subscribed(venue, "NEW-MD", "HOTL") as subscriber:
            await subscriber.until("|262=M1|55=HOTL|268=0|")
            await trader.order("A1", "buy 20 HOTL 9.5")
            await subscriber.until("|279=0|269=0|55=HOTL|270=9.5|271=20|")
        trader.close()
