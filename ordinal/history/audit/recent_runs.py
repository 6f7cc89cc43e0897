"""Caches the runs that an audit has just read, so that a partition is read only once.

A matcher's input and output are in the same partition. The audit reads that partition to compare the output, and the
replay, which is a little behind, takes its input from this cache.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator

from exchange.records.positions import End, Position
from exchange.streams.api import History, ReadRun

MAX_BYTES = 32 * 1024 * 1024
"""The approximate size limit of the cache. A replay that is further behind reads the log itself."""
_OBJECT_BYTES = 100
"""The estimated memory overhead of a record's Python objects."""


class RecentRuns:
    """Reads a partition once, and keeps the latest runs for readers that are a little behind."""

    def __init__(self, log: History, partition: str) -> None:
        self._log = log
        self._partition = partition
        self._runs: OrderedDict[int, tuple[ReadRun, int]] = OrderedDict()
        """Each cached run with its size in bytes. The key is the position at which the previous run ends."""

    def read(self, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Yield and cache the runs of `History.runs`. `wants` must select every stream that `follow` will ask for."""
        position: int = first
        kept_bytes = 0
        for run in self._log.runs(self._partition, first, end, wants):
            size = sum(map(len, run.payloads)) + _OBJECT_BYTES * len(run.payloads)
            self._runs[position] = run, size
            position = run.position + len(run.payloads)
            kept_bytes += size
            while kept_bytes > MAX_BYTES:
                _, (_, size) = self._runs.popitem(last=False)
                kept_bytes -= size
            yield run

    def follow(self, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Yield the runs of `History.runs` from the cache. After the first cache miss, read the rest from the log."""
        while (kept := self._runs.get(first)) is not None:
            run = kept[0]
            following = run.position + len(run.payloads)
            if following > end:
                break
            first = Position(following)
            if wants(run.stream):
                yield run
        yield from self._log.runs(self._partition, first, end, wants)
