"""Part `member_api`: order latency over WebSocket against FIX, and the monitor's memory with many members.

The venue is the demo in the layout `standard`, with market data and clearing.
"""

import asyncio
import json
import resource
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from statistics import quantiles
from tempfile import TemporaryDirectory
from typing import Any

import aiohttp
import uvloop
from rich.table import Table

from bench.process_usage import cpu_microseconds, resident_bytes
from bench.tables import table
from bench.venues import scratch_venue
from ordinal.client.member_messages import STREAM_PATH
from ordinal.gateway.http.tokens import hash_token
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.operations import add_credentials
from tests.kit.running_venue import RunningVenue, VenueError

MEMBERS, ORDERS, UNREAD_ORDERS = 500, 2_000, 20_000
_TURN = 50
"""The orders of one protocol before the other's turn."""
_PAUSE_S = 0.002
_PHASES = 4
_LIMITS = "\n[limits]\ntick_interval_ms = 1000\nrecords_per_s = 1_000_000\nmessages_per_s = 1_000_000\n"

_ids: Iterator[int] = count()


def measure(
    scratch: Path, members: int = MEMBERS, orders: int = ORDERS, unread_orders: int = UNREAD_ORDERS
) -> dict[str, Any]:
    """Return both sets of figures. Raise VenueError if an order is rejected."""
    scratch.mkdir(parents=True, exist_ok=True)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    return uvloop.run(_measure(scratch, members, orders, unread_orders))


async def _measure(scratch: Path, members: int, orders: int, unread_orders: int) -> dict[str, Any]:
    names = [f"M{number}" for number in range(members - 1)]
    async with _open_venue(scratch, names) as (venue, http):
        monitor = venue.pids()[venue.find("monitor")]
        latency = await _measure_latency(venue, http, monitor, orders)
        return {"latency": latency, "memory_mib": await _measure_memory(venue, http, monitor, names, unread_orders)}


@asynccontextmanager
async def _open_venue(scratch: Path, names: list[str]) -> AsyncIterator[tuple[RunningVenue, aiohttp.ClientSession]]:
    """Start a venue in which each of `names` is a participant, and the secret of its token."""
    with TemporaryDirectory(dir=scratch) as directory:
        tables = "".join(f'\n[[participant]]\nname = "{name}"\n' for name in names) + _LIMITS
        config = write_demo(
            Path(directory), DISTANT_DAY_END, append=tables, clearing=True, market_data=True, layout="standard"
        )
        token = '\n[tokens.{0}]\nsha256 = "{1}"\nrole = "trader"\nparticipant = "{0}"\n'
        add_credentials(Path(directory), "".join(token.format(name, hash_token(name)) for name in names))
        with scratch_venue(scratch, config) as venue:
            await asyncio.to_thread(venue.wait_for_banner)
            connector = aiohttp.TCPConnector(limit=0)
            async with aiohttp.ClientSession(f"http://{venue.host}:{venue.http_port}", connector=connector) as http:
                yield venue, http


@asynccontextmanager
async def _connect(http: aiohttp.ClientSession, token: str) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    async with http.ws_connect(STREAM_PATH, timeout=aiohttp.ClientWSTimeout(ws_close=0.1)) as socket:
        await socket.send_json({"type": "authenticate", "token": token})
        if (reply := await socket.receive_json())["type"] != "authenticated":
            raise VenueError(str(reply))
        yield socket


async def _enter_by_websocket(socket: aiohttp.ClientWebSocketResponse, side: str = "buy") -> float:
    """Return the microseconds until the reply to an order."""
    name = f"w{next(_ids)}"
    order = {"client_order_id": name, "symbol": "ALFA", "side": side, "quantity": "1", "price": "10.00"}
    text = json.dumps({"type": "enter", "request_id": name, "order": order})
    start = time.perf_counter()
    await socket.send_str(text)
    while '"request_id"' not in (reply := await socket.receive_str()):
        pass
    elapsed = time.perf_counter() - start
    if json.loads(reply)["type"] != "order":
        raise VenueError(reply)
    return elapsed * 1e6


async def _enter_by_fix(client: FixClient, side: str) -> float:
    """Return the microseconds until the acknowledgement of an order."""
    name = f"f{next(_ids)}"
    frame = client.order_frame(name, f"{side} 1 ALFA 10.00")
    start = time.perf_counter()
    client.socket.send(frame)
    await _read_reports(client, name)
    return (time.perf_counter() - start) * 1e6


async def _read_reports(client: FixClient, cl_ord_id: str) -> None:
    """Read up to the first report of an order, without parsing."""
    wanted, received = f"\x0111={cl_ord_id}\x01".encode(), b""
    while wanted not in received:
        received += (data := await asyncio.get_running_loop().sock_recv(client.socket, 65_536))
        if not data or b"\x01150=8" in data or b"\x0135=j" in data:
            raise VenueError(f"rejected or disconnected: {data!r}")


async def _measure_latency(
    venue: RunningVenue, http: aiohttp.ClientSession, monitor: int, orders: int
) -> dict[str, Any]:
    """Send one order at a time, and alternate the protocols. Every second order trades with the one before it."""
    fix = await venue.logged_on("CRUX-1")
    await fix.frames(1)
    async with _connect(http, "bolt") as socket:
        senders = {
            "FIX": lambda side: _enter_by_fix(fix, side),
            "WebSocket": lambda side: _enter_by_websocket(socket, side),
        }
        times: dict[str, list[float]] = {name: [] for name in senders}
        cpu_us = dict.fromkeys(senders, 0)
        for turn in range(1 + orders // _TURN):
            for name, send in senders.items():
                before = cpu_microseconds(monitor)
                for number in range(_TURN):
                    await asyncio.sleep(_PAUSE_S)
                    times[name].append(await send("sell" if number % 2 else "buy"))
                cpu_us[name] += cpu_microseconds(monitor) - before if turn else 0  # the first turn warms up
    fix.close()
    cuts = {name: quantiles(values[_TURN:], n=100) for name, values in times.items()}
    return {
        name: {
            "p50_us": round(cuts[name][49]),
            "p99_us": round(cuts[name][98]),
            "monitor_cpu_us": cpu_us[name] // orders,
        }
        for name in senders
    }


async def _measure_memory(
    venue: RunningVenue, http: aiohttp.ClientSession, monitor: int, names: list[str], unread_orders: int
) -> dict[str, float]:
    """Connect the members, and then give the one that never reads more and more events, by FIX."""
    sizes = {"before": resident_bytes(monitor)}
    async with AsyncExitStack() as stack:
        sockets = [await stack.enter_async_context(_connect(http, name)) for name in names]
        for number, socket in enumerate(sockets):
            await _enter_by_websocket(socket, "sell" if number % 2 else "buy")
        await stack.enter_async_context(_connect(http, "acme"))
        sizes[f"{len(names) + 1} members connected, with an order each"] = resident_bytes(monitor)
        fix = await venue.logged_on("ACME-1")
        for phase in range(1, _PHASES + 1):
            for _ in range(unread_orders // _PHASES // _TURN):
                orders = [f"u{next(_ids)}" for _ in range(_TURN)]
                sides = ("sell 1 GAMA 10.00", "buy 1 GAMA 10.00")
                await fix.send(b"".join(fix.order_frame(name, sides[n % 2]) for n, name in enumerate(orders)))
                await _read_reports(fix, orders[-1])
            for number, socket in enumerate(sockets):
                await _enter_by_websocket(socket, "sell" if number % 2 else "buy")
            sizes[f"after {2 * unread_orders * phase // _PHASES:,} unread events"] = resident_bytes(monitor)
        fix.close()
    return {name: round(size / 2**20, 1) for name, size in sizes.items()}


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the latency of each protocol, and the memory."""
    fix = result["latency"]["FIX"]
    rows = [
        [name, it["p50_us"], it["p99_us"], f"{it['p50_us'] / fix['p50_us']:.2f}", it["monitor_cpu_us"]]
        for name, it in result["latency"].items()
    ]
    columns = ["protocol", "p50, µs", "p99, µs", "p50 against FIX", "CPU of the monitor's process per order, µs"]
    return [
        table("One order at a time", columns, rows),
        table("Memory of the monitor's process", ["state", "MiB"], result["memory_mib"].items()),
    ]
