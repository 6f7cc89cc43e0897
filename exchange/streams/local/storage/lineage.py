"""Compares replicas of a log by the sequencer starts that they contain (architecture, epochs)."""

from collections.abc import Mapping
from typing import NamedTuple

from ordinal.exchange.records.positions import Epoch, Nanoseconds


class SequencerStart(NamedTuple):
    """A sequencer start, uniquely identified by its epoch, log offset and time.

    `settle_level` is the number of committers required to settle a record in that epoch.
    """

    epoch: Epoch
    offset: int
    time: Nanoseconds
    settle_level: int


class LogState(NamedTuple):
    """The sequencer starts and end offset of one log replica.

    `complete` is False if it may have lost data it once held.
    """

    starts: tuple[SequencerStart, ...] = ()
    end: int = 0
    complete: bool = True


def shared_end(one: LogState, other: LogState) -> int:
    """Return the log offset up to which two replicas are identical: the shorter extent of their last common start.

    Only one sequencer writes after a start, so replicas that share it cannot diverge before the next one.
    """
    shared = 0
    while shared < min(len(one.starts), len(other.starts)) and one.starts[shared] == other.starts[shared]:
        shared += 1
    if shared == 0:
        return 0
    return min(
        log_state.starts[shared].offset if shared < len(log_state.starts) else log_state.end
        for log_state in (one, other)
    )


def latest(replicas: Mapping[str, LogState]) -> str:
    """Return the name of the most up-to-date replica. A later start outranks a longer tail from an earlier epoch."""
    return max(replicas, key=lambda name: (replicas[name].starts[-1:], replicas[name].end))


def is_same_venue(one: LogState, other: LogState) -> bool:
    """Return whether two replicas can belong to the same log: their first starts match, or one is empty."""
    return not one.starts or not other.starts or one.starts[0] == other.starts[0]
