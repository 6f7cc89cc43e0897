"""Reads past records of a user partition for one session, one range per stream at a time."""

import asyncio
from typing import Protocol

from ordinal.exchange.records.positions import StreamPosition
from ordinal.exchange.streams.api import StreamClient

_EMPTY_RANGE: tuple[StreamPosition, list[bytes]] = (StreamPosition(0), [])


class SubscribedPartition(Protocol):
    """A partition with a live subscription."""

    partition: str

    def next_update(self) -> asyncio.Future[None]:
        """Return a future for the next block or resubscription."""


class HistoryReader:
    """Caches the last range read from each stream, because callers read several streams sequentially in turn."""

    def __init__(self, client: StreamClient, read: SubscribedPartition) -> None:
        self._client = client
        self._read = read
        self._ranges: dict[str, tuple[StreamPosition, list[bytes]]] = {}

    def cached(self, stream: str, position: StreamPosition) -> bytes | None:
        """Return the cached payload at a position, or None."""
        start, payloads = self._ranges.get(stream, _EMPTY_RANGE)
        return payloads[position - start] if start <= position < start + len(payloads) else None

    async def records(self, stream: str, first: StreamPosition, count: int) -> list[bytes]:
        """Return between 1 and `count` payloads, starting at `first`."""
        if self.cached(stream, first) is None:
            self._ranges[stream] = first, await self._read_range(stream, first)
        start, payloads = self._ranges[stream]
        return payloads[first - start : first - start + count]

    async def _read_range(self, stream: str, first: StreamPosition) -> list[bytes]:
        """Read a range, waiting for the sequencer to restart or for a new epoch to restore the records.

        A report that was sent before is never gap-filled (architecture, sessions).
        """
        while True:
            updated = self._read.next_update()
            try:
                payloads, _ = await self._client.read_stream(self._read.partition, stream, first)
            except ConnectionError:
                payloads = []
            if payloads:
                return payloads
            await asyncio.wait((updated,))
