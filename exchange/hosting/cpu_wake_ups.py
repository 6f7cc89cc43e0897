"""Keeps CPUs out of sleep states while orders are arriving.

An idle CPU takes tens of microseconds to wake, and under light load an order pays that at every hop. With Linux PM
Quality of Service, a process writes the longest wake-up latency that it accepts to a device. The limit applies while
the process keeps the device open. A limit of 0 disables sleep states. That costs power, so this module sets the limit
only while orders are arriving.
"""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

from exchange.runtime.reasons import reason_of
from exchange.telemetry.log import logger

DEVICE = Path("/dev/cpu_dma_latency")
_ZERO_LATENCY = bytes(4)
"""0 µs, as the 32-bit integer that the device expects."""
POLL_MS = 100
log = logger()


class CpuLatencyGuard:
    """Keeps CPUs awake from the moment a counter changes until it has been unchanged for `quiet_ms`."""

    def __init__(self, quiet_ms: int) -> None:
        self._quiet_ms = quiet_ms
        self._descriptor: int | None = None
        self._last_count = 0
        self._idle_ms = 0

    def poll(self, count: int) -> None:
        """Sample the counter; call every POLL_MS. Raises OSError if the device is unavailable."""
        self._idle_ms = 0 if count != self._last_count else self._idle_ms + POLL_MS
        self._last_count = count
        if self._idle_ms >= self._quiet_ms:
            self.release()
        elif self._descriptor is None and self._idle_ms == 0:
            self._descriptor = os.open(DEVICE, os.O_WRONLY)
            os.write(self._descriptor, _ZERO_LATENCY)

    def release(self) -> None:
        """Allow CPUs to sleep."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


async def keep_awake_while_busy(count: Callable[[], int], quiet_ms: int) -> None:
    """Keep CPUs awake while the result of `count` keeps changing, and for `quiet_ms` afterwards.

    Runs until it is cancelled, or until the device fails. Returns immediately if `quiet_ms` is below POLL_MS, or if the
    device is not writable. By default, only root may write to it.
    """
    if quiet_ms < POLL_MS:
        return
    if not os.access(DEVICE, os.W_OK):
        log.info("CPU sleep states remain enabled", reason=f"{DEVICE} cannot be written")
        return
    guard = CpuLatencyGuard(quiet_ms)
    try:
        while True:
            await asyncio.sleep(POLL_MS / 1000)
            guard.poll(count())
    except OSError as error:
        log.warning("CPU sleep states remain enabled", reason=reason_of(error))
    finally:
        guard.release()
