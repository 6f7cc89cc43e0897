"""The rows of a member's trade file: its side of each trade, bust and correction, with all fees, and each settlement.

There are two kinds of fees. Rate fees are stated on the tape. Function fees come from the ledger's `trade_fee`
function. They are computed here as all fees that the ledger has charged, minus the rate fees.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from exchange.ledger.service.view import clearing_end, restore_stored_view
from exchange.ledger.state import LedgerState
from exchange.ledger.transactor.functions import TRADE_FEE
from exchange.partitioners.user_partitioner import split_amendment, split_trade
from exchange.records.amounts import to_exact
from exchange.records.codec import decimal_text
from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import Status, Transaction, decode_transaction
from exchange.records.partitions import CLEARING, PartitionKind
from exchange.records.positions import End
from exchange.records.trading.trade_tape import ContractSettled, Fee, Trade, TradeAmended
from exchange.reference.amendments import AmendmentIndex, read_amendment_index
from exchange.runtime.remedies import format_command
from exchange.runtime.times import UtcNs
from exchange.streams.api import History, HistoryRemovedError
from exchange.streams.venue_time import Timeline, find_by_time
from ordinal.errors import UsageError
from ordinal.history.audit.workers import Progress
from ordinal.history.effects import encode_needle, find_amendment, read_bookings
from ordinal.history.reporting.merged_tape import Coverage, MergedTape, TapeEvent
from ordinal.history.reporting.rows import MemberTradeRow, build_member_row, build_settlement_row
from ordinal.history.trace import CLOCK_MARGIN_NS
from ordinal.history.venue_log import read_state


class MemberTrades:
    """One pass over a participant's trades on a merged tape. Raises UsageError if the log lacks the participant."""

    def __init__(self, tape: MergedTape, participant: str) -> None:
        history = tape.history
        partitions = PartitionKind.SYMBOL.select(history.partitions)
        if not any(participant in read_state(history, name).participants for name in partitions):
            raise UsageError(
                f"--participant: no participant {participant}; `{format_command('config dump')}` lists them"
            )
        self._tape = tape
        self._participant = participant
        self._ledger: _LedgerFees | None = None
        self._unknown_fees = 0
        if end := min(clearing_end(history), tape.durable.get(CLEARING, clearing_end(history))):
            state = _read_ledger_state(history, end)
            if TRADE_FEE in state.functions:  # a removed function keeps its entry
                self._ledger = _LedgerFees(history, end, participant, state.assets)

    def read(self, progress: Progress) -> Iterator[MemberTradeRow]:
        """Yield the rows in merge order. A self-trade has two, the maker's first."""
        for event in self._tape.read(progress):
            trade = event.record
            if isinstance(trade, ContractSettled):
                yield build_settlement_row(event.partition, trade)
            if not isinstance(trade, Trade | TradeAmended):
                continue
            both = split_trade(trade) if isinstance(trade, Trade) else split_amendment(trade)
            fills = [fill for fill in both if fill.participant == self._participant]
            rows = [build_member_row(event.partition, fill) for fill in fills]
            if rows and self._ledger is not None:
                self._add_function_fees(rows, self._ledger.find(event, trade, [fill.fee for fill in fills]))
            yield from rows

    def _add_function_fees(self, rows: list[MemberTradeRow], fees: tuple[str, str] | None) -> None:
        if fees is None:
            self._unknown_fees += len(rows)
        else:  # a function charges per account, not per side, so a self-trade's first row gets the whole fee
            rows[0].function_fee, rows[0].function_fee_base = fees

    def describe(self) -> Coverage:
        """Return the range that `read` has covered. It is not complete while a function fee is unknown."""
        coverage = self._tape.describe(self._participant)
        if not self._unknown_fees:
            return coverage
        note = (
            f"{self._unknown_fees} rows have no function_fee, because the log lacks their ledger transactions; "
            "repeat the command once the ledger has booked them"
        )
        return replace(coverage, complete=False, notes=[*coverage.notes, note])


def _read_ledger_state(history: History, end: End) -> LedgerState:
    view, records = restore_stored_view(history, end)
    for record in records:
        view.state.apply(decode_transaction(record.payload))
    return view.state


class _Booking(NamedTuple):
    """The transaction of a trade, bust or correction, with its operation."""

    transaction: Transaction
    trade: TradeExecuted


class _LedgerFees:
    """Finds a participant's function fees in the transactions below the clearing partition's position `end`."""

    def __init__(self, history: History, end: End, participant: str, scales: dict[str, int]) -> None:
        self._history = history
        self._end = end
        self._participant = participant
        self._scales = scales
        self._amendments: dict[str, AmendmentIndex] = {}
        self._readers: dict[str, tuple[_Booking | None, Iterator[_Booking]]] = {}
        """By symbol partition: the next booked trade, and an iterator over the later ones, in the order of the tape."""

    def find(
        self, event: TapeEvent, trade: Trade | TradeAmended, rate_fees: Iterable[Fee | None]
    ) -> tuple[str, str] | None:
        """Return the fees in the quote asset and the base asset, or None if the trade's transactions are missing.

        For a correction, this is the new fee. For a bust, it is the fee that is reversed. Rate fees are stated the same
        way.
        """
        if isinstance(trade, Trade):
            bookings = self._find_trade(event.partition, trade)
        else:
            bookings = self._find_history(event, trade)
        if not bookings or any(booking.transaction.status is not Status.OK for booking in bookings):
            return None
        if isinstance(trade, TradeAmended) and not trade.quantity:
            bookings.pop()
        paid: Counter[str] = Counter()
        for transaction, _ in bookings:
            for index, entry in enumerate(transaction.entries):
                if entry.account == self._participant and transaction.is_fee(index):
                    paid[entry.asset] -= to_exact(int(entry.amount), self._scales[entry.asset])
        quote, base = bookings[0].trade.quote, bookings[0].trade.base
        paid[quote] -= sum(to_exact(int(fee.amount), fee.decimals) for fee in rate_fees if fee is not None)
        return self._format(paid[quote], quote), self._format(paid[base], base)

    def _format(self, exact: int, asset: str) -> str:
        scale = self._scales[asset]
        return decimal_text(exact // to_exact(1, scale), scale).decode()

    def _find_trade(self, partition: str, trade: Trade) -> list[_Booking]:
        """Return the booking of a trade, if any. Call it for the trades of each partition in order."""
        if partition not in self._readers:
            bookings = self._search(partition, trade.cause, trade.transact_time, self._participant)
            trades = (booking for booking in bookings if type(booking.trade) is TradeExecuted)
            self._readers[partition] = next(trades, None), trades
        booking, later = self._readers[partition]
        wanted = trade.cause, trade.number
        while booking is not None and (booking.trade.cause, booking.trade.number) < wanted:
            booking = next(later, None)
        self._readers[partition] = booking, later
        return [booking] if booking is not None and (booking.trade.cause, booking.trade.number) == wanted else []

    def _find_history(self, event: TapeEvent, amendment: TradeAmended) -> list[_Booking]:
        """Return the bookings of a trade and of its amendments up to this one, or [] if any booking is missing."""
        wanted = amendment.trade_cause, amendment.trade_number
        history, partition = self._history, event.partition
        if partition not in self._amendments:
            self._amendments[partition] = read_amendment_index(history, partition)
        earlier = (it for it in self._amendments[partition].commands.get(wanted, ()) if it < amendment.cause)
        try:
            causes = {amendment.trade_cause, amendment.cause}
            causes.update(command for command in earlier if find_amendment(history, partition, command))
            bookings = [
                _Booking(transaction, transaction.operation)
                for _, transaction in islice(
                    read_bookings(history, partition, {wanted}, causes, self._end), len(causes)
                )
                if isinstance(transaction.operation, TradeExecuted)
            ]
        except HistoryRemovedError:
            return []
        return bookings if len(bookings) == len(causes) and type(bookings[0].trade) is TradeExecuted else []

    def _search(self, partition: str, cause: int, time: UtcNs, value: str) -> Iterator[_Booking]:
        """Yield the bookings of a symbol partition's trades that may contain `value`.

        The search starts a little before the trade with this `cause` and `time`.
        """
        since = Timeline(self._history, partition).correct(cause, time) - CLOCK_MARGIN_NS
        first = find_by_time(self._history, CLEARING, since, self._end)
        source = trades_stream(partition)
        for record in self._history.search(CLEARING, first, self._end, [encode_needle(value)]):
            if record.stream == TRANSACTIONS:
                transaction = decode_transaction(record.payload)
                if transaction.source == source and isinstance(transaction.operation, TradeExecuted):
                    yield _Booking(transaction, transaction.operation)
