"""A deterministic merge of several partitions into one sequence. Sans-I/O.

The order is (sequencing time, partition name, position). It depends only on the records, and never on the order in
which the partitions are read.

The merge can emit a record only when no partition can still supply an earlier one. Sequencing time makes this easy to
know, because it never decreases within a partition. A durable clock tick at 10:00:01 proves that no record from before
10:00:01 will follow. Event times give no such guarantee, so they cannot be the key.

The repair of a wrong clock can set sequencing time back. The caller must therefore correct the times with `Timeline`.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from exchange.records.positions import End
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import ReadRun


@dataclass(slots=True)
class _Input:
    """One partition to merge. Its future records have positions from `end` on, and sequencing times from `time` on."""

    end: End
    time: LogTimeNs = LogTimeNs(0)
    is_closed: bool = False
    runs: deque[ReadRun] = field(default_factory=deque)


class Merge:
    """Merges partitions, starting at a cut: the first position to read in each. The input may skip positions.

    A run is emitted only when no input can still supply an earlier one. Add only durable records, since output cannot
    be withdrawn.

    To keep at most one run per input in memory, always add to the partition that `next_partition` names.
    """

    def __init__(self, cut: Mapping[str, End]) -> None:
        self._inputs = {partition: _Input(cut[partition]) for partition in sorted(cut)}

    @property
    def cut(self) -> dict[str, End]:
        """The first position not yet emitted in each partition. A new merge from this cut continues the output."""
        return {name: End(it.runs[0].position) if it.runs else it.end for name, it in self._inputs.items()}

    @property
    def buffered(self) -> int:
        """The number of records that were added and not yet emitted."""
        return sum(len(run.payloads) for it in self._inputs.values() for run in it.runs)

    @property
    def next_partition(self) -> str | None:
        """The partition that has the next run, or that the merge needs input from. None once the merge is finished."""
        # Choose the lowest (time, partition name). An input with no buffered run competes with the earliest time that
        # it can still supply. For example, if sym-1 has no run but has reached time t, a run of sym-2 at t must wait:
        # sym-1 may yet supply a record at t, which would sort first.
        keys = [
            (it.runs[0].sequencing_time if it.runs else it.time, name)
            for name, it in self._inputs.items()
            if it.runs or not it.is_closed
        ]
        return min(keys)[1] if keys else None

    def add(self, partition: str, run: ReadRun) -> None:
        """Add a partition's next run. Raises ValueError if its position or time is out of order."""
        self.advance(partition, End(run.position), run.sequencing_time)
        self._inputs[partition].end = End(run.position + len(run.payloads))
        self._inputs[partition].runs.append(run)

    def advance(self, partition: str, end: End, time: LogTimeNs) -> None:
        """Declare that a partition has no more runs below `end` or before `time`. Raises ValueError like `add`."""
        it = self._inputs[partition]
        if it.is_closed or end < it.end or time < it.time:
            passed = "is closed" if it.is_closed else f"has passed position {it.end} at time {it.time}"
            raise ValueError(f"{partition}: position {end} at time {time} is out of order; the input {passed}")
        it.end, it.time = end, time

    def close(self, partition: str, end: End) -> None:
        """End an input at `end`, so that it no longer holds back the others. Raises ValueError like `add`."""
        self.advance(partition, end, self._inputs[partition].time)
        self._inputs[partition].is_closed = True

    def pop(self) -> tuple[str, ReadRun] | None:
        """Emit the next run with its partition, or return None if there is none yet."""
        partition = self.next_partition
        if partition is None or not self._inputs[partition].runs:
            return None
        return partition, self._inputs[partition].runs.popleft()
