"""Records of each partition's `streams` stream: stream numbers and stream ownership.

The appender writes these records.
"""

from typing import NamedTuple

import msgpack

from exchange.records.kinds import Kind


class StreamBound(NamedTuple):
    """Binds a stream number to a stream name, from this position on."""

    kind: int
    number: int
    name: str


class StreamOwned(NamedTuple):
    """Makes the holder of `fencing_token` the stream's only writer. Lower tokens are rejected permanently.

    `owner` is the process name.
    """

    kind: int
    number: int
    fencing_token: int
    owner: str


def binding_payload(number: int, name: str) -> bytes:
    """Encode a StreamBound record."""
    payload: bytes = msgpack.packb(StreamBound(Kind.STREAM_BOUND, number, name))
    return payload


def owner_payload(number: int, fencing_token: int, owner: str) -> bytes:
    """Encode a StreamOwned record."""
    payload: bytes = msgpack.packb(StreamOwned(Kind.STREAM_OWNED, number, fencing_token, owner))
    return payload


def decode_binding(payload: bytes) -> StreamBound | StreamOwned:
    """Decode a record of the `streams` stream."""
    fields = msgpack.unpackb(payload)
    return StreamBound(*fields) if fields[0] == Kind.STREAM_BOUND else StreamOwned(*fields)
