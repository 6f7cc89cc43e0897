"""Positions in the log, and the record at a position (architecture, vocabulary).

A position identifies one record and counts from 0. An end is a count: one more than the last position. Each has its own
integer type, so that mypy rejects one used in place of another.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple, NewType

from exchange.runtime.times import LogTimeNs

Position = NewType("Position", int)
"""A record's index in its partition. It counts from 0, is assigned once, and has no gaps except for lost ranges."""

StreamPosition = NewType("StreamPosition", int)
"""A record's index in its stream. It counts from 0 and has no gaps."""

End = NewType("End", int)
"""One more than the last partition position. A partition also has an end at each commit level, such as durable."""

StreamEnd = NewType("StreamEnd", int)
"""One more than the last stream position."""

Count = NewType("Count", int)
"""A number of records, as opposed to a position."""

Epoch = NewType("Epoch", int)
"""The number of an epoch. It counts from 1 and is never reused.

An epoch is the range of a partition between two sequencer starts.
"""


Destination = tuple[str, str]
"""A partition and a stream in it."""

Outputs = Sequence[tuple[Destination, bytes]]
"""The (destination, payload) pairs that a decoder derives from one record.

An output's stream position is the number of earlier outputs to that stream (architecture, rule 2).
"""


def skip_lost(lost_ranges: Iterable[tuple[int, int]], position: int) -> Position:
    """Return `position` or, if it is in a lost range, the first position after that range.

    A lost range is the positions [first, end) that a partition skipped after a data loss. It has no records (decision
    85).
    """
    return Position(next((end for first, end in lost_ranges if first <= position < end), position))


class Record(NamedTuple):
    """One sequenced message. The stream name identifies the writer; the payload carries everything else."""

    position: Position
    stream: str
    stream_position: StreamPosition
    event_time: LogTimeNs
    sequencing_time: LogTimeNs
    payload: bytes
