"""The record with which the operator sets venue time to the system clock (decision 94).

Venue time is the sequencing time that a partition would assign now. It follows the system clock, unless that clock
steps back or far ahead. The operator can then accept the new time with a ClockAccepted.
"""

from collections.abc import Callable

import msgspec

from exchange.records.codec import Payload, try_decode
from exchange.records.kinds import Kind
from exchange.runtime.times import DAY_NS, UtcNs

STREAM = "_time"
"""The stream of ClockAccepted in every partition. Retention never removes it.

No CompID starts with an underscore, so the name cannot clash with that of a session journal.
"""

MAX_CLOCK_STEP_DAYS = 7
"""The longest forward step of the system clock that venue time follows without a ClockAccepted."""
MAX_CLOCK_STEP_NS = MAX_CLOCK_STEP_DAYS * DAY_NS


class ClockAccepted(Payload, frozen=True, tag=Kind.CLOCK_ACCEPTED.value):
    """Declares the system clock correct, and sets venue time to it.

    The record's sequencing time is the system clock's time, however far that is from venue time. This is the only
    record at which sequencing time can decrease. `previous_time` is venue time just before it.
    """

    previous_time: UtcNs
    who: str
    why: str


_decode: Callable[[bytes], ClockAccepted] = msgspec.msgpack.Decoder(ClockAccepted).decode


def decode_clock_accepted(payload: bytes) -> ClockAccepted:
    """Decode a record of the stream. Raises one of DECODE_ERRORS if it is malformed."""
    return _decode(payload)


def measure_step_back_ns(payload: bytes, now: UtcNs) -> int:
    """Return how far a ClockAccepted set venue time back, or 0 if it did not. `now` is the record's sequencing time."""
    record = try_decode(decode_clock_accepted, payload)
    return 0 if record is None else max(0, record.previous_time - now)
