"""Assigns partitions to indexers, and merges the summaries that indexers send each other (decision 270). Sans-I/O.

A partition's assigned indexers always read it. In each round, twice a second, they send a summary of it to the other
indexers. An indexer that has no recent summary of a partition reads that partition itself. So a lost summary or a lost
node can only cause extra reading, and never leaves a partition unread.
"""

from collections import Counter, deque
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from exchange.telemetry.status import PartitionStatus

ASSIGNED_INDEXERS = 3
"""The number of indexers to which each partition is assigned.

With three, the loss of one or two nodes adds no work elsewhere, and a cluster of three nodes needs no summaries.
"""
ROUND_S = 0.5
RECENT_ROUNDS = 6
"""The age, in rounds, up to which a summary counts as recent.

Even without a fault, a summary can be two rounds old: one round passes at its sender, and one at its receiver.
"""

Counts = dict[str, dict[str, int]]
"""Record counts, first by stream or group of streams, and then by replica tag."""


class Summary(msgspec.Struct, frozen=True):
    """What an indexer has found in a partition, up to the message `sequence`.

    `appended` and `absorbed` count records. `series` is a random ID that changes whenever those counts have missed
    records, as after a restart. So counts can be compared only within one series. `differences` has the first position
    at which replicas differed, by stream.
    """

    indexer: str
    series: str
    sequence: int
    partition: PartitionStatus
    appended: Counts
    absorbed: Counts
    differences: dict[str, int]


def assign_indexers(partitions: Iterable[str], indexers: Iterable[str]) -> dict[str, set[str]]:
    """Return the indexers that always read each partition. Sorting spreads the partitions of each kind evenly."""
    names = sorted(indexers)
    return {
        partition: {names[(number + offset) % len(names)] for offset in range(ASSIGNED_INDEXERS)}
        for number, partition in enumerate(sorted(partitions))
    }


class _SeriesStart(NamedTuple):
    """A baseline: an indexer's counts in its first summary of a series, and the merged total at that moment."""

    series: str
    counts: Counter[tuple[str, str]]
    total: Counter[tuple[str, str]]


class _MergedCounts:
    """Merges the record counts of several indexers into totals that never decrease.

    Each indexer began to count at a different time, so only the growth of its counts is used. For example, suppose that
    the total is 500 when an indexer first reports 20. When that indexer reports 30, the total becomes at least 510.
    """

    def __init__(self, initial: Counts) -> None:
        self._total = _flatten(initial)
        self._starts: dict[str, _SeriesStart] = {}
        """The baseline of each indexer, by name."""

    def follow(self, summary: Summary, counts: Counts) -> None:
        latest, start = _flatten(counts), self._starts.get(summary.indexer)
        if start is None or start.series != summary.series:
            self._starts[summary.indexer] = _SeriesStart(summary.series, latest, self._total)
        else:
            self._total = self._total | (start.total + (latest - start.counts))  # `|` keeps the higher of each count

    def status(self) -> Counts:
        counts: Counts = {}
        for (group, tag), records in self._total.items():
            counts.setdefault(group, {})[tag] = records
        return counts


def _flatten(counts: Counts) -> Counter[tuple[str, str]]:
    return Counter({(group, tag): records for group, tags in counts.items() for tag, records in tags.items()})


class SummaryMerger:
    """Merges the summaries of one partition, starting with the indexer's `own`. No merged figure ever decreases."""

    def __init__(self, own: Summary) -> None:
        self._own_name = own.indexer
        self._latest = own
        self._appended, self._absorbed = _MergedCounts(own.appended), _MergedCounts(own.absorbed)
        self._differences: dict[str, dict[str, int]] = {}
        """The replica differences that each indexer last reported. They are kept even if that indexer goes silent."""
        self._log_ends = deque([own.sequence], maxlen=RECENT_ROUNDS)
        self._received = deque([-1], maxlen=RECENT_ROUNDS)
        """For each recent round: the highest `sequence` of the summaries from other indexers, or -1 if none arrived."""
        self.add(own)

    @property
    def is_read_elsewhere(self) -> bool:
        """Whether another indexer keeps up with the log.

        It does if one of its recent summaries has reached the point at which the log ended RECENT_ROUNDS rounds ago.
        """
        return max(self._received) >= self._log_ends[0]

    def start_round(self, log_end: int | None) -> None:
        """Start the next round. `log_end` is the log's last sequence number, or None while the log has no leader."""
        self._log_ends.append(self._log_ends[-1] if log_end is None else log_end)
        self._received.append(-1)

    def add(self, summary: Summary) -> None:
        """Merge a summary of this indexer or of another."""
        self._differences[summary.indexer] = summary.differences
        if summary.indexer != self._own_name:
            self._received[-1] = max(self._received[-1], summary.sequence)
        if summary.sequence >= self._latest.sequence:
            self._latest = summary
            self._appended.follow(summary, summary.appended)
            self._absorbed.follow(summary, summary.absorbed)

    def summarize(self) -> Summary:
        """Return the most advanced summary, with the merged counts and the differences that any indexer reports."""
        differences: dict[str, int] = {}
        for reported in self._differences.values():
            for stream, position in reported.items():
                differences[stream] = min(position, differences.get(stream, position))
        return msgspec.structs.replace(
            self._latest, appended=self._appended.status(), absorbed=self._absorbed.status(), differences=differences
        )
