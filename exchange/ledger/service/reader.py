"""Reads committed transactions by id, through the log's own index."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from ordinal.exchange.ledger.service.errors import HistoryUnavailableError, OverloadedError, UnavailableError
from ordinal.exchange.ledger.service.limits import LedgerServiceLimits
from ordinal.exchange.ledger.state import LedgerState
from ordinal.exchange.records.ledger.streams import TRANSACTIONS
from ordinal.exchange.records.ledger.transactions import Transaction, decode_transaction
from ordinal.exchange.records.partitions import CLEARING
from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.streams.api import HistoryRemovedError, LogError, ReadGapError, StreamClient

_MAX_CHARGED_S = 0.02
"""The most that one read counts against `ledger_read_percent`. Any longer time is mostly spent in a queue."""
_MIN_PAUSE_S = 0.001
"""The resolution of the event loop's timers. Shorter pauses accumulate."""

ReadPayloads = Callable[[StreamPosition], Awaitable[list[bytes]]]
"""Returns the payload at a settled position of `transactions`, and any number of those after it. Raises LogError."""


class PacedReader:
    """Reads from the sequencer, whose event loop also sequences orders.

    All queries take turns, one block at a time, and each read is followed by a pause in proportion to its duration. So
    an order waits for at most one read. `clock` returns monotonic seconds.
    """

    def __init__(self, client: StreamClient, limits: LedgerServiceLimits, clock: Callable[[], float]) -> None:
        self._client = client
        self._limits = limits
        self._clock = clock
        self._turn = asyncio.Lock()
        self._waiting = 0
        self._next_read_at = 0.0
        self.reads = 0

    async def read(self, first: StreamPosition) -> list[bytes]:
        """Return the payloads from `first` to the end of its block. Raises OverloadedError and UnavailableError."""
        if self._waiting >= self._limits.ledger_waiting_requests:
            raise OverloadedError(f"{self._waiting} queries are reading the log (ledger_waiting_requests); retry later")
        self._waiting += 1
        try:
            async with asyncio.timeout(self._limits.ledger_timeout_ms / 1000), self._turn:
                return await self._read_after_pause(first)
        except (ConnectionError, TimeoutError) as error:
            raise UnavailableError("the sequencer did not answer a read of the log; retry later") from error
        finally:
            self._waiting -= 1

    async def _read_after_pause(self, first: StreamPosition) -> list[bytes]:
        if (pause := self._next_read_at - self._clock()) >= _MIN_PAUSE_S:
            await asyncio.sleep(pause)
        started = self._clock()
        self.reads += 1
        try:
            return (await self._client.read_stream(CLEARING, TRANSACTIONS, first, max_records=1)).payloads
        finally:
            charged = min(self._clock() - started, _MAX_CHARGED_S)
            self._next_read_at = max(self._next_read_at, started) + charged * 100 / self._limits.ledger_read_percent


class BackwardCursor:
    """Fetches committed transactions in descending order of id, for one request. It keeps the last block read."""

    def __init__(self, state: LedgerState, read: ReadPayloads) -> None:
        self._state = state
        self._read = read
        self._first = 0
        self._payloads: list[bytes] = []
        self.fetched_bytes = 0

    async def fetch(self, transaction_id: int) -> Transaction:
        """Return a transaction in the state. Raises HistoryUnavailableError and the errors of the reader."""
        position = self._state.find_position(transaction_id)
        assert position is not None
        if 0 < self._first - position < len(self._payloads):
            with suppress(LogError, ReadGapError):  # an earlier block may be unreadable although this one is not
                await self._read_behind(position)
        if not self._has(position):
            try:
                await self._load(position)
            except (LogError, ReadGapError) as error:
                is_removed = isinstance(error, HistoryRemovedError)
                raise HistoryUnavailableError(f"transaction {transaction_id}", is_removed) from error
        payload = self._payloads[position - self._first]
        self.fetched_bytes += len(payload)
        return decode_transaction(payload)

    async def _read_behind(self, position: int) -> None:
        """Begin a read before `position`. Reads go forward, so a busy account would otherwise cost one per entry."""
        await self._load(max(0, position - len(self._payloads)))
        if not self._has(position):
            await self._load(self._first + len(self._payloads))

    async def _load(self, first: int) -> None:
        self._first, self._payloads = first, await self._read(StreamPosition(first))

    def _has(self, position: int) -> bool:
        return 0 <= position - self._first < len(self._payloads)
