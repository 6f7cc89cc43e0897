"""How far committers have come in symbol partitions, for sessions that wait for more than the venue settles at."""

from collections.abc import Mapping

from exchange.records.positions import End, Position, StreamEnd
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun


class PartitionLevel:
    """Follows one level of one partition, and reads nothing of it. `end` is an end, 0 until it is known."""

    def __init__(self, partition: str, level: int, client: StreamClient) -> None:
        self.level = level
        self.streams: tuple[str, ...] | None = ()
        self.block_reader = BlockReader(partition, None)
        self.end = 0
        client.subscribe(self)

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Levels never go back, so nothing changes."""

    def cut(self, cut: Position) -> None:
        """Nothing was read that could be lost."""
        self.block_reader = BlockReader(self.block_reader.partition, None)

    def received(self, run: ReadRun) -> None:
        """Only the records that bind streams come along."""

    def level_passed(self, end: End) -> None:
        """So far records are held by `level` committers."""
        self.end = max(self.end, end)


class Levels:
    """Those that sessions of this gateway wait for."""

    def __init__(self, clients: Mapping[str, StreamClient]) -> None:
        self._clients = clients
        self._followed: dict[tuple[str, int], PartitionLevel] = {}

    def end(self, partition: str, level: int) -> int:
        """How far a partition is held by `level` committers; 0 at first: it is known some time after it was asked."""
        followed = self._followed.get((partition, level))
        if followed is None:
            followed = self._followed[partition, level] = PartitionLevel(partition, level, self._clients[partition])
        return followed.end
