"""Bounds the responses that wait for their clients, so that one that does not read cannot keep others out. Sans-I/O."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gateway.transport.eviction import site_of

_Drop = Callable[[], None]


class UnsentResponses:
    """At `limit` bytes, a new response drops the oldest ones of the address that has the most bytes."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._total = 0
        self._sizes: dict[str | int, dict[_Drop, int]] = {}

    @contextmanager
    def hold(self, address: str, size: int, drop: _Drop) -> Iterator[None]:
        """Count a response during the block. `drop` must free it, and must not be that of another response."""
        while self._total >= self._limit:
            largest = max(self._sizes, key=lambda each: sum(self._sizes[each].values()))
            drop_oldest = next(iter(self._sizes[largest]))
            self._discard(largest, drop_oldest)
            drop_oldest()
        site = site_of(address)
        self._sizes.setdefault(site, {})[drop] = size
        self._total += size
        try:
            yield
        finally:
            self._discard(site, drop)

    def _discard(self, site: str | int, drop: _Drop) -> None:
        if drop in self._sizes.get(site, ()):
            self._total -= self._sizes[site].pop(drop)
            if not self._sizes[site]:
                del self._sizes[site]
