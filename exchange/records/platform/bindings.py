"""Records of each partition's `streams` stream: stream numbers and stream ownership.

The appender writes these records.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind


class StreamBound(Payload, frozen=True, tag=Kind.STREAM_BOUND.value):
    """Binds a stream number to a stream name, from this position on."""

    number: int
    name: str


class StreamOwned(Payload, frozen=True, tag=Kind.STREAM_OWNED.value):
    """Makes the holder of `fencing_token` the stream's only writer. Lower tokens are rejected permanently.

    `owner` is the process name.
    """

    number: int
    fencing_token: int
    owner: str


Binding = StreamBound | StreamOwned
decode_binding: Callable[[bytes], Binding] = msgspec.msgpack.Decoder(Binding).decode
