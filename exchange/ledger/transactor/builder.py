"""Builds one transaction, and enforces the rules that built-in operations, functions and trades share.

The functions at the end of the module check an operation's fields, and raise RejectedError. Callers must run the checks
in the order of precedence that Status documents.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from exchange.ledger.state import Account
from exchange.ledger.transactor.ledger import Ledger
from exchange.records.amounts import MAX_AMOUNT, Amount, pack_amount, round_up, to_exact
from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.ledger.names import EXTERNAL, NAME_PATTERN, RESERVED_ACCOUNTS, is_valid_name
from exchange.records.ledger.transactions import (
    MAX_ENTRIES,
    NO_DETAILS,
    AccountOpened,
    Alert,
    AssetDefined,
    Details,
    Effect,
    Entry,
    FunctionRun,
    Status,
)
from exchange.runtime.times import UtcNs

_NEW_ACCOUNT = Account()


class RejectedError(Exception):
    """An operation is rejected. `text` is stored in the transaction, so changing it changes the decoder's output."""

    def __init__(self, status: Status, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text
        self.failed_index: int | None = None
        self.lacking: tuple[str, str] | None = None
        """The (account, asset) that lacks funds, if a recall of the account's credit budgets might supply them."""


class Savepoint(NamedTuple):
    """A point to which a transaction can be rolled back: how many entries and effects it had then."""

    entries: int
    effects: int


START = Savepoint(0, 0)


class TransactionBuilder:
    """The pending entries and effects of the next transaction. Amounts are in minor units.

    The builder never changes the ledger. The builder's queries include the pending changes, and a rollback discards
    those changes. `functions` and `alerts` are kept after a rollback, because they show what went wrong.
    """

    def __init__(self, ledger: Ledger, time: UtcNs) -> None:
        self.ledger = ledger
        self.state = ledger.state
        self.time = time
        self.entries: list[Entry] = []
        self.effects: list[Effect] = []
        self.functions: list[FunctionRun] = []
        self.alerts: list[Alert] = []
        self.sums: dict[str, int] = {}
        """The sum of the entries in each asset. In the end, all must be 0."""
        self.is_within_budgets = False
        """Whether this is a trade that the budgets of both sides have covered in full.

        Such a trade cannot leave an account with more budget than funds, so the transactor need not look for budgets to
        revoke.
        """
        self._balances: dict[tuple[str, str], tuple[int, int]] = {}
        # Whether any entry has left an available balance negative, and whether any number has exceeded 64 bits. The
        # slow checks for shortfalls and overflows are skipped unless these flags are set.
        self._has_overdraft = self._is_wide = False

    @property
    def is_unusual(self) -> bool:
        """Whether any entry has left an available balance negative, or has a number beyond 64 bits.

        The negative balance of a reserved account does not count. If this is False, the checks for shortfalls and
        overflows can be skipped.
        """
        return self._has_overdraft or self._is_wide

    def has_account(self, account: str) -> bool:
        """Return whether an account exists."""
        return account in self.state.accounts or AccountOpened(account) in self.effects

    def open_if_missing(self, account: str) -> None:
        """Open an account that trading needs, unless it exists. The limit on the number of accounts does not apply."""
        if not self.has_account(account):
            self.effects.append(AccountOpened(account))

    def require_account(self, account: str) -> None:
        """Raise RejectedError unless an account exists."""
        if not self.has_account(account):
            raise RejectedError(Status.UNKNOWN_ACCOUNT, f"account {account!a} does not exist; open it first")

    def require_asset(self, asset: str) -> None:
        """Raise RejectedError unless an asset is defined."""
        if asset not in self.state.assets:
            self.scale(asset)  # raises, unless this transaction defines the asset

    def scale(self, asset: str) -> int:
        """Return the scale of an asset. Raises RejectedError if it is not defined."""
        if asset in self.state.assets:
            return self.state.assets[asset]
        for effect in self.effects:
            if isinstance(effect, AssetDefined) and effect.asset == asset:
                return effect.scale
        raise RejectedError(Status.UNKNOWN_ASSET, f"asset {asset!a} does not exist; define it first")

    def format_amount(self, amount: int, asset: str) -> str:
        """Format an amount for a reject or an alert: `10.50 USD`."""
        return f"{decimal_text(amount, self.scale(asset)).decode()} {asset}"

    def balance(self, account: str, asset: str) -> tuple[int, int]:
        """Return (total, held). The available balance is their difference."""
        return self._balances.get((account, asset)) or self._stored_balance(account, asset)

    def _stored_balance(self, account: str, asset: str) -> tuple[int, int]:
        total, held = self.state.accounts.get(account, _NEW_ACCOUNT).balances.get(asset, (0, 0))
        return int(total), int(held)

    def add_entry(self, account: str, asset: str, amount: int, held_change: int = 0) -> None:
        """Add an entry, without checking it. The account and the asset must exist.

        `amount` is added to the total, and `held_change` to the amount held. Either may be negative.
        """
        key, stored = (account, asset), self.state.accounts.get(account, _NEW_ACCOUNT)
        total, held = self._balances.get(key) or stored.balances.get(asset, (0, 0))
        if type(total) is not int or type(held) is not int:  # testing the type is faster than always calling `int()`
            total, held = int(total), int(held)
        total += amount
        held += held_change
        self._balances[key] = total, held
        self.sums[asset] = self.sums.get(asset, 0) + amount
        if total < held and account not in RESERVED_ACCOUNTS:
            self._has_overdraft = True
        if abs(total) <= MAX_INT and abs(amount) <= MAX_INT and held <= MAX_INT:
            entry = Entry(account, asset, amount, total, held, stored.last_id)
        else:
            self._is_wide = True
            entry = Entry(account, asset, pack_amount(amount), pack_amount(total), pack_amount(held), stored.last_id)
        self.entries.append(entry)

    def savepoint(self) -> Savepoint:
        """Return the current point, for `check` or `rollback`."""
        return Savepoint(len(self.entries), len(self.effects))

    def rollback(self, to: Savepoint = START) -> None:
        """Discard the entries and effects after a savepoint."""
        for entry in self.entries[to.entries :]:
            self.sums[entry.asset] -= int(entry.amount)
        del self.entries[to.entries :]
        del self.effects[to.effects :]
        self._balances = self._balances_at(to)

    def _balances_at(self, point: Savepoint) -> dict[tuple[str, str], tuple[int, int]]:
        return {(each.account, each.asset): (int(each.total), int(each.held)) for each in self.entries[: point.entries]}

    def check(self, since: Savepoint = START, may_overdraw: bool = False) -> None:
        """Raise RejectedError if the pending entries break a rule that all operations share.

        The whole transaction must balance, and have at most MAX_ENTRIES entries. The entries after the savepoint
        `since` must not:

        - change a position in a contract
        - make a balance overflow
        - overdraw an account, unless `may_overdraw` is set
        - take funds that are set aside, such as for a budget, unless `may_overdraw` is set
        """
        self.check_balanced()
        if self.state.contracts:
            self.check_no_contract(since)
        if (self.state.budgets or self.state.converting) and not may_overdraw:
            self._check_budgets(since, self.state.find_unbudgeted)
        if self.is_unusual:
            if not may_overdraw:
                for account, asset, shortfall in self.find_shortfalls(since):
                    raise self._reject_overdraft(account, asset, shortfall)
            for entry in self.find_overflows(since):
                text = f"the {entry.asset} balance of {entry.account} would leave the 128-bit range"
                raise RejectedError(Status.OVERFLOW, text)
        if len(self.entries) > MAX_ENTRIES:
            raise RejectedError(Status.LIMIT_EXCEEDED, f"the transaction has over {MAX_ENTRIES} entries; split it")

    def check_not_overdrawn(self, since: Savepoint) -> None:
        """Raise RejectedError if the entries after a savepoint take funds from an overdrawn participant.

        Placing a hold counts as taking funds.
        """
        earlier = self._balances_at(since)
        for account, asset in self._list_changed(since):
            if account not in self.state.checked:
                continue
            total, held = self._balances[account, asset]
            old_total, old_held = earlier.get((account, asset)) or self._stored_balance(account, asset)
            if total < old_total or held > old_held:
                pending = {name: balance for (owner, name), balance in self._balances.items() if owner == account}
                if overdrafts := self.state.find_overdrafts(account, pending):
                    amount, remedy = self.describe_overdrafts(overdrafts)
                    text = f"account {account!a} is overdrawn by {amount}; {remedy}, or force the operation"
                    raise RejectedError(Status.ACCOUNT_OVERDRAWN, text)

    def describe_overdrafts(self, overdrafts: Mapping[str, int]) -> tuple[str, str]:
        """Describe a result of `LedgerState.find_overdrafts`. Return the amount, such as `1.50 USD`, and the remedy."""
        (asset, amount), *others = overdrafts.items()
        more = f" and in {len(others)} more asset{'s' if len(others) > 1 else ''}" if others else ""
        remedy = "have the credit line raised" if asset in self.state.contracts else "deposit that"
        return f"{self.format_amount(amount, asset)}{more}", remedy

    def check_no_contract(self, since: Savepoint) -> None:
        """Raise RejectedError if any entry after the savepoint `since` changes a position in a contract.

        Only trades and the settlement may do that. A deposit, for example, would give a member a long position with no
        member on the short side.
        """
        for entry in self.entries[since.entries :]:
            if entry.asset in self.state.contracts:
                raise RejectedError(
                    Status.CONTRACT_ASSET, f"{entry.asset} is a cash-settled contract; trade it instead"
                )

    def check_confirmed(self, since: Savepoint = START) -> None:
        """Raise RejectedError if the entries after a savepoint take revoked funds that a matcher may still spend."""
        self._check_budgets(since, self.state.find_withdrawable)

    def _check_budgets(self, since: Savepoint, find_free: Callable[[str, str, int], int]) -> None:
        """Raise RejectedError if the entries after a savepoint take funds that are set aside, such as for a budget.

        `find_free(account, asset, available)` returns how much of the available balance is not set aside, or a negative
        number for a shortfall. `available` is in minor units, and the result is in the finer units of `to_exact`.
        """
        earlier = self._balances_at(since)
        for account, asset in self._list_changed(since):
            if self.state.list_budgets(account, asset) or self.state.find_settlement_debt(account, asset):
                total, held = self._balances[account, asset]
                old_total, old_held = earlier.get((account, asset)) or self._stored_balance(account, asset)
                left = find_free(account, asset, total - held)
                if left < 0 and total - held < old_total - old_held:
                    raise self._reject_overdraft(account, asset, round_up(-left, to_exact(1, self.scale(asset))))

    def _reject_overdraft(self, account: str, asset: str, shortfall: int) -> RejectedError:
        text = f"the available balance of {account} is {self.format_amount(shortfall, asset)} too low"
        if silent := self._list_withholding(account, asset, shortfall):
            text = (
                f"{' or '.join(silent)} is busy or stopped, and has not said whether {account} has spent the missing "
                f"{self.format_amount(shortfall, asset)} there; if not, a retry with a new reference can succeed"
            )
        elif self.state.find_settlement_debt(account, asset):
            text += " once it has paid for its positions in settled contracts"
        elif any(int(budget.amount) > 0 for budget in self.state.list_budgets(account, asset)):
            text += "; cancel open orders to free the funds that they reserve"
        elif self.state.find_unconfirmed(account, asset):
            text += "; a symbol partition may have yet to cancel its orders, so retry in a moment"
        reject = RejectedError(Status.INSUFFICIENT_FUNDS, text)
        if account in self.state.budgets:
            reject.lacking = account, asset
        return reject

    def _list_withholding(self, account: str, asset: str, shortfall: int) -> list[str]:
        """Return the partitions that are to blame for a shortfall, because they have not answered a recall.

        A partition would return only the part of its budget that open orders do not reserve. If those parts together
        would not cover the shortfall, no partition is to blame, and the result is empty.
        """
        demands = self.ledger.demands.get((account, asset))
        if not demands or not self.state.rules.names_silent_partitions:
            return []
        unreserved = {
            budget.partition: int(budget.amount) - int(budget.reserved)
            for budget in self.state.list_budgets(account, asset)
            if budget.partition in demands[0].awaited and int(budget.amount) > int(budget.reserved)
        }
        is_covered = round_up(sum(unreserved.values()), to_exact(1, self.scale(asset))) >= shortfall
        return list(unreserved) if is_covered else []

    def check_balanced(self) -> None:
        """Raise RejectedError unless the entries sum to zero in every asset."""
        if any(self.sums.values()):
            asset, excess = min((asset, excess) for asset, excess in self.sums.items() if excess)
            raise RejectedError(Status.UNBALANCED, f"the entries sum to {self.format_amount(excess, asset)}, not zero")

    def find_shortfalls(self, since: Savepoint = START) -> Iterator[tuple[str, str, int]]:
        """Yield (account, asset, shortfall) for each negative available balance that has fallen since a savepoint.

        A balance that was already negative and has not fallen further is not a shortfall. So an account that a trade
        has overdrawn can still receive funds and post its holds.
        """
        if not self._has_overdraft:
            return
        earlier = self._balances_at(since) if since.entries else {}
        keys = self._list_changed(since) if since.entries else self._balances
        for key in keys:
            total, held = self._balances[key]
            if total < held and key[0] not in RESERVED_ACCOUNTS:
                old_total, old_held = earlier.get(key) or self._stored_balance(*key)
                if total - held < old_total - old_held:
                    yield *key, held - total

    def _list_changed(self, since: Savepoint) -> Iterable[tuple[str, str]]:
        return dict.fromkeys((each.account, each.asset) for each in self.entries[since.entries :])

    def find_overflows(self, since: Savepoint = START) -> Iterator[Entry]:
        """Yield the entries after a savepoint that overflow the 128-bit range.

        An entry overflows if its amount or the resulting total is out of range. A total that is out of range is allowed
        if the entry has moved it towards zero.
        """
        if not self._is_wide:
            return
        for entry in self.entries[since.entries :]:
            amount, total = int(entry.amount), int(entry.total)
            if abs(amount) > MAX_AMOUNT or (abs(total) > MAX_AMOUNT and amount * total > 0):
                yield entry

    def details(self) -> Details:
        """Return the pending effects, functions and alerts in their stored form."""
        if not (self.effects or self.functions or self.alerts):
            return NO_DETAILS
        previous_alert = self.state.last_alert if self.alerts else None
        return Details(tuple(self.effects), tuple(self.functions), tuple(self.alerts), previous_alert)


def check_name(field: str, name: str, pattern: str = NAME_PATTERN) -> None:
    """Check the name of a new account, asset, hold or function."""
    if not is_valid_name(name, pattern):
        raise RejectedError(Status.INVALID_NAME, f"{field} {name!a} is not a valid name; allowed: {pattern}")


def read_amount(stored: Amount) -> int:
    """Return an operation's amount, which must be positive and in range."""
    amount = int(stored)
    if not 0 < amount <= MAX_AMOUNT:
        raise RejectedError(Status.INVALID_AMOUNT, f"amount is {amount} minor units; allowed: 1 to 2**127 - 1")
    return amount


def check_not_reserved(*accounts: str) -> None:
    """Check that the submitter has named no reserved account, because those have unlimited funds."""
    for account in RESERVED_ACCOUNTS:
        if account in accounts:
            remedy = "use a deposit or a withdrawal" if account == EXTERNAL else "only trades change it"
            raise RejectedError(Status.RESERVED, f"account {account} is reserved; {remedy}")


def check_movement(builder: TransactionBuilder, source: str, target: str, asset: str) -> None:
    """Check that the accounts differ, and that they and the asset exist."""
    if source == target:
        raise RejectedError(Status.SAME_ACCOUNT, f"source and target are both {source!a}; they must differ")
    state = builder.state
    if source not in state.accounts or target not in state.accounts or asset not in state.assets:
        builder.require_account(source)
        builder.require_account(target)
        builder.require_asset(asset)


def check_capacity(count: int, limit: int, key: str) -> None:
    """Check that a table with `count` rows has room for another. `key` is the limit's name, for the error message."""
    if count >= limit:
        raise RejectedError(Status.LIMIT_EXCEEDED, f"the limit of {limit} is reached; raise limits.{key}")
