"""A naive ledger with one asset. It derives balances from its whole history, and rolls back by copying."""

from copy import deepcopy
from dataclasses import dataclass, field

from exchange.records.ledger.operations import (
    Chain,
    Deposit,
    OpenAccount,
    Operation,
    PlaceHold,
    PostHold,
    ReleaseHold,
    Reversal,
    Transfer,
    Withdrawal,
)


class ModelRejectError(Exception):
    """The argument is the name of a Status."""


def require(condition: object, status: str) -> None:
    if not condition:
        raise ModelRejectError(status)


@dataclass
class Books:
    accounts: set[str] = field(default_factory=lambda: {"@external", "@fees", "@rounding"})
    moves: list[tuple[int, str, str, int]] = field(default_factory=list)
    """(transaction id, source, target, amount)"""
    holds: dict[str, tuple[PlaceHold, int]] = field(default_factory=dict)
    """Open holds and when they were placed."""
    closed: dict[str, str] = field(default_factory=dict)
    undone: set[int] = field(default_factory=set)

    def balance(self, account: str) -> tuple[int, int]:
        total = sum(amount * ((target == account) - (source == account)) for _, source, target, amount in self.moves)
        return total, sum(int(hold.amount) for hold, _ in self.holds.values() if hold.source == account)


class Model:
    def __init__(self, last_id: int) -> None:
        self.books, self.last_id, self.now = Books(), last_id, 0
        self._references: dict[str, Operation] = {}

    def submit(self, operation: Operation, reference: str) -> str:
        self.last_id += 1
        if reference in self._references:
            return "DUPLICATE" if self._references[reference] == operation else "REFERENCE_CONFLICT"
        if reference:
            self._references[reference] = operation
        before = deepcopy(self.books)
        try:
            for step in operation.operations if isinstance(operation, Chain) else (operation,):
                self._has_overflowed = False
                self._execute(step)
                balances = map(self.books.balance, self.books.accounts - {"@external"})
                require(all(total >= held for total, held in balances), "INSUFFICIENT_FUNDS")
                require(not self._has_overflowed, "OVERFLOW")
        except ModelRejectError as reject:
            self.books = before
            return reject.args[0]
        return "OK"

    def tick(self, seconds: int) -> None:
        self.now += seconds
        for name, (hold, placed) in list(self.books.holds.items()):
            if 0 < hold.timeout_s <= self.now - placed:
                self._close(name, "HOLD_EXPIRED")
                self.last_id += 1

    def _execute(self, operation: Operation) -> None:
        books = self.books
        if getattr(operation, "amount", None) is not None:
            require(0 < int(operation.amount) < 2**127, "INVALID_AMOUNT")
        match operation:
            case OpenAccount(account):
                require(account not in books.accounts, "ACCOUNT_EXISTS")
                books.accounts.add(account)
            case Deposit(account, _, amount):
                self._move("@external", account, amount)
            case Withdrawal(account, _, amount):
                self._move(account, "@external", amount)
            case Transfer(source, target, _, amount):
                self._move(source, target, amount)
            case PlaceHold(name, source, target):
                self._move(source, target, 0)
                require(name not in books.holds | books.closed, "HOLD_EXISTS")
                books.holds[name] = operation, self.now
            case PostHold(name, _, amount):
                hold = self._close(name, "HOLD_POSTED")
                require(int(amount or 0) <= int(hold.amount), "EXCEEDS_HOLD")
                self._move(hold.source, hold.target, amount or hold.amount)
            case ReleaseHold(name):
                self._close(name, "HOLD_RELEASED")
            case Reversal(original):
                self._reverse(original)

    def _reverse(self, original: int) -> None:
        moves = [move for move in self.books.moves if move[0] == original and move[3]]
        require(original < self.last_id, "UNKNOWN_TRANSACTION")
        require(moves, "NOT_REVERSIBLE")
        require(original not in self.books.undone, "ALREADY_REVERSED")
        self.books.undone.add(original)
        for _, source, target, amount in reversed(moves):
            self._move(target, source, amount)

    def _move(self, source: str, target: str, amount: int | str) -> None:
        require(source != target, "SAME_ACCOUNT")
        require({source, target} <= self.books.accounts, "UNKNOWN_ACCOUNT")
        self.books.moves.append((self.last_id, source, target, int(amount)))
        self._has_overflowed |= any(abs(self.books.balance(name)[0]) >= 2**127 for name in (source, target))

    def _close(self, name: str, outcome: str) -> PlaceHold:
        require(name in self.books.holds, self.books.closed.get(name, "UNKNOWN_HOLD"))
        self.books.closed[name] = outcome
        return self.books.holds.pop(name)[0]
