"""The messages in a partition's log. Each is an attempt to change one stream, and the fold decides its outcome."""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs

FORMAT, RESTORED_FORMAT = "1", "2"
"""The version of these messages, of the fold and of index entries. Each log's metadata records it.

Only a restored or moved log has a `Skip`, or messages with an ORIGINAL_TIME, which release 1.1 would misread.
"""
ORIGINAL_TIME = "Ordinal-Time"
"""The header in which a restored message has its first leader's timestamp, in nanoseconds. It replaces the new one."""

_Unsigned = Annotated[int, msgspec.Meta(ge=0)]
_Payloads = Annotated[list[bytes], msgspec.Meta(min_length=1)]


class _Attempt(msgspec.Struct, array_like=True, frozen=True, gc=False):
    partition: str
    stream: str


class Append(_Attempt, frozen=True, tag=1):
    """Appends `runs` of (event time, payloads) from stream position `first`.

    A replica gives its `tag` and the fencing token 0. Any other writer gives no tag, and the token of its claim.
    """

    first: Annotated[StreamPosition, msgspec.Meta(ge=0)]
    fencing_token: int
    tag: str | None
    runs: list[tuple[LogTimeNs, _Payloads]]

    @property
    def count(self) -> int:
        """The number of records."""
        return sum([len(payloads) for _, payloads in self.runs])


class Claim(_Attempt, frozen=True, tag=2):
    """Makes one instance of a process the stream's owner, if `fencing_token` is the highest so far."""

    fencing_token: _Unsigned
    process: str
    instance: str


class Release(_Attempt, frozen=True, tag=3):
    """Declares that the owner with `fencing_token` has stopped, so that the next claimant need not probe it."""

    fencing_token: int


class Share(_Attempt, frozen=True, tag=4):
    """Opens a stream for replicas. It can then never be claimed."""


class Difference(_Attempt, frozen=True, tag=5):
    """Reports that a replica computed other bytes for `position` than the stream has. It changes nothing."""

    position: int


class Skip(_Attempt, frozen=True, tag=6):
    """Continues a restored partition at `position`, which leaves a lost range (decision 85)."""

    position: int


Attempt = Append | Claim | Release | Share | Difference | Skip
encode_attempt: Callable[[Attempt], bytes] = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Attempt).decode


def decode_attempt(data: bytes) -> Attempt | None:
    """Decode a message, or return None if it is malformed."""
    try:
        attempt: Attempt = _decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    return attempt


class NatsLogEntry(msgspec.Struct, frozen=True, gc=False):
    """A stored message of `size` bytes, with the sequence number and the time that the leader assigned to it.

    `attempt` is None for a message of an indexer, and if the message `is_malformed`, which includes a wrong subject.
    `is_index` marks an index entry. If that is split, its head has the `size` of all its parts.
    """

    sequence: int
    time: LogTimeNs
    size: int
    attempt: Attempt | None
    is_index: bool = False
    is_malformed: bool = False
