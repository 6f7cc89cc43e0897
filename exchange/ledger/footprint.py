"""Finds what a ledger operation may read or change: its *footprint*.

While a submission waits for funds, later submissions may overtake it, unless they depend on it. Two operations depend
on each other if they share a *subject*, such as an account or a hold.
"""

from collections.abc import Callable, Container, Iterable
from typing import assert_never

from exchange.records.amounts import MAX_AMOUNT
from exchange.records.ledger.names import EXTERNAL
from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    DefineAsset,
    Deposit,
    Forced,
    FreezeAccount,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    RegisterFunction,
    ReleaseHold,
    RemoveFunction,
    Reversal,
    Transfer,
    UnfreezeAccount,
    Withdrawal,
)

Subject = tuple[str, str]
"""Something that an operation reads or changes, as (kind, name). An example is (ACCOUNT, "ACME")."""

ACCOUNT, HOLD, REFERENCE = "account", "hold", "reference"
STANDING = "standing"
"""The subject kind for whether an account exists and whether it is frozen. The kind for its balances is ACCOUNT."""
_FUNCTION = "function"
_ASSET = "asset"
_TRANSACTION = "transaction"


class Footprint:
    """The subjects of an operation, and the funds that it may take.

    `find_parties` takes the name of a hold, and returns the hold's source and target. `assets` has the assets that are
    defined.
    """

    def __init__(
        self, operation: Operation, find_parties: Callable[[str], Iterable[str]], assets: Container[str]
    ) -> None:
        self._find_parties = find_parties
        self._assets = assets
        self.subjects: dict[Subject, None] = {}
        self.debits: dict[tuple[str, str], int] = {}
        """The most that the operation may take from each available balance, in minor units by (account, asset)."""
        self.placed: list[PlaceHold] = []
        self._add(operation)

    def _add(self, operation: Operation) -> None:
        match operation:
            case Deposit():
                self._add_accounts(operation.account)
                self._add_asset(operation.asset)
            case Withdrawal():
                self._add_debit(operation.account, operation.asset, int(operation.amount))
            case Transfer() | PlaceHold():
                self._add_debit(operation.source, operation.asset, int(operation.amount))
                self._add_accounts(operation.target)
                if isinstance(operation, PlaceHold):
                    self.subjects[HOLD, operation.hold] = None
                    self.placed.append(operation)
            case PostHold() | ReleaseHold():
                self.subjects[HOLD, operation.hold] = None
                self._add_accounts(*self._find_parties(operation.hold))
            case Reversal():
                self.subjects[_TRANSACTION, str(operation.transaction)] = None
                for leg in operation.legs:
                    self._add_debit(leg.account, leg.asset, int(leg.amount))
            case OpenAccount() | FreezeAccount() | UnfreezeAccount():
                self.subjects[STANDING, operation.account] = None
                self._add_accounts(operation.account)
            case CallFunction():
                self._add_call(operation)
            case RegisterFunction() | RemoveFunction():
                self.subjects[_FUNCTION, operation.name] = None
            case DefineAsset():
                self._add_asset(operation.asset)
            case Forced():
                self._add(operation.operation)
            case Chain():
                for each in operation.operations:
                    self._add(each)
            case _:
                assert_never(operation)

    def _add_call(self, call: CallFunction) -> None:
        """Add the subjects and debits of a function call.

        The function is a subject, because all its calls share its state. The debits are unknown until the function
        runs, so assume that it takes the maximum amount from every account that it is passed.
        """
        self.subjects[_FUNCTION, call.name] = None
        self._add_accounts(*call.accounts)
        for asset in call.assets:
            for account in call.accounts:
                self._add_debit(account, asset, MAX_AMOUNT)

    def _add_debit(self, account: str, asset: str, amount: int) -> None:
        self._add_accounts(account)
        self._add_asset(asset)
        if amount > 0:
            self.debits[account, asset] = self.debits.get((account, asset), 0) + amount

    def _add_accounts(self, *accounts: str) -> None:
        for account in accounts:
            # Leave out @external. It never lacks funds, so the order of its entries does not matter.
            if account != EXTERNAL:
                self.subjects[ACCOUNT, account] = None

    def _add_asset(self, asset: str) -> None:
        # A defined asset never changes, so it creates no dependency. An undefined asset does, because a waiting
        # operation may be about to define it.
        if asset not in self._assets:
            self.subjects[_ASSET, asset] = None
