"""Part `contracts`: the time to start, and the cost of an idle venue, with many collateralized contracts and members.

The venue is the demo in the layout `standard`. Each member is long in five contracts, and short in five others.
"""

import asyncio
import resource
import time
from contextlib import AsyncExitStack, closing
from itertools import pairwise
from pathlib import Path
from statistics import median

import uvloop

from bench.log_cursor import LogCursor
from bench.machine import read_cpu_us
from bench.options import Options
from bench.targets import start_venue
from docs.generators.figures import Table
from exchange.decoding.runner import CheckpointLimits
from ordinal import AsyncClient
from ordinal.client.ledger import connect
from ordinal.http.tokens import hash_token
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.operations import add_credentials
from tests.kit.running_venue import RunningVenue, VenueError

POSITIONS = 10
SIZES = (POSITIONS, 1_000)
"""The numbers of contracts, and of members."""
CHECKPOINT_S = 15
"""Shorter than the default, so that an idle venue soon writes a checkpoint of every decoder."""
MOST_RESTARTS = 3
_CONCURRENT_MEMBERS = 20
_CONTRACT = """
[[instrument]]
symbol = "C{0}"
partition = "sym-{1}"
tick = "0.01"
lot = "1"
largest_order = 1000
cash_settled = true
max_price = "1"
max_position = 1000
"""
_MEMBER = '\n[[participant]]\nname = "{}"\ncredit_check = true\nopening_balances = {{ USD = "1000" }}\n'
_TOKEN = '\n[tokens.{0}]\nsha256 = "{1}"\nrole = "trader"\nparticipant = "{0}"\n'


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the figures of a venue of each size. Raise VenueError if a position is missing."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    sizes = dict.fromkeys(options.resize(size, POSITIONS) for size in SIZES)
    columns = {f"{size:,} of each": uvloop.run(_measure(options, scratch / str(size), size)) for size in sizes}
    rows = [[key, *(column[key] for column in columns.values())] for key in next(iter(columns.values()))]
    return [Table(f"Contracts and members, with {POSITIONS} positions for each member", ["Figure", *columns], rows)]


async def _measure(options: Options, directory: Path, size: int) -> dict[str, float]:
    names = [f"M{number}" for number in range(size)]
    config = _write_config(directory, names)
    async with AsyncExitStack() as stack:
        venue, first_s = await _time_start(stack, config)
        await _open_positions(venue, names)
    restarts = []
    for _ in range(min(options.rounds, MOST_RESTARTS)):
        async with AsyncExitStack() as stack:
            restarts.append((await _time_start(stack, config))[1])
    async with AsyncExitStack() as stack:  # now no member is logged on
        venue, _ = await _time_start(stack, config)
        await asyncio.sleep(CHECKPOINT_S)  # a replica's first checkpoint may be a full one
        tick_bytes, checkpoint_bytes, cpu_percent = await _watch_idle(venue)
    daily_bytes = 86_400 * (tick_bytes + checkpoint_bytes / CheckpointLimits().checkpoint_s)
    return {
        "First start, which publishes the config, s": first_s,
        "Later start, with the positions, s": median(restarts),
        "Idle log growth between checkpoints, bytes/s": tick_bytes,
        "Idle log growth by one checkpoint of each decoder, kB": checkpoint_bytes / 1e3,
        "Idle log growth with the default `checkpoint_s`, MB per day": daily_bytes / 1e6,
        "Idle CPU between checkpoints, % of a core": cpu_percent,
    }


def _write_config(directory: Path, names: list[str]) -> Path:
    """Write a config with a contract for each of `names`. A member's name is also the secret of its token."""
    directory.mkdir()
    tables = "".join(_CONTRACT.format(number, 1 + number % 2) + _MEMBER.format(it) for number, it in enumerate(names))
    tables += f"\n[limits]\ncheckpoint_s = {CHECKPOINT_S}\ntick_interval_ms = 1000\n"
    config = write_demo(directory, DISTANT_DAY_END, append=tables, clearing=True, market_data=True, layout="standard")
    add_credentials(directory, "".join(_TOKEN.format(name, hash_token(name)) for name in names))
    return config


async def _time_start(stack: AsyncExitStack, config: Path) -> tuple[RunningVenue, float]:
    start = time.monotonic()
    venue = await start_venue(stack, config)
    await asyncio.to_thread(venue.wait_for_banner)
    return venue, time.monotonic() - start


async def _open_positions(venue: RunningVenue, names: list[str]) -> None:
    """Give each contract as many buyers as sellers, all at one price, and wait until the ledger has the trades."""
    turns = asyncio.Semaphore(_CONCURRENT_MEMBERS)

    async def trade(number: int, name: str) -> None:
        async with turns, AsyncClient(f"http://{venue.host}:{venue.http_port}", name) as member:
            for offset in range(POSITIONS):
                send = member.buy if offset < POSITIONS // 2 else member.sell
                await send(f"C{(number + offset) % len(names)}", 1, "0.40")

    await asyncio.gather(*(trade(number, name) for number, name in enumerate(names)))
    await asyncio.sleep(1)
    async with connect(venue.ledger_url, "demo") as ledger:
        for name in names:
            if len(balances := (await ledger.get_balances(name)).balances) != POSITIONS + 1:
                raise VenueError(f"{name} has other balances than its cash and {POSITIONS} positions: {balances}")


async def _watch_idle(venue: RunningVenue) -> tuple[float, float, float]:
    """Return the bytes of a typical second, the further bytes of the checkpoints, and the typical CPU percentage."""
    pids, sizes, cpu_us = await venue.processes(), [], []
    with closing(LogCursor(venue.data)) as log:
        start = time.monotonic()
        for second in range(CHECKPOINT_S + 1):
            await asyncio.sleep(start + second - time.monotonic())
            sizes.append(await log.count_bytes())
            cpu_us.append(sum(read_cpu_us(pids).values()))
    tick_bytes, used_us = (median(later - earlier for earlier, later in pairwise(it)) for it in (sizes, cpu_us))
    return tick_bytes, sizes[-1] - sizes[0] - CHECKPOINT_S * tick_bytes, used_us / 10_000
