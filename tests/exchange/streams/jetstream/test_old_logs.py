"""A long log, many commands or many streams make no reader fetch more, and stop neither indexing nor retention."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from nats.aio.msg import Msg

from exchange.copying.cluster_backup import verify_saved_logs
from exchange.hosting.engine import open_saved_history
from exchange.records.positions import Position, Record, StreamEnd, StreamPosition
from exchange.records.trading import plans
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import DURABLE, ReadRun, StreamClient
from exchange.streams.jetstream import fold, log_reader
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.fold import PartitionFold
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.indexer import Indexer
from exchange.streams.jetstream.messages import Append, Share
from exchange.streams.jetstream.retainer import NatsRetainer
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import REMOVE, Retention
from tests.exchange.streams.jetstream.logs import (
    PARTITIONS,
    LogWriter,
    Venue,
    next_generation,
    reading_client,
    restore,
    save,
)
from tests.kit.nats_cluster import ADMIN
from tests.kit.waiting import until

pytestmark = pytest.mark.long

ENGINE = "exchange.streams.jetstream"
REACH = 40


class Gets:
    """Counts the messages that a client's direct gets return, and the most that one get has made the server search."""

    def __init__(self, venue: Venue, writer: LogWriter, monkeypatch: pytest.MonkeyPatch) -> None:
        self.messages = self.longest_search = 0
        request_many = Connection.request_many

        async def count(connection: Connection, subject: str, payload: Any, *rest: Any, **named: Any) -> list[Msg]:
            replies = await request_many(connection, subject, payload, *rest, **named)
            if connection is not venue.admin and subject == f"$JS.API.DIRECT.GET.{writer.log.name}":
                request = json.loads(payload if isinstance(payload, bytes) else payload(1))
                found = [int(it.headers["Nats-Sequence"]) for it in replies if it.headers and it.data]
                self.messages += len(found)
                if found and request.get("next_by_subj", ">") != ">":  # a batch counts its matches up to the end
                    searched = (writer.fold.sequence if "batch" in request else found[0]) - request["seq"]
                    self.longest_search = max(self.longest_search, searched)
            return replies

        monkeypatch.setattr(Connection, "request_many", count)


class Collector:
    def __init__(self) -> None:
        self.records: list[Record] = []
        self.end = 0

    def on_subscribed(self, ends: dict[str, StreamEnd]) -> None: ...

    def on_truncated(self, cut: Position) -> None: ...

    def on_records(self, run: ReadRun) -> None:
        self.records += run.records()

    def on_level(self, end: int) -> None:
        self.end = end


@pytest.fixture
def _small_scale(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a log of some hundred messages behave like one of millions."""
    monkeypatch.setattr(log_reader, "_REACH_MESSAGES", REACH)
    monkeypatch.setattr(log_reader, "BATCH_MESSAGES", 20)


@pytest.fixture
def _few_placements(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fold, "_MAX_PLACEMENTS", 4)
    monkeypatch.setattr(fold, "_KEPT_PLACEMENTS", 1)
    monkeypatch.setattr(f"{ENGINE}.excerpts.MESSAGE_BYTES", 600)


async def write_messages(writer: LogWriter, stream: str, count: int) -> None:
    """Append one record with each message."""
    first = writer.fold.end_of(stream)
    runs = ((StreamPosition(at), [(LogTimeNs(7), [b"%d" % at])]) for at in range(first, first + count))
    await writer.send(
        *(Append(writer.fold.partition, stream, first=at, fencing_token=0, tag=None, runs=run) for at, run in runs)
    )


async def write_days(writer: LogWriter, stream: str, days: int, is_active: Callable[[int], bool]) -> None:
    """Write 20 messages and an index entry a day. On an active day, the first of them is on `stream`."""
    for day in range(days):
        await write_messages(writer, stream if is_active(day) else "clock", 1)
        await write_messages(writer, "clock", 19)
        await writer.index()


@asynccontextmanager
async def running_indexer(venue: Venue) -> AsyncIterator[Indexer]:
    indexer = Indexer(venue.admin.address, ADMIN, StreamLimits(), Retention())
    indexer.start(PARTITIONS)
    try:
        yield indexer
    finally:
        await indexer.close()


async def let_index(venue: Venue, writer: LogWriter) -> PartitionFold:
    """Run an indexer until it has appended an entry, and return that."""
    last = (await writer.log.fetch_info()).state.last_seq
    async with running_indexer(venue) as indexer, asyncio.timeout(120):
        while (entry := await writer.log.find_fold()).sequence < last:
            assert not indexer.failed.done(), indexer.failed.exception()
            await asyncio.sleep(0.05)
    return entry


async def subscribe(client: StreamClient, writer: LogWriter, *streams: str, first: int = 0) -> list[Record]:
    collector = Collector()
    client.subscribe(writer.fold.partition, collector, DURABLE, Position(first), streams)
    await until(lambda: collector.end >= writer.fold.end or client.failed.done())
    assert not client.failed.done(), client.failed.exception()
    return collector.records


async def read_stream(client: StreamClient, writer: LogWriter, stream: str, first: int = 0) -> list[bytes]:
    payloads: list[bytes] = []
    is_last = False
    while not is_last:
        batch, is_last = await client.read_stream(writer.fold.partition, stream, StreamPosition(first + len(payloads)))
        payloads += batch
    return payloads


async def check_reads(venue: Venue, writer: LogWriter, *streams: str) -> None:
    """Read streams in every way, from the start and from the middle."""
    partition, history = writer.fold.partition, JetStreamHistory(venue.admin.address, ADMIN, PARTITIONS)
    async with reading_client(venue.admin, partition) as client:
        for first in (0, writer.fold.end // 2):
            expected = [it for it in writer.records[first:] if it.stream in streams]
            assert await subscribe(client, writer, *streams, first=first) == expected
        for stream in streams:
            for first in (len(writer.of(stream)) // 2, 0):
                expected = writer.of(stream)[first:]
                assert list(history.stream_records(partition, stream, StreamPosition(first))) == expected
                assert await read_stream(client, writer, stream, first) == [it.payload for it in expected]


async def check_backup(venue: Venue, writer: LogWriter, stream: str, backup: Path) -> None:
    await save(venue.admin.address, backup)
    verify_saved_logs(backup)
    await restore(address := next_generation(venue.admin.address), backup)
    for history in (open_saved_history(backup), JetStreamHistory(address, ADMIN, PARTITIONS)):
        assert list(history.stream_records(writer.fold.partition, stream)) == writer.of(stream)
        assert history.partitions[writer.fold.partition].stream_ends.keys() >= writer.fold.streams.keys()


@pytest.mark.usefixtures("_small_scale")
@pytest.mark.parametrize(("partition", "stream"), [("sym-1", "operator"), ("command", plans.STREAM)])
async def test_start_fetches_a_few_messages_although_every_day_has_a_command(
    venue: Venue, monkeypatch: pytest.MonkeyPatch, partition: str, stream: str
) -> None:
    writer = venue.writers[partition]
    await write_days(writer, stream, 30, lambda _: True)
    await let_index(venue, writer)
    gets = Gets(venue, writer, monkeypatch)
    async with reading_client(venue.admin, partition) as client:
        assert await subscribe(client, writer, stream) == writer.of(stream)
        assert await read_stream(client, writer, stream) == [b"%d" % day for day in range(30)]
    assert gets.messages <= 8, "the log has 630"
    assert gets.longest_search == 0


@pytest.mark.usefixtures("_small_scale")
@pytest.mark.parametrize(("partition", "stream"), [("sym-1", "operator"), ("command", plans.STREAM)])
async def test_start_on_a_log_of_release_1_2_skips_the_days_without_a_command(
    venue: Venue, monkeypatch: pytest.MonkeyPatch, partition: str, stream: str
) -> None:
    writer = venue.writers[partition]
    await write_days(writer, stream, 30, lambda day: day in (0, 28))
    gets = Gets(venue, writer, monkeypatch)
    async with reading_client(venue.admin, partition) as client:
        assert await subscribe(client, writer, stream) == writer.of(stream)
    assert gets.messages <= 80, "the log has 630"
    assert gets.longest_search <= REACH


@pytest.mark.usefixtures("_small_scale")
async def test_resend_of_a_quiet_member_makes_the_server_search_only_near_its_reports(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = venue.writers["user-1"]
    await write_days(writer, "QUIET", 30, lambda day: day in (0, 13, 29))
    gets = Gets(venue, writer, monkeypatch)
    async with reading_client(venue.admin, "user-1") as client:
        assert await read_stream(client, writer, "QUIET") == [b"0", b"1", b"2"]
        assert gets.messages <= 50, "the log has 630"
        assert await read_stream(client, writer, "clock") == [b"%d" % at for at in range(597)]
    assert gets.longest_search <= REACH


@pytest.mark.usefixtures("_small_scale", "_few_placements")
async def test_reads_far_from_the_end_equal_a_fold_from_the_start(venue: Venue) -> None:
    writer = venue.writers["command"]
    for _ in range(3):
        await writer.write_randomly(("venue", "operator", "rare", *["busy"] * 9), 8)
        await write_days(writer, "", 3, lambda _: False)
        await check_reads(venue, writer, "venue", "operator")
        writer.fold.excerpts = (await let_index(venue, writer)).excerpts
    await check_reads(venue, writer, "venue")
    await check_reads(venue, writer, "rare", "busy")


@pytest.mark.usefixtures("_small_scale", "_few_placements")
async def test_commands_outlive_their_placements_and_excerpts(venue: Venue, tmp_path: Path) -> None:
    writer, streams = venue.writers["sym-1"], ("refdata", "emergency/monitor")
    for _ in range(2):
        await writer.write_randomly((*streams, "tape"), 10)
        await check_reads(venue, writer, *streams)
        writer.fold.excerpts = (await let_index(venue, writer)).excerpts
        await writer.write_randomly((*streams, "tape"), 4)
        await writer.index()
        await check_reads(venue, writer, *streams)
        await venue.retain()
        assert await venue.floors() == {"sym-1": writer.fold.end}
        await check_reads(venue, writer, *streams)
    entry = await let_index(venue, writer)
    assert min(it.sequence for it in entry.excerpts) > writer.log.floor.fold.sequence
    await writer.write_randomly((*streams, "tape"), 6)
    await check_backup(venue, writer, "refdata", tmp_path)


@pytest.mark.usefixtures("_small_scale")
async def test_long_log_is_not_purged_for_a_few_messages(venue: Venue) -> None:
    writer, times = venue.writers["sym-1"], []
    for count in (10, 90, 900):
        await write_messages(writer, "clock", count)
        await writer.index()
        times.append(writer.fold.clock.time + 1)
    for tailer in venue.tailers.values():
        await tailer.sync()
    retainer = NatsRetainer(venue.admin, venue.tailers, Retention(REMOVE, 0))
    await retainer.apply(times[0])
    assert await venue.floors() == {}
    await retainer.apply(times[1])
    assert await venue.floors() == {"sym-1": 100}


@pytest.mark.parametrize("thousands", [2, pytest.param(120, marks=pytest.mark.soak)])
async def test_index_entry_does_not_grow_with_the_commands(venue: Venue, tmp_path: Path, thousands: int) -> None:
    writer = venue.writers["sym-1"]
    for _ in range(thousands):
        await write_messages(writer, "refdata", 1000)
    await writer.append("tape", [b"expires"])
    assert len((await let_index(venue, writer)).placements) == 256
    await venue.retain()
    assert await venue.floors() == {"sym-1": thousands * 1000 + 1}
    await check_backup(venue, writer, "refdata", tmp_path)


async def test_entry_and_floor_beyond_max_payload_are_split(venue: Venue, tmp_path: Path) -> None:
    writer, choose = venue.writers["user-1"], random.Random(0)
    await writer.append("refdata", [b"kept"])
    await writer.send(*(Share("user-1", choose.randbytes(1200).hex()) for _ in range(1000)))
    assert len(fold.encode_index_entry(await let_index(venue, writer))) > venue.admin.max_payload
    await venue.retain()
    assert await venue.floors() == {"user-1": 1}
    assert await venue.count_messages("user-1") < 12
    await check_backup(venue, writer, "refdata", tmp_path)


async def test_check_for_a_new_floor_fetches_little(venue: Venue) -> None:
    writer, choose = venue.writers["user-1"], random.Random(0)
    await writer.send(*(Share("user-1", choose.randbytes(100).hex()) for _ in range(100)))
    await venue.write_blocks("user-1", "reports", 1)
    await venue.retain()
    assert await venue.floors() == {"user-1": 10}
    assert len(await writer.log.fetch_content(writer.log.floor_sequence)) < 100


async def test_unreadable_command_is_reported_and_stops_no_index(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise ConnectionError("its server is down")

    writer = venue.writers["sym-1"]
    await writer.append("refdata", [b"kept"])
    await writer.index()
    await writer.append("tape", [b"later"])
    monkeypatch.setattr(f"{ENGINE}.indexer._CHECK_S", 0.05)
    monkeypatch.setattr(f"{ENGINE}.indexer._EXCERPT_RETRY_S", 0)
    async with running_indexer(venue) as indexer:
        with monkeypatch.context() as outage:
            outage.setattr(f"{ENGINE}.excerpts._fetch_placed", fail)
            await until(lambda: indexer.status().index_failure == "sym-1: its server is down")
            assert (await writer.log.find_fold()).end == 2
        await until(lambda: not indexer.status().index_failure)
    assert len((await writer.log.find_fold()).excerpts) == 1


@pytest.mark.usefixtures("_few_placements")
async def test_backup_of_release_1_2_with_all_placements_is_intact(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await venue.write_blocks("sym-1", "refdata", 12)
    with monkeypatch.context() as patch:
        patch.setattr(PartitionFold, "trim_placements", lambda _: None)
        await save(venue.admin.address, tmp_path)
    assert verify_saved_logs(tmp_path) == (venue.writers["sym-1"].records[-1].sequencing_time, True)
