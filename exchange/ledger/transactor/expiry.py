"""The order in which holds expire."""

from collections.abc import Mapping
from heapq import heappop, heappush

from ordinal.exchange.records.ledger.transactions import Hold


class ExpiryQueue:
    """An index of the open `holds` by expiry time, then name. It is derived from them, so snapshots omit it."""

    def __init__(self, holds: Mapping[str, Hold]) -> None:
        self._holds = holds
        self.rebuild()

    def add(self, hold: Hold) -> None:
        """Index a hold that was just placed."""
        if hold.expires_at:
            heappush(self._heap, (hold.expires_at, hold.name))
            # A hold that closes early stays in the heap until its expiry time, which may be years away.
            if len(self._heap) > 2 * len(self._holds):
                self.rebuild()

    def pop_due(self, now: int) -> Hold | None:
        """Remove and return the first open hold that has expired at `now` (nanoseconds UTC), if any."""
        while self._heap and self._heap[0][0] <= now:
            expires_at, name = heappop(self._heap)
            hold = self._holds.get(name)
            if hold is not None and hold.expires_at == expires_at:
                return hold
        return None

    def rebuild(self) -> None:
        """Index the open holds again, as is necessary after their expiry times have changed."""
        self._heap = sorted((hold.expires_at, hold.name) for hold in self._holds.values() if hold.expires_at)
