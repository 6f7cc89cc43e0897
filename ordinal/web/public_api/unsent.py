"""Limits the memory of unsent responses, so that a client that does not read cannot block others. Sans-I/O."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from exchange.fairness.eviction import site_of

_Drop = Callable[[], None]


class UnsentResponses:
    """Counts unsent bytes. At `limit`, it makes room by dropping the oldest responses of the address with the most."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._total = 0
        self._sizes: dict[str | int, dict[_Drop, int]] = {}

    @contextmanager
    def hold(self, address: str, size: int, drop: _Drop) -> Iterator[None]:
        """Count a response as unsent while the block runs.

        `drop` is called to evict the response, and must free its memory. It also serves as the response's key, so it
        must be unique.
        """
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
