"""Decoder input and output types (architecture, vocabulary)."""

from collections.abc import Sequence
from typing import NamedTuple

from ordinal.exchange.records.positions import Nanoseconds, Position, StreamPosition


class Record(NamedTuple):
    """One sequenced message. The stream name identifies the writer; the payload carries everything else."""

    position: Position
    stream: str
    stream_position: StreamPosition
    event_time: Nanoseconds
    sequencing_time: Nanoseconds
    payload: bytes


Destination = tuple[str, str]
"""A partition and a stream in it."""

Outputs = Sequence[tuple[Destination, bytes]]
"""The (destination, payload) pairs that a decoder derives from one record.

An output's stream position is the number of earlier outputs to that stream (architecture, rule 2).
"""
