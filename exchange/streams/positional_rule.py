"""The positional rule: whether a published record is appended, absorbed or rejected (architecture, vocabulary).

The outcome depends only on stream position, never on content. The appender applies the rule when writing, and readers
apply it to skip duplicates.
"""

from enum import Enum

from exchange.records.positions import Count, StreamEnd, StreamPosition


class Verdict(Enum):
    """The outcome of the positional rule for one record."""

    APPEND = "append"
    ABSORB = "absorb"
    GAP = "gap"


def classify(end: StreamEnd, position: StreamPosition) -> Verdict:
    """Apply the rule to a record published at `position` of a stream that ends at `end`."""
    if position < end:
        return Verdict.ABSORB
    return Verdict.GAP if position > end else Verdict.APPEND


def absorbed_count(end: StreamEnd, first: StreamPosition, count: Count) -> Count | None:
    """Return how many leading records of a run of `count` from `first` are absorbed, or None for a gap.

    Any remaining records are appended.
    """
    if first > end:
        return None
    return Count(min(count, end - first))
