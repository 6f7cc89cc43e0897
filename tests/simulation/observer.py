"""An observer process that reads every partition at the durable level, from position 0 after each restart.

It asserts that a durable record never changes, whichever processes have failed in between.
"""

from exchange.hosting.process_config import ProcessConfig
from exchange.hosting.service import Service
from exchange.records.positions import End, Position, StreamEnd
from exchange.streams.api import ReadRun
from tests.simulation.checkers.evidence import ObservedRecord

Durable = dict[str, dict[int, ObservedRecord]]


class Observation:
    """One observer instance's subscription to one partition."""

    def __init__(self, partition: str, observed: dict[int, ObservedRecord]) -> None:
        self._partition = partition
        self._observed = observed

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        """Nothing to prepare."""

    def on_truncated(self, cut: Position) -> Position:
        raise AssertionError(f"{self._partition}: durable records truncated at {cut}")

    def on_records(self, run: ReadRun) -> None:
        for offset, payload in enumerate(run.payloads):
            position = run.position + offset
            found = (run.stream, run.first + offset, run.sequencing_time, payload)
            observed = self._observed.setdefault(position, found)
            assert observed == found, f"{self._partition} {position}: was durable as {observed}, is {found}"

    def on_level(self, end: End) -> None:
        """Ignore level updates."""


async def observe(config: ProcessConfig, service: Service, durable: Durable) -> int:
    """Read all partitions until the process is stopped."""
    clients = service.connect()
    for partition, client in clients.items():
        client.subscribe(
            partition, Observation(partition, durable.setdefault(partition, {})), config.settle_level, Position(0)
        )
    distinct = list(dict.fromkeys(clients.values()))
    for client in distinct:
        client.start()
    await service.wait([client.failed for client in distinct])
    return 0
