"""Part `runaway`: how long the kill switch of a runaway bot takes.

The bot, `python -m bench.runaway URL`, sends valid orders on all the WebSockets that its token may have, and waits for
no reply. It prints a line once it has begun. When its input ends, it prints the counts of its replies as JSON.
"""

import asyncio
import itertools
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import AsyncExitStack
from pathlib import Path

import aiohttp
import uvloop

from bench.options import Options
from bench.targets import start_module, start_venue
from docs.generators.figures import Cell, Table
from ordinal.api.member_messages import STREAM_PATH
from ordinal.web.member_api.connection import MEMBER_SOCKETS
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.running_venue import VenueError

KILLS = 5
LAYOUTS = ("standard", "single")
_RUN_S = 2
"""How long the bot trades before each kill switch, so that every queue on its way is as full as it gets."""
_BATCH = 100
_COLUMNS = ["Layout", "Kill switch by HTTP, ms", "`ordinal admin kill`, ms", "The same without the bot, ms", "Orders"]
_ids = itertools.count()


def measure(options: Options, scratch: Path, layouts: Iterable[str] = LAYOUTS) -> list[Table]:
    """Return a row for each layout. Raise an error if a kill switch fails, or does not stop the bot."""
    kills = options.resize(KILLS)
    rows = [uvloop.run(_measure(scratch / f"runaway-{layout}", layout, kills)) for layout in layouts]
    title = f"The slowest of {kills} kill switches for a bot that floods {MEMBER_SOCKETS} WebSockets with valid orders"
    return [Table(title, _COLUMNS, rows)]


async def _measure(directory: Path, layout: str, kills: int) -> list[Cell]:
    config = write_demo(directory, DISTANT_DAY_END, clearing=True, market_data=True, layout=layout)
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, config)
        await asyncio.to_thread(venue.wait_until_healthy)
        url = f"http://{venue.host}:{venue.http_port}"

        async def set_by_http(is_active: bool) -> None:
            path = f"/api/v1/admin/participants/BOLT/{'kill' if is_active else 'unkill'}"
            async with aiohttp.request("POST", url + path, json={}, headers={"Authorization": "Bearer demo"}) as reply:
                if not reply.ok:
                    raise VenueError(f"{path}: {await reply.text()}")

        async def time_kill(by_http: bool) -> float:
            began = time.perf_counter()
            if by_http:
                await set_by_http(True)
            else:
                await asyncio.to_thread(venue.output, "admin", "kill", "participant", "BOLT", "--why", "benchmark")
            took_ms = (time.perf_counter() - began) * 1e3
            await set_by_http(False)
            return took_ms

        quiet_ms = await time_kill(by_http=False)
        bot = await start_module(stack, __name__, url)
        await bot.stdout.readline()
        times: dict[bool, list[float]] = {True: [], False: []}
        for by_http in (True, False) * kills:
            await asyncio.sleep(_RUN_S)
            times[by_http].append(await time_kill(by_http))
        await set_by_http(True)
        await asyncio.sleep(_RUN_S)
        bot.stdin.close()
        replies = json.loads(await bot.stdout.readline() or "{}")
    if not (replies.get("order") and replies.get("KILL_SWITCH")):
        raise VenueError(f"the bot has not both traded and been stopped: {replies}")
    return [layout, max(times[True]), max(times[False]), quiet_ms, f"{replies['order']:,}"]


async def _send_orders(socket: aiohttp.ClientWebSocketResponse) -> None:
    while True:
        for number in itertools.islice(_ids, _BATCH):
            terms = {"symbol": "ALFA", "side": "buy", "quantity": "1", "price": "1.00", "time_in_force": "ioc"}
            order = {"client_order_id": str(number), **terms}
            await socket.send_json({"type": "enter", "request_id": str(number), "order": order})
        await asyncio.sleep(0)


async def _count_replies(socket: aiohttp.ClientWebSocketResponse, replies: Counter[str]) -> None:
    async for message in socket:
        if '"request_id"' in message.data:
            replies[message.json().get("code", "order")] += 1


async def _run_bot(url: str) -> None:
    replies: Counter[str] = Counter()
    async with aiohttp.ClientSession(url) as http, asyncio.TaskGroup() as tasks:
        for socket in [await http.ws_connect(STREAM_PATH) for _ in range(MEMBER_SOCKETS)]:
            await socket.send_json({"type": "authenticate", "token": "bolt"})
            tasks.create_task(_send_orders(socket))
            tasks.create_task(_count_replies(socket, replies))
        print(flush=True)
        await asyncio.to_thread(sys.stdin.read)
        print(json.dumps(replies), flush=True)
        os._exit(0)  # an orderly close would wait behind the unsent orders


if __name__ == "__main__":
    uvloop.run(_run_bot(sys.argv[1]))
