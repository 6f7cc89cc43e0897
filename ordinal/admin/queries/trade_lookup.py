"""Finds a trade and its latest correction on the tape of a running venue, without a replay.

A trade's ID contains the position of its cause, and the tape is ordered by cause, so a binary search finds it.
"""

from collections.abc import AsyncIterator

from exchange.records.positions import Position
from exchange.records.trading.operator_commands import AmendTrade, decode_operator_command
from exchange.records.trading.trade_tape import STREAM, TapePayload, Trade, TradeAmended, decode_tape
from exchange.streams.api import HistoryRemovedError
from exchange.streams.search import LogSearch
from ordinal.admin.operator_peer import OperatorPeer

_BATCH_RECORDS = 256


async def find_trade(peer: OperatorPeer, partition: str, command: AmendTrade) -> Trade | None:
    """Return the trade that a command names, or None if there is none. Raises LogError if the log cannot tell."""
    async for record in read_effects(peer, partition, command.trade_cause):
        if isinstance(record, Trade) and record.number == command.trade_number:
            return record
    return None


async def find_latest_terms(peer: OperatorPeer, partition: str, trade: Trade) -> Trade | TradeAmended:
    """Return the latest bust or correction of a trade that the matcher has accepted, or else the trade itself."""
    key = trade.cause, trade.number
    for position, payload in reversed((await peer.read_commands(partition, Position(trade.cause))).items()):
        command = decode_operator_command(payload)
        if isinstance(command, AmendTrade) and (command.trade_cause, command.trade_number) == key:
            async for record in read_effects(peer, partition, position):
                if isinstance(record, TradeAmended):
                    return record
    return trade


async def read_effects(peer: OperatorPeer, partition: str, cause: int) -> AsyncIterator[TapePayload]:
    """Yield the tape records that the input at position `cause` has produced.

    After yielding them, raises HistoryRemovedError if retention may have removed some.
    """
    state = await peer.fetch_state(partition, (STREAM,))
    end = state.stream_ends.get(STREAM, 0)
    # Compute a lower bound for the search. The partition has gained `state.end - cause` records since the cause, so the
    # tape has gained at most that many.
    first = max(0, end - (state.end - cause))
    search = LogSearch(first, end)
    for position in search:
        try:
            payloads, _ = await peer.read_batch(partition, STREAM, position, max_records=1)
            search.answer(not payloads or decode_tape(payloads[0]).cause >= cause)
        except HistoryRemovedError:
            search.skip_removed()
    position, is_done = search.found, search.found >= end
    while not is_done:
        payloads, is_last = await peer.read_batch(partition, STREAM, position, _BATCH_RECORDS)
        effects = [record for record in map(decode_tape, payloads) if record.cause == cause]
        for record in effects:
            yield record
        position, is_done = position + len(payloads), is_last or len(effects) < len(payloads)
    # The first record found is the oldest that retention has kept, so earlier ones of this cause may be gone.
    if search.found == search.retained_from > first:
        raise HistoryRemovedError(f"{partition}: retention has removed position {cause}")
