"""Finds a position in a partition by sequencing time, also in a log whose time the operator has set back."""

from bisect import bisect_left

from ordinal.exchange.records.platform import venue_time
from ordinal.exchange.records.positions import End, Nanoseconds, Position
from ordinal.exchange.streams.api import History, HistoryRemovedError


class Timeline:
    """A partition's times as a sequence that never decreases, which searches and merges need (decision 94).

    A record that is stamped later than a following ClockAccepted counts as sequenced at the time of that record.
    """

    def __init__(self, history: History, partition: str) -> None:
        records = history.stream_records(partition, venue_time.STREAM)
        self._accepted = [(record.position, record.sequencing_time) for record in records]

    def correct(self, position: int, time: int) -> Nanoseconds:
        """Return the corrected time of the record at `position`, which is stamped with `time`."""
        for accepted_position, accepted_time in self._accepted:
            if position < accepted_position:
                time = min(time, accepted_time)
        return Nanoseconds(time)

    def count_later_steps(self, position: int) -> int:
        """Return the number of ClockAccepted after a position. Times are comparable where it is equal."""
        return sum(position < accepted_position for accepted_position, _ in self._accepted)


def find_by_time(history: History, partition: str, time_ns: int, end: End) -> Position:
    """Return the first retained position whose corrected time is at least `time_ns`, or `end` if none below it is."""
    timeline = Timeline(history, partition)

    def is_reached(position: int) -> bool:
        try:
            record = next(history.records(partition, Position(position)))
        except HistoryRemovedError:
            return False  # retention removes the oldest records
        return timeline.correct(record.position, record.sequencing_time) >= time_ns

    return Position(bisect_left(range(end), True, key=is_reached))
