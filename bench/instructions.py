"""Part `instructions`: the machine instructions per order, which depend little on the machine's speed and load.

perf reads the CPU's counter. Most virtual machines have none, so valgrind counts there, at a fraction of the speed.
Neither count includes the kernel.
"""

import asyncio
import re
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench.latency import SESSIONS, tabulate
from bench.machine import ROOT
from bench.options import LAYOUTS, STANDARD, Options
from bench.targets import Target, start_target
from bench.venues import check_out, plan_members, read_limits, write_config
from docs.generators.figures import Cell, Table
from ordinal.exchange.hosting.status_client import NODE
from tests.kit.load.order_program import OrderProgram, alternating_program, seeded_program

LONE_ORDERS, SATURATED_ORDERS, WINDOW = 100, 4_000, 500
_PATIENT_LIMITS = {"hang_timeout_s": 600}
"""Under valgrind, a burst can keep a process from answering the supervisor for longer than the default."""
_PERF = ("perf", "stat", "--field-separator=,", "--event=instructions:u")
_PERF_START_S = 0.5
_VALGRIND = (
    "valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--trace-children=yes",
    "--callgrind-out-file=/dev/null",
)  # fmt: skip


class Tool(NamedTuple):
    """A venue runs below the command `wrapper`. When `count` is left, it has the instructions of each process."""

    name: str
    wrapper: tuple[str, ...]
    count: Callable[[Mapping[str, int]], AbstractAsyncContextManager[Counter[str]]]


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each layout, by default only for `standard`."""
    if (tool := find_tool()) is None:
        return [Table("Not measured: perf cannot count instructions here, and valgrind is missing", ["Measure"], [])]
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    tables = []
    for layout in filter(LAYOUTS.__contains__, options.targets or (STANDARD,)):
        columns = {
            layout + suffix: uvloop.run(_measure(options, tool, layout + suffix, layout, tree, scratch))
            for suffix, tree in trees.items()
        }
        tables.append(tabulate(options, f"Thousands of instructions per order, counted by {tool.name}", columns))
    return tables


def find_tool() -> Tool | None:
    """Return perf if it can count instructions here, or else valgrind if it is installed."""
    if shutil.which("perf"):
        trial = subprocess.run([*_PERF, "true"], capture_output=True, text=True, check=False)
        if _parse_perf(trial.stderr):
            return Tool("perf", (), _count_with_perf)
    return Tool("valgrind", _VALGRIND, _count_with_valgrind) if shutil.which("valgrind") else None


async def _measure(options: Options, tool: Tool, name: str, layout: str, tree: Path, scratch: Path) -> dict[str, Cell]:
    members, limits = plan_members(SESSIONS), read_limits(tree) | _PATIENT_LIMITS
    config = write_config(scratch / "".join(filter(str.isalnum, name)), members, layout, limits, tree)
    async with AsyncExitStack() as stack:
        target = await start_target(stack, name, config, members, tree, tool.wrapper)
        # Python specializes the code that it has run a few times.
        await target.run(seeded_program(options.resize(SATURATED_ORDERS) // 4, SESSIONS, prefix="w"), window=WINDOW)
        await target.run(alternating_program(options.resize(LONE_ORDERS // 4), 0, SESSIONS, "v"), window=1)
        lone = await _count(tool, target, alternating_program(options.resize(LONE_ORDERS), 0, SESSIONS, "l"), 1)
        saturated = await _count(tool, target, seeded_program(options.resize(SATURATED_ORDERS), SESSIONS), WINDOW)
    totals = {"One order at a time": sum(lone.values()), "Saturated": sum(saturated.values())}
    return {**totals, **{f"Saturated, `{process}`": count for process, count in saturated.items()}}


async def _count(tool: Tool, target: Target, program: OrderProgram, window: int) -> dict[str, float]:
    """Return the thousands of instructions per order, by process. The supervisor sees no order."""
    async with tool.count(target.pids) as counts:
        await target.run(program, window=window)
    return {name: count / len(program) / 1000 for name, count in counts.items() if name != NODE}


@asynccontextmanager
async def _count_with_perf(pids: Mapping[str, int]) -> AsyncIterator[Counter[str]]:
    counts: Counter[str] = Counter()
    started = {
        name: await asyncio.create_subprocess_exec(*_PERF, f"--pid={pid}", stderr=subprocess.PIPE)
        for name, pid in pids.items()
    }
    try:
        await asyncio.sleep(_PERF_START_S)
        yield counts
    finally:
        for name, perf in started.items():
            perf.send_signal(signal.SIGINT)
            counts[name] = _parse_perf((await perf.communicate())[1].decode())


def _parse_perf(output: str) -> int:
    """Return the count, which has a line for each kind of core."""
    return sum(map(int, re.findall(r"^(\d+),", output, re.MULTILINE)))


@asynccontextmanager
async def _count_with_valgrind(pids: Mapping[str, int]) -> AsyncIterator[Counter[str]]:
    counts: Counter[str] = Counter()
    await _ask_valgrind(pids, "instrumentation on")
    await _ask_valgrind(pids, "zero")
    yield counts
    for name, status in zip(pids, await _ask_valgrind(pids, "status internal"), strict=True):
        counts[name] = sum(map(int, re.findall(r"^events-\d+: (\d+)", status, re.MULTILINE)))  # one for each thread


async def _ask_valgrind(pids: Mapping[str, int], command: str) -> list[str]:
    """Return each process's answer to one of callgrind's monitor commands."""

    def ask(pid: int) -> str:
        return subprocess.run(["vgdb", f"--pid={pid}", command], capture_output=True, text=True, check=True).stdout

    return await asyncio.gather(*(asyncio.to_thread(ask, pid) for pid in pids.values()))
