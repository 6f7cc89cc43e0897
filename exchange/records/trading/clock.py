"""The `clock` stream: tick k is stream position k and has the empty payload (architecture, time and reference data)."""

STREAM = "clock"
TICK_PAYLOAD = b""

BASE_TICK_MS = 100
"""The tick interval of a partition whose reference data sets none. Records and snapshots count time in base ticks."""
BASE_TICKS_PER_SECOND = 1000 // BASE_TICK_MS
TICK_INTERVALS_MS = (100, 200, 500, 1000)
"""The allowed tick intervals. Each divides a second, so the end of a day or of a grace period falls on a tick."""
