"""The messages in a partition's log. Each is an attempt to change one stream, and the fold decides its outcome."""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs

FORMAT, RESTORED_FORMAT = "1", "2"
"""The format versions of an ordinary log and of a restored or moved log. A log's metadata records its format.

The version covers these messages, the fold's rules and the index entries. Only a restored or moved log can have a
`Skip`, or messages with an ORIGINAL_TIME. Release 1.1 would misread both, so such a log has a format that 1.1 refuses.
"""
ORIGINAL_TIME = "Ordinal-Time"
"""The header that holds a restored message's original timestamp, in nanoseconds.

The server gives the message a new timestamp when it is restored. Readers use the original one instead.
"""

_Unsigned = Annotated[int, msgspec.Meta(ge=0)]
_Payloads = Annotated[list[bytes], msgspec.Meta(min_length=1)]


class _Attempt(msgspec.Struct, array_like=True, frozen=True, gc=False):
    partition: str
    stream: str


class Append(_Attempt, frozen=True, tag=1):
    """Appends records to a stream, starting at stream position `first`. Each of `runs` is (event time, payloads).

    A replica sends its replica `tag` and the fencing token 0. Any other writer sends no tag, and the fencing token with
    which it claimed the stream.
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
    """Declares that a pair of replicas writes the stream. From then on, no process can claim it."""


class Difference(_Attempt, frozen=True, tag=5):
    """Reports that a replica's output differs from the stream's record at `position`. It has no effect on the fold."""

    position: int


class Skip(_Attempt, frozen=True, tag=6):
    """Makes a restored partition jump to `position`. The skipped positions become a lost range (decision 85)."""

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
    """One decoded message of a log, with the sequence number and the timestamp that the leader assigned to it.

    - `size` is in bytes. For the head of a split index entry (`parts.py`), it is the size of all the parts.
    - `attempt` is None if an indexer wrote the message, or if the message is malformed.
    - `is_index` is true for an index entry.
    - `is_malformed` is true if the message cannot be decoded, or was stored under another stream's subject.
    """

    sequence: int
    time: LogTimeNs
    size: int
    attempt: Attempt | None
    is_index: bool = False
    is_malformed: bool = False
