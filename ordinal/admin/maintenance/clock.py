"""Reads venue time, and runs `ordinal admin accept-clock`, which sets it to the system clock (decision 94)."""

import asyncio
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from exchange.hosting.polling import INTERVAL_S
from exchange.record_text import time_text
from exchange.records.authors import Origin
from exchange.records.platform import venue_time
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS, ClockAccepted
from exchange.records.trading.clock import TICK_INTERVALS_MS
from exchange.runtime.reasons import reason_of
from exchange.runtime.times import UtcNs
from exchange.streams.api import LogError
from exchange.streams.venue_time import VenueClock
from exchange.telemetry.log import logger
from exchange.telemetry.status import Check
from ordinal.admin.attribution import Attribution, encode_checked
from ordinal.admin.operator_peer import Authorize, operator_peer
from ordinal.config.venue import Venue
from ordinal.errors import CommandError, UnreachableError
from ordinal.history.venue_log import explain_silence, fetch_partitions, partitions_changed_error
from ordinal.monitor.health import CLOCK_CHECK, read_clock

log = logger()

_BY_CONFIG = Attribution(Origin.CONFIG.value, "venue.accept_clock is set")
_NEXT_TICK_S = 1.5 * max(TICK_INTERVALS_MS) / 1000
"""How long `accept_clock` waits for the next clock tick.

Gateways learn venue time from clock ticks, and may reject orders until that tick has reached them.
"""


async def accept_clock(
    venue: Venue, data_dir: Path, attribution: Attribution, authorize: Authorize | None = None
) -> str:
    """Publish ClockAccepted unless venue time agrees with the system clock, and return a summary.

    Raises UnreachableError if the venue is not running, UsageError if it has other partitions than the config, and
    CheckFailedError if a record is not confirmed. The command can then be repeated.
    """
    worst = await _fetch_worst_clock(venue, data_dir)
    if worst.agrees:
        return "venue time agrees with the system clock; nothing was published"
    lines = [f"venue time set from {time_text(worst.time)} to {time_text(worst.reading)}"]
    async with operator_peer(venue, data_dir, authorize=authorize) as peer:
        for partition in venue.partitions:
            await peer.open(partition, venue_time.STREAM)
        # Read the clocks again. Another operator may have accepted the clock while this command waited for the streams.
        for partition, clock in (await _fetch_clocks(venue, data_dir)).items():
            payload = encode_checked(ClockAccepted(clock.time, attribution.who, attribution.why))
            confirmation = await peer.publish(partition, venue_time.STREAM, [payload], repeatable=True)
            lines.append(confirmation.location)
    await asyncio.sleep(_NEXT_TICK_S)
    return "\n".join(lines)


async def check_clock(venue: Venue, data_dir: Path) -> VenueClock | None:
    """Return the clock of a partition whose venue time disagrees with the system clock, or None if all agree.

    With `venue.accept_clock`, accept the system clock instead, and return None. A failure is only logged, because the
    monitors keep checking.
    """
    try:
        clock = await _fetch_worst_clock(venue, data_dir)
        if clock.agrees:
            return None
        if not venue.accept_clock:
            return clock
        await accept_clock(venue, data_dir, _BY_CONFIG)
        log.warning("clock accepted", was=time_text(clock.time), now=time_text(clock.reading))
    except (CommandError, LogError) as error:
        log.info("clock not checked yet", reason=reason_of(error))
    return None


async def follow_clock(venue: Venue, data_dir: Path, list_checks: Callable[[], Sequence[Check]]) -> None:
    """Accept every step of the system clock, such as after a laptop's sleep. Never returns.

    This is for a venue that sets `venue.accept_clock`.
    """
    while True:
        await asyncio.sleep(INTERVAL_S)
        if any(check.name == CLOCK_CHECK for check in list_checks()):
            await check_clock(venue, data_dir)


async def fetch_venue_time(venue: Venue, data_dir: Path) -> UtcNs:
    """Return the latest venue time that a partition reports. Raises UnreachableError if the venue is not running."""
    return max(clock.time for clock in (await _fetch_clocks(venue, data_dir)).values())


async def estimate_venue_time(venue: Venue, data_dir: Path) -> UtcNs:
    """Return the sequencing time that a record would get now.

    A cluster reports only the time of its latest record. So the system clock is used, if it is only a little ahead.
    """
    reached, reading = await fetch_venue_time(venue, data_dir), time.time_ns()
    return reading if 0 <= reading - reached <= MAX_CLOCK_STEP_NS else reached


async def _fetch_worst_clock(venue: Venue, data_dir: Path) -> VenueClock:
    return max((await _fetch_clocks(venue, data_dir)).values(), key=lambda clock: abs(clock.time - clock.reading))


async def _fetch_clocks(venue: Venue, data_dir: Path) -> dict[str, VenueClock]:
    status = await fetch_partitions(venue, data_dir)
    if status is None:
        raise UnreachableError(f"{await explain_silence(venue, data_dir)}; repeat this once the venue runs")
    if {partition.name for partition in status} != set(venue.partitions):
        raise partitions_changed_error(venue, status)
    return {partition.name: read_clock(partition) for partition in status}
