"""The positional rule: whether a published record is appended, absorbed or rejected (architecture, vocabulary).

The outcome depends only on stream position, never on content. The appender applies the rule when writing, and readers
apply it to skip duplicates.
"""

from exchange.records.positions import Count, StreamEnd, StreamPosition

_NONE_ABSORBED = Count(0)


def absorbed_count(end: StreamEnd, first: StreamPosition, count: Count) -> Count | None:
    """Return how many records at the start of a run are duplicates, or None if the run would leave a gap.

    The run has `count` records from position `first`, and the stream ends at `end`. For example, if the stream ends at
    10, a run of 5 from position 8 has 2 records absorbed. The other 3 are appended.
    """
    if first >= end:
        return None if first > end else _NONE_ABSORBED
    return Count(min(count, end - first))
