"""Part `game`: a class of 100 behind one address joins a game and plays a round of `estimate`.

Each player does what its phone does: it follows the book and its own events, and polls the game once a second. It also
enters an order every second on average, which is more than a person does. The players share the machine.
"""

import asyncio
import csv
import random
import time
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from decimal import Decimal
from pathlib import Path
from statistics import quantiles
from typing import Any

import aiohttp
import uvloop

from bench.latency import tabulate
from bench.machine import ROOT, read_cpu_us, read_resident_mib
from bench.options import Options
from bench.venues import check_out, ordinal_command
from docs.generators.figures import Cell, Table
from tests.kit.running_game import CASES, RunningGame
from tests.kit.running_venue import VenueError

PLAYERS, ORDERS_EACH = 100, 60
_SYMBOL = "BEANS-1"
_LIMIT_REJECTS = ("POSITION_LIMIT",)


class _Player:
    def __init__(self, http: aiohttp.ClientSession, number: int, subscription: dict[str, object]) -> None:
        self.name = f"Player {number}"
        self.order_ms: list[float] = []
        self.poll_ms: list[float] = []
        self.accepted: set[str] = set()
        self._http = http
        self._subscription = subscription
        self._random = random.Random(number)
        self._token = ""

    async def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self._token}"} if self._token else {}
        async with self._http.request(method, f"/api/v1/{path}", json=body, headers=headers) as response:
            reply = await response.json()
        if not response.ok and reply["code"] not in _LIMIT_REJECTS:
            raise VenueError(f"{self.name}: {method} {path}: {reply}")
        return reply

    async def join(self, code: str) -> None:
        self._token = (await self.call("POST", "join", {"code": code, "name": self.name}))["token"]

    async def watch(self) -> None:
        """Read what the screen shows, until cancelled."""
        book = self._follow("stream", self._subscription)
        events = self._follow("member/stream", {"type": "authenticate", "token": self._token})
        await asyncio.gather(book, events, self._poll())

    async def _follow(self, path: str, request: object) -> None:
        async with self._http.ws_connect(f"/api/v1/{path}") as socket:
            await socket.send_json(request)
            async for _ in socket:
                pass
        raise VenueError(f"{self.name}: {path} was closed")

    async def _poll(self) -> None:
        await asyncio.sleep(self._random.random())
        while True:
            started = time.perf_counter()
            await self.call("GET", "game/player")
            self.poll_ms.append(1000 * (time.perf_counter() - started))
            await asyncio.sleep(1)

    async def trade(self, orders: int) -> None:
        for number in range(orders):
            await asyncio.sleep(2 * self._random.random())
            order = {
                "client_order_id": str(number),
                "symbol": _SYMBOL,
                "side": self._random.choice(("buy", "sell")),
                "quantity": "1",
                "price": str(self._random.randint(45, 55)),
            }
            started = time.perf_counter()
            reply = await self.call("POST", "orders", order)
            self.order_ms.append(1000 * (time.perf_counter() - started))
            if "order_id" in reply:
                self.accepted.add(reply["order_id"])

    async def check(self, result: Decimal, row: dict[str, str]) -> None:
        """Raise VenueError unless the venue has every accepted order, and the results agree with the fills."""
        orders = (await self.call("GET", "orders?status=all"))["orders"]
        if lost := self.accepted - {order["order_id"] for order in orders}:
            raise VenueError(f"{self.name}: the venue has lost the orders {lost}")
        fills = (await self.call("GET", "fills?limit=1000"))["fills"]
        signs = {"buy": 1, "sell": -1}
        pnl = sum(signs[it["side"]] * Decimal(it["quantity"]) * (result - Decimal(it["price"])) for it in fills)
        if pnl != Decimal(row["pnl"]):
            raise VenueError(f"{self.name}: the fills give {pnl}, and the results {row['pnl']}")


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the figures. Raise VenueError if a request fails, an order is lost or a result is wrong."""
    trees, columns = {"Value": ROOT}, {}
    if options.baseline:
        trees[f"Value at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    for number, (name, tree) in enumerate(trees.items()):
        with RunningGame(scratch / f"data-{number}", CASES / "estimate.toml", program=ordinal_command(tree)) as game:
            columns[name] = dict(uvloop.run(_play(game, options.resize(ORDERS_EACH, 2), _read_subscription(tree))))
    return [tabulate(options, f"{PLAYERS} players, each with one order a second", columns)]


def _read_subscription(tree: Path) -> dict[str, object]:
    """Return the message with which a source tree's pages subscribe to the book."""
    script = (tree / "ordinal" / "web" / "console" / "static" / "feed.js").read_text()
    return {"type": "subscribe", "symbol": _SYMBOL, "depth": 5} | ({"slow": True} if "slow: true" in script else {})


async def _play(game: RunningGame, orders_each: int, subscription: dict[str, object]) -> list[list[Cell]]:
    async with AsyncExitStack() as stack:
        sessions = [await stack.enter_async_context(aiohttp.ClientSession(game.url)) for _ in range(PLAYERS)]
        players = [_Player(http, number, subscription) for number, http in enumerate(sessions)]
        pids = await asyncio.to_thread(game.venue.pids)
        join_s = await _time(asyncio.gather(*(player.join(game.join_code) for player in players)))
        async with asyncio.TaskGroup() as screens:
            watching = [screens.create_task(player.watch()) for player in players]
            start_s = await _time(asyncio.to_thread(game.command, "start", 1))
            cpu_before = sum(read_cpu_us(pids).values())
            trade_s = await _time(asyncio.gather(*(player.trade(orders_each) for player in players)))
            cpu_us = sum(read_cpu_us(pids).values()) - cpu_before
            next_s = await _time(asyncio.to_thread(game.command, "next-round", 1))
            for task in watching:
                task.cancel()
        result = Decimal(game.call("game/results")["rounds"][0]["contracts"][0]["result"])
        rows = {
            it["name"]: it for it in csv.DictReader(game.request("game/results.csv").decode("utf-8-sig").splitlines())
        }
        for player in players:
            await player.check(result, rows[player.name])
    order_ms = quantiles([it for player in players for it in player.order_ms], n=100)
    poll_ms = quantiles([it for player in players for it in player.poll_ms], n=100)
    return [
        ["All join at once, s", join_s],
        ["The start, with a private signal for each, s", start_s],
        ["Orders, of which none was lost", PLAYERS * orders_each],
        ["Order, p50, ms", order_ms[49]],
        ["Order, p99, ms", order_ms[98]],
        ["Poll of the game, p99, ms", poll_ms[98]],
        ["Settling, and listing the next round, s", next_s],
        ["The game's CPU time, % of a core", cpu_us / trade_s / 1e4],
        ["The game's memory, MiB", read_resident_mib(list(pids.values()))],
    ]


async def _time(work: Awaitable[object]) -> float:
    started = time.perf_counter()
    await work
    return time.perf_counter() - started
