"""Part `quiet_market`: the time from an order to its report and to its book update, on the otherwise idle demo."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import median

import aiohttp
import uvloop

from bench.latency import tabulate
from bench.machine import ROOT
from bench.options import LAYOUTS, Options
from bench.rounds import WORST_ROUND, Statistic, split_into_rounds, summarize_rounds
from bench.targets import DEADLINE_S, paused_collector, start_venue
from bench.venues import check_out
from docs.generators.figures import Cell, Table
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.fix_client import FixClient
from tests.kit.running_venue import RunningVenue, VenueError

ROUND_ORDERS, WARM_UP_ORDERS = 20, 2
QUIET_S = 0.2
"""The shortest time from a book update to the next order of the same venue."""
_GAP_S = 0.02, 0.07
"""The pause before any order. It is random, so that orders meet the venues' timers at every phase."""
REPORT, FEEDS = "Report", ("Book update over FIX", "Book update over WebSocket")


class Probe:
    """A member, and a subscriber of each protocol. `delays_ns` has a list for REPORT and for each of FEEDS."""

    def __init__(self, member: FixClient, subscriber: FixClient, stream: aiohttp.ClientWebSocketResponse) -> None:
        self._member = member
        self._subscriber = subscriber
        self._stream = stream
        self._orders = 0
        self._updated_s = time.monotonic()
        self.delays_ns: dict[str, list[int]] = {name: [] for name in (REPORT, *FEEDS)}

    @classmethod
    async def connect(cls, stack: AsyncExitStack, venue: RunningVenue) -> Probe:
        """Log on and subscribe, until `stack` is closed."""
        member = await venue.logged_on("CRUX-1")
        subscriber = await venue.logged_on("CRUX-MD", port=venue.market_data_port)
        stack.callback(member.close)
        stack.callback(subscriber.close)
        await subscriber.send(subscriber.frame("V", "262=M|263=1|264=10|265=1|267=2|269=0|269=1|146=1|55=ALFA|"))
        await subscriber.until("35=W|")
        http = await stack.enter_async_context(aiohttp.ClientSession(f"http://{venue.host}:{venue.http_port}"))
        stream = await stack.enter_async_context(http.ws_connect("/api/v1/stream"))
        await stream.send_json({"type": "subscribe", "symbol": "ALFA", "depth": 10})
        await _read_stream(stream, '"snapshot"')
        return cls(member, subscriber, stream)

    async def time_order(self) -> None:
        """Wait until the market is quiet, and send an order. Every second order trades with the one before it."""
        await asyncio.sleep(max(0, self._updated_s + QUIET_S - time.monotonic()) + random.uniform(*_GAP_S))
        self._orders += 1
        name = f"q{self._orders}"
        frame = self._member.order_frame(name, f"{'buy' if self._orders % 2 else 'sell'} 1 ALFA 10.00")
        reads = (
            partial(_read_fix, self._member, f"\x0111={name}\x01".encode()),
            partial(_read_fix, self._subscriber, b"\x0135=X\x01"),
            partial(_read_stream, self._stream, '"update"'),
        )
        arrivals = asyncio.gather(*map(_time_arrival, reads))
        await asyncio.sleep(0)  # the reads begin
        sent_ns = time.perf_counter_ns()
        self._member.socket.send(frame)
        async with asyncio.timeout(DEADLINE_S):
            for delays, arrival_ns in zip(self.delays_ns.values(), await arrivals, strict=True):
                if self._orders > WARM_UP_ORDERS:
                    delays.append(arrival_ns - sent_ns)
        self._updated_s = time.monotonic()
        if self._orders % ROUND_ORDERS == 0:
            await self._subscriber.send(self._subscriber.frame("0"))

    def list_percentiles(self, rounds: int, statistic: Statistic) -> dict[str, Cell]:
        """Return the delays by their labels."""
        return {
            f"{name}, p{100 * share:g}, ms": summarize_rounds(split_into_rounds(delays, rounds), share, statistic)
            for name, delays in self.delays_ns.items()
            for share in (0.5, 0.9)
        }


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the delays in each layout. Raise VenueError if an order is rejected."""
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    async with AsyncExitStack() as stack:
        venues: dict[str, RunningVenue] = {}
        for layout in [each for each in options.targets if each in LAYOUTS] or LAYOUTS:
            for suffix, tree in trees.items():
                config = _write_config(scratch / f"venue-{len(venues)}", layout)
                venues[layout + suffix] = venue = await start_venue(stack, config, tree)
                await asyncio.to_thread(venue.wait_for_banner)
        probes = {name: await Probe.connect(stack, venue) for name, venue in venues.items()}
        with paused_collector():
            for _ in range(WARM_UP_ORDERS + options.rounds * options.resize(ROUND_ORDERS)):
                for probe in probes.values():
                    await probe.time_order()
    columns = {name: probe.list_percentiles(options.rounds, median) for name, probe in probes.items()}
    worst = {name: probe.list_percentiles(options.rounds, max) for name, probe in probes.items()}
    return [
        tabulate(options, f"From an order on a quiet market, {options.rounds} rounds", columns),
        tabulate(options, WORST_ROUND, worst),
    ]


def _write_config(directory: Path, layout: str) -> Path:
    limits = "\n[limits]\ntick_interval_ms = 1000\n"  # the default, which `write_demo` would shorten
    return write_demo(directory, DISTANT_DAY_END, append=limits, clearing=True, market_data=True, layout=layout)


async def _time_arrival(read: Callable[[], Awaitable[None]]) -> int:
    await read()
    return time.perf_counter_ns()


async def _read_fix(client: FixClient, wanted: bytes) -> None:
    """Read until `wanted` has arrived, without parsing."""
    received = b""
    while wanted not in received:
        received += (data := await asyncio.get_running_loop().sock_recv(client.socket, 65_536))
        if not data or b"\x01150=8" in data:
            raise VenueError(f"rejected or disconnected: {data!r}")


async def _read_stream(stream: aiohttp.ClientWebSocketResponse, wanted: str) -> None:
    while wanted not in await stream.receive_str():
        pass
