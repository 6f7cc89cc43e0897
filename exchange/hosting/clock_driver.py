"""Publishes clock ticks at wall-clock multiples of the tick interval.

Both replicas publish identical ticks, and the duplicate is absorbed: tick k is at stream position k, and all ticks have
the same payload. A replica does not count its own ticks, but publishes at the stream end that it last observed. It can
therefore take over even after it has missed some ticks.
"""

import asyncio
import time

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.records.trading.clock import STREAM, TICK_PAYLOAD
from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.tasks import spawn
from exchange.runtime.times import MILLISECOND_NS, SECOND_NS
from exchange.streams.api import StreamClient
from exchange.telemetry.log import logger
from exchange.telemetry.status import DecoderStatus

_TIMER_ERROR_NS = 2 * MILLISECOND_NS
"""The margin that is added to each tick's timer, because an event loop timer can fire this much too early.

A tick must not be early. If the tick that is due at `day_end` came just before that time, the trading day would not end
until the next tick.
"""

log = logger()


class Clock:
    """Chooses the stream position of each tick: the stream's end as observed half an interval earlier.

    Both replicas tick at the same moments. If a replica read the end only then, it would sometimes already see the
    other replica's tick. It would publish a second tick after it, and so double the tick rate.
    """

    def __init__(self) -> None:
        self._observed_end: StreamEnd | None = None

    def between_ticks(self, end: StreamEnd) -> None:
        """Record the stream end, half an interval before a tick."""
        self._observed_end = end

    def tick(self, end: StreamEnd) -> StreamPosition | None:
        """Return the position at which to publish this tick, given the current stream `end`.

        Returns None if no end has been observed yet. If a new epoch truncated the stream below the observed end, the
        tick continues from the surviving end.
        """
        return None if self._observed_end is None else StreamPosition(min(self._observed_end, end))


class ClockDriver:
    """Drives one clock replica of a partition."""

    def __init__(self, partition: str, tag: str, client: StreamClient, interval_ms: int) -> None:
        self._partition = partition
        self._tag = tag
        self._interval_ns = interval_ms * MILLISECOND_NS
        self._clock = Clock()
        self._writer = client.publication(partition, STREAM, tag)
        self._ticked_ns = time.monotonic_ns()
        self._stopped = ""
        self._task = spawn(self._run(), self._fail)

    def _fail(self, error: Exception) -> None:
        """Stop like any other replica. The other roles of the process continue."""
        reason = kind_and_reason(error)
        log.error(
            "replica failed", decoder="clock", partition=self._partition, tag=self._tag, reason=reason, exc_info=error
        )
        self._stopped = f"failed with {reason}; restart its process"

    async def _run(self) -> None:
        await self._writer.wait_open()
        # In a new venue, publish the first tick at once, because the gateways wait for it. This tick is off schedule,
        # which is harmless: nothing that is timed by ticks has begun yet.
        if self._writer.end == 0:
            self._clock.between_ticks(self._writer.end)
            await self._tick()
        while True:
            self._clock.between_ticks(self._writer.end)
            await asyncio.sleep((self._interval_ns - time.time_ns() % self._interval_ns + _TIMER_ERROR_NS) / SECOND_NS)
            await self._tick()

    async def _tick(self) -> None:
        """Publish a tick, and wait half an interval. After an outage, one tick replaces all the missed ones."""
        await self._writer.wait_open()
        position = self._clock.tick(self._writer.end)
        if position is not None:
            self._ticked_ns = time.monotonic_ns()
            self._writer.continue_from(position)
            self._writer.stage([TICK_PAYLOAD])
        await asyncio.sleep(self._interval_ns / 2e9)

    def close(self) -> None:
        """Publish no more ticks."""
        self._task.cancel()

    def status(self) -> DecoderStatus:
        """Return the clock's status. `position` is the end of its stream."""
        return DecoderStatus(
            kind="clock",
            tag=self._tag,
            partition=self._partition,
            position=self._writer.end,
            input_end=self._writer.end,
            stopped=self._stopped,
            age_ns=time.monotonic_ns() - self._ticked_ns,
        )
