"""Finds a position in a partition by sequencing time."""

from bisect import bisect_left

from exchange.records.positions import End, Position
from exchange.streams.api import History, HistoryRemovedError


def find_by_time(history: History, partition: str, time_ns: int, end: End) -> Position:
    """Return the first retained position that was sequenced at or after a time, or `end` if there is none below it."""

    def is_reached(position: int) -> bool:
        try:
            return next(history.records(partition, Position(position))).sequencing_time >= time_ns
        except HistoryRemovedError:
            return False  # retention removes the oldest records

    return Position(bisect_left(range(end), True, key=is_reached))
