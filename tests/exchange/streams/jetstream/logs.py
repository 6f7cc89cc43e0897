"""Writes logs message by message, and keeps the records that a fold from the first message derives."""

import asyncio
import random
import shutil
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from exchange.copying.cluster_backup import restore_logs, save_logs
from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint
from exchange.records.platform.epochs import LossAccepted
from exchange.records.positions import Record, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.access import Access
from exchange.streams.address import JetStreamAddress
from exchange.streams.api import retry_until_connected
from exchange.streams.jetstream.client import JetStreamClient
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold, StreamFold, encode_index_entry
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import Append, Attempt, Claim, NatsLogEntry, encode_attempt
from exchange.streams.jetstream.retainer import NatsRetainer
from exchange.streams.jetstream.saved_file import SavedFile, SavedFileWriter
from exchange.streams.jetstream.tailer import LogTailer
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import REMOVE, Retention
from tests.kit.narrow_link import NarrowLink, narrow_link
from tests.kit.nats_cluster import ADMIN
from tests.kit.waiting import until

PARTITIONS = ("command", "state", "session", "sym-1", "user-1")
CHECKPOINTS, SNAPSHOTS = "checkpoints/matcher/sym-1/a", "matcher/sym-1/a"
HOUR_NS = 3600 * 10**9


class LogWriter:
    """The only writer of attempts to one log."""

    def __init__(self, connection: Connection, partition: str) -> None:
        self.log = NatsLogReader(connection, partition)
        self.fold = PartitionFold(partition)
        self.records: list[Record] = []
        self._connection = connection
        self._random = random.Random(0)

    async def send(self, *attempts: Attempt) -> None:
        """Store attempts, and fold them."""
        for attempt in attempts[:-1]:
            self._connection.publish(self.log.subject_of(attempt.stream), encode_attempt(attempt))
        await self._connection.request(self.log.subject_of(attempts[-1].stream), encode_attempt(attempts[-1]), 30)
        last = (await self.log.fetch_info()).state.last_seq
        while self.fold.sequence < last:
            for entry in await self.log.fetch_next(self.fold.sequence, last):
                for run in self.fold.apply(entry):
                    rows = zip(range(run.position, self.fold.end), range(run.first, 2**62), run.payloads, strict=False)
                    self.records += [
                        Record._make((position, run.stream, index, run.event_time, run.sequencing_time, payload))
                        for position, index, payload in rows
                    ]

    async def append(self, stream: str, payloads: Iterable[bytes]) -> None:
        """Append records to a stream in one message."""
        token = self.fold.streams.get(stream, StreamFold()).fencing_token
        first = StreamPosition(self.fold.end_of(stream))
        append = Append(
            self.fold.partition, stream, first, fencing_token=token, tag=None, runs=[(LogTimeNs(7), list(payloads))]
        )
        await self.send(append)

    async def fill(self, stream: str, count: int, size: int) -> None:
        """Append `count` messages with a record of `size` bytes each, and then an index entry."""
        end, runs = self.fold.end_of(stream), [(LogTimeNs(7), [bytes(size)])]
        positions = map(StreamPosition, range(end, end + count))
        await self.send(
            *(Append(self.fold.partition, stream, first, fencing_token=0, tag=None, runs=runs) for first in positions)
        )
        await self.index()

    async def index(self, entry: bytes | None = None) -> None:
        """Append an index entry, by default for the current state."""
        subject = self._connection.subjects.index(self.fold.partition)
        await self._connection.request(subject, entry or encode_index_entry(self.fold), 30)

    async def write_randomly(self, streams: tuple[str, ...], rounds: int) -> None:
        """Write attempts that overlap, leave gaps or are fenced, and index entries, some of them out of order."""
        choose, partition, older = self._random, self.fold.partition, None
        for _ in range(rounds):
            attempts: list[Attempt] = []
            for stream in choose.choices(streams, k=8):
                state = self.fold.streams.get(stream, StreamFold())
                first = StreamPosition(max(0, state.end + choose.choice((0, 0, 0, -1, 1))))
                runs = [(LogTimeNs(at), [choose.randbytes(6) for _ in range(choose.randint(1, 3))]) for at in (1, 2)]
                attempts.append(Append(partition, stream, first, state.fencing_token, tag=None, runs=runs))
                if choose.random() < 0.1:
                    attempts.append(
                        Claim(partition, stream, fencing_token=state.fencing_token + 1, process="writer", instance="1")
                    )
            await self.send(*attempts)
            await self.index()
            if choose.random() < 0.3:
                await self.index(older)
            older = encode_index_entry(self.fold)

    def of(self, stream: str) -> list[Record]:
        """Return the records of one stream."""
        return [record for record in self.records if record.stream == stream]


class Venue:
    """Logs, with a writer and a tailer for each."""

    def __init__(self, admin: Connection) -> None:
        self.admin = admin
        self.writers = {name: LogWriter(admin, name) for name in PARTITIONS}
        self.tailers = {name: LogTailer(admin, name, self, 60) for name in PARTITIONS}

    def on_entry(self, entry: NatsLogEntry, runs: object) -> None: ...

    def on_batch_end(self) -> None: ...

    async def retain(self, checkpoints: tuple[str, ...] = (), after_ns: int = HOUR_NS, passes: int = 2) -> None:
        """Apply a `history_s` of one hour, as of `after_ns` from now."""
        now = time.time_ns() + after_ns  # before the requests, whose duration would move a cutoff between two records
        for tailer in self.tailers.values():
            await tailer.sync()
        retainer = NatsRetainer(self.admin, self.tailers, Retention(REMOVE, 3600, checkpoints))
        for _ in range(passes):
            await retainer.apply(now)

    async def write_blocks(self, partition: str, stream: str, blocks: int, size: int = 10) -> None:
        """Write `blocks` messages of `size` records, each followed by an index entry."""
        writer = self.writers[partition]
        for _ in range(blocks):
            end = writer.fold.end_of(stream)
            await writer.append(stream, (b"%d" % position for position in range(end, end + size)))
            await writer.index()

    async def checkpoint(self, input_end: int, snapshot: int) -> None:
        record = Checkpoint(
            "matcher",
            partition="sym-1",
            tag="a",
            version="1",
            source_digest="",
            input_end=input_end,
            outputs=[],
            first_part_position=snapshot,
            contents_position=snapshot,
            contents_pieces=1,
            digest=b"",
        )
        await self.writers["command"].append(CHECKPOINTS, [encode(record)])
        await self.writers["command"].index()

    async def floors(self) -> dict[str, int]:
        """Return the first position of each partition from which anything is removed."""
        ends = {name: (await writer.log.fetch_floor()).fold.end for name, writer in self.writers.items()}
        return {name: end for name, end in ends.items() if end}

    async def count_messages(self, partition: str) -> int:
        return (await self.writers[partition].log.fetch_info()).state.messages


@asynccontextmanager
async def reading_client(connection: Connection, partition: str) -> AsyncIterator[JetStreamClient]:
    """Run a client of the same venue that may read and write a whole partition."""
    client = JetStreamClient(connection.address, ADMIN, [Access(ADMIN, partition, ("*",), ("*",))], StreamLimits())
    client.start()
    try:
        async with asyncio.timeout(60):
            await retry_until_connected(partial(client.state, partition))
            yield client
    finally:
        await client.close()
        if client.failed.done():
            client.failed.exception()


async def connect(address: JetStreamAddress) -> Connection:
    connection = Connection(address, ADMIN)
    connection.start()
    await until(lambda: connection.connected)
    return connection


async def save(address: JetStreamAddress, backup: Path, previous: Path | None = None) -> set[Path]:
    """Save all logs, and return the files that were copied from `previous`."""
    backup.mkdir(exist_ok=True)
    address = replace(address, partitions=PARTITIONS)
    kept = await save_logs(address, ADMIN, backup, lambda *_: False, lambda *_: None, previous=previous)
    return {Path(shutil.copy(path, backup / "saved-logs")) for path in kept}


def forge(path: Path, old: bytes, new: bytes) -> None:
    """Replace bytes in the messages of a partition's first file, and correct its checksums."""
    saved = SavedFile(path, 0)
    messages = [(message, batch) for batch in saved.table.batches for message in saved.read(batch)]
    with path.open("wb") as file:
        writer = SavedFileWriter(file, 0, 0)
        for message, batch in messages:
            writer.add(message.time, message.kind, message.data.replace(old, new), batch.original)
        writer.finish(saved.table.origin)


@asynccontextmanager
async def behind_link(
    address: JetStreamAddress, bits_per_s: float = 1e12, round_trip_s: float = 0
) -> AsyncIterator[tuple[JetStreamAddress, NarrowLink]]:
    """Yield the address of the same server through a link that counts its bytes."""
    async with narrow_link(int(address.servers[0].rpartition(":")[2]), bits_per_s, round_trip_s) as link:
        yield replace(address, servers=(f"nats://127.0.0.1:{link.port}",)), link


async def restore(address: JetStreamAddress, backup: Path, backup_id: str = "monday") -> None:
    await restore_logs(address, ADMIN, backup, backup_id, LossAccepted("ada", "fire"), LogTimeNs(time.time_ns()), 1024)


def next_generation(address: JetStreamAddress) -> JetStreamAddress:
    """Return the address of an empty venue. The test's server has one account, so the name must differ too."""
    return replace(address, venue=f"{address.venue}x", partitions=PARTITIONS, generation=address.generation + 1)
