"""A reference ledger for the simulated load. It shares only record classes with the product, and reads no balances.

It decides whether an operation is accepted, but not the status of a reject. The transactor may choose the size of a
grant and the order of a settlement, so those are checked against the rules and then followed. The example functions are
restated in Python. Amounts are fractions of minor units. Overflow is not covered.
"""

from collections import Counter
from collections.abc import Iterable
from copy import copy
from fractions import Fraction
from math import ceil
from typing import Any

from exchange.records.ledger import operations as op
from exchange.records.ledger.operations import CallFunction, RegisterFunction, RemoveFunction
from exchange.records.ledger.transactions import ExpireHold
from exchange.records.trading import credit
from exchange.records.trading.entities import Participant
from exchange.records.trading.reference_data import InstrumentSet, ParticipantSet
from exchange.records.trading.trade_tape import ContractSettled, Trade, TradeAmended
from tests.simulation.checkers.payments import EXACT, CountedPositions, list_payments, read_fee, read_value
from tests.simulation.hosting import QUOTE
from tests.simulation.world import SECOND

SETTLEMENT = "@settlement"
_EXTERNAL = "@external"
_ROUNDING = "@rounding"
_UNLIMITED = _EXTERNAL, _ROUNDING, SETTLEMENT
_SECOND_FEE_TIER = 100_000_00

Key = tuple[str, str]
"""An account and an asset."""
_Leg = tuple[str, str, Any]


class _NotAcceptedError(Exception):
    pass


def _require(condition: object) -> None:
    if not condition:
        raise _NotAcceptedError


class SlowLedger:
    """`totals`, `held` and `lines` are by Key, and `budgets` by (account, asset, symbol partition)."""

    def __init__(self) -> None:
        self.totals: Counter[Key] = Counter()
        self.held: Counter[Key] = Counter()
        self.lines: Counter[Key] = Counter()
        self.rests: dict[Key, Fraction] = {}
        """What the exact balances exceed the totals by."""
        self.budgets: dict[tuple[str, str, str], Fraction] = {}
        self.revoked: list[tuple[str, str, str, Fraction, int]] = []
        """What blocks have taken from budgets, with the transaction ids, until the matcher has confirmed it."""
        self.lacking: Key | None = None
        """The funds in budgets without which the last operation was rejected."""
        self.holds: dict[str, tuple[op.PlaceHold, float]] = {}
        """The open holds and their deadlines."""
        self.volumes: Counter[str] = Counter()
        self.fee_rests: Counter[str] = Counter()
        """The state of the fee function."""
        self.contracts: dict[str, Fraction | None] = {}
        """The settlement price of each, if it has one."""
        self.max_prices: dict[str, Fraction] = {}
        self._positions = CountedPositions(self.max_prices)
        self.scales: dict[str, int] = {}
        self.checked: set[str] = set()
        self._accounts: set[str] = set()
        self._participants: set[str] = set()
        self._frozen: set[str] = set()
        self._functions: set[str] = set()
        self._legs: list[_Leg] = []
        self._reversible: dict[int, list[_Leg]] = {}
        self._trades: dict[tuple[str, int, int], list[_Leg]] = {}
        """The legs that stand for each trade, by partition, cause and number."""

    def apply(self, transaction_id: int, now: int, partition: str, operation: Any) -> bool:
        """Execute an operation, or a tape record or report of `partition`. Return whether it is accepted."""
        self._legs, self.lacking = [], None
        if not isinstance(operation, op.Operation):
            self._book(operation, partition, now)
            if isinstance(operation, ParticipantSet):
                self._reversible[transaction_id] = self._legs
            return True
        saved = {name: copy(table) for name, table in vars(self).items() if name not in ("lacking", "max_prices")}
        try:
            match operation:
                case op.Chain(operations):
                    for linked in operations:
                        self._execute_and_check(linked, now)
                case op.Forced(op.Reversal() as reversal):
                    self._charge_back(reversal, now)
                case op.Forced(forced):
                    self._execute_and_check(forced, now, is_forced=True)
                case _:
                    self._execute_and_check(operation, now)
        except _NotAcceptedError:
            vars(self).update(saved)
            return False
        self._reversible[transaction_id] = self._legs
        return True

    def find_headrooms(self) -> dict[Key, int]:
        """Return how far each available balance is above its credit line."""
        keys = {*self.totals, *self.lines}
        limited = (key for key in keys if key[0] not in _UNLIMITED and key[1] not in self.max_prices)
        return {key: self._available(key) + self.lines[key] for key in limited}

    def find_spare(self, key: Key) -> Fraction:
        """Return the funds and the credit line that are in no budget."""
        funds = 0 if self._is_blocked(key[0]) else self._find_own_funds(key) + self.lines[key]
        return funds - self._budgeted(key)

    def _find_own_funds(self, key: Key) -> Fraction:
        """Return the exact available balance, without what a checked participant owes for settled positions."""
        account, asset = key
        proceeds = Fraction()
        for contract, price in self.contracts.items():
            if price is not None and account in self.checked and asset == QUOTE:
                proceeds += self._to_minor(QUOTE, price * self.totals[account, contract] / 10 ** self.scales[contract])
                proceeds += self._find_collateral(account, contract)
        return self._available(key) + self.rests.get(key, Fraction()) + min(0, proceeds)

    def _is_blocked(self, account: str) -> bool:
        return account in self._frozen or self.is_overdrawn(account)

    def is_overdrawn(self, account: str) -> bool:
        """Return whether a checked participant is beyond a line."""
        return bool(self.list_overdrafts(account))

    def list_overdrafts(self, account: str) -> list[str]:
        """Return the assets in which a checked participant is beyond its line. A settled position counts as cash."""
        if account not in self.checked:
            return []
        funds = {
            asset: self._available((account, asset)) + self.rests.get((account, asset), 0) for asset in self.scales
        }
        for asset, price in self.contracts.items():
            if price is not None:
                funds[QUOTE] += self._to_minor(QUOTE, price * funds.pop(asset) / 10 ** self.scales[asset])
                funds[QUOTE] += self._find_collateral(account, asset)
            elif asset in self.max_prices:
                del funds[asset]
        return [asset for asset, amount in funds.items() if amount < -self.lines[account, asset]]

    def revoke(self, revocation: credit.RevokeBudget, transaction_id: int) -> None:
        """Follow a revocation."""
        key, amount = (revocation.account, revocation.asset), self.read_exact(revocation.asset, revocation.amount)
        budget, spare = self.budgets[*key, revocation.partition], self.find_spare(key)
        assert 0 < amount <= min(-spare, budget), f"revoked although {spare} is spare: {revocation}"
        self.budgets[*key, revocation.partition] -= amount
        if self._is_blocked(revocation.account):
            self.revoked.append((*key, revocation.partition, amount, transaction_id))

    def grant(self, grant: credit.GrantBudget, wanted: Fraction | None) -> None:
        """Follow a grant for a request of `wanted`."""
        key, amount = (grant.account, grant.asset), self.read_exact(grant.asset, grant.amount)
        budget, spare = self.budgets[*key, grant.partition], self.find_spare(key)
        most = max(spare - self._unconfirmed(key, grant.partition), 0) + max(-budget, 0)
        if wanted is None or wanted > most:
            assert grant.is_short and amount == most, f"the spare funds are {most}, for {wanted}: {grant}"
        else:
            assert not grant.is_short and wanted <= amount <= most, f"the spare funds are {most}, for {wanted}: {grant}"
        self.budgets[*key, grant.partition] += amount

    def convert(self, asset: str, holders: Iterable[str]) -> None:
        """Convert the whole positions of some holders of a contract."""
        self._legs, price = [], self.contracts[asset]
        assert price is not None, f"{asset} was converted before its settlement"
        for holder in holders:
            position = self.totals[holder, asset]
            assert position, f"{holder} has no position in {asset} to convert"
            self._move(holder, SETTLEMENT, asset, position)
            self._move(SETTLEMENT, holder, QUOTE, self._to_minor(QUOTE, price * position / 10 ** self.scales[asset]))

    def read_exact(self, asset: str, stored: int | str) -> Fraction:
        """Convert the amount of a credit record to minor units."""
        return self._to_minor(asset, int(stored) * EXACT)

    def _to_minor(self, asset: str, amount: Fraction) -> Fraction:
        return amount * 10 ** self.scales[asset]

    def _available(self, key: Key) -> int:
        return self.totals[key] - self.held[key]

    def _budgeted(self, key: Key) -> Fraction:
        return sum((amount for each, amount in self.budgets.items() if each[:2] == key and amount > 0), Fraction())

    def _unconfirmed(self, key: Key, except_in: str = "") -> Fraction:
        return sum((it[3] for it in self.revoked if it[:2] == key and it[2] != except_in), Fraction())

    def _confirm(self, account: str, partition: str, recall: float) -> None:
        own = [it for it in self.revoked if (it[0], it[2]) == (account, partition)]
        if own and own[-1][4] < recall:
            self.revoked = [it for it in self.revoked if it not in own]

    def _find_collateral(self, account: str, asset: str) -> Fraction:
        if account in _UNLIMITED or asset not in self.max_prices:
            return Fraction()
        return self._to_minor(
            QUOTE, self.max_prices[asset] * max(0, -self.totals[account, asset]) / 10 ** self.scales[asset]
        )

    def _add(self, account: str, asset: str, amount: Fraction | int) -> None:
        """Change an exact balance. The total is that, rounded down, and `@rounding` has the fractions."""
        key = account, asset
        whole, self.rests[key] = divmod(self.rests.get(key, 0) + amount, 1)
        self.held[account, QUOTE] -= int(self._find_collateral(*key))
        self.totals[key] += whole
        self.held[account, QUOTE] += int(self._find_collateral(*key))
        self.totals[_ROUNDING, asset] -= whole
        if amount:
            self._legs.append((account, asset, amount))

    def _move(self, source: str, target: str, asset: str, amount: Fraction | int) -> None:
        self._add(source, asset, -amount)
        self._add(target, asset, amount)

    # --- submitted operations

    def _charge_back(self, reversal: op.Reversal, now: int) -> None:
        """Reverse a transaction that only brought funds in, whatever has become of them."""
        totals = copy(self.totals)
        self._execute(reversal, now)
        _require(
            {account for (account, asset), total in self.totals.items() if total > totals[account, asset]}
            == {_EXTERNAL}
        )

    def _execute_and_check(self, operation: op.Operation, now: int, is_forced: bool = False) -> None:
        before, first = Counter({key: self._available(key) for key in self.totals}), len(self._legs)
        totals = copy(self.totals)
        self._execute(operation, now)
        payers = {account for account, _, amount in self._legs[first:] if amount < 0}
        for account, asset, amount in self._legs[first:]:
            ignores_freeze = (is_forced and amount < 0) or payers == {_EXTERNAL}
            _require((account not in self._frozen or ignores_freeze) and self._is_movable(asset))
        keys = {*self.totals, *self.held}
        lowered = [key for key in keys if key[0] not in _UNLIMITED and self._available(key) < before[key]]
        _require(all(self._available(key) >= 0 for key in lowered))
        short = [key for key in lowered if self._find_own_funds(key) < self._budgeted(key) + self._unconfirmed(key)]
        if len(short) == 1:  # with several, the first that a recall does not cure ends the wait
            (self.lacking,) = short
        _require(not short)
        debited = [key for key in keys if self.totals[key] < totals[key] or key in lowered]
        _require(is_forced or not any(self.is_overdrawn(account) for account, _ in debited))

    def _is_movable(self, asset: str) -> bool:
        return asset in self.scales and asset not in self.contracts

    def _execute(self, operation: op.Operation, now: int) -> None:
        match operation:
            case op.Deposit(account, asset, amount):
                self._move(_EXTERNAL, account, asset, amount)
            case op.Withdrawal(account, asset, amount):
                self._move(account, _EXTERNAL, asset, amount)
            case op.Transfer(source, target, asset, amount):
                self._move(source, target, asset, amount)
            case op.PlaceHold() | op.PostHold() | op.ReleaseHold():
                self._change_hold(operation, now)
            case op.Reversal(original, legs):
                _require(legs and self._reversible.get(original))  # the submissions checker covers missing legs
                self._reverse(self._reversible.pop(original))
            case CallFunction(name, (payer, payee, agent), (asset,), (amount, rate)):
                _require(name in self._functions and rate <= 10_000)
                commission = amount * rate // 10_000
                self._move(payer, payee, asset, amount - commission)
                self._move(payer, agent, asset, commission)
            case _:
                self._configure(operation)

    def _reverse(self, legs: list[_Leg]) -> None:
        for account, asset, amount in legs:
            self._add(account, asset, -amount)

    def _configure(self, operation: op.Operation) -> None:
        match operation:
            case op.DefineAsset(asset, scale):
                _require(self.scales.setdefault(asset, scale) == scale)
            case op.OpenAccount(account):
                _require(account not in self._accounts)
                self._accounts.add(account)
            case op.FreezeAccount(account):
                self._frozen.add(account)
            case op.UnfreezeAccount(account):
                self._frozen.discard(account)
            case RegisterFunction(name):
                self._functions.add(name)
            case RemoveFunction(name):
                _require(name in self._functions)
                self._functions.remove(name)

    def _change_hold(self, operation: op.PlaceHold | op.PostHold | op.ReleaseHold, now: int) -> None:
        if isinstance(operation, op.PlaceHold):
            _require(
                self._is_movable(operation.asset) and self._frozen.isdisjoint((operation.source, operation.target))
            )
            self.holds[operation.hold] = operation, now + (operation.timeout_s * SECOND or float("inf"))
            self.held[operation.source, operation.asset] += operation.amount
            return
        _require(operation.hold in self.holds)
        hold, deadline = self._close_hold(operation.hold)
        _require(now < deadline)
        if isinstance(operation, op.PostHold):
            amount = operation.amount or hold.amount
            _require(amount <= hold.amount)
            self._move(hold.source, hold.target, hold.asset, amount)

    def _close_hold(self, name: str) -> tuple[op.PlaceHold, float]:
        hold, deadline = self.holds.pop(name)
        self.held[hold.source, hold.asset] -= hold.amount
        return hold, deadline

    # --- the venue's own records

    def _book(self, record: Any, partition: str, now: int) -> None:
        match record:
            case Trade():
                self._book_trade(record)
                self._trades[partition, record.cause, record.number] = self._legs
                for half, asset, cost in self._positions.add_trade(record):
                    if (half.participant, asset, partition) in self.budgets:
                        self.budgets[half.participant, asset, partition] -= self._to_minor(asset, cost)
            case TradeAmended():
                self._amend_trade(record, partition)
                self._positions.add_amendment(record)
            case ParticipantSet(participant):
                self._set_participant(participant)
            case InstrumentSet(instrument):
                self.contracts.setdefault(instrument.symbol, None)
                if instrument.max_price is not None:
                    self.max_prices[instrument.symbol] = Fraction(instrument.max_price)
            case ContractSettled(symbol=symbol, price=(mantissa, decimals)):
                assert self.contracts[symbol] is None, f"{symbol} was settled twice"
                self.contracts[symbol] = Fraction(mantissa, 10**decimals)
            case ExpireHold(name):
                _, deadline = self._close_hold(name)
                assert deadline <= now, f"hold {name} expired early"
            case credit.BudgetRequested(account, asset):
                self.budgets.setdefault((account, asset, partition), Fraction())
            case credit.BudgetReturned(account, asset, amount):
                self._confirm(account, partition, record.recall)
                if amount:
                    self.budgets[account, asset, partition] -= self.read_exact(asset, amount)
            case credit.BudgetsClosed(account):
                self._confirm(account, partition, float("inf"))
                self.budgets = {key: it for key, it in self.budgets.items() if key[::2] != (account, partition)}

    def _set_participant(self, participant: Participant) -> None:
        name = participant.name
        for asset in self.scales:
            self.lines[name, asset] = int(self._to_minor(asset, Fraction(participant.credit_lines.get(asset, 0))))
        if name not in self._participants:
            for asset, amount in participant.opening_balances.items():
                self._move(_EXTERNAL, name, asset, self._to_minor(asset, Fraction(amount)))
        self._participants.add(name)
        self.checked = self.checked | {name} if participant.credit_check else self.checked - {name}
        self._accounts.add(name)

    def _amend_trade(self, amendment: TradeAmended, partition: str) -> None:
        key = partition, amendment.trade_cause, amendment.trade_number
        self._reverse(self._trades.pop(key))
        if amendment.quantity:
            self._legs = self._trades[key] = []
            self._book_trade(amendment)

    def _book_trade(self, trade: Trade | TradeAmended) -> None:
        """Book a trade or a correction, with the fees that the tape states and those of the fee function."""
        (buyer, _, _), (seller, base, quantity) = list_payments(trade)
        cash = self._to_minor(QUOTE, read_value(trade))
        self._move(buyer.participant, seller.participant, QUOTE, cash)
        self._move(seller.participant, buyer.participant, base, self._to_minor(base, quantity))
        for half in (buyer, seller):
            self._move(half.participant, "@fees", QUOTE, self._to_minor(QUOTE, read_fee(half)))
        if "trade_fee" in self._functions:
            for account, rate in (
                (trade.maker.participant, 10),
                (trade.taker.participant, 10 if trade.is_auction else 20),
            ):
                assert self.volumes[account] < _SECOND_FEE_TIER, "the load has grown; add the other fee tiers"
                fee, self.fee_rests[account] = divmod(ceil(cash) * rate + self.fee_rests[account], 10_000)
                self._move(account, "@fees", QUOTE, fee)
                self.volumes[account] += ceil(cash)
