"""An observer inside the venue: reads every partition once it is settled, from the beginning, again and again.

What it was given once it must be given again, whoever has died meanwhile.
"""

from exchange.hosting.process import Stop, stream_clients
from exchange.hosting.process_config import ProcessConfig
from exchange.records.positions import End, Position, StreamEnd
from exchange.streams.local.protocol.block_reader import BlockReader, ReadRun
from tests.simulation.checkers.evidence import Noted

Settled = dict[str, dict[int, Noted]]


class Observation:
    """One partition, read by one life of the observer."""

    def __init__(self, partition: str, level: int, noted: dict[int, Noted]) -> None:
        self.level = level
        self.streams: tuple[str, ...] | None = None
        self.block_reader = BlockReader(partition, Position(0))
        self._partition = partition
        self._noted = noted

    def subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Nothing to prepare."""

    def cut(self, cut: Position) -> None:
        raise AssertionError(f"{self._partition}: settled records cut at {cut}")

    def received(self, run: ReadRun) -> None:
        for offset, payload in enumerate(run.payloads):
            position = run.position + offset
            found = (run.stream, run.first + offset, run.sequencing_time, payload)
            noted = self._noted.setdefault(position, found)
            assert noted == found, f"{self._partition} {position}: was settled as {noted}, is {found}"

    def level_passed(self, end: End) -> None:
        """How far the partition has come does not matter here."""


async def observe(config: ProcessConfig, stop: Stop, settled: Settled) -> int:
    """Read until told to stop."""
    clients = stream_clients(config)
    for partition, client in clients.items():
        client.subscribe(Observation(partition, config.settle_level, settled.setdefault(partition, {})))
    distinct = list(dict.fromkeys(clients.values()))
    for client in distinct:
        client.start()
    await stop.wait([client.failed for client in distinct])
    return 0
