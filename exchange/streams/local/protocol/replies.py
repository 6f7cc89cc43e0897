"""The bodies of the control frames that a sequencer sends to its clients. Each is one MessagePack array.

`partition` and `stream` are numbers, and `request` repeats the number that the client gave to its request.
"""

import msgspec

from exchange.records.positions import End, Epoch, Position, StreamEnd
from exchange.streams.api import PartitionState


class Body(msgspec.Struct, array_like=True):
    """The base class of frame bodies."""


class Greeting(Body):
    """GREETING: the first frame. A TCP client signs `nonce` to prove that it knows the shared secret."""

    version: int
    nonce: bytes


class HostedPartition(Body):
    """The number by which frames refer to a partition, and the partition's current epoch."""

    number: int
    epoch: Epoch


class Partitions(Body):
    """WELCOME: all partitions of the sequencer."""

    by_name: dict[str, HostedPartition]


class Rejected(Body):
    """REJECTED: the sequencer is closing the connection."""

    reason: str


class Progress(Body):
    """PROGRESS: (stream, end, durable end) of streams that the client writes."""

    partition: int
    streams: list[tuple[int, StreamEnd, StreamEnd]]


class Appended(Body):
    """APPENDED: (stream, end) of streams with newly written records.

    It is sent only for streams that the client has claimed with the flag `acknowledged`.
    """

    partition: int
    streams: list[tuple[int, StreamEnd]]


class LevelUpdate(Body):
    """A subscription's progress: the partition has reached `end` at the subscribed level.

    The positions from `skipped_from` to `skipped_to` had no records for this subscriber.
    """

    subscription: int
    end: End
    skipped_from: Position
    skipped_to: Position


class LevelUpdates(Body):
    """LEVELS: progress that BLOCK frames have not conveyed."""

    updates: list[LevelUpdate]


class OwnerNotice(Body):
    """Another process has taken the client's stream (FENCED_OUT), or has tried to and was rejected (WANTED)."""

    partition: int
    stream: int


class GapNotice(Body):
    """GAP: a run was rejected because it starts at `first`, beyond the stream's `end`."""

    partition: int
    stream: int
    first: int
    end: StreamEnd


class Reply(Body):
    """The base class of replies to a request."""

    request: int


class Failed(Reply):
    """FAILED: the request was rejected. With HISTORY_LOST, `resume_at` is the next readable stream position."""

    code: str
    reason: str
    resume_at: int = 0


class Opened(Reply):
    """OPENED: the reply to OPEN or OWN. Only the reply to OWN has a fencing token."""

    stream: int
    end: StreamEnd
    durable: StreamEnd
    fencing_token: int = 0


class Subscribed(Reply):
    """SUBSCRIBED: delivery begins at `start`. `streams` holds (stream, name, end) of the subscribed streams."""

    epoch: Epoch
    start: Position
    streams: list[tuple[int, str, StreamEnd]]


class Truncated(Reply):
    """TRUNCATED: the records from position `cut` on were lost, and the subscriber had already read some of them.

    It must rewind, and subscribe again in the new `epoch`.
    """

    epoch: Epoch
    cut: Position


class StateReply(Reply):
    """STATE_REPLY: the ends of a partition and its streams."""

    state: PartitionState


class Records(Reply):
    """RECORDS: the reply to READ. It is encoded by `wire.records_frame`, not as MessagePack."""

    is_last: bool
    blocks: bytes
