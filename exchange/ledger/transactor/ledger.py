"""The transactor's whole state: the tables that it shares with the view, and those that only it needs."""

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import replace
from heapq import heappop, heappush

import msgspec

from exchange.decoding.decoder import Part
from exchange.decoding.trade_window import TradeKey, TradeWindow, WindowSnapshot
from exchange.ledger.functions.registry import FunctionRegistry
from exchange.ledger.limits import LedgerLimits
from exchange.ledger.state import LedgerState, restore_state
from exchange.ledger.transactor.deduplication import DeduplicationWindow
from exchange.ledger.transactor.matcher_positions import MatcherPositions
from exchange.ledger.transactor.wait_list import WaitList
from exchange.records.amounts import Amount, pack_amount
from exchange.records.codec import encode
from exchange.records.ledger.names import OPERATIONS_PREFIX, ROUNDING
from exchange.records.ledger.operations import RegisterFunction
from exchange.records.ledger.trades import TradeBusted, TradeCorrected, TradeExecuted
from exchange.records.ledger.transactions import (
    FunctionChanged,
    Hold,
    HoldClosed,
    Transaction,
    count_entries_before_fees,
)
from exchange.records.trading.reference_data import REMEMBERED_TRADES
from exchange.runtime.times import UtcNs

_PART = "booked-trades"

_LIMITS_PART = "rules"  # this part holds the limits, but keeps the name that it has in release 1.0's snapshots
_WAITING_PART = "waiting"
_WAIT_LIST_PART = "wait-list"
_RECALLS_PART = "recalls"
_POSITIONS_PART = "matcher-positions"
_TRADE_SCHEMAS = frozenset((TradeExecuted, TradeBusted, TradeCorrected))
"""The operations that book or amend a trade. It is a set because a lookup is faster than `isinstance`."""


class ExpiryQueue:
    """An index of the open `holds`, by expiry time and then name. It can be rebuilt, so snapshots omit it."""

    def __init__(self, holds: Mapping[str, Hold]) -> None:
        self._holds = holds
        self.rebuild()

    def add(self, hold: Hold) -> None:
        """Index a hold that was just placed."""
        if hold.expires_at:
            heappush(self._heap, (hold.expires_at, hold.name))
            # Rebuild the heap when more than half of its items are stale. A hold that is closed early is not removed
            # from the heap, and would otherwise stay there until its expiry time, which may be years away.
            if len(self._heap) > 2 * len(self._holds):
                self.rebuild()

    def pop_due(self, now: UtcNs) -> Hold | None:
        """Remove and return the first open hold that has expired at `now`, if any."""
        while self._heap and self._heap[0][0] <= now:
            expires_at, name = heappop(self._heap)
            hold = self._holds.get(name)
            if hold is not None and hold.expires_at == expires_at:
                return hold
        return None

    def rebuild(self) -> None:
        """Index the open holds again, as is necessary after their expiry times have changed."""
        self._heap = sorted((hold.expires_at, hold.name) for hold in self._holds.values() if hold.expires_at)


class BookedTrade(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The current terms of a booked trade, which a bust or a correction must reverse. See TradeExecuted for the fields.

    Each of `fees` is an entry: (account, asset, amount added).
    """

    base: str
    quote: str
    price: Amount
    price_decimals: int
    quantity: Amount
    quantity_decimals: int
    fees: list[tuple[str, str, Amount]]

    def negate(self, amendment: TradeExecuted) -> TradeExecuted:
        """Return a trade that undoes this one: it has the same price and the negated quantity.

        The other fields, such as the buyer and the seller, are taken from the bust or correction `amendment`.
        """
        return msgspec.structs.replace(
            amendment,
            price=self.price,
            price_decimals=self.price_decimals,
            quantity=pack_amount(-int(self.quantity)),
            quantity_decimals=self.quantity_decimals,
        )


_decode_trade = msgspec.msgpack.Decoder(tuple[TradeKey, BookedTrade]).decode
_decode_state = msgspec.msgpack.Decoder(
    tuple[int, dict[str, WindowSnapshot], list[tuple[tuple[str, TradeKey], BookedTrade | None]]]
).decode


class BookedTrades:
    """The recent trades that can still be busted or corrected.

    For each `trades` stream, a TradeWindow keeps the latest `remembered_trades` trades, as the matcher does. No trade
    is kept until `set_limit` has been called.
    """

    def __init__(self) -> None:
        self._limit = 0
        self._windows: dict[str, TradeWindow] = {}
        self._amended: dict[tuple[str, TradeKey], BookedTrade | None] = {}
        """The amended trades, by stream and trade. The value is the corrected terms, or None after a bust."""

    def set_limit(self, limit: int) -> None:
        """Set the number of trades that each window keeps, which is the limit `remembered_trades`."""
        self._limit = limit
        for window in self._windows.values():
            window.set_limit(limit)

    def find(self, stream: str, trade: TradeExecuted) -> BookedTrade | None:
        """Return the current terms of a trade, or None if it is unknown, too old or busted."""
        key = trade.cause, trade.number
        payload = self._windows[stream].find(key) if stream in self._windows else None
        if payload is None:
            return None
        _, booked = _decode_trade(payload)
        return self._amended.get((stream, key), booked)

    def apply(self, transaction: Transaction) -> None:
        """Remember the transaction that has booked a trade, bust or correction."""
        trade = transaction.operation
        assert isinstance(trade, TradeExecuted)
        stream, key = transaction.source, (trade.cause, trade.number)
        fees: list[tuple[str, str, Amount]] = []
        if later := transaction.entries[count_entries_before_fees(trade) :]:
            fees = [(entry.account, entry.asset, entry.amount) for entry in later if entry.account != ROUNDING]
        if type(trade) is not TradeBusted and type(trade) is not TradeCorrected:
            if self._limit:
                window = self._windows.get(stream) or self._open_window(stream)
                booked = BookedTrade(
                    trade.base,
                    trade.quote,
                    trade.price,
                    trade.price_decimals,
                    trade.quantity,
                    trade.quantity_decimals,
                    fees,
                )
                window.add(trade.symbol, encode((key, booked)))
            return
        previous = self.find(stream, trade)
        assert previous is not None
        corrected = BookedTrade(
            previous.base,
            previous.quote,
            trade.price,
            trade.price_decimals,
            trade.quantity,
            trade.quantity_decimals,
            fees[len(previous.fees) :],
        )
        self._amended[stream, key] = None if type(trade) is TradeBusted else corrected
        forgotten = self._windows[stream].last_forgotten
        if forgotten is not None:
            for source, trade_key in list(self._amended):
                if source == stream and trade_key <= forgotten:
                    del self._amended[source, trade_key]

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        yield Part(_PART, immutable=False, encode=self._encode_state)
        for window in self._windows.values():
            yield from window.parts()

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore from a snapshot. Raises ValueError if it has another format."""
        self._limit, windows, amended = _decode_state(parts.get(_PART, b""))
        self._amended = dict(amended)
        for stream, state in windows.items():
            self._open_window(stream).restore(state, parts)

    def _encode_state(self) -> bytes:
        windows = {stream: window.state() for stream, window in self._windows.items()}
        return encode((self._limit, windows, list(self._amended.items())))

    def _open_window(self, stream: str) -> TradeWindow:
        window = self._windows[stream] = TradeWindow(stream, lambda payload: _decode_trade(payload)[0])
        window.set_limit(self._limit)
        return window


FundsKey = tuple[str, str]
"""An account and an asset."""

SUBMISSIONS = OPERATIONS_PREFIX
"""The `source` of a Demand that belongs to waiting submissions.

Several submissions can share one demand. The demand's `request` is the number of the last submission that shares it.
"""


class Demand(msgspec.Struct, array_like=True, gc=False):
    """A need for funds that may first have to be recalled from credit budgets (see allocator.py).

    `source` is the symbol partition that has requested a budget, or SUBMISSIONS for a submission. Before the rule
    `schedules_submissions`, a submission's `source` is the name of its stream instead.
    """

    source: str
    since: UtcNs
    request: int = 0
    amount: Amount | None = None
    """For a symbol partition, `request` and `amount` are those of its BudgetRequested."""
    recall: int = 0
    awaited: list[str] = []
    """The partitions that have yet to respond to the recall."""

    @property
    def wanted(self) -> int | None:
        """The amount that a partition needs, in the units of `to_exact`, or None for all that there is."""
        return None if self.amount is None else max(0, int(self.amount))


class RecallProgress(msgspec.Struct, array_like=True, gc=False):
    """The ids of the last recall that a symbol partition was sent, and of the last that it answered.

    A matcher answers recalls in order, so it has answered them all if the two ids are equal.
    """

    sent: int = 0
    answered: int = 0
    silent_since: UtcNs = 0
    """The time since which the ledger has been waiting for the partition's next response.

    It is reset at each response, and when a recall is sent while no other is outstanding.
    """


class QueuedSubmission(msgspec.Struct, array_like=True, gc=False):
    """A waiting submission, under the rules before `schedules_submissions` (see stream_queues.py).

    `recalled` lists the funds that were recalled for the submission.
    """

    stream_position: int
    time: UtcNs
    payload: bytes
    recalled: list[FundsKey] = []


_decode_waiting = msgspec.msgpack.Decoder(tuple[dict[FundsKey, list[Demand]], dict[str, list[QueuedSubmission]]]).decode


class Ledger:
    """Everything that decides the outcome of the next operation."""

    def __init__(self) -> None:
        self.state = LedgerState()
        self.limits = LedgerLimits()
        self.window = DeduplicationWindow()
        self.trades = BookedTrades()
        self.registry = FunctionRegistry()
        self.expiries = ExpiryQueue(self.state.holds)
        self.demands: dict[FundsKey, list[Demand]] = {}
        self.queued: dict[str, deque[QueuedSubmission]] = {}
        """The waiting submissions of each stream. It is used only before the rule `schedules_submissions`."""
        self.wait_list = WaitList()
        self.recalls: dict[str, RecallProgress] = {}
        """By symbol partition, the last recall that was sent to it and the last that it has answered."""
        self.matcher_positions = MatcherPositions()

    def set_limit(self, name: str, value: int) -> None:
        """Set a field of LedgerLimits, or the matcher's limit `remembered_trades`."""
        if name == REMEMBERED_TRADES:
            self.trades.set_limit(value)
        else:
            self.limits = replace(self.limits, **{name: value})

    def apply(self, transaction: Transaction) -> None:
        """Apply the next transaction, whatever its status."""
        was_counting_transactions = not self.state.rules.deduplicates_by_operations
        self.state.apply(transaction)
        # Compare types directly, because `isinstance` is several times slower when there is no match.
        for effect in transaction.details.effects:
            if type(effect) is Hold:
                self.expiries.add(effect)
            elif type(effect) is HoldClosed:
                self.window.add_closed_hold(effect.name, effect.outcome)
            elif type(effect) is FunctionChanged:
                operation = transaction.operation
                binary = operation.binary if isinstance(operation, RegisterFunction) else None
                self.registry.replace(effect.name, binary)
        if type(transaction.operation) in _TRADE_SCHEMAS and transaction.entries:
            self.trades.apply(transaction)
        if self.state.max_prices:
            self.matcher_positions.apply(self.state, transaction)
        if was_counting_transactions:
            state, size = self.state, self.limits.deduplication_window
            if state.rules.deduplicates_by_operations:
                self.window.start_counting_operations(state.count, transaction.time, size, state.last_uses.values())
            else:
                self.window.count_transactions(state.count, size)

    def snapshot(self) -> Iterator[Part]:
        """Yield the parts of a snapshot."""
        yield self.state.snapshot()
        yield Part(_LIMITS_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self.limits))
        yield Part(_WAITING_PART, immutable=False, encode=self._encode_waiting)
        yield Part(_WAIT_LIST_PART, immutable=False, encode=self.wait_list.encode)
        yield Part(_RECALLS_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self.recalls))
        yield Part(_POSITIONS_PART, immutable=False, encode=lambda: msgspec.msgpack.encode(self.matcher_positions))
        yield from self.window.snapshot()
        yield from self.trades.snapshot()
        yield from self.registry.snapshot(self.state.functions)

    def restore(self, parts: Mapping[str, bytes]) -> None:
        """Restore a new ledger from a snapshot. Raises ValueError if it has another format."""
        self.state = restore_state(parts)
        self.limits = msgspec.msgpack.decode(parts.get(_LIMITS_PART, b""), type=LedgerLimits)
        self.demands, queued = _decode_waiting(parts.get(_WAITING_PART, b""))
        self.queued = {stream: deque(submissions) for stream, submissions in queued.items()}
        if _WAIT_LIST_PART in parts:  # a snapshot from release 1.0 has none of these three parts
            self.wait_list.restore(parts[_WAIT_LIST_PART])
            self.recalls = msgspec.msgpack.decode(parts.get(_RECALLS_PART, b""), type=dict[str, RecallProgress])
            self.matcher_positions = msgspec.msgpack.decode(parts.get(_POSITIONS_PART, b""), type=MatcherPositions)
        self.window.restore(parts)
        self.trades.restore(parts)
        self.registry.restore(self.state.functions, parts)
        self.expiries = ExpiryQueue(self.state.holds)

    def _encode_waiting(self) -> bytes:
        return encode((self.demands, {stream: list(submissions) for stream, submissions in self.queued.items()}))
