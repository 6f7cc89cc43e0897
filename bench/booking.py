"""Part `booking`: the orders per second whose trades are booked, in the real venue and in the bare one."""

import asyncio
import time
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median

import uvloop

from bench.latency import SESSIONS, tabulate
from bench.machine import ROOT
from bench.options import LAYOUTS, STANDARD, Options
from bench.rounds import SATURATED_ORDERS
from bench.targets import DEADLINE_S, IDLE_S, Target, Usage, start_target
from bench.venues import REAL_PRICE_DECIMALS, add_real_terms, check_out, plan_members, read_limits, write_config
from docs.generators.figures import Cell, Table
from exchange.hosting.engine import open_local_history
from exchange.records.ledger.names import TRANSACTIONS
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import decode_transaction
from exchange.records.partitions import CLEARING
from exchange.records.positions import StreamPosition
from tests.kit.load.config import WARM_UP_ORDERS
from tests.kit.load.layout import VenueLayout
from tests.kit.load.order_program import seeded_program
from tests.kit.load.report_check import ReportError

WINDOW = 250
"""The requests that each session keeps unanswered."""
_BARE_PRICE_DECIMALS = 2


@dataclass(frozen=True, slots=True)
class Round:
    """The orders per second until the last report and until the last booking, and the usage of all `orders`."""

    answered_per_s: float
    booked_per_s: float
    orders: int
    usage: Usage


@dataclass(slots=True)
class BookingVenue:
    """A running venue, and the position up to which its transactions have been read."""

    target: Target
    is_real: bool
    read_end: int = 0
    rounds: list[Round] = field(default_factory=list)

    async def run(self, orders: int, seed: int) -> Round:
        """Send a program, and wait until its trades are booked."""
        decimals = REAL_PRICE_DECIMALS if self.is_real else _BARE_PRICE_DECIMALS
        program = seeded_program(orders, len(self.target.client.sessions), seed, f"{seed}-", price_decimals=decimals)
        before = await self.target.read_usage()
        reports, _ = await self.target.run(program, window=WINDOW)
        booked_at = max(reports.last_report, await self._wait_for_bookings(reports.trades))
        usage = await self.target.read_usage(since=before)
        return Round(reports.orders_per_second, orders / (booked_at - reports.first_send) * 1e9, orders, usage)

    async def _wait_for_bookings(self, trades: int) -> int:
        """Return when the last of the next `trades` was booked, on the load client's clock.

        The time is from the log, because polling the ledger during a round would slow it.
        """
        deadline, times = time.monotonic() + DEADLINE_S, self._read_booking_times()
        while len(times) < trades and time.monotonic() < deadline:
            await asyncio.sleep(IDLE_S)
            times += self._read_booking_times()
        if len(times) != trades:
            raise ReportError(f"{self.target.name} has reported {trades:,} trades, and booked {len(times):,}")
        return max(times, default=0) - time.time_ns() + time.perf_counter_ns()

    def _read_booking_times(self) -> list[int]:
        times, history = [], open_local_history(self.target.venue.data)
        for record in history.stream_records(CLEARING, TRANSACTIONS, StreamPosition(self.read_end)):
            self.read_end += 1
            transaction = decode_transaction(record.payload)
            if self.is_real and transaction.details.alerts:
                raise ReportError(f"{self.target.name} has raised an alert: {transaction}")
            if isinstance(transaction.operation, TradeExecuted):
                times.append(record.sequencing_time)
        return times


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return a table for each layout, by default only for `standard`."""
    trees = {"": ROOT}
    if options.baseline:
        trees[f" at {options.baseline}"] = check_out(options.baseline, scratch / "baseline")
    layouts = filter(LAYOUTS.__contains__, options.targets or (STANDARD,))
    return [uvloop.run(_measure(options, layout, trees, scratch)) for layout in layouts]


async def _measure(options: Options, layout: str, trees: dict[str, Path], scratch: Path) -> Table:
    """Load the venues in alternating rounds. `trees` has the source trees, by the suffix of their columns."""
    async with AsyncExitStack() as stack:
        venues = [
            await start_booking_venue(stack, name + suffix, layout, plan_members(SESSIONS), is_real, tree, scratch)
            for name, is_real in (("Real venue", True), ("Bare venue", False))
            for suffix, tree in trees.items()
        ]
        await run_rounds(options, venues)
    columns = {venue.target.name: _summarize(venue.rounds, venue.target.pids) for venue in venues}
    return tabulate(options, f"Layout `{layout}`, {SESSIONS} sessions, medians of {options.rounds} rounds", columns)


async def run_rounds(options: Options, venues: list[BookingVenue]) -> None:
    """Warm up the venues, and add alternating rounds to each."""
    for venue in venues:
        await venue.run(options.resize(WARM_UP_ORDERS), seed=0)
    for number in range(1, options.rounds + 1):
        print(f"round {number} of {options.rounds}", flush=True)
        first = number % len(venues)
        for venue in venues[first:] + venues[:first]:
            venue.rounds.append(await venue.run(options.resize(SATURATED_ORDERS), seed=number))


async def start_booking_venue(
    stack: AsyncExitStack, name: str, layout: str, members: VenueLayout, is_real: bool, tree: Path, scratch: Path
) -> BookingVenue:
    """Start a layout below `scratch`, and log on its members without drop copies."""
    members = replace(members, drop_copy_count=0)
    config = write_config(
        scratch / "".join(filter(str.isalnum, layout + name)), members, layout, read_limits(tree), tree
    )
    if is_real:
        add_real_terms(config)
    return BookingVenue(await start_target(stack, name, config, members, tree), is_real)


def _summarize(rounds: list[Round], processes: Iterable[str]) -> dict[str, Cell]:
    return {
        "Booked orders/s": median(it.booked_per_s for it in rounds),
        "Answered orders/s": median(it.answered_per_s for it in rounds),
        "CPU per order, µs": median(it.usage.cpu_us.total() / it.orders for it in rounds),
        **{f"Of that, `{name}`": median(it.usage.cpu_us[name] / it.orders for it in rounds) for name in processes},
    }
