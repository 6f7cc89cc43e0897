"""An in-process sequencer and a test decoder replica that takes a checkpoint every ten records."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from exchange.decoding.decisions import NO_DECISIONS, Decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.runner import CheckpointLimits
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint, decode_checkpoint
from exchange.runtime.times import SECOND_NS
from exchange.streams.access import Access
from exchange.streams.api import SEQUENCED, Publication, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.storage.disk import DISK, Disk
from tests.exchange.decoding.echo import Echo
from tests.kit.local_streams import address, append, sequencer, started
from tests.kit.waiting import until

PARTITIONS = ("sym-1", "user-1", "command", "state")
ACCESS = [Access(process, partition, ("*",), ("*",)) for process in ("operator", "decoder") for partition in PARTITIONS]
CHECKPOINT_STREAM = "checkpoints/echo/sym-1/a"


class EchoVenue:
    """The test fixture. Each record is its own block, so that cut positions are predictable."""

    def __init__(self, data: Path, running: Sequencer) -> None:
        self.sequencer = running
        self._address = address(data)
        self.operator = LocalClient(self._address, "operator", StreamLimits())

    def client(self) -> StreamClient:
        """Return a new client with the decoder process's identity."""
        return LocalClient(self._address, "decoder", StreamLimits())

    async def write_checkpoints(self, *checkpoints: Checkpoint, names: str = CHECKPOINT_STREAM) -> None:
        """Write checkpoint records on behalf of the replica, which must not be running."""
        async with started(self.client()) as client:
            await append(client, "command", names, [*map(encode, checkpoints)])

    async def sequence(self, payload: bytes) -> Publication:
        """Publish one input record without waiting for it to become durable."""
        writer = self.operator.publication("sym-1", "in", None, from_end=True)
        await writer.wait_open()
        writer.stage([payload])
        return writer

    async def publish(self, count: int, payload: bytes = b"x") -> None:
        """Publish `count` input records, waiting for each to become durable."""
        for _ in range(count):
            await (await self.sequence(payload)).wait_until_durable()

    def payloads(self, partition: str, stream: str) -> list[bytes]:
        """Return a stream's payloads on disk."""
        log = self.sequencer.log.reader
        if partition not in log.partitions:
            return []
        return [record.payload for record in log.records(partition) if record.stream == stream]

    def checkpoints(self) -> list[Checkpoint]:
        """Return the checkpoints on disk."""
        return [decode_checkpoint(payload) for payload in self.payloads("command", CHECKPOINT_STREAM)]


@asynccontextmanager
async def echo_venue(data: Path, disk: Disk = DISK) -> AsyncIterator[EchoVenue]:
    """Run a sequencer with all the partitions that a decoder needs."""
    limits = StreamLimits(inline_sync_bytes=1, recent_bytes=1)
    # The venue's time begins with a checkpoint interval. Otherwise that could end during a test, and add a checkpoint.
    behind_ns = time.time_ns() % (CheckpointLimits().checkpoint_s * SECOND_NS)
    async with sequencer(
        data, limits, disk, partitions=PARTITIONS, access=ACCESS, wall_clock=lambda: time.time_ns() - behind_ns
    ) as running:
        venue = EchoVenue(data, running)
        async with started(venue.operator):
            yield venue


@asynccontextmanager
async def echo_replica(
    venue: EchoVenue,
    make_decoder: Callable[[], Decoder] = Echo,
    tag: str = "a",
    decisions: Decisions = NO_DECISIONS,
    **options: Any,
) -> AsyncIterator[DecoderDriver]:
    """Run a decoder replica, by default of Echo. `options` are those of its driver."""
    client = venue.client()
    client.start()
    driver = DecoderDriver(
        make_decoder,
        "sym-1",
        tag,
        SEQUENCED,
        dict.fromkeys(PARTITIONS, client),
        CheckpointLimits(checkpoint_records=10),
        **options,
    )
    try:
        await driver.start(decisions)
        await until(lambda: client.connected)
        yield driver
        assert not client.failed.done(), client.failed.exception()
    finally:
        await client.close()
