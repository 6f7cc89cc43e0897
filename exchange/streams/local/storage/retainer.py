"""Applies retention while the sequencer runs, one segment at a time, off the event loop."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.local.storage.disk import Worker
from ordinal.exchange.streams.local.storage.log import Log
from ordinal.exchange.streams.local.storage.retention import free_point, journal_tails, last_time, retain
from ordinal.exchange.streams.local.storage.segment import Segment
from ordinal.exchange.streams.retention import KEEP, Retention
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.reasons import reason_of
from ordinal.exchange.telemetry.status import RetentionStatus

POLL_S = 10.0
_SECOND_NS = 1_000_000_000
log = logger()


class Retainer:
    """The retention task. `committed` returns the log offset that every committer has synced, and `now` venue time."""

    def __init__(
        self,
        source: Log,
        retention: Retention,
        committed: Callable[[], int],
        now: Callable[[], int],
        poll_s: float = POLL_S,
    ) -> None:
        self._poll_s = poll_s
        self._log = source
        self.retention = retention
        self._committed = committed
        self._now = now
        self._processed = 0
        self._free_point = 0
        self._loop = asyncio.get_running_loop()
        self._worker = None if retention.history == KEEP else source.reader.disk.worker()

    async def run(self) -> None:
        """Poll for expired segments until cancelled. A failure is logged and retried at the next poll."""
        while self._worker is not None:
            await asyncio.sleep(self._poll_s)
            try:
                await self._archive_expired(self._worker)
            except Exception as error:
                # A problem with old history must not stop trading.
                segment = self._log.reader.segments[self._processed]
                unexpected = not isinstance(error, LogError | OSError)
                log.warning(
                    "segment not archived", segment=str(segment.path), reason=reason_of(error), exc_info=unexpected
                )

    async def _archive_expired(self, worker: Worker) -> None:
        if not self._is_next_expired():
            return
        reader = self._log.reader
        # Computed once per poll, because it reads many indexes on the event loop.
        self._free_point = free_point(reader, self.retention.checkpoints, self._committed())
        journals, end = journal_tails(reader), self._log.end
        # Wait until the journal tails are durable. If a crash lost them, earlier records would be needed.
        while self._committed() < end:  # noqa: ASYNC110 - not urgent, and polling keeps this off the commit path
            await asyncio.sleep(self._poll_s)
        while self._is_next_expired() and reader.segments[self._processed + 1].base <= self._free_point:
            segment = reader.segments[self._processed]
            done: asyncio.Future[bool] = self._loop.create_future()
            worker.submit(partial(self._retain, segment, journals, done))
            if await done:
                log.info("segment archived", segment=str(segment.archive_path), history=self.retention.history)
            self._processed += 1

    def _is_next_expired(self) -> bool:
        reader, now = self._log.reader, self._now()
        for index in range(self._processed, len(reader.segments) - 1):
            newest = last_time(reader.disk, reader.segments[index])
            # A segment that ends in the future was written before venue time was set back. It expires with the next.
            if newest is None or newest <= now:
                return newest is not None and newest <= now - self.retention.age_s * _SECOND_NS
        return False

    def _retain(self, segment: Segment, journals: Mapping[int, int], done: asyncio.Future[bool]) -> None:
        """Archive one segment. Runs on the worker thread."""
        outcome: bool | Exception
        try:
            outcome = retain(self._log.reader.disk, segment, self.retention, journals)
        except Exception as error:
            outcome = error
        self._loop.call_soon_threadsafe(_resolve, done, outcome)

    def status(self) -> RetentionStatus:
        """Return the policy, the free point as last computed, and the number of segments processed."""
        return RetentionStatus(history=self.retention.history, free_point=self._free_point, segments=self._processed)


def _resolve(done: asyncio.Future[bool], outcome: bool | Exception) -> None:
    if done.done():
        return  # cancelled because the sequencer has stopped
    if isinstance(outcome, Exception):
        done.set_exception(outcome)
    else:
        done.set_result(outcome)
