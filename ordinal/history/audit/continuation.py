"""Lets an audit continue where the previous one ended, and still prove as much as a full audit (decision 243).

An audit compares every checkpoint with its own replay. A decoder's **anchor** is the last checkpoint that matched. The
next audit starts its replay there. It does not trust any later checkpoint, and compares each when it gets there.

The next audit reads the old records from the copy of the log that was audited. Retention may since have removed them
from the venue, and a new copy of them would be unverified.
"""

from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

import msgspec

from exchange.decoding.checkpoints.restore import checkpoints_added
from exchange.decoding.decisions import logged_decisions
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.streams.api import History, ReadRun
from ordinal.history.audit.bookkeeping import BookkeepingState


class Anchor(NamedTuple):
    """A verified checkpoint: its input end, and the location of its record. The default is the initial state."""

    end: int = 0
    stream: str = ""
    stream_position: int = 0


class AuditedState(msgspec.Struct):
    """Where an audit has ended. `anchors` has the keys of `name_pair`."""

    anchors: dict[str, Anchor] = {}
    bookkeeping: BookkeepingState | None = None

    def add(self, other: AuditedState) -> None:
        """Merge in the state of another partition's audit.

        A decoder may write to several partitions. Its anchor must be verified in all of them, so keep the earliest.
        """
        for pair, anchor in other.anchors.items():
            self.anchors[pair] = min(anchor, self.anchors.get(pair, anchor))
        self.bookkeeping = self.bookkeeping or other.bookkeeping


def name_pair(kind: str, partition: str) -> str:
    """Return the name of the replicas of one decoder over one input partition."""
    return f"{kind}:{partition}"


class PreviousAudit(NamedTuple):
    """A completely audited log that has not grown since, and the state in which its audit ended."""

    log: History
    state: AuditedState

    def end_of(self, partition: str) -> End:
        """Return the audited end of a partition, which is 0 if it was added later."""
        return self.log.partitions[partition].end if partition in self.log.partitions else End(0)

    def list_affected_positions(self, log: History, kind: str, partition: str) -> Iterator[int]:
        """Yield the input positions that a decoder's new checkpoints, quarantines and activations refer to.

        A position may lie before the anchor. For example, a replica that is catching up writes checkpoints of old
        input.
        """
        yield from (checkpoint.end for checkpoint in checkpoints_added(log, self.log, kind, partition))
        before, now = (logged_decisions(each, kind, partition) for each in (self.log, log))
        yield from now.quarantined - before.quarantined
        yield from (added.first for added in now.version_ranges[len(before.version_ranges) :])


class JoinedHistory:
    """A `History` with the records of a previous audit's log, followed by the later ones of `log`."""

    def __init__(self, previous: PreviousAudit, log: History) -> None:
        self._previous = previous
        self._log = log
        self.partitions = log.partitions

    def refresh(self) -> None:
        """Do nothing, because a backup does not grow."""

    def records(self, partition: str, first: Position = Position(0), end: End | None = None) -> Iterator[Record]:
        """Iterate over a partition's records from `first` to `end`."""
        for run in self.runs(partition, first, self.partitions[partition].end if end is None else end, lambda _: True):
            yield from run.records()

    def runs(self, partition: str, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Iterate over the runs of the selected streams."""
        for log, start, stop in self._split(partition, first, end):
            yield from log.runs(partition, start, stop, wants)

    def search(self, partition: str, first: Position, end: End, patterns: Collection[bytes]) -> Iterator[Record]:
        """Iterate over the records that contain a pattern."""
        for log, start, stop in self._split(partition, first, end):
            yield from log.search(partition, start, stop, patterns)

    def stream_records(
        self, partition: str, stream: str, first: StreamPosition = StreamPosition(0)
    ) -> Iterator[Record]:
        """Iterate over a stream's records from `first`."""
        for record in self._previous.log.stream_records(partition, stream, first):
            first = StreamPosition(record.stream_position + 1)
            yield record
        yield from self._log.stream_records(partition, stream, first)

    def _split(self, partition: str, first: Position, end: End) -> Iterator[tuple[History, Position, End]]:
        boundary = self._previous.end_of(partition)
        if first < boundary:
            yield self._previous.log, first, min(end, boundary)
        if end > boundary:
            yield self._log, Position(max(first, boundary)), end
