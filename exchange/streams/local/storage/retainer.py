"""Sees to retention while the sequencer runs: one segment after another, off the loop."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from exchange.streams.local.storage.disk import Worker
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.retention import KEEP, Retention, free_point, journal_tails, last_time, retain
from exchange.streams.local.storage.segment import Segment
from exchange.streams.log_error import LogError
from exchange.telemetry.log import logger
from exchange.telemetry.reasons import reason_of
from exchange.telemetry.status import ProcessStatus

LOOK_S = 10.0
_SECOND_NS = 1_000_000_000
log = logger()


class Retainer:
    """`committed` says how far every committer has synced the log, `wall_clock` what time it is."""

    def __init__(
        self,
        source: Log,
        retention: Retention,
        committed: Callable[[], int],
        wall_clock: Callable[[], int],
        look_s: float = LOOK_S,
    ) -> None:
        self._look_s = look_s
        self._log = source
        self.retention = retention
        self._committed = committed
        self._wall_clock = wall_clock
        self._seen_to = 0
        self._free_point = 0
        self._loop = asyncio.get_running_loop()
        self._worker = None if retention.history == KEEP else source.reader.disk.worker()

    async def run(self) -> None:
        """Look for what is due until cancelled. What fails is said, and tried again at the next look."""
        while self._worker is not None:
            await asyncio.sleep(self._look_s)
            try:
                await self._see_to_what_is_due(self._worker)
            except Exception as error:
                # Trading goes on, whatever is wrong with old history.
                segment = self._log.reader.segments[self._seen_to]
                mistake = not isinstance(error, LogError | OSError)
                log.warning(
                    "segment not archived", segment=str(segment.path), reason=reason_of(error), exc_info=mistake
                )

    async def _see_to_what_is_due(self, worker: Worker) -> None:
        if not self._next_is_old():
            return
        reader = self._log.reader
        # Once a look: it takes many indexes to find, and the loop has better to do.
        self._free_point = free_point(reader, self.retention.checkpoints, self._committed())
        journals, end = journal_tails(reader), self._log.end
        # A crash may take the end of a journal back, and then what was before it is needed.
        while self._committed() < end:  # noqa: ASYNC110 - there is no hurry, and nobody is to be bothered with it
            await asyncio.sleep(self._look_s)
        while self._next_is_old() and reader.segments[self._seen_to + 1].base <= self._free_point:
            segment = reader.segments[self._seen_to]
            done: asyncio.Future[bool] = self._loop.create_future()
            worker.submit(partial(self._retain, segment, journals, done))
            if await done:
                log.info("segment archived", segment=str(segment.archive_path), history=self.retention.history)
            self._seen_to += 1

    def _next_is_old(self) -> bool:
        reader = self._log.reader
        if self._seen_to + 1 >= len(reader.segments):
            return False
        youngest = last_time(reader.disk, reader.segments[self._seen_to])
        return youngest is not None and youngest <= self._wall_clock() - self.retention.age_s * _SECOND_NS

    def _retain(self, segment: Segment, journals: Mapping[int, int], done: asyncio.Future[bool]) -> None:
        """In the worker's thread."""
        outcome: bool | Exception
        try:
            outcome = retain(self._log.reader.disk, segment, self.retention, journals)
        except Exception as error:
            outcome = error
        self._loop.call_soon_threadsafe(_settle, done, outcome)

    def status(self) -> ProcessStatus:
        """What becomes of history, and from which log offset on it was needed when some was last old enough."""
        return {"history": self.retention.history, "free_point": self._free_point, "segments": self._seen_to}


def _settle(done: asyncio.Future[bool], outcome: bool | Exception) -> None:
    if done.done():
        return  # nobody waits any more: the sequencer has stopped
    if isinstance(outcome, Exception):
        done.set_exception(outcome)
    else:
        done.set_result(outcome)
