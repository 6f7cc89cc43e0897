"""Records of the command partition's `epochs` stream: the start of each epoch.

The sequencer writes them at start-up.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind

STREAM = "epochs"


class SurvivingStream(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A stream whose records of earlier epochs survived up to stream position `end`, exclusive."""

    name: str
    end: int


class EpochBegan(Payload, frozen=True, tag=Kind.EPOCH_BEGAN.value):
    """A new epoch of `partition`. The records of earlier epochs survived up to `end`, exclusive.

    If `streams` does not fit in one record, further records carry the rest.
    """

    partition: str
    epoch: int
    end: int
    streams: tuple[SurvivingStream, ...]


class LossAccepted(Payload, frozen=True, tag=Kind.LOSS_ACCEPTED.value):
    """The operator's decision to continue although settled records may have been lost."""

    who: str
    why: str


EpochRecord = EpochBegan | LossAccepted
decode_epoch_record: Callable[[bytes], EpochRecord] = msgspec.msgpack.Decoder(EpochRecord).decode
