"""Writes a log block by block, without a sequencer."""

from pathlib import Path

from exchange.records.codec import encode
from exchange.records.platform.bindings import StreamBound
from exchange.records.positions import Count, Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import Run, checked_header, encode_runs, seal_block
from exchange.streams.local.storage.committer import Committed
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import Log


class LogWriter:
    """Appends blocks to a log like an appender, and records the commit results."""

    def __init__(
        self,
        data_dir: Path,
        limits: StreamLimits | None = None,
        disk: Disk = DISK,
        partitions: tuple[str, ...] = ("sym-1",),
    ) -> None:
        self.outcomes: list[Committed | OSError] = []
        self.log = Log(data_dir, limits or StreamLimits(), lambda call, *args: call(*args), self.outcomes.append, disk)
        self.log.begin_epochs(partitions, LogTimeNs(1))
        self.select(partitions[0])

    def select(self, partition: str) -> None:
        """Write to this partition from now on."""
        self.table = self.log.reader.partitions[partition]

    def write(self, stream: int, *payloads: bytes) -> None:
        end = self.table.streams[stream].end
        run = Run(stream, StreamPosition(end), LogTimeNs(5), list(payloads))
        first, epoch = Position(self.table.end), self.table.epochs[-1][0]
        block = seal_block(
            self.table.number, epoch, first, LogTimeNs(9), Count(len(payloads)), self.log.synced, encode_runs([run])
        )
        self.log.append(block, checked_header(block), [run])

    def bind(self, number: int, name: str) -> None:
        self.write(0, encode(StreamBound(number, name)))

    def close(self) -> None:
        self.log.close()
