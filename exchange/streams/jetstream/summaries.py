"""Which indexers read a partition, and what the others know about it (decision 270). Sans-I/O.

A partition's assigned indexers always read it, and send a summary to the others in each round. Another indexer reads
it too, unless it has a recent summary. So a lost summary or a lost node can only cause more reading, never less.
"""

from collections import Counter, deque
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from exchange.telemetry.status import PartitionStatus

ASSIGNED_INDEXERS = 3
"""With three, the loss of a node or two adds no work elsewhere, and a cluster of three nodes needs no summaries."""
ROUND_S = 0.5
RECENT_ROUNDS = 6
"""The age up to which a summary is recent. It is normally two rounds: one at its sender, and one at its receiver."""

Counts = dict[str, dict[str, int]]
"""Records by stream or group of streams, and by replica tag."""


class Summary(msgspec.Struct, frozen=True):
    """What an indexer has found in a partition, up to the message `sequence`.

    `series` changes whenever its counts have missed records, as after a restart. `differences` has the first position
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
    """An indexer's first counts in a series, and the merged total at that time."""

    series: str
    counts: Counter[tuple[str, str]]
    total: Counter[tuple[str, str]]


class _MergedCounts:
    """Counts that grow with those of several indexers, each of which began to count at another time."""

    def __init__(self, initial: Counts) -> None:
        self._total = _flatten(initial)
        self._starts: dict[str, _SeriesStart] = {}
        """By indexer."""

    def follow(self, summary: Summary, counts: Counts) -> None:
        latest, start = _flatten(counts), self._starts.get(summary.indexer)
        if start is None or start.series != summary.series:
            self._starts[summary.indexer] = _SeriesStart(summary.series, latest, self._total)
        else:
            self._total = self._total | (start.total + (latest - start.counts))  # the higher of each count

    def status(self) -> Counts:
        counts: Counts = {}
        for (group, tag), records in self._total.items():
            counts.setdefault(group, {})[tag] = records
        return counts


def _flatten(counts: Counts) -> Counter[tuple[str, str]]:
    return Counter({(group, tag): records for group, tags in counts.items() for tag, records in tags.items()})


class SummaryMerger:
    """Merges the summaries of one partition, starting with the indexer's `own`, so that no figure ever goes back."""

    def __init__(self, own: Summary) -> None:
        self._own_name = own.indexer
        self._latest = own
        self._appended, self._absorbed = _MergedCounts(own.appended), _MergedCounts(own.absorbed)
        self._differences: dict[str, dict[str, int]] = {}
        """By indexer. Those of a lost indexer stay until it returns without them."""
        self._log_ends = deque([own.sequence], maxlen=RECENT_ROUNDS)
        self._received = deque([-1], maxlen=RECENT_ROUNDS)
        """For each recent round: the highest sequence number in another indexer's summary, or -1."""
        self.add(own)

    @property
    def is_read_elsewhere(self) -> bool:
        """Whether a summary of the recent rounds covers every message that the log had before them."""
        return max(self._received) >= self._log_ends[0]

    def start_round(self, log_end: int | None) -> None:
        """Note the log's last sequence number, which is None while it has no leader."""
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
