"""Part `ledger`: committed transfers per second against SQLite and PostgreSQL.

Every system books the same batches in alternating rounds, and syncs each batch to disk before it answers. Rates are
over all rounds, so they include checkpoints. A second table has Ordinal's deposits, withdrawals and lone transfers.
"""

import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median

import uvloop

from bench.ledger.databases import POSTGRES_SETTINGS, PostgresLedger, SqliteLedger
from bench.ledger.venue import LedgerVenue, build_call, build_deposit, build_withdrawal, start_ledger
from bench.ledger.workload import ACCOUNTS, BATCH, Payment, Workload
from bench.machine import ROOT
from bench.options import Options
from bench.targets import paused_collector
from bench.venues import check_out
from docs.generators.figures import Cell, Table, format_cell
from tests.kit.postgres import PostgresServer
from tests.kit.running_venue import VenueError

ROUND_BATCHES = 40
IN_FLIGHT = 4
LONE_TRANSFERS = 200
NATIVE, PIPELINED, WASM = "Ordinal", f"Ordinal, {IN_FLIGHT} batches in flight", "Ordinal, as a WebAssembly function"

_Batches = Sequence[Sequence[Payment]]


@dataclass(slots=True)
class _System:
    """One of the compared systems, and its measurements."""

    commit: Callable[[_Batches], Awaitable[int]]
    read_totals: Callable[[], dict[str, int]]
    rounds: list[tuple[int, float]] = field(default_factory=list)
    """Successful transfers and seconds."""

    async def run_round(self, batches: _Batches) -> None:
        with paused_collector():
            start = time.perf_counter()
            self.rounds.append((await self.commit(batches), time.perf_counter() - start))

    def summarize(self) -> list[Cell]:
        booked, seconds = map(sum, zip(*self.rounds, strict=True))
        rates = [count / elapsed for count, elapsed in self.rounds]
        return [booked / seconds, f"{format_cell(min(rates))} to {format_cell(max(rates))}"]


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the rate of each system. Raise VenueError if their final balances differ."""
    trees = {NATIVE: ROOT}
    if options.baseline:
        trees[f"{NATIVE} at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    return [uvloop.run(each(options, scratch, trees)) for each in (_measure_transfers, _measure_other_operations)]


async def _measure_transfers(options: Options, scratch: Path, trees: Mapping[str, Path]) -> Table:
    workload = Workload(options.resize(ACCOUNTS))
    accounts, payments, systems = workload.accounts, options.resize(ROUND_BATCHES) * BATCH, {}
    async with AsyncExitStack() as stack:
        databases = _start_databases(stack, scratch, accounts)
        variants = {name: {} for name in trees} | {PIPELINED: {"in_flight": IN_FLIGHT}, WASM: {"build": build_call}}
        for name, keywords in variants.items():
            venue = await start_ledger(stack, scratch / f"ledger-{len(systems)}", accounts, trees.get(name, ROOT))
            if name == WASM:
                await venue.register_function()
            systems[name] = _System(partial(venue.commit, **keywords), partial(venue.stop_and_read_totals, accounts))
        systems |= databases
        turns = list(systems.values())
        for _ in range(options.rounds):
            batches = workload.generate_batches(payments)
            for system in turns:
                await system.run_round(batches)
            turns.reverse()
        outcomes = {name: (it.read_totals(), [count for count, _ in it.rounds]) for name, it in systems.items()}
    for name, outcome in outcomes.items():
        if outcome != outcomes[NATIVE]:
            raise VenueError(f"{name} and {NATIVE} booked the same payments differently")
    title = f"{options.rounds * payments:,} transfers among {len(accounts):,} accounts, in batches of {BATCH:,}"
    rows = [[name, *system.summarize()] for name, system in systems.items()]
    return Table(title, ["System", "Transfers/s", "Range of the rounds"], rows)


async def _measure_other_operations(options: Options, scratch: Path, trees: Mapping[str, Path]) -> Table:
    workload, payments = Workload(options.resize(ACCOUNTS)), options.resize(ROUND_BATCHES // 2) * BATCH
    venues: dict[str, LedgerVenue] = {}
    seconds: dict[tuple[str, object], float] = defaultdict(float)
    lone_seconds: dict[str, list[float]] = defaultdict(list)
    async with AsyncExitStack() as stack:
        for name, tree in trees.items():
            venues[name] = await start_ledger(stack, scratch / f"other-{len(venues)}", workload.accounts, tree)
        for _, (name, venue) in product(range(options.rounds), venues.items()):
            for build in (build_deposit, build_withdrawal):
                batches = workload.generate_batches(payments)
                with paused_collector():
                    start = time.perf_counter()
                    await venue.commit(batches, build=build)
                    seconds[name, build] += time.perf_counter() - start
            for _ in range(options.resize(LONE_TRANSFERS)):
                lone_seconds[name].append(await venue.time_transfer(workload.generate_payment()))
    count, rows = options.rounds * payments, []
    for name in venues:
        rates = [count / seconds[name, build] for build in (build_deposit, build_withdrawal)]
        rows.append([name, *rates, 1000 * median(lone_seconds[name])])
    title = f"{count:,} deposits and as many withdrawals in batches of {BATCH:,}, and transfers one at a time"
    return Table(title, ["System", "Deposits/s", "Withdrawals/s", "Median of a lone transfer, ms"], rows)


def _start_databases(stack: AsyncExitStack, scratch: Path, accounts: Sequence[str]) -> dict[str, _System]:
    def adopt(ledger: SqliteLedger | PostgresLedger) -> _System:
        async def commit(batches: _Batches) -> int:
            return sum(map(ledger.commit, batches))

        stack.callback(ledger.connection.close)
        query = "SELECT account, total FROM balances"
        return _System(commit, lambda: dict(ledger.connection.execute(query).fetchall()))

    server = stack.enter_context(PostgresServer(fsync=True, settings=POSTGRES_SETTINGS))
    if server.directory.stat().st_dev != scratch.stat().st_dev:
        raise SystemExit(f"PostgreSQL would sync to another file system than {scratch}; set TMPDIR to the same one")
    return {
        "SQLite": adopt(SqliteLedger(scratch / "ledger.db", accounts)),
        "PostgreSQL": adopt(PostgresLedger(server.url, accounts)),
    }
