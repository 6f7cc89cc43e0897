"""Caches a state that is computed from a stream's records, so that each command reads only the new records."""

import asyncio
from collections.abc import Callable, Iterable

from exchange.records.positions import Epoch
from ordinal.admin.operator_peer import OperatorPeer

_SLICE_RECORDS = 1_000
"""The most records to apply before yielding to the event loop, which may carry orders (decision 176)."""


class StreamSummary[State]:
    """The `state` that results from the first `end` records of a stream. `create` returns the initial state."""

    _slice_records: int | None = _SLICE_RECORDS

    def __init__(self, partition: str, stream: str, create: Callable[[], State]) -> None:
        self.state = create()
        self.end = 0
        self._partition = partition
        self._stream = stream
        self._create = create
        self._epoch: Epoch | None = None

    async def update(self, peer: OperatorPeer) -> State:
        """Read the new records, and return `state`. Raises UnreachableError. Several tasks may call this at once."""
        while True:
            first = self.end
            epoch, payloads = await peer.read_from(self._partition, self._stream, first)
            if epoch != self._epoch and self.end:  # the previous epoch may have lost records that were not durable
                self._reset()
            self._epoch, state = epoch, self.state
            # During an await, another task may have applied some of these records, or reset the state for a new epoch.
            while self.state is state and first <= self.end:
                start = self.end - first
                for payload in payloads[start : start + (self._slice_records or len(payloads))]:
                    self._apply(payload)
                    self.end += 1
                if self.end >= first + len(payloads):
                    return state
                await asyncio.sleep(0)

    def extend(self, payloads: Iterable[bytes]) -> State:
        """Apply the next records, which the caller has read from a history, and return `state`."""
        for payload in payloads:
            self._apply(payload)
            self.end += 1
        return self.state

    def _reset(self) -> None:
        self.state, self.end = self._create(), 0

    def _apply(self, payload: bytes) -> None:
        """Apply the next record to `state`."""
        raise NotImplementedError
