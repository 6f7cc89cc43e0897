"""Background verification of a log's sealed segments.

The scrub runs in small steps on the event loop of the sequencer or committer that keeps the log. A thread would compete
with orders for the interpreter lock.

Each pass goes from the newest segment to the oldest, because sessions and decoders are most likely to need the newest.
A pass can take weeks, so its progress is saved, and it resumes after a restart.
"""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

import msgspec

from exchange.runtime.reasons import kind_and_reason
from exchange.runtime.tasks import wait_for_first
from exchange.streams.local.storage.damage import Damage, verify_segment
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.hints import load_hint, save_hint
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.segment import Segment
from exchange.telemetry.log import logger

_STEP_BYTES = 8 * 1024
"""Bytes verified between pauses. It is small because orders wait during each step."""
_INTERVAL_S = 1.0
_HINT_FILE = "scrub"
log = logger()


class _Progress(msgspec.Struct):
    """The scrub's saved progress: the number of the next segment to verify, and the numbers of the damaged segments.

    A `next_number` of 0 means that a new pass is due, which starts at the newest sealed segment.
    """

    next_number: int = 0
    damaged: list[int] = []


def save_suspects(disk: Disk, directory: Path, numbers: list[int]) -> None:
    """Make the scrub verify these segments first after the next start, and discard its progress. Raises OSError."""
    save_hint(disk, directory / _HINT_FILE, _Progress(damaged=numbers))


class Scrubber:
    """Verifies segments in the background, and keeps `LogReader.damage` up to date.

    `reader` is a callable because truncating a log replaces its reader.
    """

    def __init__(self, reader: Callable[[], LogReader], bytes_per_s: int) -> None:
        self._reader = reader
        self._bytes_per_s = bytes_per_s
        self._next_number = 0
        self._suspects: list[int] = []
        """The numbers of the segments that were known to be damaged before this start, and are not verified yet."""
        self.failure = ""
        """The error that stopped the scrub, or "". Health reports it, because a stopped scrub finds no new damage."""

    async def run(self) -> None:
        """Scrub, and recheck known damage, until cancelled."""
        try:
            disk, path = self._reader().disk, self._reader().segments[0].path.with_name(_HINT_FILE)
            saved = load_hint(disk, path, _Progress) or _Progress()
            self._next_number, self._suspects = saved.next_number, list(saved.damaged)
            await wait_for_first(self._scrub(), self._watch(), self._keep_progress(path, saved))
        except Exception as error:  # trading continues without the scrub
            self.failure = kind_and_reason(error)
            log.error("log scrub stopped; restart the process to resume it", exc_info=error)

    async def _scrub(self) -> None:
        # First verify the segments that were damaged before the restart. Otherwise health would not report their damage
        # again until the regular scrub reached them, which can take weeks.
        while self._suspects:
            await self._scrub_if_sealed(self._suspects[-1])
            self._suspects.pop()
        while True:
            self._next_number = self._next_number or self._reader().last_written
            while self._next_number:
                await self._scrub_if_sealed(self._next_number)
                self._next_number -= 1
            await asyncio.sleep(_INTERVAL_S)

    async def _keep_progress(self, path: Path, saved: _Progress) -> None:
        while True:
            await asyncio.sleep(_INTERVAL_S)
            reader = self._reader()
            progress = _Progress(self._next_number, sorted({*self._suspects, *(each.number for each in reader.damage)}))
            if progress != saved:
                with contextlib.suppress(OSError):  # health reports a full or failing disk, and the scrub can go on
                    save_hint(reader.disk, path, progress)
                    saved = progress

    async def _scrub_if_sealed(self, number: int) -> None:
        reader = self._reader()
        # Skip a segment that is not sealed. A committer's log may have been truncated since `number` was chosen.
        if number <= reader.last_written:
            segment, following = reader.segments[number - 1 : number + 1]
            # If the process is out of descriptors or memory, skip the segment until the next scrub of the log.
            with contextlib.suppress(OSError):
                await self._scrub_segment(reader, segment, following.base)

    async def _scrub_segment(self, reader: LogReader, segment: Segment, stop: int) -> None:
        verified, offset = 0, segment.base
        for found in verify_segment(reader.disk, segment, segment.base, stop):
            if isinstance(found, Damage):
                reader.report_damage(found)
                verified, offset = verified + _STEP_BYTES, found.end
            else:
                block_offset, header, _ = found
                # Retention may have removed the bytes before this block. Skipping them takes time, so count them
                # towards the rate limit too, up to one step.
                removed = min(block_offset - offset, _STEP_BYTES)
                verified += removed + header.size
                offset = block_offset + header.size
            if verified >= _STEP_BYTES:
                await asyncio.sleep(verified / self._bytes_per_s)
                verified = 0
        await asyncio.sleep(_STEP_BYTES / self._bytes_per_s)

    async def _watch(self) -> None:
        logged: set[Segment] = set()
        while True:
            await asyncio.sleep(_INTERVAL_S)
            reader = self._reader()
            for segment, damage in list(reader.damage.items()):
                if segment not in logged:
                    log.error("log segment damaged", reason=str(damage))
                with contextlib.suppress(OSError):  # if out of descriptors or memory, retry in the next round
                    _recheck(reader, damage)
            logged = set(reader.damage)


def _recheck(reader: LogReader, damage: Damage) -> None:
    """Forget a segment's damage if the operator has accepted it, or if the first damaged block is readable again."""
    found = verify_segment(reader.disk, damage.segment, damage.offset, damage.offset + 1)
    if not any(isinstance(each, Damage) and not each.is_accepted(reader.disk) for each in found):
        del reader.damage[damage.segment]
        log.info("log segment damage cleared", segment=str(damage.segment.path))
