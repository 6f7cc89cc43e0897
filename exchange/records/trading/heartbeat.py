"""The `heartbeat` stream of a symbol partition: the matcher acknowledges each clock tick.

An idle matcher writes nothing to the tape, so the tape alone cannot distinguish it from a stalled one.
"""

from collections.abc import Callable

import msgspec

from ordinal.exchange.records.codec import Payload
from ordinal.exchange.records.kinds import Kind

STREAM = "heartbeat"


class MatcherHeartbeat(Payload, frozen=True, tag=Kind.MATCHER_HEARTBEAT.value):
    """The matcher has processed clock tick number `tick`, which was sequenced at `tick_time` (nanoseconds UTC)."""

    tick: int
    tick_time: int


decode_heartbeat: Callable[[bytes], MatcherHeartbeat] = msgspec.msgpack.Decoder(MatcherHeartbeat).decode
"""Decode and validate a matcher heartbeat. Raises one of DECODE_ERRORS if it is malformed."""
