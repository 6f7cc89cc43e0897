"""Part `payouts`: the time to pay credit-checked members whose funds are in the budgets of two symbol partitions.

The venue is the demo in the layout `standard`. Every payment needs a recall from both partitions.
"""

import asyncio
import resource
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import uvloop

from bench.options import Options
from bench.targets import start_venue
from docs.generators.figures import Cell, Table
from ordinal import AsyncClient
from ordinal.api.ledger.operations import Operation
from ordinal.client import Deposit, FreezeAccount, OpenAccount, Transfer, UnfreezeAccount, Withdrawal
from ordinal.client.ledger import LedgerClient, connect
from ordinal.http.tokens import hash_token
from tests.kit.configs import DISTANT_DAY_END, write_demo
from tests.kit.operations import add_credentials
from tests.kit.running_venue import VenueError

MEMBERS = 1_000
_FUNDS, _PAYMENT = "1000", "900"
"""In USD. The grants for one small order in each partition leave about a quarter of the funds spare."""
_SYMBOLS = ("ALFA", "GAMA")
_BANK, _BYSTANDER = "bank", "bystander"
_CONCURRENT_MEMBERS = 20
_RUNS: dict[str, Callable[[str], Operation]] = {
    "Withdrawals": lambda member: Withdrawal(member, _PAYMENT, "USD"),
    "Transfers to one account": lambda member: Transfer(member, _BANK, _PAYMENT, "USD"),
}


def measure(options: Options, scratch: Path) -> list[Table]:
    """Return the times of each kind of run. Raise VenueError if a payment is rejected, or needs no recall."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    return uvloop.run(_measure(options, scratch))


async def _measure(options: Options, scratch: Path) -> list[Table]:
    names = [f"M{number}" for number in range(options.resize(MEMBERS))]
    rows: list[list[Cell]] = []
    async with AsyncExitStack() as stack:
        venue = await start_venue(stack, _write_config(scratch, names))
        await asyncio.to_thread(venue.wait_for_banner)
        ledger = await stack.enter_async_context(connect(venue.ledger_url, "demo"))
        await _book(ledger, [OpenAccount(_BANK), OpenAccount(_BYSTANDER)])
        for title, build in _RUNS.items():
            rounds = []
            for _ in range(options.rounds):
                await _take_budgets(f"http://{venue.host}:{venue.http_port}", ledger, names)
                rounds.append(await _time_run(ledger, list(map(build, names))))
                await _book(ledger, [UnfreezeAccount(_BYSTANDER), *(Deposit(it, _PAYMENT, "USD") for it in names)])
            runs, freezes = zip(*rounds, strict=True)
            rows.append([title, median(runs), max(runs), median(freezes)])
    columns = ["Operations", "Median, s", "Slowest, s", "A freeze during the run, s"]
    return [Table(f"One batch that pays {len(names):,} members with budgets", columns, rows)]


def _write_config(directory: Path, names: Sequence[str]) -> Path:
    """Write a config in which each of `names` is a checked participant, and the secret of its token."""
    table = '\n[[participant]]\nname = "{}"\ncredit_check = true\nopening_balances = {{ USD = "{}" }}\n'
    tables = "".join(table.format(name, _FUNDS) for name in names)
    config = write_demo(directory, DISTANT_DAY_END, append=tables, clearing=True, market_data=True, layout="standard")
    token = '\n[tokens.{0}]\nsha256 = "{1}"\nrole = "trader"\nparticipant = "{0}"\n'
    add_credentials(directory, "".join(token.format(name, hash_token(name)) for name in names))
    return config


async def _take_budgets(url: str, ledger: LedgerClient, names: Sequence[str]) -> None:
    """Let each member rest an order in both partitions, for which they request most of its funds."""
    turns = asyncio.Semaphore(_CONCURRENT_MEMBERS)

    async def trade(name: str) -> None:
        async with turns, AsyncClient(url, name) as member:
            for symbol in _SYMBOLS:
                await member.buy(symbol, 1, "1.00")
            budgeted = sum(float(it) for each in await ledger.list_budgets(name) for it in each.partitions.values())
        if float(_FUNDS) - budgeted >= float(_PAYMENT):
            raise VenueError(f"{name} has only {budgeted} USD in its budgets")

    await asyncio.gather(*map(trade, names))


async def _time_run(ledger: LedgerClient, payments: Sequence[Operation]) -> tuple[float, float]:
    """Return the seconds for a batch, and for a freeze that is submitted as soon as the batch has begun."""

    async def time_batch(batch: Sequence[Operation]) -> float:
        start = time.perf_counter()
        await _book(ledger, batch)
        return time.perf_counter() - start

    before = (await ledger.get_status()).compute_index
    run = asyncio.create_task(time_batch(payments))
    while not run.done() and (await ledger.get_status()).compute_index == before:
        pass
    freeze_s = await time_batch([FreezeAccount(_BYSTANDER)])
    return await run, freeze_s


async def _book(ledger: LedgerClient, batch: Sequence[Operation]) -> None:
    for outcome in await ledger.submit_batch(batch):
        if outcome.status != "ok":
            raise VenueError(f"transaction {outcome.transaction}: {outcome.status}: {outcome.explain()}")
