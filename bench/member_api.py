"""Part `member_api`: order latency over WebSocket against FIX, and the monitor's memory with many members.

The venue is the demo in the layout `standard`, with market data and clearing.
BASELINE repeats the orders at another commit, in alternating turns.
"""

import asyncio
import json
import resource
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

import aiohttp
import uvloop

from bench.machine import ROOT, read_cpu_us, read_resident_mib
from bench.options import Options
from bench.rounds import WORST_ROUND, Statistic, split_into_rounds, summarize_rounds
from bench.targets import start_venue
from bench.venues import check_out
from docs.generators.figures import Cell, Table
from ordinal.api.member_messages import STREAM_PATH
from ordinal.http.tokens import hash_token
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.operations import add_credentials
from tests.kit.running_venue import RunningVenue, VenueError

MEMBERS, ORDERS, UNREAD_ORDERS = 500, 2_000, 20_000
_TURN = 50
"""The orders of one protocol before the other's turn."""
_PAUSE_S = 0.002
_LIMITS = "\n[limits]\ntick_interval_ms = 1000\nrecords_per_s = 1_000_000\nmessages_per_s = 1_000_000\n"

_ids: Iterator[int] = count()


class _Api(NamedTuple):
    """A running venue, a client of its member API, and the ID of the process that serves that."""

    venue: RunningVenue
    http: aiohttp.ClientSession
    monitor: int


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return both sets of figures. Raise VenueError if an order is rejected."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    names = [f"M{number}" for number in range(options.resize(MEMBERS) - 1)]
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    async with AsyncExitStack() as stack:
        apis = {}
        for suffix, tree in trees.items():
            apis[suffix] = await _start(stack, _write_config(scratch / f"venue-{len(apis)}", names), tree)
        latency = await _measure_latency(apis, options.resize(ORDERS, _TURN), options.rounds)
        memory = await _measure_memory(*apis[""], names, options.resize(UNREAD_ORDERS))
    return [*latency, Table("Memory of the process that serves the API", ["State", "MiB"], memory)]


async def _start(stack: AsyncExitStack, config: Path, tree: Path) -> _Api:
    venue = await start_venue(stack, config, tree)
    await asyncio.to_thread(venue.wait_for_banner)
    http = aiohttp.ClientSession(f"http://{venue.host}:{venue.http_port}", connector=aiohttp.TCPConnector(limit=0))
    return _Api(venue, await stack.enter_async_context(http), venue.pids()[venue.find("monitor")])


def _write_config(directory: Path, names: list[str]) -> Path:
    """Write a config in which each of `names` is a participant, and the secret of its token."""
    tables = "".join(f'\n[[participant]]\nname = "{name}"\n' for name in names) + _LIMITS
    config = write_demo(directory, DISTANT_DAY_END, append=tables, clearing=True, market_data=True, layout="standard")
    token = '\n[tokens.{0}]\nsha256 = "{1}"\nrole = "trader"\nparticipant = "{0}"\n'
    add_credentials(directory, "".join(token.format(name, hash_token(name)) for name in names))
    return config


@asynccontextmanager
async def _connect(http: aiohttp.ClientSession, token: str) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    async with http.ws_connect(STREAM_PATH, timeout=aiohttp.ClientWSTimeout(ws_close=0.1)) as socket:
        await socket.send_json({"type": "authenticate", "token": token})
        if (reply := await socket.receive_json())["type"] != "authenticated":
            raise VenueError(str(reply))
        yield socket


async def _enter_by_websocket(socket: aiohttp.ClientWebSocketResponse, side: str = "buy") -> int:
    """Return the nanoseconds until the reply to an order."""
    name = f"w{next(_ids)}"
    order = {"client_order_id": name, "symbol": "ALFA", "side": side, "quantity": "1", "price": "10.00"}
    text = json.dumps({"type": "enter", "request_id": name, "order": order})
    start = time.perf_counter_ns()
    await socket.send_str(text)
    while '"request_id"' not in (reply := await socket.receive_str()):
        pass
    elapsed = time.perf_counter_ns() - start
    if json.loads(reply)["type"] != "order":
        raise VenueError(reply)
    return elapsed


async def _enter_by_fix(client: FixClient, side: str) -> int:
    """Return the nanoseconds until the acknowledgement of an order."""
    name = f"f{next(_ids)}"
    frame = client.order_frame(name, f"{side} 1 ALFA 10.00")
    start = time.perf_counter_ns()
    client.socket.send(frame)
    await _read_reports(client, name)
    return time.perf_counter_ns() - start


async def _read_reports(client: FixClient, cl_ord_id: str) -> None:
    """Read up to the first report of an order, without parsing."""
    wanted, received = f"\x0111={cl_ord_id}\x01".encode(), b""
    while wanted not in received:
        received += (data := await asyncio.get_running_loop().sock_recv(client.socket, 65_536))
        if not data or b"\x01150=8" in data or b"\x0135=j" in data:
            raise VenueError(f"rejected or disconnected: {data!r}")


async def _measure_latency(apis: dict[str, _Api], orders: int, rounds: int) -> list[Table]:
    """Send one order at a time, and alternate the venues and protocols. Every second order trades with the last."""
    async with AsyncExitStack() as stack:
        senders: dict[str, tuple[int, Callable[[str], Awaitable[int]]]] = {}
        for suffix, (venue, http, monitor) in apis.items():
            fix = await venue.logged_on("CRUX-1")
            stack.callback(fix.close)
            await fix.frames(1)
            socket = await stack.enter_async_context(_connect(http, "bolt"))
            senders[f"FIX{suffix}"] = monitor, partial(_enter_by_fix, fix)
            senders[f"WebSocket{suffix}"] = monitor, partial(_enter_by_websocket, socket)
        times: dict[str, list[int]] = {name: [] for name in senders}
        cpu_us = dict.fromkeys(senders, 0)
        for turn in range(1 + orders // _TURN):
            for name, (monitor, send) in senders.items():
                before = read_cpu_us({name: monitor})[name]
                for number in range(_TURN):
                    await asyncio.sleep(_PAUSE_S)
                    times[name].append(await send("sell" if number % 2 else "buy"))
                cpu_us[name] += read_cpu_us({name: monitor})[name] - before if turn else 0  # turn 0 warms up

    def build_row(name: str, statistic: Statistic) -> list[Cell]:
        rounds_ns = split_into_rounds(times[name][_TURN:], rounds)
        return [name, *(summarize_rounds(rounds_ns, share, statistic) for share in (0.5, 0.99))]

    columns = ["Protocol", "p50, ms", "p99, ms"]
    rows = [[*build_row(name, median), cpu_us[name] / orders] for name in senders]
    return [
        Table(f"One order at a time, {rounds} rounds", [*columns, "The API's CPU time per order, µs"], rows),
        Table(WORST_ROUND, columns, [build_row(name, max) for name in senders]),
    ]


async def _measure_memory(
    venue: RunningVenue, http: aiohttp.ClientSession, monitor: int, names: list[str], unread_orders: int
) -> list[list[Cell]]:
    """Connect the members, and then give the one that never reads many events, by FIX."""
    rows = [["No member is connected", read_resident_mib([monitor])]]
    async with AsyncExitStack() as stack:
        sockets = [await stack.enter_async_context(_connect(http, name)) for name in names]
        for number, socket in enumerate(sockets):
            await _enter_by_websocket(socket, "sell" if number % 2 else "buy")
        await stack.enter_async_context(_connect(http, "acme"))
        rows.append([f"{len(names) + 1} members are connected, and have traded", read_resident_mib([monitor])])
        fix = await venue.logged_on("ACME-1")
        for _ in range(unread_orders // _TURN):
            orders = [f"u{next(_ids)}" for _ in range(_TURN)]
            sides = ("sell 1 GAMA 10.00", "buy 1 GAMA 10.00")
            await fix.send(b"".join(fix.order_frame(name, sides[n % 2]) for n, name in enumerate(orders)))
            await _read_reports(fix, orders[-1])
        for number, socket in enumerate(sockets):
            await _enter_by_websocket(socket, "sell" if number % 2 else "buy")
        rows.append([f"One of them has not read {2 * unread_orders:,} events", read_resident_mib([monitor])])
        fix.close()
    return rows
