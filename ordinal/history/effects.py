"""Finds the effects of given input records, without reading the history between or after them.

The tape, the user streams and the ledger's input of trades are all sorted by cause. So a binary search finds an effect,
however late its decoder wrote it. Reading then stops at the first effect of a later cause.
"""

from collections.abc import Collection, Iterable, Iterator

from exchange.records.codec import encode, try_decode
from exchange.records.ledger.names import TRANSACTIONS, trades_stream
from exchange.records.ledger.trades import TradeExecuted, decode_market_record
from exchange.records.ledger.transactions import Transaction, decode_transaction
from exchange.records.partitions import CLEARING
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.records.registry import decode_record
from exchange.records.trading import trade_tape
from exchange.records.trading.trade_tape import TapeRecord
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import History, RecordsLostError
from exchange.streams.search import find_first

NEAR_POSITIONS = 16_000
"""The largest gap, in positions, across which it is cheaper to keep reading than to start a new binary search."""
MIN_WINDOW = 1_000
_WINDOW_NS = 60 * SECOND_NS


def encode_needle(identifier: int | str) -> bytes:
    """Return a value as it is encoded inside a payload, for use as a search pattern."""
    return encode((identifier,))[1:]


def find_window_end(log: History, partition: str, first: int, end: End) -> End:
    """Return the end of a window from `first` that covers about a minute, within MIN_WINDOW to NEAR_POSITIONS."""

    def read_time(position: int) -> int:
        record = next(log.records(partition, Position(position)), None)
        return 0 if record is None else record.sequencing_time

    size, until = MIN_WINDOW, read_time(first) + _WINDOW_NS
    while size < NEAR_POSITIONS and first + size < end and read_time(first + size) < until:
        size *= 2
    return End(min(first + size, end))


def read_effects(log: History, partition: str, stream: str, causes: Collection[int], end: End) -> Iterator[Record]:
    """Yield the records below `end` that have one of `causes`, from a tape or a user stream. Raises LogError."""
    for record, cause in _read_around(log, partition, stream, causes):
        if cause in causes and record.position < end:
            yield record


def find_amendment(log: History, partition: str, command: int) -> tuple[Record, trade_tape.TradeAmended] | None:
    """Return the bust or correction that the command at position `command` caused, both as a record and decoded.

    The result is None if the matcher has rejected the command or has yet to answer, or if the answer was removed.
    Raises LogError.
    """
    for record in read_effects(log, partition, trade_tape.STREAM, {command}, log.partitions[partition].end):
        if isinstance(event := trade_tape.decode_tape(record.payload), trade_tape.TradeAmended):
            return record, event
    return None


def read_bookings(
    log: History, partition: str, trades: Collection[tuple[int, int]], causes: Collection[int], end: End
) -> Iterator[tuple[Record, Transaction]]:
    """Yield the ledger transactions that booked some trades of a symbol partition, in order. Raises LogError.

    `trades` has the cause and the number of each trade. `causes` has the causes of the trades, and of their busts and
    corrections. The clearing partition is read only below `end`.
    """
    source = trades_stream(partition)
    inputs: dict[int, tuple[int, bytes]] = {}
    for record, _ in _read_around(log, CLEARING, source, causes):
        trade = try_decode(decode_market_record, record.payload)
        if isinstance(trade, TradeExecuted) and (trade.cause, trade.number) in trades:
            inputs[record.position] = record.stream_position, encode_needle(trade.transact_time)
    for group in _group_near(inputs):
        needles = dict(inputs[position] for position in group)
        last = max(needles)
        for record in log.search(CLEARING, Position(group[0]), end, set(needles.values())):
            if record.stream == TRANSACTIONS and (transaction := decode_transaction(record.payload)).source == source:
                if transaction.source_position in needles:
                    yield record, transaction
                if transaction.source_position >= last:
                    break


def _group_near(positions: Iterable[int]) -> list[list[int]]:
    groups: list[list[int]] = []
    for position in sorted(positions):
        if not groups or position - groups[-1][-1] > NEAR_POSITIONS:
            groups.append([])
        groups[-1].append(position)
    return groups


def _read_around(
    log: History, partition: str, stream: str, causes: Iterable[int]
) -> Iterator[tuple[Record, int | None]]:
    """Yield (record, cause) pairs from the parts of a stream that can contain the effects of `causes`."""

    def find_start(wanted: int) -> int:
        def is_reached(position: int) -> bool:
            later = _read_with_causes(log, partition, stream, position)
            return next((cause >= wanted for _, cause in later if cause is not None), True)

        return find_first(log.partitions[partition].stream_ends.get(stream, 0), is_reached)

    for group in _group_near(causes):
        for record, cause in _read_with_causes(log, partition, stream, find_start(group[0])):
            if cause is not None and cause > group[-1]:
                break
            yield record, cause


def _read_with_causes(log: History, partition: str, stream: str, first: int) -> Iterator[tuple[Record, int | None]]:
    """Yield a stream's records, each with its cause or None. Records whose loss was accepted are skipped."""
    try:
        for record in log.stream_records(partition, stream, StreamPosition(first)):
            payload = try_decode(decode_record, record.payload)
            # Test the exact type. The ledger's busts and corrections are a subclass of TradeExecuted, but have the
            # cause of the original trade, and so are not sorted by cause.
            yield record, payload.cause if isinstance(payload, TapeRecord) or type(payload) is TradeExecuted else None
    except RecordsLostError as lost:
        yield from _read_with_causes(log, partition, stream, lost.end)
