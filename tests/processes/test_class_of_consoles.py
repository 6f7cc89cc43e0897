"""A class behind one address: 100 signed-in consoles and 30 bots, and no order without an outcome."""

import asyncio
import itertools
import json
from collections import Counter
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from ordinal import AsyncClient, web
from ordinal.http.tokens import hash_token
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.operations import add_credentials
from tests.kit.running_venue import running_venue

CONSOLES = [f"C{number}" for number in range(100)]
BOTS = [f"B{number}" for number in range(30)]
ORDERS_EACH = 2
STATIC = Path(web.__file__).with_name("console") / "static"
FILES = ["/", *(f"/static/{it.relative_to(STATIC)}" for it in STATIC.rglob("*") if it.suffix in (".js", ".css"))]
POLLS = {
    "pipeline": 1.0,
    "leaderboard?limit=1": 5.0,
    "instruments?limit=50": 1.0,
    "candles?symbol=ALFA&interval=1s&limit=100": 1.0,
    "positions": 2.0,
}
"""What the market view requests while there are trades, and its pause in seconds."""


def make_secret(name: str) -> str:
    return name.ljust(51, "x")


class Console:
    """The requests of a browser, which has six connections to a host and two WebSockets.

    It sends an order up to `attempts` times while the venue is too busy for it. The real console repeats one too.
    """

    def __init__(self, http: aiohttp.ClientSession, name: str, failures: Counter[str], attempts: int) -> None:
        self._attempts = attempts
        self._http = http
        self._secret = make_secret(name)
        self._failures = failures
        self._token = {"Authorization": f"Bearer {self._secret}"}

    async def load(self) -> None:
        await asyncio.gather(*map(self._get, FILES))

    def list_work(self) -> list[Coroutine[Any, Any, None]]:
        market = self._follow("stream", {"type": "subscribe", "symbol": "ALFA", "depth": 20})
        events = self._follow("member/stream", {"type": "authenticate", "token": self._secret})
        return [market, events, *itertools.starmap(self._poll, POLLS.items())]

    async def trade(self) -> list[str]:
        """Return the status of each order, or else the code of its error."""
        for path in ("member", "orders", "fills"):
            await self._get(f"/api/v1/{path}", self._token)
        outcomes = []
        for number in range(ORDERS_EACH):
            await asyncio.sleep(2)
            order = {"client_order_id": f"{number}", "symbol": "ALFA", "side": "buy", "quantity": "1", "price": "9.00"}
            try:
                outcomes.append(await self._post(order))
            except aiohttp.ServerDisconnectedError:  # a browser repeats a request if its idle connection was closed
                outcomes.append(await self._post(order))
        return outcomes

    async def _post(self, order: dict[str, str]) -> str:
        for _ in range(self._attempts):
            async with self._http.post("/api/v1/orders", json=order, headers=self._token) as response:
                reply = await response.json()
            if response.ok or reply["code"] not in ("not_ready", "outcome_unknown"):
                break
        return reply["status"] if response.ok else json.dumps(reply)

    async def _get(self, path: str, headers: dict[str, str] | None = None) -> None:
        async with self._http.get(path, headers=headers) as response:
            content = await response.read()
        if not response.ok:
            self._failures[f"{path}: {content.decode()}"] += 1

    async def _poll(self, path: str, pause_s: float) -> None:
        while True:
            await self._get(f"/api/v1/{path}", self._token)
            await asyncio.sleep(pause_s)

    async def _follow(self, path: str, first: dict[str, object]) -> None:
        while True:
            async with self._http.ws_connect(
                f"/api/v1/{path}", timeout=aiohttp.ClientWSTimeout(ws_close=0.1)
            ) as stream:
                await stream.send_json(first)
                async for _ in stream:
                    pass
            self._failures[f"{path}: closed with {stream.close_code}"] += 1


async def run_bot(client: AsyncClient) -> None:
    for enter in itertools.cycle((client.buy, client.sell)):
        await enter("ALFA", 1, "10.00")
        await asyncio.sleep(0.5)


def write_class(directory: Path) -> Path:
    names = CONSOLES + BOTS
    table = '\n[[participant]]\nname = "{}"\nopening_balances = {{ USD = 100_000, ALFA = 1_000 }}\n'
    tables = "".join(map(table.format, names)) + "\n[limits]\ntick_interval_ms = 1000\n"
    config = write_demo(
        directory, DISTANT_DAY_END, append=tables, clearing=True, market_data=True, funded=True, layout="single"
    )
    token = '\n[tokens.{0}]\nsha256 = "{1}"\nrole = "trader"\nparticipant = "{0}"\n'
    add_credentials(directory, "".join(token.format(name, hash_token(make_secret(name))) for name in names))
    return config


@pytest.mark.soak
@pytest.mark.parametrize("attempts", [4, 1])
async def test_every_order_of_a_class_has_an_outcome(tmp_path: Path, attempts: int) -> None:
    """One attempt is enough only on a machine that is fast enough for the class, which CI's need not be."""
    failures: Counter[str] = Counter()
    with running_venue(tmp_path / "data", write_class(tmp_path)) as venue:
        venue.wait_until_healthy()
        url = f"http://{venue.host}:{venue.http_port}"
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            clients = [await stack.enter_async_context(AsyncClient(url, make_secret(name))) for name in BOTS]
            background = [group.create_task(run_bot(client)) for client in clients]

            async def attend(name: str) -> list[str]:
                http = aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(limit=6 + 2, keepalive_timeout=5))
                console = Console(await stack.enter_async_context(http), name, failures, attempts)
                await console.load()
                background.extend(map(group.create_task, console.list_work()))
                return await console.trade()

            outcomes = await asyncio.gather(*map(attend, CONSOLES))
            for task in background:
                task.cancel()
        assert Counter(itertools.chain(*outcomes)) == {"new": len(CONSOLES) * ORDERS_EACH}
        assert [each for each in failures if "not_ready" not in each] == []  # a poll may time out on a busy machine
        venue.assert_no_events("HTTP connection evicted")
