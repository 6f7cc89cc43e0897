"""The positional rule: whether a published record is appended, absorbed or rejected (architecture, vocabulary).

The outcome depends only on stream position, never on content. The appender applies the rule when writing, and readers
apply it to skip duplicates.
"""

from exchange.records.positions import Count, StreamEnd, StreamPosition

_NONE_ABSORBED = Count(0)


def absorbed_count(end: StreamEnd, first: StreamPosition, count: Count) -> Count | None:
    """Return how many leading records of a run of `count` from `first` are absorbed, or None for a gap.

    Any remaining records are appended.
    """
    if first >= end:
        return None if first > end else _NONE_ABSORBED
    return Count(min(count, end - first))
