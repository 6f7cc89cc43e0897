"""Part `ledger_history`: checks that restart time, memory and queries do not grow with the number of transactions.

Two ledgers are loaded to different sizes and then measured in turn. Each is loaded a little further, until just before
its next checkpoint, so that both replay equally much after a kill.
"""

import asyncio
import os
import signal
import time
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from statistics import median
from typing import Any

import uvloop
from rich.table import Table

from bench.history import REPLAY_FRACTION
from bench.ledger.venue import DEADLINE_S, LedgerVenue, funded_ledger
from bench.ledger.workload import ACCOUNTS, BATCH, Workload
from bench.process_usage import resident_mib
from bench.recovery import restart_seconds
from bench.tables import table
from ordinal.exchange.decoding.runner import CheckpointLimits
from ordinal.gateway.ledger_api.operations import OpenAccount
from tests.kit.running_venue import VenueError

HISTORY_SIZES = (500_000, 5_000_000)
SETTINGS = "[limits]\ndeduplication_window = 100000\n"
RESTARTED = ("clearing-a", "ledger", "sequencer")
ROUNDS, IN_FLIGHT, PAGE = 3, 4, 100
_PROBE = "probe"
"""An account with one page of transactions, spread evenly over the whole history."""


def measure(scratch: Path, accounts: int = ACCOUNTS, sizes: tuple[int, ...] = HISTORY_SIZES) -> dict[str, Any]:
    """Return, for each size, the RSS after loading and the median restart and query times."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch, Workload(accounts), sizes))


async def _measure(scratch: Path, workload: Workload, sizes: tuple[int, ...]) -> dict[str, Any]:
    async with AsyncExitStack() as stack:
        venues, samples = [], []
        for size in sizes:
            venue = await stack.enter_async_context(funded_ledger(scratch, workload.accounts, SETTINGS))
            await _load(venue, workload, size)
            venues.append((venue, defaultdict(list)))
            resident = resident_mib(await venue.process.processes())
            samples.append({"transactions": (await venue.client.get_status()).commit_index, "resident_mib": resident})
        for _ in range(ROUNDS):
            for name in RESTARTED:
                for venue, seconds in venues:
                    seconds[name].append(await _time_restart(venue, name))
            for venue, seconds in venues:
                seconds["page"].append(await _time_history_page(venue))
    for sample, (_, seconds) in zip(samples, venues, strict=True):
        sample["restart_s"] = {name: round(median(seconds[name]), 2) for name in RESTARTED}
        sample["history_page_ms"] = round(1000 * median(seconds["page"]))
    return {"samples": samples}


async def _load(venue: LedgerVenue, workload: Workload, size: int) -> None:
    await venue.client.submit(OpenAccount(_PROBE))
    for steps_left in range(PAGE, 0, -1):
        missing = size - (await venue.client.get_status()).commit_index
        probe = workload.generate_payment()._replace(target=_PROBE)
        await venue.commit([[probe], *workload.generate_batches(missing // steps_left)], IN_FLIGHT)
    interval = CheckpointLimits().checkpoint_records
    while True:
        await venue.commit(workload.generate_batches(BATCH))
        replays = [(each.position - each.checkpoint.end) / interval for each in await venue.fetch_transactors()]
        if all(REPLAY_FRACTION <= replay < REPLAY_FRACTION + 0.05 for replay in replays):
            return


async def _time_restart(venue: LedgerVenue, name: str) -> float:
    """Kill a process. Return the seconds until a transactor has caught up, or else until the service is ready again."""
    process = venue.process
    await process.wait_until_open()
    if name.startswith("clearing"):
        return await restart_seconds(process, name)
    killed = (await process.processes())[name]
    os.kill(killed, signal.SIGKILL)
    start = time.monotonic()
    async with asyncio.timeout(DEADLINE_S):
        while True:
            await asyncio.sleep(0.01)
            with suppress(OSError, ValueError):
                if (await process.status(name)).pid != killed and (await process.status("ledger")).ready:
                    return time.monotonic() - start


async def _time_history_page(venue: LedgerVenue) -> float:
    start, found, cursor = time.monotonic(), 0, ""
    while cursor is not None:  # the service may return a short page
        page = await venue.client.list_history(_PROBE, cursor, PAGE)
        found, cursor = found + len(page.items), page.next
    if found != PAGE:
        raise VenueError(f"the history of {_PROBE} has {found} transactions instead of {PAGE}")
    return time.monotonic() - start


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate one column per history size."""
    samples = result["samples"]
    rows = [
        [f"{name}, {label}", *(sample[key][name] for sample in samples)]
        for key, label in (("restart_s", "killed to caught up, s"), ("resident_mib", "RSS MiB"))
        for name in samples[0][key]
    ]
    rows.append([f"history page of {PAGE} scattered transactions, ms", *(each["history_page_ms"] for each in samples)])
    columns = ["metric", *(f"{sample['transactions']:,}" for sample in samples)]
    return [table("Ledger by number of transactions", columns, rows)]
