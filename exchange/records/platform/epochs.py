"""Records of the command partition's `epochs` stream: where each stretch between two appenders begins.

The sequencer writes them itself at its start.
"""

from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "epochs"


class EpochBegan(NamedTuple):
    """Of what the epochs before it held in `partition`, all below `end` survived; `ends` says so of its streams.

    `ends` are (stream, end). When a partition has more streams than one record holds, several records say the rest.
    """

    kind: int
    partition: str
    epoch: int
    end: int
    ends: Sequence[tuple[str, int]]


class LossAccepted(NamedTuple):
    """The venue goes on although records that were promised may be lost: who answers for it, and why."""

    kind: int
    who: str
    why: str


def epoch_began(partition: str, epoch: int, end: int, ends: Sequence[tuple[str, int]]) -> EpochBegan:
    """An EpochBegan with its kind filled in."""
    return EpochBegan(Kind.EPOCH_BEGAN, partition, epoch, end, ends)


def loss_accepted(who: str, why: str) -> LossAccepted:
    """A LossAccepted with its kind filled in."""
    return LossAccepted(Kind.LOSS_ACCEPTED, who, why)
