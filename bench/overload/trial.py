"""One venue with its members, and the figures that every scenario has. A collapse is a result, and raises nothing."""

import asyncio
import itertools
import math
import statistics
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import timezone

from bench.counting_session import connect
from bench.overload.engine import ACCEPTED, FILL, Engine, format_terms
from bench.overload.venue import BYSTANDER, DROP_COPY, LATECOMERS, NEWCOMERS, POLL_S, SAVERS, Observer
from bench.targets import DEADLINE_S, paused_collector
from docs.generators.figures import Cell
from exchange.telemetry.status import OK
from ordinal.api.errors import ApiError
from ordinal.api.ledger.operations import Withdrawal
from ordinal.client import AdminClient, connect_admin
from ordinal.client.ledger import LedgerClient
from ordinal.client.ledger import connect as connect_ledger
from ordinal.config.deployment import admin_socket
from tests.kit.running_venue import ROLE_FAILURES, RunningVenue

PATIENCE_S = 60.0
"""A wait for the venue ends once no member has got an answer or a report for this long."""
_CALM_S = 2.0
"""Health must stay `ok` for this long at the end, because the monitor takes time to notice a lag."""
_BYSTANDER_ORDERS = 500
"""Enough for 100 s of cancels. Later ones are answered by the matcher too, with a reject."""
_CANCEL_GAP_S, _PROBE_GAP_S = 0.2, 1.5
_LOW_BID = format_terms(1, 1_000)
"""It costs 10 USD, and never trades."""
_WITHDRAWAL_USD = "9000000"
"""More than a member has outside its budget, which its first order has given half of its funds."""

Figures = dict[str, Cell]


class Probe:
    """Times a request again and again. The request returns whether it has succeeded."""

    def __init__(self, request: Callable[[int], Awaitable[bool]], gap_s: float, limit: int | None = None) -> None:
        self._request, self._gap_s, self._limit = request, gap_s, limit
        self._is_stopping = asyncio.Event()
        self._failures = 0
        self._times_s: list[float] = []
        self._task = asyncio.create_task(self._repeat())

    async def _repeat(self) -> None:
        for number in itertools.islice(itertools.count(), self._limit):
            began = time.monotonic()
            self._failures += 1  # until it has succeeded, which it may never do
            with suppress(OSError, ApiError):
                if await self._request(number):
                    self._failures -= 1
                    self._times_s.append(time.monotonic() - began)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_stopping.wait(), self._gap_s)
                return

    async def stop(self) -> None:
        """Wait for the current request, for at most PATIENCE_S."""
        self._is_stopping.set()
        with suppress(TimeoutError):
            await asyncio.wait_for(self._task, PATIENCE_S)

    def find_longest(self) -> Cell:
        """Return the longest time or, if any request has failed, how many have."""
        failed = f"{self._failures} of {self._failures + len(self._times_s)} failed"
        return failed if self._failures else max(self._times_s, default=None)

    def describe(self, name: str) -> Figures:
        """Return the median time of the requests that have succeeded, and the longest."""
        median_s = statistics.median(self._times_s) if self._times_s else None
        return {f"{name}, median, s": median_s, f"{name}, longest, s": self.find_longest()}


class Trial:
    """The members, a bystander, a drop copy of all members and an operator, on a running venue."""

    admin: AdminClient
    cancels: Probe
    _ledger: LedgerClient

    def __init__(self, venue: RunningVenue, members: Sequence[str], zone: timezone) -> None:
        self.zone = zone
        self.members = [Engine(name) for name in members]
        self.drop_copy = Engine(DROP_COPY, keeps_input=False)
        self.began = self._ended = self._cpu_s = 0.0
        self._earlier_trades = 0
        self._venue = venue
        self._bystander = Engine(BYSTANDER)
        self._newcomers, self._savers = list(map(Engine, NEWCOMERS)), list(map(Engine, SAVERS))
        self._engines = [*self.members, self.drop_copy, self._bystander, *self._newcomers, *self._savers]
        self._observer = Observer(venue)

    async def prepare(self, stack: AsyncExitStack) -> None:
        """Log on, and rest the orders of the bystander and the savers. Everything ends when `stack` is closed."""
        venue = self._venue
        await asyncio.to_thread(venue.wait_until_healthy)
        monitor = await asyncio.to_thread(venue.find, "monitor")
        self.admin = await stack.enter_async_context(connect_admin(admin_socket(venue.data, monitor)))
        ledger = await asyncio.to_thread(venue.find, "ledger")
        self._ledger = await stack.enter_async_context(connect_ledger(venue.data / "run" / f"{ledger}.ledger"))
        async with asyncio.timeout(DEADLINE_S):
            for engine in self._engines:
                port = venue.drop_copy_port if engine is self.drop_copy else venue.order_entry_port
                stack.callback((await connect(engine, venue.host, port)).close)
            await asyncio.gather(*(engine.logged_on for engine in self._engines))
        for work in (self._observer.run(), self._keep_alive()):
            stack.callback(asyncio.create_task(work).cancel)
        self._bystander.start_orders([_LOW_BID], _BYSTANDER_ORDERS, window=50)
        for saver in self._savers:
            saver.start_orders([_LOW_BID], 1, window=1)
        await self.wait_for(lambda: not any(engine.is_waiting for engine in self._engines))

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(0.5)
            for engine in self._engines:
                engine.keep_alive()

    async def wait_for(self, is_done: Callable[[], bool]) -> None:
        """Wait until a condition holds, or the venue has made no progress for PATIENCE_S."""
        began = time.monotonic()
        while not is_done() and time.monotonic() - max(began, self.find_last_report()) < PATIENCE_S:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S / 5)

    async def wait_for_answers(self) -> None:
        """Wait until every member that is still connected has all its answers."""
        await self.wait_for(lambda: not any(member.is_waiting for member in self.members))

    async def _wait_for_drop_copy(self) -> None:
        """Wait until the drop copy has as many reports as the members."""
        copy = self.drop_copy
        await self.wait_for(lambda: bool(copy.failure) or copy.reports.total() >= self.count_reports().total())

    def count_reports(self) -> Counter[bytes]:
        """Return the members' reports by ExecType(150)."""
        return sum((member.reports for member in self.members), Counter())

    def find_last_report(self) -> float:
        """Return when a member or the drop copy last got a report or an answer."""
        return max(max(it.reported_at, it.answered_at) for it in (*self.members, self.drop_copy))

    @asynccontextmanager
    async def measuring(self) -> AsyncIterator[None]:
        """Count from now, while the bystander cancels. Afterwards, wait until the venue has recovered."""
        for engine in (*self.members, self.drop_copy):
            engine.forget()
        self._bystander.gate_closures, self._earlier_trades = 0, self._observer.trades
        resting = [number for numbers in self._bystander.orders for number in numbers]
        with paused_collector():
            self.began, cpu_s = time.monotonic(), time.process_time()
            self.cancels = Probe(lambda number: self._bystander.cancel(resting[number % len(resting)]), _CANCEL_GAP_S)
            yield
            await self.cancels.stop()
            await self._wait_for_drop_copy()
            self._ended, self._cpu_s = time.monotonic(), time.process_time() - cpu_s
            while not self._has_recovered() and time.monotonic() < self._ended + DEADLINE_S:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            await self.wait_for(self._has_all_fills)

    def _has_recovered(self) -> bool:
        observer = self._observer
        is_calm = observer.health and observer.health[-1][0] - _CALM_S > max(observer.find_recovery(), self._ended)
        return bool(is_calm) and math.inf not in observer.find_lags_s(self.began, self._ended)

    def _has_all_fills(self) -> bool:
        fills, copy = self._count_matched_fills(), self.drop_copy
        is_delivered = self.count_reports()[FILL] >= fills or any(member.failure for member in self.members)
        return is_delivered and (copy.reports[FILL] >= fills or bool(copy.failure))

    def _count_matched_fills(self) -> int:
        return 2 * (self._observer.trades - self._earlier_trades)

    def probe_logons(self) -> Probe:
        """Start to time the first Logons of sessions."""

        async def log_on(number: int) -> bool:
            engine = await connect(Engine(LATECOMERS[number]), self._venue.host, self._venue.order_entry_port)
            try:
                await engine.logged_on
            finally:
                engine.close()
            return True

        return Probe(log_on, _PROBE_GAP_S, len(LATECOMERS))

    def probe_kill_switches(self) -> Probe:
        """Start to time the kill switch of a participant that does not trade. It is set and lifted in turn."""
        is_active = False

        async def switch(_: int) -> bool:
            nonlocal is_active
            is_active = not is_active  # even a command that fails by its timeout takes effect
            await self.admin.set_kill_switch("participant", "ACME", is_active, why="benchmark")
            return True

        return Probe(switch, _PROBE_GAP_S)

    def probe_first_orders(self) -> Probe:
        """Start to time the first orders of members that have ample funds, but no credit budget yet."""

        async def bid(number: int) -> bool:
            newcomer = self._newcomers[number]
            newcomer.start_orders([_LOW_BID], 1, window=1)
            await self.wait_for(lambda: not newcomer.is_waiting)
            return [outcome for _, outcome in newcomer.read_answers()] == [ACCEPTED]

        return Probe(bid, _PROBE_GAP_S, len(NEWCOMERS))

    def probe_withdrawals(self) -> Probe:
        """Start to time withdrawals that the balance covers, but whose funds are partly in a credit budget."""

        async def withdraw(number: int) -> bool:
            await self._ledger.submit(Withdrawal(SAVERS[number], _WITHDRAWAL_USD, "USD"))
            return True

        return Probe(withdraw, _PROBE_GAP_S, len(SAVERS))

    def describe_answers(self, least_s: float) -> Figures:
        """Return the figures of the members' orders. Rates are over the time until the last answer, or `least_s`."""
        outcomes: Counter[str] = Counter()
        sent = unanswered = surplus = 0
        for member in self.members:
            orders, answers = set(itertools.chain(*member.orders)), list(member.read_answers())
            answered = orders.intersection(number for number, _ in answers)
            outcomes.update(outcome for _, outcome in answers)
            sent += len(orders)
            unanswered += len(orders) - len(answered)
            surplus += len(answers) - len(answered)
        seconds = max(least_s, max(member.answered_at for member in self.members) - self.began)
        accepted = outcomes.pop(ACCEPTED, 0)
        return {
            "Orders sent": f"{sent:,}",
            "Accepted": f"{accepted:,}",
            "Rejected": _list_counts(outcomes),
            "Unanswered": f"{unanswered:,}",
            "Answered twice": f"{surplus:,}",
            "Accepted per second": accepted / seconds if seconds else None,
            "Rejected per second": outcomes.total() / seconds if seconds else None,
        }

    def describe_venue(self) -> Figures:
        """Return the figures that every scenario has. Times count from the start of the measurement."""
        observer, engines = self._observer, self._engines
        ledger_s, market_data_s = observer.find_lags_s(self.began, self._ended)
        worst = observer.find_worst_health(self.began)
        role_failures = (it["event"] for it in self._venue.poll_events() if it["event"] in ROLE_FAILURES)
        failures = Counter(observer.deaths) + Counter(role_failures)
        last_report_s = self.find_last_report() - self.began
        return {
            "Last report after, s": last_report_s if last_report_s > 0 else None,
            "Dropped members": _list_counts(Counter(it.failure for it in self.members if it.failure)),
            "Bystander dropped": self._bystander.failure or "no",
            "Drop copy dropped": self.drop_copy.failure or "no",
            "Gate closed, times": f"{max(engine.gate_closures for engine in engines):,}",
            # A matcher that has been restarted counts only from its checkpoint.
            "Fills in the matcher": None if failures else f"{self._count_matched_fills():,}",
            "Fills on order entry": f"{self.count_reports()[FILL]:,}",
            "Fills on the drop copy": f"{self.drop_copy.reports[FILL]:,}",
            "Longest lag of the ledger, s": _or_never(ledger_s),
            "Longest lag of market data, s": _or_never(market_data_s),
            "Worst health": worst,
            "Health is `ok` after, s": 0 if worst == OK else _or_never(observer.find_recovery() - self.began),
            "Restarts": _list_counts(failures),
            "Peak memory, MiB": observer.peak_mib,
            "The members' own CPU, % of a core": 100 * self._cpu_s / (self._ended - self.began),
        }


def _list_counts(counts: Mapping[str, int]) -> str:
    return "; ".join(f"{count:,} {name}" for name, count in Counter(counts).most_common()) or "0"


def _or_never(seconds: float) -> Cell:
    return "did not recover" if seconds == math.inf else seconds
