"""How copies of one log compare: by the starts of the sequencer that they hold (architecture, epochs)."""

from collections.abc import Mapping
from typing import NamedTuple

from exchange.records.positions import Epoch, Nanoseconds


class Start(NamedTuple):
    """A start of the sequencer: the epoch that it began, the log offset it began at, and when. No two are equal.

    `settle_level` is how many committers had to hold what it settled.
    """

    epoch: Epoch
    offset: int
    time: Nanoseconds
    settle_level: int


class Held(NamedTuple):
    """What a disk holds of the log: the starts in it and its end. `whole`: it lacks nothing that it ever held."""

    starts: tuple[Start, ...] = ()
    end: int = 0
    whole: bool = True


def shared_end(one: Held, other: Held) -> int:
    """The log offset up to which two copies are the same: behind the last start that both hold, the shorter's end.

    Only one sequencer ever wrote behind a start, so copies that share it cannot differ before the next.
    """
    shared = 0
    while shared < min(len(one.starts), len(other.starts)) and one.starts[shared] == other.starts[shared]:
        shared += 1
    if shared == 0:
        return 0
    return min(held.starts[shared].offset if shared < len(held.starts) else held.end for held in (one, other))


def latest(copies: Mapping[str, Held]) -> str:
    """Who holds the most of what was last written: a long tail of a dead epoch does not count."""
    return max(copies, key=lambda name: (copies[name].starts[-1:], copies[name].end))


def of_one_venue(one: Held, other: Held) -> bool:
    """Whether two copies can be of the same log: they begin with the same start, or one is empty."""
    return not one.starts or not other.starts or one.starts[0] == other.starts[0]
