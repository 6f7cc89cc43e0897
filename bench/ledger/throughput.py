"""Part `ledger`: committed transfers per second against SQLite and PostgreSQL, and latency by wait level.

Every system books the same batches in alternating rounds, and syncs each batch to disk before it answers. The targets
compare one batch in flight. Rates are over all rounds, so they include checkpoints.
"""

import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, get_args

import uvloop
from rich.table import Table

from bench.ledger.databases import POSTGRES_SETTINGS, PostgresLedger, SqliteLedger
from bench.ledger.venue import LedgerVenue, build_call, build_transfer, funded_ledger
from bench.ledger.workload import ACCOUNTS, BATCH, Payment, Workload
from bench.measured_run import paused_collector, percentiles_us
from bench.process_usage import cpu_of, resident_mib
from bench.tables import table
from ordinal.gateway.ledger_api.operations import Wait
from tests.kit.postgres import PostgresServer
from tests.kit.running_venue import VenueError

ROUNDS, ROUND_PAYMENTS = 20, 25_000
LATENCY_SAMPLES = 1_000
IN_FLIGHT = 4
NATIVE, PIPELINED, WASM = "Ordinal", f"Ordinal, {IN_FLIGHT} batches in flight", "Ordinal, WebAssembly"

_Batches = Sequence[Sequence[Payment]]


@dataclass(slots=True)
class _System:
    """One of the compared systems, and its measurements."""

    commit: Callable[[_Batches], Awaitable[int]]
    read_totals: Callable[[], dict[str, int]]
    processes: dict[str, int]
    rounds: list[tuple[int, float]] = field(default_factory=list)
    """Successful transfers and seconds."""
    cpu: Counter[str] = field(default_factory=Counter)

    async def run_round(self, batches: _Batches) -> None:
        processes = self.processes | {"client": os.getpid()}
        with paused_collector():
            self.cpu.subtract(cpu_of(processes))
            start = time.perf_counter()
            self.rounds.append((await self.commit(batches), time.perf_counter() - start))
            self.cpu.update(cpu_of(processes))

    def summarize(self) -> dict[str, Any]:
        booked, seconds = map(sum, zip(*self.rounds, strict=True))
        return {
            "transfers": booked,
            "per_second": round(booked / seconds),
            "rounds_per_second": [round(count / elapsed) for count, elapsed in self.rounds],
            "cpu_us": {name: round(used / booked, 1) for name, used in self.cpu.items()},
            "resident_mib": resident_mib(self.processes),
        }


def measure(scratch: Path, accounts: int = ACCOUNTS, rounds: int = ROUNDS) -> dict[str, Any]:
    """Return the figures of each system. Raise VenueError if their final balances differ."""
    scratch.mkdir(parents=True, exist_ok=True)
    return uvloop.run(_measure(scratch, Workload(accounts), rounds))


async def _measure(scratch: Path, workload: Workload, rounds: int) -> dict[str, Any]:
    accounts = workload.accounts
    async with AsyncExitStack() as stack:
        systems = _start_databases(stack, scratch, accounts)
        venues = {}
        for name, options in {NATIVE: {}, PIPELINED: {"in_flight": IN_FLIGHT}, WASM: {"build": build_call}}.items():
            venue = venues[name] = await stack.enter_async_context(funded_ledger(scratch, accounts))
            read_totals = partial(venue.stop_and_read_totals, accounts)
            systems[name] = _System(partial(venue.commit, **options), read_totals, await venue.process.processes())
        await venues[WASM].register_function()
        turns = list(systems.values())
        for _ in range(rounds):
            batches = workload.generate_batches(ROUND_PAYMENTS)
            for system in turns:
                await system.run_round(batches)
            turns.reverse()
        figures = {name: system.summarize() for name, system in systems.items()}

        singles = [workload.generate_payment() for _ in range(LATENCY_SAMPLES * len(get_args(Wait)))]
        latency = await _measure_latency(venues[NATIVE], singles)
        for system in turns:
            await system.commit([singles])  # duplicates for the venue that has booked them
        totals = {name: system.read_totals() for name, system in systems.items()}
    for name in systems:
        if totals[name] != totals[NATIVE] or figures[name]["transfers"] != figures[NATIVE]["transfers"]:
            raise VenueError(f"{name} and {NATIVE} booked the same payments differently")
    rates = {name: system["per_second"] for name, system in figures.items()}
    return {
        "accounts": len(accounts),
        "systems": figures,
        "times_database": {name: round(rates[NATIVE] / rates[name], 2) for name in systems if name not in venues},
        "native_times_wasm": round(rates[NATIVE] / rates[WASM], 2),
        "latency_us": latency,
    }


def _start_databases(stack: AsyncExitStack, scratch: Path, accounts: Sequence[str]) -> dict[str, _System]:
    def adopt(ledger: SqliteLedger | PostgresLedger, processes: dict[str, int]) -> _System:
        async def commit(batches: _Batches) -> int:
            return sum(map(ledger.commit, batches))

        stack.callback(ledger.connection.close)
        query = "SELECT account, total FROM balances"
        return _System(commit, lambda: dict(ledger.connection.execute(query).fetchall()), processes)

    server = stack.enter_context(PostgresServer(fsync=True, settings=POSTGRES_SETTINGS))
    if server.directory.stat().st_dev != scratch.stat().st_dev:
        raise SystemExit(f"PostgreSQL would sync to another file system than {scratch}; set TMPDIR to the same one")
    postgres = PostgresLedger(server.url, accounts)
    directory = Path(stack.enter_context(TemporaryDirectory(dir=scratch)))
    return {
        "SQLite": adopt(SqliteLedger(directory / "ledger.db", accounts), {}),
        "PostgreSQL": adopt(postgres, {"backend": postgres.connection.info.backend_pid}),
    }


async def _measure_latency(venue: LedgerVenue, payments: Sequence[Payment]) -> dict[str, dict[str, float]]:
    """Submit one transfer at a time. Levels alternate in runs, because a provisional answer leaves work behind."""
    levels = get_args(Wait)
    delays: dict[str, list[int]] = {level: [] for level in levels}
    with paused_collector():
        for index, submission in enumerate(map(build_transfer, payments)):
            level = levels[index // 100 % len(levels)]
            start = time.perf_counter_ns()
            await venue.client.submit(submission.operation, submission.reference, level)
            delays[level].append(time.perf_counter_ns() - start)
    return {level: percentiles_us(values) for level, values in delays.items()}


def tables(result: dict[str, Any]) -> list[Table]:
    """Tabulate throughput, CPU and memory by process, and latency."""
    rates, usage = [], []
    for name, system in result["systems"].items():
        rounds, cpu = system["rounds_per_second"], system["cpu_us"]
        rates.append([name, system["per_second"], f"{min(rounds):,} to {max(rounds):,}", round(sum(cpu.values()), 1)])
        usage += [[name, process, used, system["resident_mib"].get(process, "")] for process, used in cpu.items()]
    latency = [[level, round(delay["p50"]), round(delay["p99"])] for level, delay in result["latency_us"].items()]
    title = f"Committed transfers: {result['accounts']:,} accounts, batches of {BATCH:,}"
    return [
        table(title, ["system", "transfers/s", "rounds", "CPU µs"], rates),
        table("Transfers, by process", ["system", "process", "CPU µs", "RSS MiB"], usage),
        table("One transfer at a time", ["wait level", "p50 µs", "p99 µs"], latency),
    ]
