"""The simulated load on the ledger: clients that submit operations, retry them by reference and query the results.

HTTP is not simulated. A request calls the LedgerService in the ledger's process, after a network delay.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, NamedTuple

from exchange.ledger.service.errors import OutcomeUnknownError, OverloadedError, UnavailableError
from exchange.ledger.service.pipeline import WaitLevel
from exchange.ledger.service.service import LedgerService, Receipt
from exchange.records.ledger import operations as op
from exchange.records.ledger.operations import CallFunction, RegisterFunction, RemoveFunction
from exchange.records.ledger.transactions import Transaction
from exchange.records.trading.entities import Instrument
from tests.exchange.ledger.functions.modules import load_example
from tests.simulation.hosting import CREDIT_CHECKED, FRACTIONAL, QUOTE, TRADERS, resolve
from tests.simulation.world import SimulatedProcess, start

ACCOUNTS = (*TRADERS, "treasury")
EXAMPLES = {"trade_fee": "tiered_fee", "split": "split_payment"}
"""The example module that is registered under each name."""
HISTORY_LIMIT = 3
RESPONSE_LOSS_PROBABILITY = 0.03


class Reading(NamedTuple):
    """An account's (total, held) by asset and its latest transactions, as of transaction `index`.

    `known_index` is the highest id that the client knew to be committed before it asked.
    """

    known_index: int
    index: int
    account: str
    balances: dict[str, tuple[int, int]]
    history: list[Transaction]


class LedgerUser:
    """One submitter. All submitters use the same references, which must not collide.

    `answers` holds each committed answer with its submission. `attempts` counts the requests per reference that may
    have been executed. `known_at_submission` gives the highest id known to be committed at each first use.

    The submitters collect the ids of their deposits in the shared list `deposits`. One that `intervenes` charges some
    of them back, and also freezes accounts, forces transfers and registers a fee function.
    """

    def __init__(
        self,
        process: SimulatedProcess,
        find_server: Callable[[], SimulatedProcess],
        instruments: Sequence[Instrument],
        deposits: list[int],
        intervenes: bool,
    ) -> None:
        self.name = process.name
        self.process = process
        self.quiet = self.is_idle = False
        self.answers: list[tuple[op.Submission, Transaction]] = []
        self.attempts: Counter[str] = Counter()
        self.known_at_submission: dict[str, int] = {}
        self.readings: list[Reading] = []
        self._world = process.world
        self._rng = process.world.rng
        self._find_server = find_server
        self._symbols = [each.symbol for each in instruments]
        self._scales = {each.symbol: int(each.symbol == FRACTIONAL) for each in instruments if not each.cash_settled}
        self._deposits = deposits
        self._intervenes = intervenes
        self._functions = [name for name in EXAMPLES if intervenes or name != "trade_fee"]
        self._committed_id = 0
        self._holds = 0
        self._frozen: str | None = None
        self._sent: list[op.Submission] = []
        self._ids: list[int] = []
        """The ids of all answers. After a crash, a provisional one may belong to another transaction or to none."""

    async def run(self) -> None:
        """Fund the accounts, then send requests until `quiet` is set."""
        rng = self._rng
        pause_s = rng.choice((0.06, 0.2, 0.4))
        await self._submit(list(map(self._add_reference, self._draw_setup())), WaitLevel.COMMITTED)
        while not self.quiet:
            batch = [self._draw_submission() for _ in range(rng.choice((1, 2, 6)))]
            if self._intervenes and rng.random() < 0.05:
                batch = [*map(self._add_reference, self._draw_short_freeze())]
            await self._submit(batch, rng.choice(list(WaitLevel)))
            if rng.random() < 0.3:
                await self._read(rng.choice(ACCOUNTS))
            await asyncio.sleep(rng.random() * pause_s)
        await self._read(CREDIT_CHECKED)
        self.is_idle = True

    # --- requests

    async def _submit(self, batch: list[op.Submission], wait: WaitLevel) -> None:
        references = [submission.reference for submission in batch]

        async def submit(service: LedgerService) -> Receipt:
            self.attempts.update(references)
            try:
                return await service.submit(batch, wait)
            except UnavailableError, OverloadedError:
                self.attempts.subtract(references)
                raise

        transactions, provisional = await self._request(submit)
        assert provisional == (wait is WaitLevel.COMPUTED)
        answered = [(transaction.submitter, transaction.reference) for transaction in transactions]
        assert answered == [(self.name, reference) for reference in references], f"{batch}: answer for {answered}"
        self._sent += batch
        self._ids += [transaction.details.first_id or transaction.id for transaction in transactions]
        self._deposits += (each.id for each in transactions if each.entries and _brings_funds(each.operation))
        if not provisional:
            self.answers += zip(batch, transactions, strict=True)
            self._committed_id = max(transaction.id for transaction in transactions)

    async def _read(self, account: str) -> None:
        known = self._committed_id

        async def read(service: LedgerService) -> Reading:
            queries = service.open_queries("test")
            index = queries.last_id
            balances = {
                asset: (each.total, each.held + each.collateral) for asset, each in queries.balances(account).items()
            }
            return Reading(known, index, account, balances, (await queries.history(account, limit=HISTORY_LIMIT)).items)

        self.readings.append(await self._request(read))
        self._committed_id = self.readings[-1].index

    async def _request(self, handle: Callable[[LedgerService], Awaitable[Any]]) -> Any:
        """Repeat a request until it succeeds. An attempt that timed out may still be running."""
        while True:
            server = self._find_server()
            if server.alive and server.ledger is not None:
                response = self.process.loop.create_future()
                call = partial(handle, server.ledger), partial(self._respond, response)
                self._world.later(self._world.network.delay_ns(), start, server, *call)
                with suppress(TimeoutError, UnavailableError, OverloadedError, OutcomeUnknownError):
                    async with asyncio.timeout(self._rng.choice((0.05, 0.3))):
                        return await response
            await asyncio.sleep(self._rng.random() / 20)

    def _respond(self, response: asyncio.Future[Any], task: asyncio.Task[Any]) -> None:
        try:
            result = task.result()
        except (UnavailableError, OverloadedError, OutcomeUnknownError) as error:
            result = error
        if self._rng.random() >= RESPONSE_LOSS_PROBABILITY:
            arrival = self._world.now + self._world.network.delay_ns()
            self._world.call_at(arrival, self.process, resolve, response, result)

    # --- operations

    def _add_reference(self, operation: op.Operation) -> op.Submission:
        reference = f"R{len(self.known_at_submission)}"
        self.known_at_submission[reference] = self._committed_id
        if self._rng.random() < 0.5:
            return op.Submission(operation, reference, self.name)
        return op.SubmissionWithOptions(operation, reference, self.name, options=op.SubmissionOptions(created_at=0))

    def _draw_setup(self) -> list[op.Operation]:
        """Draw the first operations, which race with the reference data and with the other submitter's."""
        lots = self._rng.choice((10, 30, 200))
        deposits = [op.Deposit(account, QUOTE, lots * 2_000) for account in ACCOUNTS]
        deposits += [op.Deposit(CREDIT_CHECKED, symbol, lots * 10**scale) for symbol, scale in self._scales.items()]
        return [*self._list_definitions(), op.Chain(tuple(deposits)), *map(_register, self._functions)]

    def _list_definitions(self) -> list[op.Operation]:
        assets = (op.DefineAsset(symbol, scale) for symbol, scale in self._scales.items())
        return [op.DefineAsset(QUOTE, 2), *assets, *map(op.OpenAccount, ACCOUNTS)]

    def _draw_submission(self) -> op.Submission:
        rng = self._rng
        draw = rng.randrange(40)
        if draw < 4:
            return rng.choice(self._sent)
        if draw < 5:
            return op.Submission(self._draw_operation(), rng.choice(self._sent).reference, self.name)
        if draw < 7:
            return self._add_reference(rng.choice((_register, _register, RemoveFunction))(rng.choice(self._functions)))
        if self._intervenes and draw < (15 if self._frozen else 8):
            return self._add_reference(self._draw_freeze())
        if draw < 11:
            return self._add_reference(op.Withdrawal(CREDIT_CHECKED, QUOTE, rng.choice((5_000, 20_000, 50_000))))
        if draw < 17:
            return self._add_reference(op.Chain(tuple(self._draw_operation() for _ in range(rng.choice((2, 3))))))
        if self._intervenes and draw < 20:
            return self._add_reference(op.Forced(self._draw_forced()))
        return self._add_reference(self._draw_operation())

    def _draw_forced(self) -> op.ForcibleOperation:
        """Draw a chargeback, or a transfer that would collect a debt."""
        rng = self._rng
        if rng.random() < 0.7:
            return op.Reversal(rng.choice(self._deposits if self._deposits and rng.random() < 0.9 else self._ids))
        asset, amount = rng.choice(((QUOTE, 5_000), (rng.choice(self._symbols), 5)))
        return op.Transfer(rng.choice(TRADERS), "treasury", asset, amount)

    def _draw_freeze(self) -> op.FreezeAccount | op.UnfreezeAccount:
        account, self._frozen = self._frozen, None if self._frozen else self._rng.choice(ACCOUNTS)
        return op.UnfreezeAccount(account) if account else op.FreezeAccount(self._frozen)

    def _draw_short_freeze(self) -> list[op.Operation]:
        """Draw a freeze that ends before a matcher can hear of it, and a withdrawal of what it may have revoked."""
        account, amount = self._rng.choice(TRADERS), self._rng.choice((5_000, 20_000, 50_000))
        return [op.FreezeAccount(account), op.UnfreezeAccount(account), op.Withdrawal(account, QUOTE, amount)]

    def _draw_operation(self) -> op.ChainableOperation:
        rng = self._rng
        source, target, agent = rng.sample(ACCOUNTS, 3)
        asset, amount = QUOTE, rng.randrange(1, 20_000)
        if rng.random() < 0.15:
            asset, amount = rng.choice(self._symbols), rng.randrange(1, 20)
        if rng.random() < 0.25:
            self._holds += 1
            return op.PlaceHold(f"{self.name}.{self._holds}", source, target, asset, amount, rng.choice((0, 1)))
        hold = f"{self.name}.{self._holds - rng.choice((0, 0, 1))}"
        return rng.choice(
            (
                op.Deposit(target, asset, amount),
                op.Withdrawal(source, asset, amount),
                op.Transfer(source, target, asset, amount),
                op.PostHold(hold, None, rng.choice((None, 1 + amount // 4))),
                op.ReleaseHold(hold),
                op.Reversal(rng.choice(self._ids[-8:])),
                CallFunction("split", (source, target, agent), (asset,), (amount, rng.randrange(11_000))),
            )
        )


def _brings_funds(operation: object) -> bool:
    """Return whether an operation is a deposit for a trader, or a chain that starts with one."""
    first = operation.operations[0] if isinstance(operation, op.Chain) else operation
    return isinstance(first, op.Deposit) and first.account in TRADERS


@cache
def _register(name: str) -> RegisterFunction:
    return RegisterFunction(name, load_example(EXAMPLES[name]))
