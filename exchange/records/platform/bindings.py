"""Records of every partition's `streams` stream: what its stream numbers stand for, and whose a stream is.

The appender writes them itself.
"""

from typing import NamedTuple

import msgpack

from exchange.records.kinds import Kind


class StreamBound(NamedTuple):
    """From here on a number stands for the stream of this name."""

    kind: int
    number: int
    name: str


class StreamOwned(NamedTuple):
    """From here on a stream has one writer: whoever opened it with this incarnation. Lower ones are rejected for ever.

    `owner` is the process.
    """

    kind: int
    number: int
    fencing_token: int
    owner: str


def binding_payload(number: int, name: str) -> bytes:
    """The record that binds a stream number to a name."""
    payload: bytes = msgpack.packb(StreamBound(Kind.STREAM_BOUND, number, name))
    return payload


def owner_payload(number: int, fencing_token: int, owner: str) -> bytes:
    """The record that gives a stream to an owner."""
    payload: bytes = msgpack.packb(StreamOwned(Kind.STREAM_OWNED, number, fencing_token, owner))
    return payload


def binding_of(payload: bytes) -> StreamBound | StreamOwned:
    """A record of the binding stream."""
    fields = msgpack.unpackb(payload)
    return StreamBound(*fields) if fields[0] == Kind.STREAM_BOUND else StreamOwned(*fields)
