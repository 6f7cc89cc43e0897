"""Starts `config/ledger.toml`, and loads it over HTTP with the public client."""

import asyncio
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from bench.ledger.workload import ASSET, BATCH, OPENING_CENTS, Payment
from bench.machine import ROOT
from bench.targets import start_venue
from exchange.hosting.engine import open_local_history
from exchange.ledger.service.queries import open_stored_queries
from exchange.records.ledger.names import TRANSACTOR
from exchange.telemetry.status import DecoderStatus
from ordinal.api.ledger.operations import (
    CallFunction,
    Deposit,
    OpenAccount,
    RegisterFunction,
    Submission,
    Transfer,
    Withdrawal,
)
from ordinal.client.ledger import LedgerClient, connect
from tests.kit.load.config import SHIPPED_CONFIGS, extend_config
from tests.kit.running_venue import RunningVenue

REPLICAS = ("clearing-a", "clearing-b")
DEADLINE_S, POLL_S = 60.0, 0.005
_FUNCTION = Path(__file__).with_name("transfer.wat")


def build_transfer(payment: Payment) -> Submission:
    """Return a payment as a native transfer."""
    reference, source, target, cents = payment
    return Submission(Transfer(source, target, f"{cents // 100}.{cents % 100:02}", ASSET), reference)


def build_deposit(payment: Payment) -> Submission:
    """Return the credit of a payment as a deposit."""
    reference, _, target, cents = payment
    return Submission(Deposit(target, f"{cents // 100}.{cents % 100:02}", ASSET), reference)


def build_withdrawal(payment: Payment) -> Submission:
    """Return the debit of a payment as a withdrawal."""
    reference, source, _, cents = payment
    return Submission(Withdrawal(source, f"{cents // 100}.{cents % 100:02}", ASSET), reference)


def build_call(payment: Payment) -> Submission:
    """Return a payment as a call of `transfer.wat`."""
    reference, source, target, cents = payment
    return Submission(CallFunction("transfer", (source, target), (ASSET,), (str(cents),)), reference)


@dataclass(frozen=True, slots=True)
class LedgerVenue:
    """A running ledger and its client."""

    process: RunningVenue
    client: LedgerClient

    async def register_function(self) -> None:
        """Register the function that `build_call` needs."""
        await self.client.submit(RegisterFunction("transfer", _FUNCTION.read_bytes()))

    async def commit(
        self,
        batches: Iterable[Sequence[Payment]],
        in_flight: int = 1,
        build: Callable[[Payment], Submission] = build_transfer,
    ) -> int:
        """Return the number of successful transfers, once they are committed and both replicas have executed them."""
        remaining = iter(batches)

        async def submit_remaining() -> int:
            booked = 0
            for batch in remaining:
                outcomes = await self.client.submit_batch(map(build, batch), "committed", datetime.now(UTC))
                booked += sum(outcome.status == "ok" and not outcome.duplicate for outcome in outcomes)
            return booked

        booked = sum(await asyncio.gather(*(submit_remaining() for _ in range(in_flight))))
        end = max(replica.position for replica in await self.fetch_transactors())
        async with asyncio.timeout(DEADLINE_S):
            while True:
                if all(replica.position >= end for replica in await self.fetch_transactors()):
                    return booked
                await asyncio.sleep(POLL_S)

    async def time_transfer(self, payment: Payment) -> float:
        """Return the seconds until one transfer is committed."""
        submission, start = build_transfer(payment), time.perf_counter()
        await self.client.submit(submission.operation, submission.reference, "committed", created_at=datetime.now(UTC))
        return time.perf_counter() - start

    async def fetch_transactors(self) -> list[DecoderStatus]:
        """Return the status of both replicas."""
        statuses = [await self.process.status(name) for name in REPLICAS]
        return [decoder for status in statuses for decoder in status.decoders if decoder.kind == TRANSACTOR]

    def stop_and_read_totals(self, accounts: Iterable[str]) -> dict[str, int]:
        """Stop the venue, and return each account's cents from its log."""
        self.process.stop()
        history = open_local_history(self.process.data)
        queries = open_stored_queries(history)
        return {account: queries.balances(account)[ASSET].total for account in accounts}


async def start_ledger(
    stack: AsyncExitStack, directory: Path, accounts: Sequence[str], tree: Path = ROOT
) -> LedgerVenue:
    """Start a ledger in a new directory, and open and fund the accounts."""
    directory.mkdir()
    process = await start_venue(stack, extend_config(SHIPPED_CONFIGS / "ledger.toml", directory, ""), tree)
    client = await stack.enter_async_context(connect(process.ledger_url, "demo"))
    for first in range(0, len(accounts), BATCH):
        names = accounts[first : first + BATCH]
        deposits = (Deposit(name, str(OPENING_CENTS // 100), ASSET) for name in names)
        await client.submit_batch([*map(OpenAccount, names), *deposits])
    return LedgerVenue(process, client)
