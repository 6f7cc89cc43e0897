"""An in-process sequencer on a real Unix socket, with test clients."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from exchange.records.positions import End, Position, StreamEnd
from exchange.runtime.operating_system import listen_unix
from exchange.streams.access import Access, AccessTable
from exchange.streams.address import SequencerAddress
from exchange.streams.api import Publication, ReadRun, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.client import LocalClient
from exchange.streams.local.memory import MemoryServer
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.replication.durable_mark import MARK_FILE, MarkKeeper, load_mark
from exchange.streams.local.replication.log_follower import LeaderConnection, LogFollower
from exchange.streams.local.replication.repair import AcceptedLoss, ExpectedLog, repair
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.sequencer_peer import Peer
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log_reader import LogReader, load_log, log_directory
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE
from tests.kit.waiting import DEADLINE_S, until

ACCESS = (
    Access("writer", "sym-1", ("*",), ("tape", "orders/*")),
    Access("replica", "sym-1", ("*",), ("tape",)),
    Access("gateway", "sym-1", ("refdata",), ("orders/*",)),
    Access("elsewhere", "sym-2", ("*",), ()),
    Access("observer", "sym-1", ("*",), ()),
)


def address(data_dir: Path) -> SequencerAddress:
    return SequencerAddress(unix_path=str(data_dir / "s.sock"))


@asynccontextmanager
async def sequencer(
    data_dir: Path,
    limits: StreamLimits | None = None,
    disk: Disk = DISK,
    committers: tuple[str, ...] = (),
    settle_level: int = 1,
    loss: AcceptedLoss | None = None,
    partitions: tuple[str, ...] = ("sym-1",),
    access: tuple[Access, ...] = ACCESS,
    wall_clock: Callable[[], int] = time.time_ns,
    memory: MemoryServer | None = None,
) -> AsyncIterator[Sequencer]:
    """Run a sequencer, using the production start-up sequence. It listens on its socket, and on `memory`."""
    memory = memory or MemoryServer()
    limits = limits or StreamLimits()
    links = [CommitterLink(name, committer_socket(data_dir, name), limits) for name in committers]
    for link in links:
        link.start()
    try:
        expected = ExpectedLog(mark=load_mark(disk, data_dir / MARK_FILE))
        repaired = await repair(data_dir, limits, links, settle_level, loss is not None, disk, expected=expected)
        running = Sequencer(
            repaired, partitions, AccessTable(access), limits, None, committers=links, settle_level=settle_level,
            loss=loss, wall_clock=wall_clock, memory=memory,
        )  # fmt: skip
        async with asyncio.timeout(30):
            await running.begun
        # The mark stays at the start, so that a test can cut the log as a power failure would.
        MarkKeeper(disk, data_dir / MARK_FILE, running.log_state.starts[-1], lambda: running.durable)
        path = address(data_dir).unix_path
        assert path is not None
        server = await listen_unix(lambda: Peer(running), Path(path))
        memory.listen(lambda: Peer(running))
        try:
            yield running
        finally:
            memory.close()
            server.close()
            running.close()
            await asyncio.sleep(0)
    finally:
        for link in links:
            await link.close()


def committer_socket(data_dir: Path, name: str) -> Path:
    return data_dir.with_name(f"{name}.sock")


@asynccontextmanager
async def committer(
    data_dir: Path, name: str, disk: Disk = DISK, limits: StreamLimits | None = None
) -> AsyncIterator[LogFollower]:
    """Run an extra committer for the sequencer of `data_dir`, in a sibling directory."""
    follower = LogFollower(data_dir.with_name(name), limits or StreamLimits(), disk)
    server = await listen_unix(lambda: LeaderConnection(follower), committer_socket(data_dir, name))
    try:
        yield follower
    finally:
        server.close()
        follower.close()
        await asyncio.sleep(0)


def written_size(segment: Path) -> int:
    """Return the size of a log's active segment file without its preallocated space."""
    loaded = load_log(segment.parent)
    return SEGMENT_HEADER_SIZE + loaded.end - loaded.segments[-1].base


class IdleConnection:
    """The connection of a writer whose runs the test collects itself."""

    run_bytes = 100_000

    def schedule_flush(self, writer: object, size: int) -> None:
        pass


class Recorder:
    """A reader that stores every record it receives."""

    def __init__(self, level: int, first: Position | None = None, streams: tuple[str, ...] | None = None) -> None:
        self.level = level
        self.streams = streams
        self.first = first
        self.records: list[tuple[int, str, int, bytes]] = []
        self.wants: Callable[[str], bool] | None = None
        self.batch_ends: set[int] = set()
        """The number of records received at each `on_level`."""
        self.cuts: list[int] = []
        self.ends: dict[str, StreamEnd] = {}
        self._moved = asyncio.Event()

    def subscribe(
        self, client: StreamClient, partition: str = "sym-1", interval_ms: int = 0, replica_group: str = ""
    ) -> Recorder:
        self.subscription = client.subscribe(
            partition, self, self.level, self.first, self.streams, self.wants, interval_ms, replica_group
        )
        return self

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None:
        self.ends = ends
        self._moved.set()

    def on_truncated(self, cut: Position) -> Position:
        self.cuts.append(cut)
        self.records = [record for record in self.records if record[0] < cut]
        return cut

    def on_records(self, run: ReadRun) -> None:
        for offset, payload in enumerate(run.payloads):
            self.records.append((run.position + offset, run.stream, run.first + offset, payload))

    def on_level(self, end: End) -> None:
        self.batch_ends.add(len(self.records))
        self._moved.set()

    def of(self, stream: str) -> list[tuple[int, bytes]]:
        """Return the (stream position, payload) pairs received of one stream."""
        return [(index, payload) for _, name, index, payload in self.records if name == stream]

    async def wait_for(self, stream: str, count: int) -> list[tuple[int, bytes]]:
        """Wait for at least `count` records of a stream and return them like `of`."""
        await until(lambda: len(self.of(stream)) >= count)
        return self.of(stream)

    async def until(self, count: int) -> list[tuple[int, str, int, bytes]]:
        """Wait for at least `count` records and return all received so far."""
        async with asyncio.timeout(30):
            while len(self.records) < count:
                self._moved.clear()
                await self._moved.wait()
        return self.records


@asynccontextmanager
async def started[Client: StreamClient](connection: Client) -> AsyncIterator[Client]:
    """Run a stream client of either engine. Its failure, if any, is left to the test."""
    connection.start()
    try:
        yield connection
    finally:
        await connection.close()
        if connection.failed.done():
            connection.failed.exception()


class CountingClient(LocalClient):
    """Counts its connections, so that a test can tell whether it has reconnected."""

    connections = 0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.connections += 1


def client(data_dir: Path, process: str) -> AbstractAsyncContextManager[StreamClient]:
    """Run a client that connects to the sequencer of `data_dir`."""
    return started(CountingClient(address(data_dir), process, StreamLimits()))


async def append(connection: StreamClient, partition: str, stream: str, payloads: Iterable[bytes]) -> Publication:
    """Publish at the end of a stream, and wait until the records are durable."""
    writer = connection.publication(partition, stream, None, from_end=True)
    async with asyncio.timeout(DEADLINE_S):
        await writer.wait_open()
        writer.stage(list(payloads))
        await writer.wait_until_durable()
    return writer


async def publish(writer: StreamClient, *payloads: bytes) -> Publication:
    """Publish on the tape and wait until it is durable."""
    return await append(writer, "sym-1", "tape", payloads)


def tape_of(data_dir: Path) -> list[bytes]:
    return [record.payload for record in open_log(data_dir).records("sym-1") if record.stream == "tape"]


def open_log(data_dir: Path) -> LogReader:
    """Open a venue's log read-only. Raises FileNotFoundError if it is missing and LogError if it is unusable."""
    directory = log_directory(data_dir)
    if not directory.is_dir():
        raise FileNotFoundError(f"{directory}: log directory not found")
    return LogReader(load_log(directory))
