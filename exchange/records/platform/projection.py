"""Records of a projection's stream: those of one partition that have something in common, densely numbered.

A projection of a drop copy's scope has a stream for each user stream that it reads, `sym-1/ACME/desk` of `sym-1/ACME`,
with the records as they stand there.
"""

from typing import NamedTuple

from exchange.records.kinds import Kind

STREAMS = "projection/"
"""Begins the names of projections' streams. No decoder reads them."""


class Projected(NamedTuple):
    """A record as it stands at `stream_position` of `stream` in `partition`, sequenced there at `sequencing_time`."""

    kind: int
    partition: str
    stream: str
    stream_position: int
    sequencing_time: int
    record: bytes


class NotProjected(NamedTuple):
    """The record at `stream_position` of `stream` was quarantined: whether it belongs here cannot be said unread."""

    kind: int
    partition: str
    stream: str
    stream_position: int


def not_projected(partition: str, stream: str, stream_position: int) -> NotProjected:
    """A NotProjected with its kind filled in."""
    return NotProjected(Kind.NOT_PROJECTED, partition, stream, stream_position)


def projected(partition: str, stream: str, stream_position: int, sequencing_time: int, record: bytes) -> Projected:
    """A Projected with its kind filled in."""
    return Projected(Kind.PROJECTED, partition, stream, stream_position, sequencing_time, record)


def projection_stream(partition: str, name: str) -> str:
    """The stream of a projection of `partition`. Its name can be that of no participant's stream."""
    return f"{STREAMS}{partition}/{name}"


def projected_user_stream(stream: str, name: str) -> str:
    """What the projection `name` of a scope has of a user stream. Its name can be that of no participant's stream."""
    return f"{stream}/{name}"


def scope_projection_of(stream: str) -> str | None:
    """The name of the projection whose stream this is, in a user partition; None for a user stream and any other."""
    _, _, rest = stream.partition("/")
    _, _, name = rest.partition("/")
    return name if name and not stream.startswith(STREAMS) else None
