"""A seeded workload of transfers between uniformly random accounts."""

import random
from typing import NamedTuple

ACCOUNTS, BATCH = 100_000, 1_000
ASSET = "USD"
OPENING_CENTS = 10**9
"""Enough that no outcome depends on the order in which concurrent batches arrive."""
_UNFUNDED_CENTS = 10**15


class Payment(NamedTuple):
    """A transfer in a form that favors no system."""

    reference: str
    source: str
    target: str
    cents: int


class Workload:
    """Generates payments. References ascend, which is the best case for a database's B-tree."""

    def __init__(self, accounts: int) -> None:
        self.accounts = [f"account-{number:06}" for number in range(accounts)]
        self._random = random.Random(1)
        self._generated = 0

    def generate_payment(self) -> Payment:
        """Return a funded payment with a new reference."""
        self._generated += 1
        source, target = self._random.sample(self.accounts, 2)
        return Payment(f"payment-{self._generated:09}", source, target, self._random.randint(1, 10_000))

    def generate_batches(self, payments: int) -> list[list[Payment]]:
        """Return full batches. Each ends with an unfunded payment and a retry, so skipping a check changes balances."""
        batches = [[self.generate_payment() for _ in range(BATCH - 1)] for _ in range(payments // BATCH)]
        for index, batch in enumerate(batches):
            batch[-1] = batch[-1]._replace(cents=_UNFUNDED_CENTS)
            batch.append(batches[max(0, index - 1)][0])
        return batches
