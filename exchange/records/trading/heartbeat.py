"""The `heartbeat` stream of a symbol partition: the matcher acknowledges each clock tick.

An idle matcher writes nothing to the tape, so the tape alone cannot distinguish it from a stalled one.
"""

from typing import NamedTuple

STREAM = "heartbeat"


class MatcherHeartbeat(NamedTuple):
    """The matcher has processed clock tick number `tick`, which was sequenced at `tick_time` (nanoseconds UTC)."""

    kind: int
    tick: int
    tick_time: int
