"""Clearing processes are killed during trading and ledger submissions.

Afterwards the ledger must agree with the positions that a member books from its drop copy, with the fills that the
traders received and with the answers that the submitters received.
"""

import asyncio
import itertools
import os
import random
import signal
import time
from collections import Counter
from collections.abc import Collection, Mapping
from decimal import Decimal
from pathlib import Path

import pytest

from ordinal.api.ledger import operations as op
from ordinal.api.ledger.responses import Outcome
from ordinal.client.ledger import LedgerClient, connect
from tests.exchange.ledger.functions.modules import load_example
from tests.kit.configs import ALL_LAYOUTS, write_demo
from tests.kit.fix_client import utc_now
from tests.kit.members import Member, run_timers
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S
from tests.ordinal.dropcopy.rig import CONFIG
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.soak import soak_except

REPLICAS = ("transactor:clearing:a", "transactor:clearing:b")
VICTIMS = (REPLICAS[:1], REPLICAS[1:], REPLICAS, ("ledger",), ("sequencer",))
"""The roles whose processes are killed together."""
LIMITS = "\n[limits]\ncheckpoint_records = 500\ncrashes_per_minute = 1000\nstall_timeout_ms = 120000\n"
"""Repeated kills delay a restart by more than the default stall timeout, which would reject the orders."""
WAIT_LEVELS = ("computed", "committed", "readable")
SYMBOLS = ("ALFA", "GAMA")


class FillWaiter(Member):
    """A member that sends one order at a time. It reconnects and resends if the gateway dies with a victim."""

    def __init__(self, comp_id: str, venue: RunningVenue) -> None:
        super().__init__(comp_id, venue.host, venue.order_entry_port, seed=0)
        self.password = "demo"
        self._filled = asyncio.Event()

    async def trade(self, cl_ord_id: str, terms: str) -> None:
        """Send a limit order, and wait for its fill."""
        while not self.is_reading:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        self._filled.clear()
        self.send(b"D", f"11={cl_ord_id}|{terms}|40=2|59=1|60={utc_now()}|".replace("|", "\x01").encode())
        self.write_out()
        await self._filled.wait()

    def on_report(self, fields: Mapping[bytes, bytes]) -> None:
        count = len(self.received)
        super().on_report(fields)
        if len(self.received) > count and fields[b"150"] == b"F":
            self._filled.set()


class Load:
    """Trades and submits until `is_stopped`. `expected` holds the resulting total of each (account, asset)."""

    def __init__(self, ledger: LedgerClient) -> None:
        self.is_stopped = False
        self.expected: Counter[tuple[str, str]] = Counter()
        self.progress = dict.fromkeys(("trades", *WAIT_LEVELS), 0)
        self.answers: list[tuple[op.Submission, Outcome]] = []
        self._ledger = ledger

    async def trade(self, venue: RunningVenue) -> None:
        clients = {name: FillWaiter(f"{name}-1", venue) for name in ("ACME", "BOLT")}
        members = [*clients.values()]
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(it) for it in (run_timers(members), *map(Member.stay_connected, members))]
            await self._send_orders(clients)
            for task in tasks:
                task.cancel()
        for member in members:
            member.die()
            assert (member.errors, member.duplicates) == ([], [])

    async def _send_orders(self, clients: Mapping[str, FillWaiter]) -> None:
        rng = random.Random(0)
        for number in itertools.takewhile(lambda _: not self.is_stopped, itertools.count()):
            symbol, quantity, price = rng.choice(SYMBOLS), rng.randint(1, 99), Decimal(rng.randint(1000, 1099)) / 100
            buyer, seller = rng.sample([*clients], 2)
            sides, terms = rng.sample([(buyer, 1), (seller, 2)], 2), f"55={symbol}|38={quantity}|44={price}"
            await asyncio.gather(*(clients[name].trade(f"O{number}", f"54={side}|{terms}") for name, side in sides))
            self.expected.update({(buyer, symbol): quantity, (buyer, "USD"): -quantity * price})
            self.expected.update({(seller, symbol): -quantity, (seller, "USD"): quantity * price})
            self.progress["trades"] += 1
            await asyncio.sleep(0.01)

    async def submit(self, wait: op.Wait) -> None:
        """Pay the traders from an account that is named after the wait level. The client retries by reference."""
        await self._ledger.submit(op.OpenAccount(wait))
        while not self.is_stopped:
            name = f"{wait}-{self.progress[wait]}"
            operations = (
                op.Deposit(wait, "100", "USD"),
                op.Transfer(wait, "ACME", "0.07", "USD"),
                op.PlaceHold(name, source=wait, target="BOLT", amount="30", asset="USD"),
                op.Chain((op.PostHold(name, "20", "USD"), op.Withdrawal(wait, "3", "USD"))),
                op.CallFunction("split", (wait, "ACME", "BOLT"), ("USD",), ("1000", "250")),
            )
            batch = [op.Submission(operation, f"{name}-{index}") for index, operation in enumerate(operations)]
            outcomes = await self._ledger.submit_batch(batch, wait)
            assert [outcome.status for outcome in outcomes] == ["ok"] * 5
            self.answers += zip(batch, outcomes, strict=True)
            for account, change in {wait: "66.93", "ACME": "9.82", "BOLT": "20.25", "@external": "-97"}.items():
                self.expected[account, "USD"] += Decimal(change)
            self.progress[wait] += 1
            await asyncio.sleep(0.01)


@pytest.mark.long
@pytest.mark.parametrize(
    ("layout", "rounds"), soak_except([("standard", 1)], [("standard", 1), *itertools.product(ALL_LAYOUTS, [10])])
)
async def test_ledger_equals_drop_copy_positions_after_kills(scratch: Path, layout: str, rounds: int) -> None:
    config = write_demo(scratch, append=LIMITS, clearing=True, layout=layout)
    with (
        running_venue(scratch / "venue", config) as venue,
        Deployment(scratch, CONFIG.read_text(), None, venue.drop_copy_port) as member,
    ):
        victims = [names for roles in VICTIMS if (names := venue.find_all(*roles))] * rounds
        member.start()
        member.wait_until_healthy()
        async with connect(venue.ledger_url, "demo", timeout_s=DEADLINE_S) as ledger:
            await ledger.submit(op.RegisterFunction("split", load_example("split_payment")))
            load = Load(ledger)
            async with asyncio.TaskGroup() as tasks:
                for work in (load.trade(venue), *map(load.submit, WAIT_LEVELS)):
                    tasks.create_task(work)
                await kill_at_random(venue, load, victims)
                load.is_stopped = True
            await check_answers(ledger, load)
            totals = await wait_for_totals(ledger, load)
        member.wait_for(lambda: len(member.fills()), load.progress["trades"])
        positions = {(row["account"], row["symbol"]): Decimal(row["quantity"]) for row in member.positions()}
        assert positions == {("ACME", symbol): totals["ACME", symbol] for symbol in SYMBOLS}
        deaths = {name: process.deaths for name, process in venue.children().items() if process.deaths}
        assert deaths == Counter(itertools.chain(*victims))
    venue.assert_no_role_failed()
    assert "clearing transactions: " in assert_audit_passes(config, venue.data)


async def kill_at_random(venue: RunningVenue, load: Load, victims: list[list[str]]) -> None:
    """Kill only processes that have started, and only once all clients have recovered from the previous kill."""
    rng = random.Random(len(victims))
    for names in rng.sample(victims, len(victims)):
        await wait_for_recovery(venue, load, names)
        await asyncio.sleep(rng.uniform(0, 0.15))
        pids = await asyncio.to_thread(venue.pids)
        for name in names:
            os.kill(pids[name], signal.SIGKILL)
    await wait_for_recovery(venue, load, set(itertools.chain(*victims)))


async def wait_for_recovery(venue: RunningVenue, load: Load, names: Collection[str]) -> None:
    before, deadline = dict(load.progress), time.monotonic() + DEADLINE_S
    while True:
        waiting = [client for client, count in before.items() if load.progress[client] < count + 5]
        waiting += [name for name in names if not await venue.is_ready(name)]
        if not waiting:
            return
        assert time.monotonic() < deadline, f"not recovered: {waiting}"
        await asyncio.sleep(0.05)


async def check_answers(ledger: LedgerClient, load: Load) -> None:
    """Repeat every submission. A kill loses no sequenced record, so even provisional answers must stand."""
    for start in range(0, len(load.answers), 1_000):
        batch, first = zip(*load.answers[start : start + 1_000], strict=True)
        repeated = await ledger.submit_batch(batch)
        assert [(each.transaction, each.status, each.duplicate) for each in repeated] == [
            (each.transaction, "ok", True) for each in first
        ]


async def wait_for_totals(ledger: LedgerClient, load: Load) -> dict[tuple[str, str], Decimal]:
    """Return the totals of all accounts once they are as expected. The last trades may not have cleared yet."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        balances = {
            (account, asset): balance
            for account in (await ledger.list_accounts()).items
            for asset, balance in (await ledger.get_balances(account)).balances.items()
        }
        assert not any(Decimal(balance.held) for balance in balances.values())
        totals = {key: Decimal(balance.total) for key, balance in balances.items()}
        if totals == load.expected:
            return totals
        assert time.monotonic() < deadline, f"{totals} != {load.expected}"
        await asyncio.sleep(0.05)
