"""The transactor's whole state: the tables that it shares with the view, and those that only it needs."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

import msgspec

from ordinal.exchange.decoding.snapshot import Part
from ordinal.exchange.ledger.functions.registry import FunctionRegistry
from ordinal.exchange.ledger.limits import LedgerLimits
from ordinal.exchange.ledger.state import LedgerState, restore_state
from ordinal.exchange.ledger.transactor.booked_trades import BookedTrades
from ordinal.exchange.ledger.transactor.deduplication import DeduplicationWindow
from ordinal.exchange.ledger.transactor.expiry import ExpiryQueue
from ordinal.exchange.ledger.transactor.reversed_ids import ReversedIds
from ordinal.exchange.records.codec import encode
from ordinal.exchange.records.ledger.functions import FunctionChanged, RegisterFunction
from ordinal.exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeExecuted
from ordinal.exchange.records.ledger.transactions import Hold, HoldClosed, Transaction, TransactionReversed
from ordinal.exchange.records.trading.reference_data import REMEMBERED_TRADES

_RULES_PART = "rules"
_TRADE_SCHEMAS = frozenset((TradeExecuted, TradeBusted, TradeCorrected))
"""A lookup here is faster than `isinstance`, which every transfer would pay for."""


class Ledger:
    """Everything that decides the outcome of the next operation."""

    def __init__(self) -> None:
        self.state = LedgerState()
        self.limits = LedgerLimits()
        self.window = DeduplicationWindow()
        self.reversed = ReversedIds()
        self.trades = BookedTrades()
        self.registry = FunctionRegistry()
        self.expiries = ExpiryQueue(self.state.holds)

    def set_limit(self, name: str, value: int) -> None:
        """Set a field of LedgerLimits, or the matcher's limit `remembered_trades`."""
        if name == REMEMBERED_TRADES:
            self.trades.set_limit(value)
        else:
            self.limits = replace(self.limits, **{name: value})

    def apply(self, transaction: Transaction) -> None:
        """Apply the next transaction, whatever its status."""
        self.state.apply(transaction)
        for effect in transaction.details.effects:
            if isinstance(effect, Hold):
                self.expiries.add(effect)
            elif isinstance(effect, HoldClosed):
                self.window.add_closed_hold(effect.name, effect.outcome)
            elif isinstance(effect, TransactionReversed):
                self.reversed.add(effect.transaction, self.limits.remembered_reversals)
            elif isinstance(effect, FunctionChanged):
                operation = transaction.operation
                binary = operation.binary if isinstance(operation, RegisterFunction) else None
                self.registry.replace(effect.name, binary)
        if type(transaction.operation) in _TRADE_SCHEMAS and transaction.entries:
            self.trades.apply(transaction)
        self.window.advance(self.state.count, self.limits.deduplication_window)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        yield self.state.snapshot()
        yield Part(_RULES_PART, False, lambda: encode((self.limits, self.reversed)))
        yield from self.window.snapshot()
        yield from self.trades.snapshot()
        yield from self.registry.snapshot(self.state.functions)

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new ledger from a snapshot. Raises ValueError if it has another format."""
        self.state = restore_state(parts)
        self.limits, self.reversed = msgspec.msgpack.decode(
            parts.get(_RULES_PART, b""), type=tuple[LedgerLimits, ReversedIds]
        )
        self.window.restore(parts)
        self.trades.restore(parts)
        self.registry.restore(self.state.functions, parts)
        self.expiries = ExpiryQueue(self.state.holds)
