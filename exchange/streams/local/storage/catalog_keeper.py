"""Extends the sequencer's catalog as segments are sealed, and saves it in a hint file for the next start."""

import asyncio
from pathlib import Path

import msgspec

from exchange.runtime.reasons import reason_of
from exchange.streams.api import LogError
from exchange.streams.local.storage.catalog import Catalog
from exchange.streams.local.storage.hints import load_hint, save_hint
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.log_reader import LogReader
from exchange.streams.local.storage.log_table import SequencerStart
from exchange.telemetry.failure_streak import FailureStreak
from exchange.telemetry.log import logger

CATALOG_FILE = "catalog"
_POLL_S = 10.0
log = logger()


class _Prefix(msgspec.Struct):
    """A fingerprint of a log's first `end` bytes: the sequencer starts that are recorded in them.

    Suppose that the log is truncated below `end` and then grows again. The new part begins with a new sequencer start,
    so the fingerprint changes.
    """

    end: int
    starts: list[SequencerStart]


class _SavedCatalog(msgspec.Struct):
    prefix: _Prefix
    catalog: Catalog


def _identify(reader: LogReader, segments: int) -> _Prefix:
    end = reader.segments[segments].base
    return _Prefix(end, [start for start in reader.table.starts if start.offset < end])


def load_catalog(reader: LogReader, path: Path) -> Catalog | None:
    """Return the catalog at `path`, or None if it is missing, is damaged or describes another log."""
    saved = load_hint(reader.disk, path, _SavedCatalog)
    if saved is None or not 0 < saved.catalog.segments <= reader.last_written:
        return None
    return saved.catalog if saved.prefix == _identify(reader, saved.catalog.segments) else None


def is_catalog_misleading(reader: LogReader, path: Path) -> bool:
    """Return whether the catalog at `path` looks valid to a sequencer, but contradicts the segments' indexes.

    As a side effect, this replaces the catalog of `reader`. Raises LogError or OSError.
    """
    if (saved := load_catalog(reader, path)) is None:
        return False
    reader.catalog = Catalog(saved.patterns)
    for _ in reader.extend_catalog(saved.segments):
        pass
    return reader.catalog != saved


class CatalogKeeper:
    """Maintains the catalog of a log's reader, for the streams that match `patterns`.

    A saved catalog is used only if it describes this log. Otherwise `update` builds it again from the indexes.
    """

    def __init__(self, source: Log, patterns: tuple[str, ...]) -> None:
        self._reader = source.reader
        self._path = source.directory / CATALOG_FILE
        self.failures = FailureStreak()
        saved = load_catalog(self._reader, self._path)
        self._reader.catalog = saved if saved is not None and saved.patterns == patterns else Catalog(patterns)
        self._saved_segments = self._reader.catalog.segments

    async def run(self) -> None:
        """Update the catalog from time to time, until cancelled."""
        while True:
            await asyncio.sleep(_POLL_S)
            await self.update()

    async def update(self) -> None:
        """Add the sealed segments that the catalog lacks, and save it.

        A failure only degrades health. Reads still work: for a segment that the catalog lacks, they use the segment's
        own index.
        """
        catalog = self._reader.catalog
        if self._saved_segments == self._reader.last_written:
            return
        try:
            for _ in self._reader.extend_catalog(self._reader.last_written):
                await asyncio.sleep(0)
            save_hint(self._reader.disk, self._path, _SavedCatalog(_identify(self._reader, catalog.segments), catalog))
        except (LogError, OSError) as error:
            if reason_of(error) != self.failures.reason:
                log.warning("log catalog not updated; starts may be slower", reason=reason_of(error))
            self.failures.add(reason_of(error))
        else:
            self._saved_segments = catalog.segments
            self.failures.clear()
