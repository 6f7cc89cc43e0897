"""Runs a load and measures each process's CPU during the run and its memory afterwards."""

import asyncio
import gc
import os
from collections.abc import Coroutine, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from bench.process_usage import cpu_of, resident_mib
from tests.kit.load.client import LoadClient
from tests.kit.load.order_program import OrderProgram
from tests.kit.load.report_check import RunReports, check_run, percentile

GRACE_S, SLOWEST_ORDERS_PER_SECOND = 60.0, 500.0
"""A run that is slower than this has failed."""


@dataclass(slots=True)
class MeasuredRun:
    """The verified reports, and CPU microseconds by process name, including the load client."""

    reports: RunReports
    cpu: dict[str, int]
    resident: dict[str, float]

    def cpu_per_order(self) -> dict[str, float]:
        """Return CPU microseconds per request by process, and their `total`."""
        share = {name: round(used / self.reports.requests, 2) for name, used in self.cpu.items()}
        share["total"] = round(sum(self.cpu.values()) / self.reports.requests, 2)
        return share


def delays(reports: RunReports) -> dict[str, float]:
    """Return p50 and p99 latency from a NewOrderSingle(D) to its first report, in microseconds."""
    return percentiles_us(reports.answer_delays)


def percentiles_us(nanoseconds: list[int]) -> dict[str, float]:
    """Return p50 and p99 in microseconds."""
    return {
        "p50": round(percentile(nanoseconds, 0.5) / 1000, 1),
        "p99": round(percentile(nanoseconds, 0.99) / 1000, 1),
    }


async def run_window(
    client: LoadClient,
    program: OrderProgram,
    window: int,
    processes: Mapping[str, int],
    trades: bool = True,
) -> MeasuredRun:
    """Measure a closed-loop run with up to `window` outstanding requests per session."""
    client.load(program, window)
    return await _measured(client, program, processes, trades, client.run_window(_deadline_s(program)))


async def run_rate(
    client: LoadClient,
    program: OrderProgram,
    rate: float,
    processes: Mapping[str, int],
    trades: bool = True,
) -> MeasuredRun:
    """Measure an open-loop run at `rate` requests per second."""
    client.load(program, 0)
    return await _measured(
        client, program, processes, trades, client.run_rate(program.turns, rate, _deadline_s(program))
    )


@contextmanager
def paused_collector() -> Iterator[None]:
    """Keep this process's garbage collector out of a measurement."""
    gc.collect()
    gc.freeze()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()
        gc.unfreeze()


def _deadline_s(program: OrderProgram) -> float:
    return GRACE_S + len(program) / SLOWEST_ORDERS_PER_SECOND


async def _measured(
    client: LoadClient,
    program: OrderProgram,
    processes: Mapping[str, int],
    trades: bool,
    run: Coroutine[Any, Any, None],
) -> MeasuredRun:
    pids = dict(processes) | {"load client": os.getpid()}
    with paused_collector():
        before = cpu_of(pids)
        await run
        after = cpu_of(pids)
    resident = resident_mib(pids)
    reports = await asyncio.to_thread(check_run, client, program, trades)
    used = {name: after[name] - before[name] for name in pids}
    return MeasuredRun(reports, used, resident)
