"""Binary search in a stream or a partition whose oldest records may have been removed."""

from collections.abc import Callable, Iterator

from exchange.records.positions import Record, StreamPosition
from exchange.streams.api import History, HistoryRemovedError


class LogSearch:
    """A binary search for the first position in [first, end) that meets a condition. Sans-I/O.

    If a position meets the condition, all later ones must too. Iterate over the search, read the record at each
    position, and call `answer` or `skip_removed`. The first position tried is `guess`, if given.
    """

    def __init__(self, first: int, end: int, guess: int | None = None) -> None:
        self.found = first
        """The result: the first retained position that meets the condition, or `end`."""
        self.retained_from = first
        """One more than the highest position that the search has found to be removed."""
        self._high = end
        self._position = (first + end) // 2 if guess is None else guess

    def __iter__(self) -> Iterator[int]:
        while self.found < self._high:
            yield self._position
            self._position = (self.found + self._high) // 2

    def answer(self, is_reached: bool) -> None:
        """State whether the record at the current position meets the condition."""
        if is_reached:
            self._high = self._position
        else:
            self.found = self._position + 1

    def skip_removed(self) -> None:
        """State that retention has removed the current record. Earlier ones are gone too, so the search moves up."""
        self.found = self.retained_from = self._position + 1


def find_first(end: int, is_reached: Callable[[int], bool]) -> int:
    """Return the first retained position below `end` for which `is_reached` is true, or `end` if there is none.

    `is_reached` may block, and raises HistoryRemovedError for a removed record.
    """
    search = LogSearch(0, end)
    for position in search:
        try:
            search.answer(is_reached(position))
        except HistoryRemovedError:
            search.skip_removed()
    return search.found


def seek_stream(history: History, partition: str, stream: str, first: int) -> Iterator[Record]:
    """Iterate over a stream's records from the partition position `first`, without reading other streams.

    Raises HistoryRemovedError if retention may have removed any of the requested records.
    """

    def is_reached(position: int) -> bool:
        return next(history.stream_records(partition, stream, StreamPosition(position))).position >= first

    found = find_first(history.partitions[partition].stream_ends.get(stream, 0), is_reached)
    if found:
        # Read the record before `found`, only to raise HistoryRemovedError if retention has removed it. Its partition
        # position is then unknown, so it may have been one of the requested records.
        is_reached(found - 1)
    return history.stream_records(partition, stream, StreamPosition(found))


def read_last(history: History, partition: str, stream: str, count: int) -> list[Record]:
    """Return the last `count` records of a stream, or fewer if retention has removed some of them."""

    def read_from(position: int) -> list[Record]:
        return list(history.stream_records(partition, stream, StreamPosition(position)))

    end = history.partitions[partition].stream_ends.get(stream, 0)
    first = max(0, end - count)
    try:
        return read_from(first)
    except HistoryRemovedError:
        return read_from(find_first(end, lambda position: position > first and bool(read_from(position))))
