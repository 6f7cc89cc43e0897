"""Records of the command partition's `epochs` stream: the start of each epoch.

The sequencer writes them at start-up.
"""

from collections.abc import Sequence
from typing import NamedTuple

from exchange.records.kinds import Kind

STREAM = "epochs"


class EpochBegan(NamedTuple):
    """A new epoch of `partition`. The records of earlier epochs survived up to `end`, exclusive.

    `ends` lists the surviving (stream, end) pairs. If they do not fit in one record, further records carry the rest.
    """

    kind: int
    partition: str
    epoch: int
    end: int
    ends: Sequence[tuple[str, int]]


class LossAccepted(NamedTuple):
    """The operator's decision to continue although settled records may have been lost."""

    kind: int
    who: str
    why: str


def epoch_began(partition: str, epoch: int, end: int, ends: Sequence[tuple[str, int]]) -> EpochBegan:
    """Build an EpochBegan record."""
    return EpochBegan(Kind.EPOCH_BEGAN, partition, epoch, end, ends)


def loss_accepted(who: str, why: str) -> LossAccepted:
    """Build a LossAccepted record."""
    return LossAccepted(Kind.LOSS_ACCEPTED, who, why)
