"""Cuts, which are a decoder's positions at an input boundary, and their schedule. Sans-I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from ordinal.exchange.records.platform.checkpoints import Checkpoint
from ordinal.exchange.records.positions import Destination, End, Nanoseconds, Position

_SECOND_NS = 1_000_000_000


@dataclass(frozen=True, slots=True)
class CheckpointLimits:
    """Checkpoint intervals. Whichever is reached first applies, which bounds the replay after a restart."""

    checkpoint_records: int = 200_000
    """Input positions between checkpoints. A higher value means fewer snapshots but longer restarts."""
    checkpoint_s: int = 600
    """Seconds of sequencing time between two checkpoints."""


class Cut(NamedTuple):
    """The decoder has applied all input below `end`. `emitted` is the resulting record count of each output stream."""

    end: End
    emitted: Mapping[Destination, int]


def cut_of(checkpoint: Checkpoint) -> Cut:
    """Return the cut of a checkpoint."""
    emitted = {(output.partition, output.stream): output.stream_end for output in checkpoint.outputs}
    return Cut(End(checkpoint.input_end), emitted)


class CutSchedule:
    """Schedules a cut between two input runs whenever the position or time crosses a multiple of its interval.

    The schedule depends only on the input, so replicas cut at the same positions and their snapshots can be compared.
    """

    def __init__(self, records: int, seconds: int) -> None:
        self._records = records
        self._interval_ns = seconds * _SECOND_NS
        self._next_position = 0
        self._next_time = 0

    def due(self, position: Position, sequencing_time: Nanoseconds) -> bool:
        """Whether to cut before the run at `position` is applied. Called for every run of input or of ticks."""
        if position < self._next_position and 0 < self._next_time - sequencing_time <= self._interval_ns:
            return False
        is_first = self._next_position == 0
        self._next_position = (position // self._records + 1) * self._records
        self._next_time = (sequencing_time // self._interval_ns + 1) * self._interval_ns
        return not is_first
