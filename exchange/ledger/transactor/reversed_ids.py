"""The ids of reversed transactions, which ensure that none is reversed twice."""

from bisect import bisect_left, insort

import msgspec


class ReversedIds(msgspec.Struct, array_like=True):
    """The highest reversed ids in ascending order. Nothing is known about the ids up to `forgotten_through`."""

    ids: list[int] = []
    forgotten_through: int = 0

    def __contains__(self, transaction_id: int) -> bool:
        index = bisect_left(self.ids, transaction_id)
        return self.ids[index : index + 1] == [transaction_id]

    def add(self, transaction_id: int, limit: int) -> None:
        """Add an id, and drop the lowest ones beyond `limit`."""
        insort(self.ids, transaction_id)
        if len(self.ids) > limit:
            self.forgotten_through = max(self.forgotten_through, self.ids[-limit - 1])
            del self.ids[:-limit]
