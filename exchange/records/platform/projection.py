"""The definition of a projection, and the records of its stream.

A projection copies the records of a partition that match a filter to a stream of their own.
"""

from typing import NamedTuple

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.runtime.times import UtcNs

STREAMS = "projection/"
"""The name prefix of projection streams. No decoder reads them."""


class ProjectionEntry(NamedTuple):
    """A `[projection.NAME]` config table: the input partition, the output partition and the filter.

    `key` selects the filter: `instrument`, `fills_of`, `account` or `records`. `value` is what that filter matches: a
    symbol, a participant, an account, or a kind name such as `trade`.
    """

    partition: str
    into: str
    key: str
    value: str


def kind_of_projection(name: str) -> str:
    """Return a projection's decoder kind. Each projection is a kind of its own, because each has different output."""
    return f"projection.{name}"


class Projected(Payload, frozen=True, tag=Kind.PROJECTED.value):
    """Wraps the record at `stream_position` of `stream` in `partition`, with its original `sequencing_time`."""

    partition: str
    stream: str
    stream_position: int
    sequencing_time: UtcNs
    record: bytes


class NotProjected(Payload, frozen=True, tag=Kind.NOT_PROJECTED.value):
    """The record at `stream_position` of `stream` was quarantined, so it was not tested against the filter."""

    partition: str
    stream: str
    stream_position: int


class InstrumentMoved(Payload, frozen=True, tag=Kind.INSTRUMENT_MOVED.value):
    """The instrument `symbol` has moved from `partition` to `moved_to`.

    The projection gets no further records of this instrument, unless it moves back.
    """

    partition: str
    symbol: str
    moved_to: str


class FilterChanged(Payload, frozen=True, tag=Kind.FILTER_CHANGED.value):
    """The projection's config has changed. The following records match the filter `key` = `value`."""

    key: str
    value: str


ProjectionRecord = Projected | NotProjected | InstrumentMoved | FilterChanged
"""A record of a projection's stream. All kinds except Projected warn the reader that records may be missing."""


def projection_stream(partition: str, name: str) -> str:
    """Return the stream name of a projection of `partition`. It cannot clash with a user stream."""
    return f"{STREAMS}{partition}/{name}"
