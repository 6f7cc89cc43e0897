"""Tracks commit levels of symbol partitions, for sessions that require more than the venue's settle level."""

from collections.abc import Mapping

from ordinal.exchange.records.positions import End, Position, StreamEnd
from ordinal.exchange.streams.api import ReadRun, StreamClient


class PartitionLevel:
    """Tracks one level of one partition without reading its records. `end` is 0 until it is known."""

    def __init__(self, partition: str, level: int, client: StreamClient) -> None:
        self.end = 0
        client.subscribe(partition, self, level, None, streams=())

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Do nothing: a level never moves backwards."""

    def on_truncated(self, cut: Position) -> None:
        """Restart at the live edge. No records were read, so none are lost."""

    def on_records(self, run: ReadRun) -> None:
        """Ignore the records, which are only stream bindings."""

    def on_level(self, end: End) -> None:
        """Record that `level` committers hold the partition up to `end`."""
        self.end = max(self.end, end)


class Levels:
    """The partition levels that this gateway's sessions wait for."""

    def __init__(self, clients: Mapping[str, StreamClient]) -> None:
        self._clients = clients
        self._followed: dict[tuple[str, int], PartitionLevel] = {}

    def end(self, partition: str, level: int) -> int:
        """Return the end held by `level` committers. The first call subscribes, so the result is initially 0."""
        followed = self._followed.get((partition, level))
        if followed is None:
            followed = self._followed[partition, level] = PartitionLevel(partition, level, self._clients[partition])
        return followed.end
