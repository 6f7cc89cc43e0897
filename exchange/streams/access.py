"""Access control for streams. It is based on the process name with which a peer authenticated in its HELLO."""

from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase


@dataclass(frozen=True, slots=True)
class Access:
    """One process's permissions in one partition. `reads` and `writes` are stream names, with `*` for any text."""

    process: str
    partition: str
    reads: tuple[str, ...]
    writes: tuple[str, ...]


class AccessTable:
    """The access entries of a venue, by process and partition."""

    def __init__(self, entries: Iterable[Access]) -> None:
        self._entries = {(entry.process, entry.partition): entry for entry in entries}
        self._processes = {process for process, _ in self._entries}

    def knows(self, process: str) -> bool:
        """Whether any entry names this process."""
        return process in self._processes

    def may_write(self, process: str, partition: str, stream: str) -> bool:
        """Whether the process may open the stream for writing."""
        entry = self._entries.get((process, partition))
        return entry is not None and _matches(entry.writes, stream)

    def writers(self, partition: str, stream: str) -> set[str]:
        """Return the processes that may open the stream for writing."""
        return {process for process in self._processes if self.may_write(process, partition, stream)}

    def may_read(self, process: str, partition: str, streams: Iterable[str] | None) -> bool:
        """Whether the process may read the streams; None means the whole partition."""
        entry = self._entries.get((process, partition))
        if entry is None:
            return False
        return all(_matches(entry.reads, stream) for stream in (("*",) if streams is None else streams))

    def may_see_ends(self, process: str, partition: str, streams: Iterable[str]) -> bool:
        """Whether the process may query the ends of the partition and of `streams`.

        It needs an entry for the partition, and permission to read or to write each of the streams.
        """
        entry = self._entries.get((process, partition))
        return entry is not None and all(_matches(entry.reads + entry.writes, stream) for stream in streams)


def _matches(patterns: Iterable[str], stream: str) -> bool:
    return any(fnmatchcase(stream, pattern) for pattern in patterns)
