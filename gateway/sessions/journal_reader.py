"""Reads a session's latest state, or what it sent under given sequence numbers, without scanning its whole journal."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import (
    STATE_EVERY,
    MessagesSent,
    Run,
    SessionState,
    decode_journal_record,
)
from exchange.records.positions import StreamPosition
from exchange.records.trading.entities import Session
from exchange.runtime.times import UtcNs
from exchange.streams.api import HistoryRemovedError, RecordsLostError, StreamClient, retry_until_connected
from exchange.streams.search import LogSearch
from gateway.clock import instant
from gateway.messages.dictionary.wire_format import CANONICAL, WireFormat
from gateway.sessions.journal import JournalState, recover

_RETRY_S = 0.02
"""The wait before an empty read is retried.

A read is empty if a crash has lost the records, and they have not been republished or recovered yet.
"""

_ALL_REMAINING = 2**63


@dataclass(frozen=True, slots=True)
class MissingRun:
    """A run of sequence numbers whose journal records are removed or lost.

    `count` is its length. If the length is unknown, `read_runs_from` gives _ALL_REMAINING. `read_runs_between` always
    gives 0.
    """

    count: int


class SentRun(NamedTuple):
    """A run whose first message has MsgSeqNum `first`.

    `wire_format` is the format in which the messages were first sent.
    """

    first: int
    sending_time: UtcNs
    run: Run | MissingRun
    wire_format: WireFormat


async def read_records(client: StreamClient, partition: str, stream: str, first: int, end: int) -> AsyncIterator[bytes]:
    """Yield a stream's records [first, end), which must have been published. Retries across sequencer restarts."""
    while first < end:
        payloads, _ = await retry_until_connected(
            partial(client.read_stream, partition, stream, StreamPosition(first), end - first)
        )
        for payload in payloads[: end - first]:
            yield payload
            first += 1
        if not payloads:
            await asyncio.sleep(_RETRY_S)


async def tail(client: StreamClient, session: str, end: int) -> tuple[list[bytes], int]:
    """Return the records from which a session's state is recovered, and the number of unusable records after them.

    The result starts at the journal's last readable SessionState. It continues up to `end`, or up to the first record
    that is missing from the log. That record and all later ones are unusable. Records are missing only if the operator
    has accepted damage to the log.

    If no SessionState is readable, the list is empty and all `end` records count as unusable.
    """
    # Try the last record alone first. The journal of a released session ends with a SessionState, so that is usually
    # enough.
    start, stop = end - 1, end
    while stop > 0:
        payloads: list[bytes] = []
        reached = 0
        async for position, payload in read_retained(client, SESSION, session, start, stop):
            if payload is not None and isinstance(decode_journal_record(payload), SessionState):
                payloads, reached = [payload], position + 1
            elif payload is not None and payloads and position == reached:
                payloads.append(payload)
                reached += 1
        if payloads:
            return payloads, end - reached
        if start % STATE_EVERY == 0:
            stop = start
        start = (start - 1) // STATE_EVERY * STATE_EVERY
    return [], end


async def read_state(client: StreamClient, session: Session, end: int) -> JournalState:
    """Return the state that a session's journal has at stream position `end`.

    Return the state of a new session if the journal has no readable state, or if the CompID has since been reassigned.
    """
    payloads, _ = await tail(client, session.comp_id, end)
    if payloads:
        journal, stored, _ = recover(payloads)
        # Ignore a journal that was written before the CompID was reassigned.
        if (stored.participant, stored.application) == (session.participant, session.purpose):
            return journal
    return JournalState()


async def read_numbers(client: StreamClient, session: Session, end: int) -> tuple[int, int]:
    """Return the (next_in, next_out) that a session's journal has at stream position `end`."""
    state = await read_state(client, session, end)
    return state.settled_inbound_seq_num + 1, state.next_out


async def read_runs_from(
    client: StreamClient, session: str, end: int, sequence_index: int, number: int
) -> AsyncGenerator[SentRun]:
    """Yield the runs of one sequence index, starting with the run that contains MsgSeqNum `number`.

    A MissingRun stands in for the messages whose journal records are removed or lost.
    """
    position = await _find_state_before(client, session, end, sequence_index, number)
    state: SessionState | None = None
    is_removed = False
    async for _, payload in read_retained(client, SESSION, session, position, end):
        if payload is None:
            # Some journal records are missing, but `state` stays valid. The wanted sequence index is the session's
            # latest. So if `state` already has that index, no reset can be among the missing records.
            is_removed = True
            continue
        record = decode_journal_record(payload)
        if isinstance(record, SessionState):
            state = record
        elif state is not None and state.sequence_index == sequence_index:
            for run in _runs(record, WireFormat(state.begin_string, state.dialect, state.time_decimals)):
                if is_removed and run.first > number:
                    yield SentRun(number, run.sending_time, MissingRun(run.first - number), run.wire_format)
                is_removed = False
                following = run.first + run.run.count
                if following > number:
                    yield run
                    number = following
    if is_removed:
        yield SentRun(number, instant().wall, MissingRun(_ALL_REMAINING), CANONICAL)


async def read_runs_between(
    client: StreamClient, session: str, first: int, end: int
) -> AsyncIterator[tuple[Run | MissingRun, int]]:
    """Yield the runs in journal records [first, end), regardless of sequence index.

    Each run comes with the journal position at which an interrupted caller should resume. For the last run of a record,
    that is the next record's position. For any other run, it is the position of the run's own record.

    A range of missing records yields one MissingRun.
    """
    async for position, payload in read_retained(client, SESSION, session, first, end):
        if payload is None:
            yield MissingRun(0), position + 1
            continue
        record = decode_journal_record(payload)
        runs = record.runs if isinstance(record, MessagesSent) else []
        for number, run in enumerate(runs, 1):
            next_position = position + 1 if number == len(runs) else position
            yield run, next_position


async def read_retained(
    client: StreamClient, partition: str, stream: str, first: int, end: int
) -> AsyncIterator[tuple[int, bytes | None]]:
    """Yield (position, payload) for a stream's records [first, end).

    A range of removed or lost records yields one item: (its last position, None).
    """
    while first < end:
        try:
            async for payload in read_records(client, partition, stream, first, end):
                yield first, payload
                first += 1
        except HistoryRemovedError:
            first = await find_first_retained(partial(_read_one, client, partition, stream), first, end)
            yield first - 1, None


async def _read_one(client: StreamClient, partition: str, stream: str, position: int) -> None:
    async for _ in read_records(client, partition, stream, position, position + 1):
        pass


async def find_first_retained(read: Callable[[int], Awaitable[object]], removed: int, end: int) -> int:
    """Return the first position after `removed` whose record still exists, or `end` if none exists below `end`.

    `read` reads the record at a position, and raises HistoryRemovedError if the record was removed or lost.
    """
    search = LogSearch(removed, end, guess=removed)
    for position in search:
        try:
            await read(position)
            search.answer(is_reached=True)
        except RecordsLostError as error:
            if position == removed:
                return min(error.end, end)
            # This record is in a later lost range. Intact records may precede that range, so search below it.
            search.answer(is_reached=True)
        except HistoryRemovedError:
            search.skip_removed()
    return search.found


async def _find_state_before(client: StreamClient, session: str, end: int, sequence_index: int, number: int) -> int:
    """Return the position of a SessionState that precedes MsgSeqNum `number`, searching backwards from the end.

    If retention has removed that state, return a position before the retained records.
    """
    block, step = max(0, end - 1) // STATE_EVERY, 1
    while block > 0:
        position = block * STATE_EVERY
        try:
            async for payload in read_records(client, SESSION, session, position, position + 1):
                state = decode_journal_record(payload)
                assert isinstance(state, SessionState)
                if (state.sequence_index, state.next_out) <= (sequence_index, number):
                    return position
        except RecordsLostError:
            pass  # keep searching: older states may have survived the damage
        except HistoryRemovedError:
            return position
        block, step = block - step, step * 2
    return 0


def _runs(record: MessagesSent, wire_format: WireFormat) -> list[SentRun]:
    runs, first = [], record.first_seq_num
    for run in record.runs:
        runs.append(SentRun(first, record.sending_time, run, wire_format))
        first += run.count
    return runs
