"""Lets the decoders that read a partition share the audit's pass over their output in that partition."""

from collections import OrderedDict
from collections.abc import Callable, Iterator

from exchange.records.positions import End, Position
from exchange.streams.api import History, ReadRun

MAX_BYTES = 32 * 1024 * 1024
"""About the most memory that the kept runs take. A decoder that is further behind reads the log itself."""
_OBJECT_BYTES = 100
"""The allowance for the Python objects of a record."""


class RecentRuns:
    """Reads a partition once, and keeps the latest runs for readers that are a little behind."""

    def __init__(self, log: History, partition: str) -> None:
        self._log = log
        self._partition = partition
        self._runs: OrderedDict[int, tuple[ReadRun, int]] = OrderedDict()
        """Each run with its size, by the position at which the run before it ends."""

    def read(self, first: Position, end: End, wants: Callable[[str], bool]) -> Iterator[ReadRun]:
        """Yield and keep the runs of `History.runs`. `wants` must select every stream that a follower wants."""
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
        """Yield the runs of `History.runs`: those that are kept, and from the first that is not, those of the log."""
        while (kept := self._runs.get(first)) is not None:
            run = kept[0]
            following = run.position + len(run.payloads)
            if following > end:
                break
            first = Position(following)
            if wants(run.stream):
                yield run
        yield from self._log.runs(self._partition, first, end, wants)
