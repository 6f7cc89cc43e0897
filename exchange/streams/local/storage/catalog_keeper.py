"""Extends the sequencer's catalog as segments are sealed, and keeps it in a hint for the next start."""

import asyncio

import msgspec

from ordinal.exchange.streams.api import LogError
from ordinal.exchange.streams.local.storage.catalog import Catalog
from ordinal.exchange.streams.local.storage.hints import load_hint, save_hint
from ordinal.exchange.streams.local.storage.log import Log
from ordinal.exchange.streams.local.storage.log_table import SequencerStart
from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.reasons import reason_of

_POLL_S = 10.0
log = logger()


class _Prefix(msgspec.Struct):
    """Identifies the blocks below the log offset `end`. A log that was cut there and continued has another start."""

    end: int
    starts: list[SequencerStart]


class _SavedCatalog(msgspec.Struct):
    prefix: _Prefix
    catalog: Catalog


class CatalogKeeper:
    """Gives a log's reader the catalog of the streams that match `patterns`.

    A saved catalog is used only if it describes this log. Otherwise `update` builds it again from the indexes.
    """

    def __init__(self, source: Log, patterns: tuple[str, ...]) -> None:
        self._reader = source.reader
        self._path = source.directory / "catalog"
        self._failure = ""
        self._reader.catalog = self._load(patterns) or Catalog(patterns)
        self._saved_segments = self._reader.catalog.segments

    def _load(self, patterns: tuple[str, ...]) -> Catalog | None:
        saved = load_hint(self._reader.disk, self._path, _SavedCatalog)
        if saved is None or saved.catalog.patterns != patterns or saved.catalog.segments > self._reader.last_written:
            return None
        return saved.catalog if saved.prefix == self._identify(saved.catalog.segments) else None

    def _identify(self, segments: int) -> _Prefix:
        end = self._reader.segments[segments].base
        return _Prefix(end, [start for start in self._reader.table.starts if start.offset < end])

    async def run(self) -> None:
        """Update the catalog from time to time, until cancelled."""
        while True:
            await asyncio.sleep(_POLL_S)
            await self.update()

    async def update(self) -> None:
        """Add the sealed segments that the catalog lacks, and save it.

        A failure is only logged, because a read uses the segments' own indexes wherever the catalog ends.
        """
        catalog = self._reader.catalog
        if self._saved_segments == self._reader.last_written:
            return
        try:
            for _ in self._reader.extend_catalog():
                await asyncio.sleep(0)
            save_hint(self._reader.disk, self._path, _SavedCatalog(self._identify(catalog.segments), catalog))
        except (LogError, OSError) as error:
            if reason_of(error) != self._failure:
                log.warning("log catalog not updated; starts may be slower", reason=reason_of(error))
            self._failure = reason_of(error)
        else:
            self._saved_segments, self._failure = catalog.segments, ""
