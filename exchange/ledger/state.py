"""The ledger's tables, which the transactor and the view both maintain by applying transactions. Sans-I/O."""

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
"""A lookup by reference reads one in this many of the transactions that have a reference."""

_TRADING = (TradeExecuted, ConvertPositions)
"""The operations whose entries are profit or loss. All other entries count as deposits or withdrawals."""
_OTHER_TRADE_RECORDS = (TradeBusted, TradeCorrected, TradeNotCleared)
_MOVEMENTS = frozenset((Transfer, Deposit, Withdrawal))
"""The most frequent submissions, which `apply` tests for first."""


class Account(msgspec.Struct, array_like=True, gc=False):
    """An account's (total, held) by asset, and the id of its latest transaction with an entry, or 0."""

    balances: dict[str, tuple[Amount, Amount]] = {}
    last_id: int = 0
    net_deposits: dict[str, Amount] = {}
    """By asset, the part of the total that does not come from trading."""


class Reversals(msgspec.Struct, array_like=True):
    """The `limit` highest reversed ids, in ascending order. Nothing is known about those up to `forgotten_through`."""

    ids: list[int] = []
    reversed_by: dict[int, int] = {}
    """The id of the reversal of each."""
    forgotten_through: int = 0
    limit: int = LedgerLimits().remembered_reversals

    def add(self, original: int, reversal: int) -> None:
        """Add a reversed id, and drop the lowest ones beyond the limit."""
        insort(self.ids, original)
        self.reversed_by[original] = reversal
        while len(self.ids) > self.limit:
            lowest = self.ids.pop(0)
            del self.reversed_by[lowest]
            self.forgotten_through = max(self.forgotten_through, lowest)


class Revocations(msgspec.Struct, array_like=True):
    """The exact amounts by asset that a block has taken from the budgets of one partition, through `last_id`."""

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
    """By bucket, the id of the latest transaction that was the first use of its reference."""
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
    """By account, symbol partition and asset, for the credit-checked participants that have sent an order."""
    credit_lines: dict[str, dict[str, Amount]] = {}
    """By account and asset. Every participant has a table, which may be empty."""
    contracts: dict[str, Contract] = {}
    """By asset."""
    remainders: dict[tuple[str, str], Amount] = {}
    """The exact amounts by account and asset, unless they are 0."""
    lost_ids: list[tuple[int, int]] = []
    """The half-open ranges of ids that accepted losses have skipped, in ascending order."""
    rules_number: int = msgspec.field(default=FIRST_RULES, name="rules")
    """As the log has it. `rules` follows from it."""
    checked: dict[str, None] = {}
    """The credit-checked participants. It is empty before the rule `blocks_accounts`."""
    overdrawn: dict[str, int] = {}
    """Those that are beyond a line, each with the id of the transaction since which it has been."""
    max_prices: dict[str, Amount] = {}
    """For each collateralized contract, the most that one minor unit can pay, as an exact amount."""
    converting: dict[str, str] = {}
    """For each contract with positions to convert, the symbol partition through which their holders hear of that."""
    unconfirmed: dict[str, dict[str, Revocations]] = {}
    """By account and symbol partition, the revocations since which the matcher has responded to no recall."""
    last_trades: dict[str, tuple[int, int]] = {}
    """By trades stream, the cause and the number of its latest trade. Members' reads wait for this (decision 204)."""
    amendments: dict[str, dict[str, int]] = {}
    """By trades stream and account, the number of busts and corrections since that trade."""
    trades_noted_since: UtcNs | None = None
    """The time before which these two tables may have missed a trade. None before the rule `tracks_last_trades`."""
    holdings: Holdings = {}
    """It is empty before the rule `tracks_holdings`."""

    @cached_property
    def rules(self) -> Rules:
        """The rules that the transactor follows. Change them only with `set_rules`."""
        return find_rules(self.rules_number)

    def set_rules(self, number: int) -> None:
        """Follow the rules that a LimitSet with this value selects."""
        self.rules_number, self.rules = number, find_rules(number)

    @property
    def count(self) -> int:
        """The number of transactions applied, which is the end of their stream."""
        return self.last_id - sum(end - first for first, end in self.lost_ids) if self.lost_ids else self.last_id

    def find_position(self, transaction_id: int) -> int | None:
        """Return the stream position of an applied transaction, or None if there is none with that id."""
        if not 1 <= transaction_id <= self.last_id or skip_lost(self.lost_ids, transaction_id) > transaction_id:
            return None
        return transaction_id - 1 - sum(end - first for first, end in self.lost_ids if end <= transaction_id)

    def find_last_id(self, stream_end: int) -> int:
        """Return the id of the last transaction below a stream end, which may be beyond the applied ones."""
        last_id = stream_end
        for first, end in self.lost_ids:
            if last_id >= first:
                last_id += end - first
        return last_id

    def list_budgets(self, account: str, asset: str) -> list[BudgetChanged]:
        """Return an account's budgets in an asset, one for each symbol partition that has requested any."""
        return [budgets[asset] for budgets in self.budgets.get(account, {}).values() if asset in budgets]

    def is_blocked(self, account: str) -> bool:
        """Return whether an account may not trade, whatever its funds."""
        return account in self.frozen or account in self.overdrawn

    def find_credit_line(self, account: str, asset: str) -> int:
        """Return the minor units by which trades may take a balance below zero."""
        return int(self.credit_lines.get(account, {}).get(asset, 0))

    def sum_budgets(self, account: str, asset: str) -> int:
        """Return the exact amount that the matchers may still spend. The balance already shows an overspent budget."""
        budgeted = 0
        if account in self.budgets:
            for budgets in self.budgets[account].values():
                if asset in budgets and (amount := int(budgets[asset].amount)) > 0:
                    budgeted += amount
        return budgeted

    def find_settlement_debt(self, account: str, asset: str) -> int:
        """Return the exact net cash that a checked participant must pay when its settled positions are converted.

        Converting a contract with many holders takes several ticks, and this cash must not be spent meanwhile.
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
        """Return the exact amount that budgets and settlements leave of `available` minor units. It may be negative."""
        funds = to_exact(available, self.assets[asset]) + int(self.remainders.get((account, asset), 0))
        return funds - self.find_settlement_debt(account, asset) - self.sum_budgets(account, asset)

    def find_spare(self, account: str, asset: str) -> int:
        """Return the exact amount of an account's funds and credit line that is in no budget. It may be negative."""
        if self.is_blocked(account):
            return -self.sum_budgets(account, asset)
        total, held = self.accounts[account].balances.get(asset, (0, 0))
        return self.find_unbudgeted(account, asset, int(total) - int(held) + self.find_credit_line(account, asset))

    def find_uncovered(self, account: str, asset: str) -> int:
        """Return the exact amount of an account's budgets that its funds and its credit line do not cover."""
        budgeted = self.sum_budgets(account, asset)
        if not budgeted or self.is_blocked(account):
            return budgeted
        total, held = self.accounts[account].balances.get(asset, (0, 0))
        if not self.converting and budgeted <= (int(total) - int(held)) * EXACT_UNITS[self.assets[asset]]:
            return 0  # nothing is owed for a settlement, and the remainder and the line could only add to these funds
        return max(0, min(budgeted, -self.find_spare(account, asset)))

    def find_unconfirmed(self, account: str, asset: str, except_in: str = "") -> int:
        """Return the exact amount that was revoked for a block, but that fills which are yet to be booked may spend.

        The block may end before the matchers have heard of it, so these funds are not free.
        """
        by_partition = self.unconfirmed.get(account, {})
        return sum(int(it.amounts.get(asset, 0)) for partition, it in by_partition.items() if partition != except_in)

    def find_withdrawable(self, account: str, asset: str, available: int) -> int:
        """Return the exact amount of `available` minor units that no matcher can spend. It may be negative."""
        return self.find_unbudgeted(account, asset, available) - self.find_unconfirmed(account, asset)

    def find_collateral(self, contract: str, position: int) -> int:
        """Return the minor units of cash that are locked for a position in minor units of any asset.

        Collateral is part of the amount held, so whatever respects a hold respects it too, and no budget contains it.
        """
        if position >= 0 or contract not in self.max_prices:
            return 0
        unit = EXACT_UNITS[self.assets[self.contracts[contract].quote]]
        return round_up(-position * int(self.max_prices[contract]), unit)

    def sum_collateral(self, account: str) -> dict[str, int]:
        """Return the minor units that an account's short positions lock, by the asset in which they are locked."""
        sums: dict[str, int] = {}
        if not self.max_prices:
            return sums
        for asset, (total, _) in self.accounts[account].balances.items():
            if collateral := self.find_collateral(asset, int(total)):
                quote = self.contracts[asset].quote
                sums[quote] = sums.get(quote, 0) + collateral
        return sums

    def find_overdrafts(self, account: str, pending: Mapping[str, tuple[int, int]] | None = None) -> dict[str, int]:
        """Return the minor units by which a checked participant is beyond its line, for each asset in which it is.

        `pending` has any (total, held) that replace the stored ones. A position in a settled contract counts as the
        cash to which it is about to be converted. A short position with collateral needs no line.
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
        """Return the exact amount by which converting a position changes the available cash, with its collateral."""
        released = to_exact(self.find_collateral(contract.asset, position), self.assets[contract.quote])
        return position * self.find_settlement_value(contract) + released

    def find_settlement_value(self, contract: Contract) -> int:
        """Return the exact cash that one minor unit of a settled contract is worth."""
        terms = contract.settlement
        assert terms is not None
        return to_exact(int(terms.price), terms.price_decimals + self.assets[contract.asset])

    def count_alerts(self) -> dict[str, int]:
        """Return the number of alerts ever raised, by the lowercase name of every reason."""
        return {reason.name.lower(): self.alert_counts.get(reason, 0) for reason in AlertReason}

    def apply(self, transaction: Transaction) -> None:
        """Apply the next transaction, whatever its status."""
        operation, details = transaction.operation, transaction.details
        if transaction.previous_use is not None:
            self.last_uses[hash_reference(transaction.reference)] = transaction.id
        if type(operation) in _MOVEMENTS and not details.effects and not details.alerts:
            self.apply_entries(transaction.id, transaction.entries)
            return
        # A trade is frequent too, so its share of the steps before and after is written out here.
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
        """Apply the next transaction, if it consists only of entries."""
        self.last_id = transaction_id
        for entry in entries:
            account = self.accounts[entry.account]
            account.balances[entry.asset] = entry.total, entry.held
            account.last_id = transaction_id
            if not is_trading and entry.amount:
                deposits = account.net_deposits
                deposits[entry.asset] = pack_amount(int(deposits.get(entry.asset, 0)) + int(entry.amount))
        if self.converting and self.rules.counts_unconverted_positions:
            # A position that has yet to be converted counts as cash, so an entry alone does not show an overdraft.
            for name in dict.fromkeys(entry.account for entry in entries):
                self._review(name)
        elif self.checked:
            for entry in entries:
                total, held = entry.total, entry.held
                is_funded = type(total) is int and type(held) is int and total >= held  # faster than converting them
                if not is_funded or entry.account in self.overdrawn:
                    self._review_entry(entry)

    def _review_entry(self, entry: Entry) -> None:
        """Review the account of an entry that may have begun or ended an overdraft."""
        if entry.account in self.checked and entry.asset not in self.max_prices:
            is_beyond_line = int(entry.held) - int(entry.total) > self.find_credit_line(entry.account, entry.asset)
            if is_beyond_line or entry.account in self.overdrawn:
                self._review(entry.account)

    def _apply_before_effects(self, transaction: Transaction) -> None:
        """Make the changes that an operation implies, and that its transaction does not list as effects."""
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
        """Update the holdings and the overdrafts, which depend on the new balances."""
        operation = transaction.operation
        if transaction.entries and self.rules.tracks_holdings:
            if isinstance(operation, TradeExecuted):  # a bust or a correction
                record_trade(self.holdings, transaction)
            elif type(operation) is ConvertPositions:
                record_settlement(self.holdings, operation.asset, transaction.entries)
        if type(operation) is ParticipantSet and self.rules.blocks_accounts:
            self._set_check(operation.participant)
        elif type(operation) is SettleContract:  # its positions may be converted only at later ticks
            for account in self.checked:
                if operation.asset in self.accounts[account].balances:
                    self._review(account)
        elif type(operation) is LimitSet and operation.name == RULES and self.rules.counts_unconverted_positions:
            for account in self.checked:  # the earlier rules may have left an overdraft for a conversion to find
                self._review(account)

    def _note_trade_record(self, transaction: Transaction) -> None:
        """Count a bust or a correction, or move past a record that will never be booked, so that no read awaits it."""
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
        else:  # it was not decoded, so only the time says which trades it can have been
            self.last_trades.pop(source, None)
            self.trades_noted_since = transaction.time

    def _note_conversion(self, contract: Contract, source: str) -> None:
        if not self.rules.tracks_conversions:
            return
        if contract.has_positions:  # after a settlement or a later bust, which both come from a symbol partition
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
        """Mark the cost of every balance as unknown, in the accounts that have traded before `tracks_holdings`."""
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
        """Free an account's revoked funds, if the matcher has sent a report after receiving the last revocation."""
        by_partition, partition = self.unconfirmed.get(account, {}), source.removeprefix(TRADES_PREFIX)
        if partition in by_partition and by_partition[partition].last_id < recall:
            del by_partition[partition]
            if not by_partition:
                del self.unconfirmed[account]

    def _limit_holds(self, now: UtcNs) -> None:
        """Let no hold last longer than its timeout from `now`, as one would that was placed while time was ahead."""
        for name, hold in self.holds.items():
            latest = now + hold.timeout_s * SECOND_NS
            if hold.expires_at > latest:
                self.holds[name] = msgspec.structs.replace(hold, expires_at=latest)

    def _apply_effect(self, effect: Effect, transaction: Transaction) -> None:  # noqa: PLR0912
        match effect:  # each case that fails takes time, so the effects of a trade are first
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
    """Return the state in a transactor's uncompressed snapshot. Raises ValueError if it has another format."""
    return msgspec.msgpack.decode(parts.get(STATE_PART, b""), type=LedgerState)
