"""The catalog: one index of reference data and operator commands for all sealed segments. Sans-I/O.

Processes read these streams from position 0 at every start, and any segment may have some of their records. Without the
catalog, each of those reads would search the segments' own indexes (architecture, rule 14).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable

import msgspec

from exchange.records.partitions import SESSION
from exchange.streams.local.storage.log_table import SegmentIndex, StreamKey
from exchange.streams.local.storage.segment import Range
from exchange.streams.retention import matches_any


class _Entries(msgspec.Struct, array_like=True):
    """One stream's index entries, as parallel lists of their first stream positions, start offsets and end offsets."""

    positions: list[int] = []
    offsets: list[int] = []
    ends: list[int] = []


_NO_ENTRIES = _Entries()


class Catalog(msgspec.Struct, forbid_unknown_fields=True):
    """A copy of the index entries of the streams that match `patterns`, from the log's first `segments` segments."""

    patterns: tuple[str, ...] = ()
    segments: int = 0
    entries: dict[StreamKey, _Entries] = {}

    def lists(self, partition_name: str, stream_name: str) -> bool:
        """Return whether the catalog covers a stream. A covered stream may have no entries."""
        # Never cover the session partition. Its journals are named after their sessions, so one could match a pattern
        # such as `operator` by accident. The catalog would then keep pointing to old journal records after retention
        # had removed them.
        return partition_name != SESSION and matches_any(stream_name, self.patterns)

    def add(self, index: SegmentIndex, streams: Iterable[StreamKey]) -> None:
        """Copy the entries of `streams` from a segment's index. Segments must be added in order."""
        for stream in streams:
            for position, offset, end in index.stream_entries(stream):
                entries = self.entries.setdefault(stream, _Entries())
                entries.positions.append(position)
                entries.offsets.append(offset)
                entries.ends.append(end)

    def find_position(self, stream: StreamKey, position: int) -> int:
        """Return the log offset of the last entry that starts at or below a stream position, or 0 if there is none."""
        entries = self.entries.get(stream, _NO_ENTRIES)
        count = bisect_right(entries.positions, position)
        return entries.offsets[count - 1] if count else 0

    def find_next(self, streams: Iterable[StreamKey], start: int) -> int | None:
        """Return the lowest log offset, at or after `start`, at which an entry of any of `streams` begins, or None."""
        found = []
        for stream in streams:
            offsets = self.entries.get(stream, _NO_ENTRIES).offsets
            if (following := bisect_left(offsets, start)) < len(offsets):
                found.append(offsets[following])
        return min(found, default=None)

    def list_ranges(self, stream: StreamKey, start: int, stop: int) -> Iterable[Range]:
        """Return the log offset range of each entry of a stream that begins at or after `start` and before `stop`."""
        entries = self.entries.get(stream, _NO_ENTRIES)
        wanted = slice(bisect_left(entries.offsets, start), bisect_left(entries.offsets, stop))
        return zip(entries.offsets[wanted], entries.ends[wanted], strict=True)
