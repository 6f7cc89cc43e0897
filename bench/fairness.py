"""Part `fairness`: what the worst behaviour of one member costs the others, with the default limits.

Each behaviour of bench.offender gets a new venue with market data and clearing. Two other members send orders at a
steady rate to both partitions, through the same gateway as the offender.
"""

import asyncio
import json
from collections.abc import Iterable
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path

import uvloop

from bench import offender
from bench.log_cursor import LogCursor
from bench.options import STANDARD, Options
from bench.rounds import percentile_ms
from bench.targets import DEADLINE_S, paused_collector, start_module, start_venue
from bench.venues import plan_members, write_config
from docs.generators.figures import Cell, Table
from tests.kit.load.client import LoadClient
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import check_run
from tests.kit.running_venue import VenueError

RATE, SECONDS = 200, 10
_MEMBERS = replace(plan_members(6), sessions_each=offender.SESSIONS, drop_copy_count=1)
_OTHERS = ("P002-1", "P003-1")
_INSTRUMENTS = "".join(
    f'[[instrument]]\nsymbol = "{symbol}"\npartition = "{partition}"\ntick = "0.01"\nlot = "1"\n'
    "largest_order = 1000000\n"
    for symbol, partition in offender.SYMBOLS.items()
)


def measure(options: Options, scratch: Path, behaviours: Iterable[str] = offender.BEHAVIOURS) -> list[Table]:
    """Return a row for each behaviour. Raise LoadError if the venue stalls, or disconnects another member."""
    seconds = options.resize(SECONDS)
    rows = [uvloop.run(_measure(scratch / str(number), name, seconds)) for number, name in enumerate(behaviours)]
    columns = ["The offender", "Others' p50, ms", "Others' p99, ms", "Others' rejects", "Log, MB/s", "Its main reject"]
    return [Table(f"Two other members send {RATE} orders/s in all for {seconds} s", columns, rows)]


async def _measure(directory: Path, behaviour: str, seconds: int) -> list[Cell]:
    config = write_config(directory, _MEMBERS, STANDARD, limits={})
    config.write_text(config.read_text() + _INSTRUMENTS)
    program = seeded_program(RATE * seconds, len(_OTHERS))
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, config)
        log = stack.enter_context(closing(LogCursor(venue.data)))
        client = await LoadClient.connect(venue.host, venue.order_entry_port, _OTHERS)
        stack.push_async_callback(client.close)
        process = await start_module(stack, offender.__name__, venue.host, str(venue.port_base), behaviour)
        with paused_collector():
            await process.stdout.readline()
            client.load(program, 0)
            before = await log.count_bytes()
            await client.run_rate(program.turns, RATE, DEADLINE_S, quiet_s=0)
            log_bytes = await log.count_bytes() - before
        process.stdin.close()
        if not (line := await process.stdout.readline()):
            raise VenueError(f"the offender failed in: {behaviour}\n{venue.log_tail()}")
        await client.run_window(DEADLINE_S)  # sends nothing, and waits for the last fills
        reports = await asyncio.to_thread(check_run, client, program)
    rejects = json.loads(line)
    latencies = (percentile_ms(reports.answer_delays, share) for share in (0.5, 0.99))
    main_reject = max(rejects, key=rejects.get, default="")
    return [behaviour, *latencies, f"{reports.rejected:,}", log_bytes / reports.seconds / 1e6, main_reject]
