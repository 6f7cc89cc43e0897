"""Part `fairness`: what the worst behaviour of one member costs the others, with the default limits.

Each behaviour of bench.offender gets a new venue with the demo's processes, including market data and clearing. Two
other members send orders at a steady rate to both partitions, through the same gateway as the offender.
"""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE
from collections.abc import Iterable
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import uvloop
from rich.table import Table

from bench import offender
from bench.measured_run import delays, run_rate
from bench.tables import table
from bench.venues import scratch_venue
from tests.kit.load.client import LoadClient
from tests.kit.load.config import read_clearing_section
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import seeded_program
from tests.kit.ports import ORDER_ENTRY_OFFSET
from tests.kit.running_venue import VenueError

RATE, SECONDS = 200, 20
_LAYOUT = VenueLayout(
    2, participants=3, sessions_each=offender.SESSIONS, gateways=1, drop_copy_count=1, drop_copy_gateways=0,
    market_data_count=1,
)  # fmt: skip
_OTHERS = ("P002-1", "P003-1")


def measure(scratch: Path, behaviours: Iterable[str] = offender.BEHAVIOURS, seconds: int = SECONDS) -> dict[str, Any]:
    """Return the figures for each behaviour. Raise LoadError if the venue stalls, or disconnects another member."""
    scratch.mkdir(parents=True, exist_ok=True)
    return {behaviour: uvloop.run(_measure(scratch, behaviour, seconds)) for behaviour in behaviours}


async def _measure(scratch: Path, behaviour: str, seconds: int) -> dict[str, Any]:
    async with AsyncExitStack() as stack:
        config = _write_config(Path(stack.enter_context(TemporaryDirectory(dir=scratch))))
        venue = stack.enter_context(scratch_venue(scratch, config))
        await venue.wait_until_open()
        client = await LoadClient.connect(venue.host, venue.order_entry_port, _OTHERS)
        stack.push_async_callback(client.close)
        arguments = (venue.host, str(venue.order_entry_port - ORDER_ENTRY_OFFSET), behaviour)
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", offender.__name__, *arguments, stdin=PIPE, stdout=PIPE
        )
        stack.push_async_callback(process.wait)
        stack.callback(process.stdin.close)
        await process.stdout.readline()
        log_bytes = _count_bytes(venue.data / "log")
        run = await run_rate(client, seeded_program(RATE * seconds, len(_OTHERS)), RATE, {})
        log_bytes = _count_bytes(venue.data / "log") - log_bytes
        process.stdin.close()
        if not (line := await process.stdout.readline()):
            raise VenueError(f"the offender failed in {behaviour}:\n{venue.log_tail()}")
    return {
        "latency_us": delays(run.reports) | {"max": round(max(run.reports.answer_delays) / 1000, 1)},
        "rejected": run.reports.rejected,
        "log_bytes_per_s": round(log_bytes / run.reports.seconds),
        "offender_rejects": json.loads(line),
    }


def _write_config(directory: Path) -> Path:
    """Write a config without a `[limits]` table, and with the offender's instruments."""
    config = _LAYOUT.write(directory)
    instruments = "".join(
        f'[[instrument]]\nsymbol = "{symbol}"\npartition = "{partition}"\ntick = "0.01"\nlot = "1"\n'
        "largest_order = 1000000\n"
        for symbol, partition in offender.SYMBOLS.items()
    )
    config.write_text(config.read_text().partition("[limits]")[0] + instruments + read_clearing_section())
    return config


def _count_bytes(directory: Path) -> int:
    return sum(file.stat().st_size for file in directory.iterdir())


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate the other members' latency and rejects, the growth of the log, and the offender's main reject."""
    rows = [
        [
            behaviour,
            *(round(value / 1000, 1) for value in figures["latency_us"].values()),
            figures["rejected"],
            round(figures["log_bytes_per_s"] / 1e6, 2),
            max(figures["offender_rejects"], key=figures["offender_rejects"].get, default=""),
        ]
        for behaviour, figures in result.items()
    ]
    columns = ["offender", "p50, ms", "p99, ms", "max, ms", "rejects", "log, MB/s", "offender's rejects"]
    return [table(f"Other members at {RATE} orders/s", columns, rows)]
