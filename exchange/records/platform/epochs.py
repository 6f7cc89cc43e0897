"""The records about the log itself: the start of each epoch, and a loss or damage that the operator has accepted.

A sequencer writes EpochBegan and LossAccepted at start-up, to the command partition's `epochs` stream.
"""

from collections.abc import Callable, Iterable
from itertools import pairwise

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.partitions import PartitionKind
from exchange.runtime.times import UtcNs

STREAM = "epochs"
LOSS_STREAM = "operator"
"""The stream of RecordsLost. Gateways read it from its beginning, and retention never removes it."""

DAMAGE_STREAM = "damage"
"""The stream of DamageAccepted in the command partition: the audit trail of `ordinal admin accept-damage`."""


class SurvivingStream(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """How much of a stream survived from earlier epochs: its records below stream position `end`."""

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
    """The operator's decision to continue although durable records may have been lost."""

    who: str
    why: str


class RecordsLost(Payload, frozen=True, tag=Kind.RECORDS_LOST.value):
    """Tells the readers of a symbol, user or clearing partition that records were lost (decision 85).

    The records below position `first` survived. They cover the sequencing times up to `intact_until`, which is 0 if
    nothing survived. Any ID that the lost records may have used is below `next_id`.
    """

    who: str
    why: str
    first: int
    intact_until: UtcNs
    next_id: int


EpochRecord = EpochBegan | LossAccepted
decode_epoch_record: Callable[[bytes], EpochRecord] = msgspec.msgpack.Decoder(EpochRecord).decode
decode_records_lost: Callable[[bytes], RecordsLost] = msgspec.msgpack.Decoder(RecordsLost).decode
_decode_loss_record = msgspec.msgpack.Decoder(RecordsLost | LossAccepted).decode


def list_loss_records(partition: str, lost: RecordsLost) -> list[Payload]:
    """Return the records to append to a partition's LOSS_STREAM after a loss.

    A user partition also gets a LossAccepted, which marks the loss as one that invalidates API cursors (see
    `select_cursor_losses`).
    """
    return [lost, LossAccepted(lost.who, lost.why)] if PartitionKind.USER.select([partition]) else [lost]


def select_cursor_losses(payloads: Iterable[bytes]) -> list[RecordsLost]:
    """Return the losses in a user partition's LOSS_STREAM that invalidate earlier API cursors, oldest first.

    An API cursor identifies the latest loss at the time when the cursor was issued. If another loss has happened since,
    the cursor is rejected.

    Losses that release 1.2 recorded are left out. That release's cursors identify no loss, so they all look older than
    any loss. Counting its losses would thus invalidate even the cursors that it issued after them.

    Later releases mark their losses by writing a LossAccepted after each RecordsLost. Only a RecordsLost with this
    marker is returned (decision 85).
    """
    pairs = pairwise(map(_decode_loss_record, payloads))
    return [lost for lost, following in pairs if isinstance(lost, RecordsLost) and isinstance(following, LossAccepted)]


class DamageAccepted(Payload, frozen=True, tag=Kind.DAMAGE_ACCEPTED.value):
    """The operator accepts the loss of the log offsets [offset, end). `file` is relative to the data directory."""

    file: str
    offset: int
    end: int
    who: str
    why: str
