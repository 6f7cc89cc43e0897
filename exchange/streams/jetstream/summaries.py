"""Assigns partitions to indexers, and merges the summaries that indexers send each other (decision 270). Sans-I/O.

Every indexer reports the status of every partition, but reading them all would be wasteful. So each partition is
assigned to three indexers, which always read it. Twice a second, they send a *summary* of the partition to the other
indexers. That half second is a *round*.

An indexer that has no recent summary of a partition reads that partition itself. So a lost summary or a lost node can
only cause extra reading, and never leaves a partition unread.
"""

from collections import Counter, deque
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from exchange.telemetry.status import PartitionStatus

ASSIGNED_INDEXERS = 3
"""The number of indexers that always read each partition. The other indexers rely on summaries from these.

With three, a partition still has a reader after the loss of two nodes. And in a cluster of three nodes, every indexer
reads every partition, so no summaries are needed.
"""
ROUND_S = 0.5
RECENT_ROUNDS = 6
"""The maximum age of another indexer's summary, in rounds of ROUND_S. Beyond it, an indexer reads the log itself.

The limit must be well above two rounds. Even without a fault, a summary can wait for one round at its sender, and for
another at its receiver.
"""

Counts = dict[str, dict[str, int]]
"""Numbers of records, as `counts[stream][replica tag]`. The first key can also name a group of streams."""


class Summary(msgspec.Struct, frozen=True):
    """One indexer's report on a partition, which it has read up to the sequence number `sequence`.

    - `appended` and `absorbed` count the records that were appended, and those that were discarded as duplicates.
    - `series` is a random ID for one uninterrupted period of counting. It changes when the indexer has missed records,
      as after a restart. Counts can be compared only between summaries with the same `series`.
    - `differences` has the first position at which the output of two replicas differed, by stream.
    """

    indexer: str
    series: str
    sequence: int
    partition: PartitionStatus
    appended: Counts
    absorbed: Counts
    differences: dict[str, int]


def assign_indexers(partitions: Iterable[str], indexers: Iterable[str]) -> dict[str, set[str]]:
    """Assign each partition to ASSIGNED_INDEXERS indexers, round robin, and return the indexers by partition.

    The partitions are taken in order of name. That spreads each kind of partition, such as `sym-N`, evenly.
    """
    names = sorted(indexers)
    return {
        partition: {names[(number + offset) % len(names)] for offset in range(ASSIGNED_INDEXERS)}
        for number, partition in enumerate(sorted(partitions))
    }


class _SeriesStart(NamedTuple):
    """The baseline from which the growth of one indexer's record counts is measured.

    `counts` are the counts in the indexer's first summary with the ID `series`. `total` is the merged total of all
    indexers at that moment.
    """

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
        """The baseline of each indexer's current `series`, by indexer name. Growth is measured from this baseline."""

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
    """Combines the summaries that several indexers send about one partition. The combined counts never decrease.

    `own` is this indexer's own summary, which gives the initial values.
    """

    def __init__(self, own: Summary) -> None:
        self._own_name = own.indexer
        self._latest = own
        self._appended, self._absorbed = _MergedCounts(own.appended), _MergedCounts(own.absorbed)
        self._differences: dict[str, dict[str, int]] = {}
        """The mismatches between replicas that each indexer last reported. They are kept if it stops reporting."""
        self._log_ends = deque([own.sequence], maxlen=RECENT_ROUNDS)
        self._received = deque([-1], maxlen=RECENT_ROUNDS)
        """How far the other indexers had read, for each of the last RECENT_ROUNDS rounds.

        Each value is the highest `sequence` in the summaries that arrived in that round, or -1 if none arrived.
        """
        self.add(own)

    @property
    def is_read_elsewhere(self) -> bool:
        """Whether another indexer is keeping up with the log, so that this indexer need not read the log itself.

        The other indexer may lag a little. Its summary must reach at least the point where the log ended RECENT_ROUNDS
        rounds ago.
        """
        return max(self._received) >= self._log_ends[0]

    def start_round(self, log_end: int | None) -> None:
        """Start the next round of summaries. Call this every ROUND_S.

        `log_end` is the log's last sequence number, or None while the log has no leader.
        """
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
        """Return one combined summary of the partition.

        It is based on the summary that reaches furthest into the log. Its record counts are the merged totals, and it
        has the replica differences from all indexers.
        """
        differences: dict[str, int] = {}
        for reported in self._differences.values():
            for stream, position in reported.items():
                differences[stream] = min(position, differences.get(stream, position))
        return msgspec.structs.replace(
            self._latest, appended=self._appended.status(), absorbed=self._absorbed.status(), differences=differences
        )
