"""Finds the good-till-date orders that are due, without visiting the others."""

from collections.abc import Mapping
from heapq import heappop, heappush

from ordinal.exchange.matching.book.order_book import Order
from ordinal.exchange.matching.cl_ord_ids import ClOrdIds

_MIN_CAPACITY = 1_024

_Entry = tuple[int, int, str]
"""(expiry, order position, participant)."""


class Expiries:
    """A heap of orders by one field of OrderOptions. It is derived from the live orders, so snapshots omit it.

    An entry stays when its order ends or is replaced, so that other orders pay nothing. Such entries are dropped
    whenever the heap has doubled in size.
    """

    def __init__(self, participants: Mapping[str, ClOrdIds], field: str) -> None:
        self._participants = participants
        self._field = field
        self._heap: list[_Entry] = []
        self._capacity = _MIN_CAPACITY

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def earliest(self) -> int | None:
        """A lower bound of the expiries of the live orders, or None if there is none."""
        return self._heap[0][0] if self._heap else None

    def add(self, order: Order, expiry: int) -> None:
        """Add a live order whose field has the value `expiry`."""
        heappush(self._heap, (expiry, order.position, order.participant))
        if len(self._heap) > self._capacity:
            self._heap = sorted({entry for entry in self._heap if self._find_order(entry) is not None})
            self._capacity = max(_MIN_CAPACITY, 2 * len(self._heap))

    def pop_due(self, latest: int) -> dict[int, Order]:
        """Remove the live orders whose expiry is at most `latest`, and return them by position."""
        due = {}
        while self._heap and self._heap[0][0] <= latest:
            if (order := self._find_order(heappop(self._heap))) is not None:
                due[order.position] = order
        return due

    def _find_order(self, entry: _Entry) -> Order | None:
        expiry, position, participant = entry
        order = self._participants[participant].live_positions.get(position)
        return order if order is not None and getattr(order.attributes.options, self._field, 0) == expiry else None
