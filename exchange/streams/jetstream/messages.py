"""The messages that writers publish to a partition's log.

Each message is an *attempt* to change one stream. The server stores it unchecked. Every reader then decides whether it
takes effect, by the same rules (`fold.py`).
"""

from collections.abc import Callable
from typing import Annotated

import msgspec

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs

FORMAT, RESTORED_FORMAT = "1", "2"
"""The version numbers of the log format. A log's metadata says which one it uses.

The version covers the messages in this module, the fold's rules and the index entries. RESTORED_FORMAT is for a log
that was filled by a restore or a move. Such a log can also have `Skip` messages and ORIGINAL_TIME headers. Release 1.1
would misread both, so the different version makes that release refuse the log.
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

    If the writer is one of a pair of replicas, `tag` is its replica tag and `fencing_token` is 0. Any other writer has
    claimed the stream. Its `tag` is None, and `fencing_token` is the token of its claim.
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
    """Makes the sender the stream's owner, if `fencing_token` is higher than that of every earlier claim.

    A claim has no effect on a stream that replicas write (see `Share`). `process` is the sender's name, and `instance`
    tells it apart from other runs of the same process.
    """

    fencing_token: _Unsigned
    process: str
    instance: str


class Release(_Attempt, frozen=True, tag=3):
    """Gives up the ownership of a stream. `fencing_token` is the token of the owner's claim.

    The next process that wants the stream then need not ask whether the old owner is still alive.
    """

    fencing_token: int


class Share(_Attempt, frozen=True, tag=4):
    """Declares that a pair of replicas writes the stream. From then on, no process can claim the stream.

    The message has no effect on a stream that has ever been claimed.
    """


class Difference(_Attempt, frozen=True, tag=5):
    """Reports that a replica has computed a different record for `position` than the one in the stream.

    It changes no state. The indexers show it in their status.
    """

    position: int


class Skip(_Attempt, frozen=True, tag=6):
    """Makes a partition jump to `position`. The skipped positions become a lost range (decision 85).

    Only a restore or a move writes this message.
    """

    position: int


Attempt = Append | Claim | Release | Share | Difference | Skip
encode_attempt: Callable[[Attempt], bytes] = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Attempt).decode


def decode_attempt(data: bytes) -> Attempt | None:
    """Decode a message, or return None if it is malformed."""
    try:
        attempt: Attempt = _decode(data)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return attempt


class NatsLogEntry(msgspec.Struct, frozen=True, gc=False):
    """One decoded message of a log.

    - `sequence` and `time` were assigned by the leader. After a restore or a move, `time` is the original timestamp.
    - `size` is in bytes. For an index entry that is stored in several parts (`parts.py`), it is their total size.
    - `attempt` is what a writer has tried to do. It is None for an indexer's message, or for a malformed one.
    - `is_index` is true for an index entry.
    - `is_malformed` is true if the message cannot be decoded, or was stored under another stream's subject.
    """

    sequence: int
    time: LogTimeNs
    size: int
    attempt: Attempt | None
    is_index: bool = False
    is_malformed: bool = False
