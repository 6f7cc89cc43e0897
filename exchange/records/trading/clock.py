"""The `clock` stream, and the `heartbeat` stream in which a matcher acknowledges each tick.

Tick k is at stream position k and has an empty payload (architecture, time and reference data). An idle matcher writes
nothing to the tape. Its heartbeats let readers tell an idle matcher from a stalled one.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.runtime.times import UtcNs

STREAM = "clock"
TICK_PAYLOAD = b""

BASE_TICK_MS = 100
"""The length of a *base tick*, the unit of the durations that are counted in ticks, such as `grace_ticks`.

It is also the tick interval of a partition whose reference data does not set one.
"""
BASE_TICKS_PER_SECOND = 1000 // BASE_TICK_MS
TICK_INTERVALS_MS = (100, 200, 500, 1000)
"""The allowed tick intervals. Each divides a second evenly, so a day or a grace period always ends on a tick."""

HEARTBEAT_STREAM = "heartbeat"


class MatcherHeartbeat(Payload, frozen=True, tag=Kind.MATCHER_HEARTBEAT.value):
    """The matcher has processed clock tick number `tick`, which was sequenced at `tick_time`."""

    tick: int
    tick_time: UtcNs


decode_heartbeat: Callable[[bytes], MatcherHeartbeat] = msgspec.msgpack.Decoder(MatcherHeartbeat).decode
"""Decode and validate a matcher heartbeat. Raises one of DECODE_ERRORS if it is malformed."""
