"""A session's journal read back: where it stands, and what an outbound number was used for, without reading it all."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple

from exchange.records.codec import decode
from exchange.records.kinds import Kind
from exchange.records.partitions import SESSION
from exchange.records.platform.session_journal import STATE_EVERY, NumbersUsed, SessionState, numbers_of
from exchange.records.positions import StreamPosition
from exchange.streams.local.client import StreamClient, persistently
from exchange.streams.log_error import HistoryRemovedError, RecordsLostError
from gateway.clock import instant
from gateway.fix.dictionary.wire_format import CANONICAL, WireFormat

_AGAIN_S = 0.02
"""What is not there yet comes back with its owner's next publish, or with the next sequencer."""


UNKNOWN = -1
"""Instead of a Use: the run (UNKNOWN, count) stands for numbers whose journal records are removed or lost."""
_ALL_REMAINING = 2**63


class Run(NamedTuple):
    """What consecutive numbers from `first` on were used for; `run` as in NumbersUsed, or of UNKNOWN use.

    `wire_format` as in SessionState: how they were first sent.
    """

    first: int
    sending_time: int
    run: tuple[Any, ...]
    wire_format: WireFormat


async def read_records(client: StreamClient, partition: str, stream: str, first: int, end: int) -> AsyncIterator[bytes]:
    """The records [first, end) of a stream, which were all written: outlives a sequencer."""
    while first < end:
        runs, _ = await persistently(partial(client.read_stream, partition, stream, StreamPosition(first), end - first))
        for _, payloads in runs:
            for payload in payloads[: end - first]:
                yield payload
                first += 1
        if not runs:
            await asyncio.sleep(_AGAIN_S)


async def tail(client: StreamClient, session: str, end: int) -> tuple[list[bytes], int]:
    """Return the last readable SessionState of a journal with the records that follow it without a gap.

    Also return the number of unusable records, from the gap to `end`: 0 unless the operator has accepted damage.
    """
    # A session that was released ends with a state, so the last record is usually enough.
    start, stop = end - 1, end
    while stop > 0:
        payloads: list[bytes] = []
        reached = 0
        async for position, payload in _kept_records(client, session, start, stop):
            if payload is not None and decode(payload)[0] == Kind.SESSION_STATE:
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


async def used_from(
    client: StreamClient, session: str, end: int, session_epoch: int, number: int
) -> AsyncIterator[Run]:
    """What the numbers of a numbering were used for, from the run that holds `number` on."""
    place = await _place_before(client, session, end, session_epoch, number)
    state: SessionState | None = None
    is_removed = False
    async for _, payload in _kept_records(client, session, place, end):
        if payload is None:
            is_removed = True  # keep `state`: if it has the current session epoch, the gap contains no reset
            continue
        fields = decode(payload)
        if fields[0] == Kind.SESSION_STATE:
            state = SessionState(*fields)
        elif state is not None and state.session_epoch == session_epoch:
            for run in _runs(NumbersUsed(*fields), WireFormat(*state.wire_format)):
                if is_removed and run.first > number:
                    yield Run(number, run.sending_time, (UNKNOWN, run.first - number), run.wire_format)
                is_removed = False
                following = run.first + numbers_of(run.run)
                if following > number:
                    yield run
                    number = following
    if is_removed:
        yield Run(number, instant().wall, (UNKNOWN, _ALL_REMAINING), CANONICAL)


async def used_between(
    client: StreamClient, session: str, first: int, end: int
) -> AsyncIterator[tuple[tuple[Any, ...], int]]:
    """The runs that the records [first, end) of a session's journal tell of, in whatever numbering.

    Each with the place from where on the journal tells of the runs behind it. Missing records are one UNKNOWN run.
    """
    async for place, payload in _kept_records(client, session, first, end):
        if payload is None:
            yield (UNKNOWN, 0), place + 1
            continue
        fields = decode(payload)
        runs = NumbersUsed(*fields).runs if fields[0] == Kind.NUMBERS_USED else ()
        for number, run in enumerate(runs, 1):
            yield run, place + (number == len(runs))


async def _kept_records(
    client: StreamClient, session: str, first: int, end: int
) -> AsyncIterator[tuple[int, bytes | None]]:
    """Yield (position, payload) of a journal's records [first, end); (last position, None) for each missing range."""
    while first < end:
        try:
            async for payload in read_records(client, SESSION, session, first, end):
                yield first, payload
                first += 1
        except HistoryRemovedError:
            first = await first_kept(partial(_read_one, client, session), first, end)
            yield first - 1, None


async def _read_one(client: StreamClient, session: str, place: int) -> None:
    async for _ in read_records(client, SESSION, session, place, place + 1):
        pass


async def first_kept(read: Callable[[int], Awaitable[object]], removed: int, end: int) -> int:
    """Return the position after the removed or lost range that holds `removed`, at most `end`.

    `read` reads the record at a place, and raises HistoryRemovedError where there is none any more.
    """
    low, high, middle = removed, end, removed
    while low < high:
        try:
            await read(middle)
            high = middle
        except RecordsLostError as error:
            if middle == removed:
                return min(error.end, end)
            high = middle  # a separate gap, which may have intact records before it
        except HistoryRemovedError:
            low = middle + 1
        middle = (low + high) // 2
    return low


async def _place_before(client: StreamClient, session: str, end: int, session_epoch: int, number: int) -> int:
    """The place of a SessionState before the record that holds a number: mostly the last, else looked for backwards.

    If retention has removed that: a place before what is left.
    """
    block, step = max(0, end - 1) // STATE_EVERY, 1
    while block > 0:
        place = block * STATE_EVERY
        try:
            async for payload in read_records(client, SESSION, session, place, place + 1):
                state = SessionState(*decode(payload))
                if (state.session_epoch, state.next_out) <= (session_epoch, number):
                    return place
        except RecordsLostError:
            pass  # unlike retention, damage leaves the older states
        except HistoryRemovedError:
            return place
        block, step = block - step, step * 2
    return 0


def _runs(record: NumbersUsed, wire_format: WireFormat) -> list[Run]:
    runs, first = [], record.first
    for run in record.runs:
        runs.append(Run(first, record.sending_time, run, wire_format))
        first += numbers_of(run)
    return runs
