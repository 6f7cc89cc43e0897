"""The ledger's tables, which the transactor and the view both maintain by applying transactions. Sans-I/O.

Amounts have one of two units. Balances are in the *minor units* of their asset. An *exact amount* is in units of
10**-36, so that it never needs rounding (see exchange/records/amounts.py).
"""

from bisect import insort
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import assert_never
from zlib import crc32

import msgspec

from exchange.decoding.decoder import Part
from exchange.ledger.holdings import Cost, Holding, Holdings, record_settlement, record_trade
from exchange.ledger.limits import LedgerLimits
from exchange.records.amounts import EXACT_UNITS, Amount, pack_amount, round_up, to_exact
from exchange.records.ledger.names import SYSTEM_ACCOUNTS, TRADES_PREFIX
from exchange.records.ledger.operations import Deposit, Transfer, Withdrawal
from exchange.records.ledger.trades import (
    Contract,
    ConvertPositions,
    MaxPriceSet,
    Remainder,
    SettleContract,
    TradeBusted,
    TradeCorrected,
    TradeExecuted,
    TradeNotCleared,
)
from exchange.records.ledger.transactions import (
    AccountOpened,
    AlertReason,
    AssetDefined,
    Effect,
    Entry,
    FreezeChanged,
    FunctionChanged,
    Hold,
    HoldClosed,
    Transaction,
    TransactionReversed,
    ValueSet,
)
from exchange.records.platform.epochs import RecordsLost
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.positions import skip_lost
from exchange.records.trading.credit import (
    BlockOrders,
    BudgetChanged,
    BudgetReturned,
    BudgetsClosed,
    GrantBudget,
    ParticipantChanged,
    PositionConverted,
    RecallBudget,
    RevokeBudget,
)
from exchange.records.trading.entities import Participant
from exchange.records.trading.reference_data import LimitSet, ParticipantSet
from exchange.records.trading.rules import FIRST_RULES, RULES, Rules, find_rules
from exchange.runtime.times import SECOND_NS, UtcNs

STATE_PART = "state"
"""The only part of the transactor's snapshot that the view needs."""

REFERENCE_BUCKETS = 16_384
"""The number of hash buckets for references.

The transactions of each bucket form a linked list in the log. A lookup by reference reads only one such list.
"""

_TRADING = (TradeExecuted, ConvertPositions)
"""The operations whose entries are profit or loss. All other entries count as deposits or withdrawals."""
_OTHER_TRADE_RECORDS = (TradeBusted, TradeCorrected, TradeNotCleared)
_MOVEMENTS = frozenset((Transfer, Deposit, Withdrawal))
"""The most frequent submitted operations, for which `apply` has a fast path."""


class Account(msgspec.Struct, array_like=True, gc=False):
    """A ledger account.

    `balances` has (total, held) by asset, in minor units. `last_id` is the id of the latest transaction with an entry
    for the account, or 0 if there is none.
    """

    balances: dict[str, tuple[Amount, Amount]] = {}
    last_id: int = 0
    net_deposits: dict[str, Amount] = {}
    """Deposits minus withdrawals, by asset. Every entry that does not come from trading counts, including transfers."""


class Reversals(msgspec.Struct, array_like=True):
    """The transactions that have been reversed.

    `ids` has their ids, in ascending order. When there are more than `limit`, the lowest are forgotten. For an id up to
    `forgotten_through`, it is unknown whether the transaction was reversed.
    """

    ids: list[int] = []
    reversed_by: dict[int, int] = {}
    """For each reversed transaction, the id of the transaction that reversed it."""
    forgotten_through: int = 0
    limit: int = LedgerLimits().remembered_reversals

    def add(self, original: int, reversal: int) -> None:
        """Record that `reversal` has reversed `original`. Then forget the lowest ids until at most `limit` remain."""
        insort(self.ids, original)
        self.reversed_by[original] = reversal
        while len(self.ids) > self.limit:
            lowest = self.ids.pop(0)
            del self.reversed_by[lowest]
            self.forgotten_through = max(self.forgotten_through, lowest)


class Revocations(msgspec.Struct, array_like=True):
    """The budgets that were revoked from one symbol partition because an account was blocked.

    `amounts` has the exact amounts, by asset. `last_id` is the transaction of the latest revocation.
    """

    amounts: dict[str, Amount] = {}
    last_id: int = 0


def hash_reference(reference: str) -> int:
    """Return the bucket of a reference in `LedgerState.last_uses`."""
    return crc32(reference.encode()) % REFERENCE_BUCKETS


class LedgerState(msgspec.Struct, forbid_unknown_fields=True, dict=True):
    """The state after transaction `last_id`. Only applying a transaction changes it. Tables are in insertion order."""

    last_id: int = 0
    assets: dict[str, int] = {}
    """The scale of each asset."""
    accounts: dict[str, Account] = msgspec.field(default_factory=lambda: {name: Account() for name in SYSTEM_ACCOUNTS})
    frozen: dict[str, int] = {}
    """The frozen accounts, each with the id of the transaction that froze it."""
    reversals: Reversals = msgspec.field(default_factory=Reversals)
    last_uses: dict[int, int] = {}
    """The head of each linked list of references, by hash bucket (see REFERENCE_BUCKETS).

    The head is the id of the bucket's latest transaction with a new reference.
    """
    holds: dict[str, Hold] = {}
    """The open holds."""
    functions: dict[str, FunctionChanged] = {}
    """The latest version of each function, including removed ones."""
    values: dict[str, dict[tuple[str, str, int], Amount]] = {}
    """The key-value state of each function, by (account, asset, key)."""
    alert_counts: dict[int, int] = {}
    """The number of alerts ever raised, by AlertReason."""
    last_alert: int = 0
    """The id of the latest transaction with alerts, or 0."""
    budgets: dict[str, dict[str, dict[str, BudgetChanged]]] = {}
    """The credit budgets, by account, symbol partition and asset. A budget exists from its matcher's first request."""
    credit_lines: dict[str, dict[str, Amount]] = {}
    """The credit lines in minor units, by account and asset. Every participant has an entry, even without any line."""
    contracts: dict[str, Contract] = {}
    """The cash-settled contracts, by asset."""
    remainders: dict[tuple[str, str], Amount] = {}
    """By account and asset, the fraction of a minor unit that rounding has left over, as an exact amount. Never 0."""
    lost_ids: list[tuple[int, int]] = []
    """The ranges [first, end) of transaction ids that were skipped after a data loss, in ascending order."""
    rules_number: int = msgspec.field(default=FIRST_RULES, name="rules")
    """The value of the latest LimitSet named `rules`. The property `rules` is derived from it."""
    checked: dict[str, None] = {}
    """The credit-checked participants, as an ordered set. Empty until the rule `blocks_accounts` takes effect."""
    overdrawn: dict[str, int] = {}
    """The credit-checked participants that are beyond a credit line, each with the transaction that overdrew it."""
    max_prices: dict[str, Amount] = {}
    """For each collateralized contract, the most that one minor unit can pay, as an exact amount."""
    converting: dict[str, str] = {}
    """The settled contracts that still have positions to convert to cash.

    Each maps to the symbol partition whose matcher reports the conversions to the holders.
    """
    unconfirmed: dict[str, dict[str, Revocations]] = {}
    """By account and symbol partition, the revocations that the matcher is not yet known to have received.

    A revocation is confirmed once the matcher has responded to a later recall.
    """
    last_trades: dict[str, tuple[int, int]] = {}
    """The latest booked trade of each trades stream, identified by its fields `cause` and `number`.

    A member's balance query uses this to wait until the ledger has booked every fill that the member has been sent
    (decision 204).
    """
    amendments: dict[str, dict[str, int]] = {}
    """By trades stream and account, the number of busts and corrections since the trade in `last_trades`."""
    trades_noted_since: UtcNs | None = None
    """The time from which `last_trades` and `amendments` cover every trade.

    It is None before the rule `tracks_last_trades`.
    """
    holdings: Holdings = {}
    """The cash flows and average prices of each account's trades. Empty before the rule `tracks_holdings`."""

    @cached_property
    def rules(self) -> Rules:
        """The rules that the transactor follows. Change them only with `set_rules`."""
        return find_rules(self.rules_number)

    def set_rules(self, number: int) -> None:
        """Follow the rules that a LimitSet with this value selects."""
        self.rules_number, self.rules = number, find_rules(number)

    @property
    def count(self) -> int:
        """The number of transactions applied. It is less than `last_id` if ids were skipped after a data loss."""
        return self.last_id - sum(end - first for first, end in self.lost_ids) if self.lost_ids else self.last_id

    def find_position(self, transaction_id: int) -> int | None:
        """Return the stream position of an applied transaction, or None if there is none with that id."""
        if not 1 <= transaction_id <= self.last_id or skip_lost(self.lost_ids, transaction_id) > transaction_id:
            return None
        return transaction_id - 1 - sum(end - first for first, end in self.lost_ids if end <= transaction_id)

    def find_last_id(self, stream_end: int) -> int:
        """Return the id of the transaction at stream position `stream_end - 1`, even if it is not applied yet."""
        last_id = stream_end
        for first, end in self.lost_ids:
            if last_id >= first:
                last_id += end - first
        return last_id

    def list_budgets(self, account: str, asset: str) -> list[BudgetChanged]:
        """Return an account's budgets in an asset, one for each symbol partition that has requested any."""
        return [budgets[asset] for budgets in self.budgets.get(account, {}).values() if asset in budgets]

    def is_blocked(self, account: str) -> bool:
        """Return whether an account is frozen or overdrawn. Such an account must not trade, whatever its funds."""
        return account in self.frozen or account in self.overdrawn

    def find_credit_line(self, account: str, asset: str) -> int:
        """Return the minor units by which trades may take a balance below zero."""
        return int(self.credit_lines.get(account, {}).get(asset, 0))

    def sum_budgets(self, account: str, asset: str) -> int:
        """Return the sum of an account's budgets in an asset, as an exact amount. The matchers may still spend it.

        A budget is negative if its matcher has overspent it. It then counts as 0, because the overspent amount has
        already been taken from the balance.
        """
        budgeted = 0
        if account in self.budgets:
            for budgets in self.budgets[account].values():
                if asset in budgets and (amount := int(budgets[asset].amount)) > 0:
                    budgeted += amount
        return budgeted

    def find_settlement_debt(self, account: str, asset: str) -> int:
        """Return the net cash that an account still owes for its positions in settled contracts, as an exact amount.

        The cash is debited when the positions are converted, which takes several clock ticks if a contract has many
        holders. The participant must not spend that cash meanwhile.

        The result is 0 if the account is not credit-checked, and before the rule `counts_unconverted_positions`.
        """
        if not self.converting or account not in self.checked or not self.rules.counts_unconverted_positions:
            return 0
        proceeds = 0
        for name in self.converting:
            position, _ = self.accounts[account].balances.get(name, (0, 0))
            if position and self.contracts[name].quote == asset:
                proceeds += self._find_proceeds(self.contracts[name], int(position))
        return max(0, -proceeds)

    def find_unbudgeted(self, account: str, asset: str, available: int) -> int:
        """Return what is left of `available` after subtracting the account's budgets and settlement debts.

        `available` is in minor units. The result is an exact amount, and may be negative. It includes the account's
        fraction of a minor unit in `remainders`.
        """
        funds = to_exact(available, self.assets[asset]) + int(self.remainders.get((account, asset), 0))
        return funds - self.find_settlement_debt(account, asset) - self.sum_budgets(account, asset)

    def find_spare(self, account: str, asset: str) -> int:
        """Return an account's *spare* funds: available balance plus credit line, minus budgets and settlement debts.

        The result is an exact amount, and may be negative. A blocked account is treated as having no funds.
        """
        if self.is_blocked(account):
            return -self.sum_budgets(account, asset)
        total, held = self.accounts[account].balances.get(asset, (0, 0))
        return self.find_unbudgeted(account, asset, int(total) - int(held) + self.find_credit_line(account, asset))

    def find_uncovered(self, account: str, asset: str) -> int:
        """Return the part of an account's budgets that its funds and credit line do not cover, as an exact amount.

        If the account is blocked, all of its budgets count as uncovered.
        """
        budgeted = self.sum_budgets(account, asset)
        if not budgeted or self.is_blocked(account):
            return budgeted
        total, held = self.accounts[account].balances.get(asset, (0, 0))
        if not self.converting and budgeted <= (int(total) - int(held)) * EXACT_UNITS[self.assets[asset]]:
            return 0  # a shortcut: the available balance covers the budgets, and no settlement is still to be paid
        return max(0, min(budgeted, -self.find_spare(account, asset)))

    def find_unconfirmed(self, account: str, asset: str, except_in: str = "") -> int:
        """Return the funds that were revoked from a blocked account, but that a matcher may still spend.

        A matcher goes on spending a budget until the revocation reaches it. If the account is unblocked before then,
        the revoked funds look free, but are not. They become free when the matcher confirms the revocation.

        The result is an exact amount. The partition `except_in` is not counted.
        """
        by_partition = self.unconfirmed.get(account, {})
        return sum(int(it.amounts.get(asset, 0)) for partition, it in by_partition.items() if partition != except_in)

    def find_withdrawable(self, account: str, asset: str, available: int) -> int:
        """Return the part of `available` that is safe to withdraw.

        This excludes what a matcher may still spend, and settlement debts. `available` is in minor units. The result is
        an exact amount, and may be negative.
        """
        return self.find_unbudgeted(account, asset, available) - self.find_unconfirmed(account, asset)

    def find_collateral(self, contract: str, position: int) -> int:
        """Return the collateral for a position, in minor units of the quote asset. `position` is in minor units too.

        The result is 0 unless this is a short position in a collateralized contract. Collateral is stored as part of
        the amount held. Like the funds of a hold, it therefore cannot be withdrawn or granted to a budget.
        """
        if position >= 0 or contract not in self.max_prices:
            return 0
        unit = EXACT_UNITS[self.assets[self.contracts[contract].quote]]
        return round_up(-position * int(self.max_prices[contract]), unit)

    def sum_collateral(self, account: str) -> dict[str, int]:
        """Return the collateral for all of an account's short positions, in minor units by quote asset."""
        sums: dict[str, int] = {}
        if not self.max_prices:
            return sums
        for asset, (total, _) in self.accounts[account].balances.items():
            if collateral := self.find_collateral(asset, int(total)):
                quote = self.contracts[asset].quote
                sums[quote] = sums.get(quote, 0) + collateral
        return sums

    def find_overdrafts(self, account: str, pending: Mapping[str, tuple[int, int]] | None = None) -> dict[str, int]:
        """Return by how many minor units a credit-checked participant exceeds its credit line, by asset.

        `pending` has balances, as (total, held) by asset, to use instead of the stored ones. A position in a settled
        contract counts as the cash to which it is about to be converted. A short position in a collateralized contract
        is not an overdraft.
        """
        if account not in self.checked:
            return {}
        balances = {**self.accounts[account].balances, **(pending or {})}
        available = {asset: int(total) - int(held) for asset, (total, held) in balances.items()}
        proceeds: dict[str, int] = {}
        for asset in balances:
            contract = self.contracts.get(asset)
            if contract is not None and contract.settlement is not None:
                value = self._find_proceeds(contract, available.pop(asset))
                proceeds[contract.quote] = proceeds.get(contract.quote, 0) + value
            elif asset in self.max_prices:
                del available[asset]
        for asset, exact in proceeds.items():
            cash = (exact + int(self.remainders.get((account, asset), 0))) // to_exact(1, self.assets[asset])
            available[asset] = available.get(asset, 0) + cash
        excess = {asset: -amount - self.find_credit_line(account, asset) for asset, amount in available.items()}
        return {asset: amount for asset, amount in sorted(excess.items()) if amount > 0}

    def _find_proceeds(self, contract: Contract, position: int) -> int:
        """Return the change in available cash from converting a position, as an exact amount.

        It includes the collateral that the conversion releases.
        """
        released = to_exact(self.find_collateral(contract.asset, position), self.assets[contract.quote])
        return position * self.find_settlement_value(contract) + released

    def find_settlement_value(self, contract: Contract) -> int:
        """Return the cash value of one minor unit of a settled contract, as an exact amount."""
        terms = contract.settlement
        assert terms is not None
        return to_exact(int(terms.price), terms.price_decimals + self.assets[contract.asset])

    def count_alerts(self) -> dict[str, int]:
        """Return the number of alerts ever raised for each AlertReason, even if it is 0. The keys are in lower case."""
        return {reason.name.lower(): self.alert_counts.get(reason, 0) for reason in AlertReason}

    def apply(self, transaction: Transaction) -> None:
        """Apply the next transaction, whatever its status."""
        operation, details = transaction.operation, transaction.details
        if transaction.previous_use is not None:
            self.last_uses[hash_reference(transaction.reference)] = transaction.id
        if type(operation) in _MOVEMENTS and not details.effects and not details.alerts:
            self.apply_entries(transaction.id, transaction.entries)
            return
        # For a trade, the branches below do the work of `_apply_before_effects` and `_apply_after_entries` inline.
        # Trades are frequent, and this saves two calls.
        if type(operation) is not TradeExecuted:
            self._apply_before_effects(transaction)
        elif self.trades_noted_since is not None:
            self.last_trades[transaction.source] = operation.cause, operation.number
            if transaction.source in self.amendments:
                del self.amendments[transaction.source]
        for effect in details.effects:
            self._apply_effect(effect, transaction)
        self.apply_entries(transaction.id, transaction.entries, isinstance(operation, _TRADING))
        if type(operation) is not TradeExecuted:
            self._apply_after_entries(transaction)
        elif transaction.entries and self.rules.tracks_holdings:
            record_trade(self.holdings, transaction)
        for alert in details.alerts:
            self.alert_counts[alert.reason] = self.alert_counts.get(alert.reason, 0) + 1
            self.last_alert = transaction.id

    def apply_entries(self, transaction_id: int, entries: Sequence[Entry], is_trading: bool = False) -> None:
        """Update the balances and the overdrafts from the entries of the next transaction.

        The entries are also added to `net_deposits`, unless `is_trading` is set.
        """
        self.last_id = transaction_id
        for entry in entries:
            account = self.accounts[entry.account]
            account.balances[entry.asset] = entry.total, entry.held
            account.last_id = transaction_id
            if not is_trading and entry.amount:
                deposits = account.net_deposits
                deposits[entry.asset] = pack_amount(int(deposits.get(entry.asset, 0)) + int(entry.amount))
        if self.converting and self.rules.counts_unconverted_positions:
            # Check each account for overdrafts as a whole, and not entry by entry. Unconverted positions in settled
            # contracts count as cash, so one balance alone does not show whether an account is overdrawn.
            for name in dict.fromkeys(entry.account for entry in entries):
                self._review(name)
        elif self.checked:
            for entry in entries:
                total, held = entry.total, entry.held
                # Skip the review if the balance is clearly not overdrawn. Testing the types is faster than calling
                # `int()`.
                is_funded = type(total) is int and type(held) is int and total >= held
                if not is_funded or entry.account in self.overdrawn:
                    self._review_entry(entry)

    def _review_entry(self, entry: Entry) -> None:
        """Update `overdrawn` for an entry's account, if the entry may have begun or ended an overdraft."""
        if entry.account in self.checked and entry.asset not in self.max_prices:
            is_beyond_line = int(entry.held) - int(entry.total) > self.find_credit_line(entry.account, entry.asset)
            if is_beyond_line or entry.account in self.overdrawn:
                self._review(entry.account)

    def _apply_before_effects(self, transaction: Transaction) -> None:
        """Apply the changes that follow from the operation itself, and are not listed in the transaction's effects."""
        operation = transaction.operation
        if operation is None or isinstance(operation, _OTHER_TRADE_RECORDS):
            self._note_trade_record(transaction)
        elif type(operation) is RecordsLost:
            self.lost_ids.append((self.last_id + 1, transaction.id))
        elif type(operation) is ClockAccepted:
            self._limit_holds(transaction.time)
        elif type(operation) is BudgetsClosed:
            self._close_budgets(operation.account, transaction.source.removeprefix(TRADES_PREFIX))
            self._confirm(operation.account, transaction.source, transaction.id)
        elif type(operation) is BudgetReturned and self.unconfirmed:
            self._confirm(operation.account, transaction.source, operation.recall)
        elif type(operation) is LimitSet:
            self._apply_limit(operation, transaction.time)

    def _apply_after_entries(self, transaction: Transaction) -> None:
        """Update `holdings`, `checked` and `overdrawn`. This comes last, because overdrafts depend on new balances."""
        operation = transaction.operation
        if transaction.entries and self.rules.tracks_holdings:
            if isinstance(operation, TradeExecuted):  # only its subclasses get here: a bust or a correction
                record_trade(self.holdings, transaction)
            elif type(operation) is ConvertPositions:
                record_settlement(self.holdings, operation.asset, transaction.entries)
        if type(operation) is ParticipantSet and self.rules.blocks_accounts:
            self._set_check(operation.participant)
        elif type(operation) is SettleContract:
            # From the settlement on, a position counts as the cash that it will be converted to. That can begin or end
            # an overdraft, so check every holder.
            for account in self.checked:
                if operation.asset in self.accounts[account].balances:
                    self._review(account)
        elif type(operation) is LimitSet and operation.name == RULES and self.rules.counts_unconverted_positions:
            # The rules have changed, so check every account. The earlier rules could miss an overdraft until the
            # account's positions were converted.
            for account in self.checked:
                self._review(account)

    def _note_trade_record(self, transaction: Transaction) -> None:
        """Update `last_trades` and `amendments` for a bust, a correction, or a record that could not be booked.

        A trade that the clearing partitioner has skipped counts as booked, and a record that cannot be decoded restarts
        the tracking. Otherwise a member's balance query would keep waiting for a trade that will never be booked.
        """
        source, operation = transaction.source, transaction.operation
        if self.trades_noted_since is None or not source.startswith(TRADES_PREFIX):
            return
        if isinstance(operation, TradeExecuted):
            counts = self.amendments.setdefault(source, {})
            for account in dict.fromkeys((operation.buyer, operation.seller)):
                counts[account] = counts.get(account, 0) + 1
            return
        self.amendments.pop(source, None)
        if isinstance(operation, TradeNotCleared):
            self.last_trades[source] = operation.position, 0
        else:
            # The record was not decoded, so the ledger does not know which trade it was. Start tracking trades afresh
            # from this time.
            self.last_trades.pop(source, None)
            self.trades_noted_since = transaction.time

    def _note_conversion(self, contract: Contract, source: str) -> None:
        if not self.rules.tracks_conversions:
            return
        if contract.has_positions:
            # Only a settlement or a later trade record, such as a bust, sets `has_positions`. Both come from a trades
            # stream, so `source` names a symbol partition.
            self.converting[contract.asset] = source.removeprefix(TRADES_PREFIX)
        else:
            self.converting.pop(contract.asset, None)

    def _set_check(self, participant: Participant) -> None:
        if participant.credit_check and participant.name in self.accounts:
            self.checked[participant.name] = None
        else:
            self.checked.pop(participant.name, None)
        self._review(participant.name)

    def _review(self, account: str) -> None:
        """Bring `overdrawn` up to date for one account."""
        if self.find_overdrafts(account):
            self.overdrawn.setdefault(account, self.last_id)
        else:
            self.overdrawn.pop(account, None)

    def _apply_limit(self, limit: LimitSet, now: UtcNs) -> None:
        if limit.name == "remembered_reversals":
            self.reversals.limit = limit.value
        elif limit.name == RULES:
            had_holdings = self.rules.tracks_holdings
            self.set_rules(limit.value)
            if self.rules.tracks_holdings and not had_holdings:
                self._open_holdings()
            if self.rules.tracks_last_trades and self.trades_noted_since is None:
                self.trades_noted_since = now

    def _open_holdings(self) -> None:
        """Create holdings for the accounts that traded before the rule `tracks_holdings`.

        Only their positions are known. Their cash flows and average prices are marked as unknown.
        """
        for name, account in self.accounts.items():
            deposits = account.net_deposits
            traded = {asset: int(total) - int(deposits.get(asset, 0)) for asset, (total, _) in account.balances.items()}
            if any(traded.values()) or traded.keys() - deposits.keys():
                self.holdings[name] = {asset: Holding(None, Cost(pack_amount(it))) for asset, it in traded.items()}

    def _close_budgets(self, account: str, partition: str) -> None:
        partitions = self.budgets.get(account, {})
        if partitions.pop(partition, None) is not None and not partitions:
            del self.budgets[account]

    def _note_revocation(self, revocation: RevokeBudget, transaction_id: int) -> None:
        if self.rules.blocks_accounts and self.is_blocked(revocation.account):
            revoked = self.unconfirmed.setdefault(revocation.account, {}).setdefault(
                revocation.partition, Revocations()
            )
            amount = int(revoked.amounts.get(revocation.asset, 0)) + int(revocation.amount)
            revoked.amounts[revocation.asset], revoked.last_id = pack_amount(amount), transaction_id

    def _confirm(self, account: str, source: str, recall: int) -> None:
        """Confirm an account's revocations in one partition, if the matcher has received them all.

        The confirmation frees the revoked funds. `recall` is the id of the recall that the matcher has answered. A
        matcher receives its instructions in order. So if the recall was sent after the last revocation, the matcher has
        received every revocation.
        """
        by_partition, partition = self.unconfirmed.get(account, {}), source.removeprefix(TRADES_PREFIX)
        if partition in by_partition and by_partition[partition].last_id < recall:
            del by_partition[partition]
            if not by_partition:
                del self.unconfirmed[account]

    def _limit_holds(self, now: UtcNs) -> None:
        """Make every hold expire at most `timeout_s` after `now`.

        This matters when venue time is set back. A hold that was placed while the clock was ahead would otherwise last
        too long.
        """
        for name, hold in self.holds.items():
            latest = now + hold.timeout_s * SECOND_NS
            if hold.expires_at > latest:
                self.holds[name] = msgspec.structs.replace(hold, expires_at=latest)

    def _apply_effect(self, effect: Effect, transaction: Transaction) -> None:  # noqa: PLR0912
        match effect:  # cases are tested in order, so the frequent effects of a trade come first
            case BudgetChanged():
                self.budgets.setdefault(effect.account, {}).setdefault(effect.partition, {})[effect.asset] = effect
            case Remainder():
                if effect.amount:
                    self.remainders[effect.account, effect.asset] = effect.amount
                else:
                    del self.remainders[effect.account, effect.asset]
            case Contract():
                self.contracts[effect.asset] = effect
                self._note_conversion(effect, transaction.source)
            case AccountOpened():
                self.accounts[effect.account] = Account()
            case AssetDefined():
                self.assets[effect.asset] = effect.scale
            case Hold():
                self.holds[effect.name] = effect
            case HoldClosed():
                del self.holds[effect.name]
            case FunctionChanged():
                self.functions[effect.name] = effect
            case ValueSet():
                values = self.values.setdefault(effect.function, {})
                if effect.value:
                    values[effect.account, effect.asset, effect.key] = effect.value
                else:
                    values.pop((effect.account, effect.asset, effect.key), None)
            case ParticipantChanged():
                self.credit_lines[effect.account] = effect.credit_lines
            case MaxPriceSet():
                self.max_prices[effect.asset] = effect.payout
            case RevokeBudget():
                self._note_revocation(effect, transaction.id)
            case GrantBudget() | RecallBudget() | BlockOrders() | PositionConverted():
                pass
            case TransactionReversed():
                self.reversals.add(effect.transaction, transaction.id)
            case FreezeChanged() if effect.frozen:
                self.frozen[effect.account] = transaction.id
            case FreezeChanged():
                del self.frozen[effect.account]
            case _:
                assert_never(effect)

    def snapshot(self) -> Part:
        """Return the state as a snapshot part."""
        return Part(STATE_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self))


def restore_state(parts: Mapping[str, bytes]) -> LedgerState:
    """Return the state in a transactor's uncompressed snapshot. Raises ValueError if the format is unknown."""
    return msgspec.msgpack.decode(parts.get(STATE_PART, b""), type=LedgerState)
