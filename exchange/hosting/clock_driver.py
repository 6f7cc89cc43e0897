"""Publishes clock ticks at wall-clock multiples of the tick interval."""

import asyncio
import time

from exchange.records.trading.clock import STREAM, TICK_PAYLOAD
from exchange.streams.api import StreamClient
from exchange.symbol_partition.clock_pair import TICK_INTERVAL_MS, Clock
from exchange.telemetry.status import DecoderStatus

_HALF_NS = TICK_INTERVAL_MS * 1_000_000 // 2


class ClockDriver:
    """Drives one clock replica of a partition."""

    def __init__(self, partition: str, tag: str, client: StreamClient) -> None:
        self._partition = partition
        self._tag = tag
        self._clock = Clock()
        self._writer = client.publication(partition, STREAM, tag)
        self._ticked_ns = time.monotonic_ns()
        self._loop = asyncio.get_running_loop()
        self._schedule()

    def _schedule(self) -> None:
        now = time.time_ns()
        half = now // _HALF_NS + 1
        self._loop.call_later((half * _HALF_NS - now) / 1_000_000_000, self._on_half_interval, half % 2 == 0)

    def _on_half_interval(self, is_tick: bool) -> None:
        self._schedule()
        if not self._writer.is_open:
            return  # ticks are not queued while the sequencer is unreachable
        if not is_tick:
            self._clock.between_ticks(self._writer.end)
            return
        position = self._clock.tick(self._writer.end)
        if position is not None:
            self._ticked_ns = time.monotonic_ns()
            self._writer.continue_from(position)
            self._writer.stage([TICK_PAYLOAD])

    def status(self) -> DecoderStatus:
        """Return the clock's status. `position` is the end of its stream."""
        return DecoderStatus(
            kind="clock",
            tag=self._tag,
            partition=self._partition,
            position=self._writer.end,
            input_end=self._writer.end,
            age_ns=time.monotonic_ns() - self._ticked_ns,
        )
