"""A reference ledger for the simulated load. It shares only record classes with the product, and reads no entries.

It decides whether an operation is accepted, but not the status of a reject. The example functions are restated in
Python. Rounding and overflow are not covered: a tick is one cent, a lot is one unit, and amounts are small.
"""

from collections import Counter
from copy import copy
from typing import Any

from ordinal.exchange.records.ledger import credit
from ordinal.exchange.records.ledger import operations as op
from ordinal.exchange.records.ledger.operations import CallFunction, RegisterFunction, RemoveFunction
from ordinal.exchange.records.ledger.trades import ParticipantListed
from ordinal.exchange.records.ledger.transactions import ExpireHold
from ordinal.exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.exchange.matching.oracle_books import BUY
from tests.simulation.hosting import QUOTE
from tests.simulation.world import SECOND

_EXTERNAL = "@external"
_SECOND_FEE_TIER = 100_000_00


class _NotAcceptedError(Exception):
    pass


def _require(condition: object) -> None:
    if not condition:
        raise _NotAcceptedError


class SlowLedger:
    """`totals` and `held` are by (account, asset), and `budgets` by (account, asset, symbol partition)."""

    def __init__(self) -> None:
        self.totals: Counter[tuple[str, str]] = Counter()
        self.held: Counter[tuple[str, str]] = Counter()
        self.budgets: Counter[tuple[str, str, str]] = Counter()
        self.holds: dict[str, tuple[op.PlaceHold, float]] = {}
        """The open holds and their deadlines."""
        self.volumes: Counter[str] = Counter()
        self.fee_rests: Counter[str] = Counter()
        """The state of the fee function."""
        self._accounts: set[str] = set()
        self._functions: set[str] = set()
        self._set_aside: dict[tuple[str, str], int] = {}
        self._moves: list[tuple[str, str, str, int]] = []
        self._reversible: dict[int, list[tuple[str, str, str, int]]] = {}
        self._trades: dict[tuple[str, int, int], list[tuple[str, str, str, int]]] = {}
        """The moves that stand for each trade, by partition, cause and number."""

    def apply(self, transaction_id: int, now: int, partition: str, operation: Any) -> bool:
        """Execute an operation, or a trade or report of `partition`. Return whether it is accepted."""
        self._moves = []
        if not isinstance(operation, op.Operation):
            self._book(operation, partition, now)
            return True
        saved = {name: copy(table) for name, table in vars(self).items()}
        try:
            for linked in operation.operations if isinstance(operation, op.Chain) else (operation,):
                before = Counter({key: self._available(key) for key in self.totals})
                self._execute(linked, now)
                keys = [key for key in (*self.totals, *self.held) if key[0] != _EXTERNAL]
                _require(all(self._available(key) >= min(0, before[key]) for key in keys))
        except _NotAcceptedError:
            vars(self).update(saved)
            return False
        self._reversible[transaction_id] = self._moves
        return True

    def _available(self, key: tuple[str, str]) -> int:
        return self.totals[key] - self.held[key]

    def _move(self, source: str, target: str, asset: str, amount: int) -> None:
        self.totals[source, asset] -= amount
        self.totals[target, asset] += amount
        self._moves.append((source, target, asset, amount))

    def _execute(self, operation: op.Operation, now: int) -> None:
        match operation:
            case op.Deposit(account, asset, amount):
                self._move(_EXTERNAL, account, asset, amount)
            case op.Withdrawal(account, asset, amount):
                self._move(account, _EXTERNAL, asset, amount)
                if (account, asset) in self._set_aside:
                    self._set_aside[account, asset] = max(0, self._set_aside[account, asset] - amount)
            case op.Transfer(source, target, asset, amount):
                self._move(source, target, asset, amount)
            case op.PlaceHold() | op.PostHold() | op.ReleaseHold():
                self._change_hold(operation, now)
            case op.Reversal(original, legs):
                _require(legs and self._reversible.get(original))  # the submissions checker covers missing legs
                for source, target, asset, amount in self._reversible.pop(original):
                    self._move(target, source, asset, amount)
            case CallFunction(name, (payer, payee, agent), (asset,), (amount, rate)):
                _require(name in self._functions and rate <= 10_000)
                self._move(payer, payee, asset, amount)
                self._move(payee, agent, asset, amount * rate // 10_000)
            case _:
                self._configure(operation)

    def _configure(self, operation: op.Operation) -> None:
        match operation:
            case op.OpenAccount(account):
                _require(account not in self._accounts)
                self._accounts.add(account)
            case RegisterFunction(name):
                self._functions.add(name)
            case RemoveFunction(name):
                _require(name in self._functions)
                self._functions.remove(name)
            case credit.SetAside(account, asset, amount):
                _require((account, asset) in self._set_aside)
                self._set_aside[account, asset] = amount

    def _change_hold(self, operation: op.PlaceHold | op.PostHold | op.ReleaseHold, now: int) -> None:
        if isinstance(operation, op.PlaceHold):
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

    def _book(self, record: Any, partition: str, now: int) -> None:
        match record:
            case Trade():
                self._book_trade(record, partition, record.is_auction)
                self._trades[partition, record.cause, record.number] = self._moves
            case TradeAmended():
                self._amend_trade(record, partition)
            case ParticipantListed(account):
                self._accounts.add(account)
            case ExpireHold(name):
                _, deadline = self._close_hold(name)
                assert deadline <= now, f"hold {name} expired early"
            case credit.BudgetOpened(account, asset):
                self.budgets[account, asset, partition] = 0
                self._set_aside.setdefault((account, asset), 0)
            case credit.BudgetReturned(account, asset, amount):
                self._change_budget(account, asset, partition, -amount)
            case credit.AllocateBudget(account, asset, amount, target):
                spare = self._available((account, asset)) - self._set_aside[account, asset]
                self._change_budget(account, asset, target, max(0, min(amount, spare)))

    def _change_budget(self, account: str, asset: str, partition: str, change: int) -> None:
        self.budgets[account, asset, partition] += change
        self.held[account, asset] += change
        assert self.budgets[account, asset, partition] >= 0, f"{partition} used more {asset} of {account} than is held"

    def _amend_trade(self, amendment: TradeAmended, partition: str) -> None:
        key = partition, amendment.trade_cause, amendment.trade_number
        for source, target, asset, amount in self._trades.pop(key):
            self._move(target, source, asset, amount)
        if amendment.quantity:
            self._moves = self._trades[key] = []
            self._book_trade(amendment, None, amendment.is_auction)

    def _book_trade(self, trade: Trade | TradeAmended, partition: str | None, is_auction: bool) -> None:
        """Book a trade or a correction. The payments spend the budgets of `partition`, if any."""
        maker, taker, cash = trade.maker.participant, trade.taker.participant, trade.price * trade.quantity
        buyer, seller = (maker, taker) if trade.maker.attributes.side == BUY else (taker, maker)
        for payer, payee, asset, amount in (buyer, seller, QUOTE, cash), (seller, buyer, trade.symbol, trade.quantity):
            self._move(payer, payee, asset, amount)
            if (payer, asset, partition) in self.budgets:
                self._change_budget(payer, asset, partition, -amount)
        if "trade_fee" in self._functions:
            for account, rate in (maker, 10), (taker, 10 if is_auction else 20):
                assert self.volumes[account] < _SECOND_FEE_TIER, "the load has grown; add the other fee tiers"
                fee, self.fee_rests[account] = divmod(cash * rate + self.fee_rests[account], 10_000)
                self._move(account, "@fees", QUOTE, fee)
                self.volumes[account] += cash
