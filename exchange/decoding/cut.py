"""Cuts: where a decoder stands at an input boundary, and when one is taken. Pure."""

from collections.abc import Mapping
from typing import NamedTuple

from exchange.records.platform.checkpoints import Checkpoint, Place
from exchange.records.positions import End, Nanoseconds, Position
from exchange.records.record import Destination

_SECOND_NS = 1_000_000_000


class Cut(NamedTuple):
    """A decoder has applied all input below `end`, and has emitted so many records to each stream by that."""

    end: End
    emitted: Mapping[Destination, int]


def cut_of(checkpoint: Checkpoint) -> Cut:
    """The cut that a checkpoint names."""
    (*_, end), *outputs = [Place(*fields) for fields in checkpoint.cut]
    return Cut(End(end), {(place.partition, str(place.stream)): place.stream_end for place in outputs})


class CutSchedule:
    """When a copy takes a cut: between two runs of its input that a multiple of either interval lies between.

    That is a function of the input alone, so replicas cut at the same positions and their snapshots can be compared.
    """

    def __init__(self, records: int, seconds: int) -> None:
        self._records = records
        self._interval_ns = seconds * _SECOND_NS
        self._next_position = 0
        self._next_time = 0

    def due(self, position: Position, sequencing_time: Nanoseconds) -> bool:
        """Whether to cut before the run at `position` is applied. Called for every run that the decoder reads."""
        if position < self._next_position and sequencing_time < self._next_time:
            return False
        is_first = self._next_position == 0
        self._next_position = (position // self._records + 1) * self._records
        self._next_time = (sequencing_time // self._interval_ns + 1) * self._interval_ns
        return not is_first
