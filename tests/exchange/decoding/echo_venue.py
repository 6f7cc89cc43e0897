"""A sequencer in this process with one copy of a small decoder, which takes a checkpoint every ten records."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from exchange.decoding.decisions import UNDECIDED, Decisions
from exchange.decoding.decoder import Decoder
from exchange.decoding.driver import DecoderDriver
from exchange.decoding.limits import CheckpointLimits
from exchange.records.codec import decode, encode
from exchange.records.platform.checkpoints import Checkpoint
from exchange.streams.access import Access, AccessTable
from exchange.streams.levels import SEQUENCED
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import StreamClient
from exchange.streams.local.protocol.address import SequencerAddress
from exchange.streams.local.replication.repair import open_own_log
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.sequencer_peer import Peer
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.stream_writer import StreamWriter
from tests.exchange.decoding.echo import Echo
from tests.exchange.streams.local.harness import until

PARTITIONS = ("sym-1", "user-1", "command", "state")
ACCESS = [Access(process, partition, ("*",), ("*",)) for process in ("operator", "decoder") for partition in PARTITIONS]
NAMES = "checkpoints/echo/sym-1/a"


class EchoVenue:
    """What the tests drive. Every record is a block of its own, so that cuts lie where they are expected."""

    def __init__(self, data: Path, running: Sequencer) -> None:
        self.sequencer = running
        self._address = SequencerAddress(unix_path=str(data / "s.sock"))
        self.operator = StreamClient(self._address, "operator", StreamLimits())

    def client(self) -> StreamClient:
        """A new connection of the decoder's process."""
        return StreamClient(self._address, "decoder", StreamLimits())

    async def spoil(self, *checkpoints: Checkpoint, names: str = NAMES) -> None:
        """Write checkpoints as the copy would, which must not run."""
        client = self.client()
        client.start()
        writer = client.writer("command", names, None, from_end=True)
        await client.opened(writer)
        client.stage(writer, [*map(encode, checkpoints)])
        await client.settled(writer)
        await client.close()

    async def sequence(self, payload: bytes) -> StreamWriter:
        """The next record of the decoder's input."""
        writer = self.operator.writer("sym-1", "in", None, from_end=True)
        await self.operator.opened(writer)
        self.operator.stage(writer, [payload])
        return writer

    async def publish(self, count: int, payload: bytes = b"x") -> None:
        """So many records of the decoder's input, each settled before the next."""
        for _ in range(count):
            await self.operator.settled(await self.sequence(payload))

    def payloads(self, partition: str, stream: str) -> list[bytes]:
        """What is on disk of a stream."""
        log = self.sequencer.log.reader
        if partition not in log.partitions:
            return []
        return [record.payload for record in log.records(partition) if record.stream == stream]

    def checkpoints(self) -> list[Checkpoint]:
        """The checkpoints on disk."""
        return [Checkpoint(*decode(payload)) for payload in self.payloads("command", NAMES)]


@asynccontextmanager
async def echo_venue(data: Path, disk: Disk = DISK) -> AsyncIterator[EchoVenue]:
    """A sequencer of all the partitions that a decoder needs."""
    limits = StreamLimits(prompt_sync_bytes=1, recent_bytes=1)
    running = Sequencer(open_own_log(data, limits, disk), PARTITIONS, AccessTable(ACCESS), limits, None)
    venue = EchoVenue(data, running)
    (data / "s.sock").unlink(missing_ok=True)
    server = await asyncio.get_running_loop().create_unix_server(lambda: Peer(running), str(data / "s.sock"))
    venue.operator.start()
    try:
        yield venue
    finally:
        await venue.operator.close()
        server.close()
        running.close()
        await asyncio.sleep(0)


@asynccontextmanager
async def echo_copy(
    venue: EchoVenue, make_decoder: Callable[[], Decoder] = Echo, tag: str = "a", decisions: Decisions = UNDECIDED
) -> AsyncIterator[DecoderDriver]:
    """A copy of the decoder, or of another one, started."""
    client = venue.client()
    client.start()
    driver = DecoderDriver(
        make_decoder,
        "sym-1",
        tag,
        SEQUENCED,
        dict.fromkeys(PARTITIONS, client),
        CheckpointLimits(checkpoint_records=10),
    )
    try:
        await driver.start(decisions)
        await until(lambda: client.connected)
        yield driver
        assert not client.failed.done(), client.failed.exception()
    finally:
        await client.close()
