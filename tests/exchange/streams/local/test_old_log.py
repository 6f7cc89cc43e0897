"""A log of many segments: what its readers load, and that each of them lets the sequencer's loop run."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from random import Random

import pytest

from exchange.copying.local_backup import find_misleading_file
from exchange.records.positions import Position, StreamPosition
from exchange.streams.api import DURABLE, LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.appender import Appender
from exchange.streams.local.history import LocalHistory
from exchange.streams.local.protocol.block import Run
from exchange.streams.local.sequencer import Sequencer
from exchange.streams.local.storage.catalog_keeper import CatalogKeeper
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log import Log, truncate_stale_tail
from exchange.streams.local.storage.log_reader import LogReader, load_log, load_more, records_of
from exchange.streams.local.storage.log_table import SegmentIndex
from exchange.streams.local.storage.retainer import Retainer, retain
from exchange.streams.local.storage.scrubber import Scrubber
from exchange.streams.local.storage.segment import Segment, encode_index
from exchange.streams.retention import ARCHIVE, KEEP, REMOVE, Retention
from tests.exchange.streams.local.storage.bit_rot import flip_bit
from tests.kit.local_streams import Recorder, append, client, open_log, sequencer
from tests.kit.waiting import until

PERMANENT = ("refdata", "emergency/*")
DAYS = 60
DAILY = [(day, b"day %d" % day) for day in range(DAYS)]


class WatchedDisk(Disk):
    """Notes each read, and never syncs."""

    sync = staticmethod(lambda descriptor: None)

    def __init__(self) -> None:
        self.reads: list[str] = []
        self.read_bytes = 0

    def sync_directory(self, path: Path) -> None:
        pass

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        data = super().read(path, offset, size)
        self.reads.append(path.name)
        self.read_bytes += len(data)
        return data

    def count(self, suffix: str) -> int:
        return sum(name.endswith(suffix) for name in self.reads)


def own_log(data: Path, segment_blocks: int = 1) -> closing[Log]:
    limits = StreamLimits(segment_blocks=segment_blocks)
    return closing(Log(data, limits, lambda *_: None, lambda _: None, WatchedDisk()))


def write(data: Path, records: list[tuple[str, str, bytes]], segment_blocks: int = 1) -> None:
    """Append each (partition, stream, payload) in a block of its own, together with a claim, as of a Logon."""
    with own_log(data, segment_blocks) as log:
        log.begin_epochs(("sym-1", "sym-2"), 1)
        appenders = {name: Appender(table, 0, 100) for name, table in log.reader.partitions.items()}
        for partition, name, payload in records:
            appender = appenders[partition]
            stream, claimed = appender.bind(name, 1), appender.bind("orders/B/1", 1)
            appender.record_owner(claimed, claimed.fencing_token + 1, "gateway", 1)
            appender.publish(stream, None, Run(0, stream.end, 1, [payload]))
            sealed = appender.seal(1, log.synced)
            log.append(sealed.block, sealed.header, sealed.runs)


def write_days(data: Path) -> None:
    """Write four segments a day: one with reference data, one with a quiet member's order, and two with trades."""
    streams = ("refdata", "tape", "orders/A/1", "tape")
    write(data, [("sym-1", stream, payload) for _, payload in DAILY for stream in streams])


def apply_retention(data: Path, history: str) -> None:
    for segment in open_log(data).segments[:-1] if history != KEEP else ():
        retain(WatchedDisk(), segment, Retention(history, permanent=PERMANENT), {})


@asynccontextmanager
async def start(data: Path, disk: Disk) -> AsyncIterator[Sequencer]:
    async with sequencer(data, disk=disk) as running:
        await CatalogKeeper(running.log, PERMANENT).update()
        yield running


@asynccontextmanager
async def count_reads_per_iteration(disk: WatchedDisk) -> AsyncIterator[list[int]]:
    counts = []

    async def watch() -> None:
        while True:
            disk.reads.clear()
            await asyncio.sleep(0)
            counts.append(len(disk.reads))

    watching = asyncio.create_task(watch())
    yield counts
    watching.cancel()


@pytest.mark.long
@pytest.mark.parametrize("history", [KEEP, ARCHIVE, REMOVE])
async def test_a_start_loads_a_few_indexes_although_every_day_has_commands(tmp_path: Path, history: str) -> None:
    write_days(tmp_path)
    apply_retention(tmp_path, history)
    async with start(tmp_path, WatchedDisk()):
        pass  # a log of an earlier release has no catalog
    disk = WatchedDisk()
    async with start(tmp_path, disk), client(tmp_path, "observer") as observer:
        reader = Recorder(DURABLE, Position(0), ("refdata",)).subscribe(observer)
        assert await reader.wait_for("refdata", DAYS) == DAILY
        assert await observer.read_stream("sym-1", "refdata", StreamPosition(58)) == ([b"day 58", b"day 59"], True)
    assert disk.count(".index") < 15
    assert reader.of("streams") == []
    tool = LocalHistory([tmp_path / "log"])
    tool.refresh()
    assert [(record.stream_position, record.payload) for record in tool.stream_records("sym-1", "refdata")] == DAILY
    assert tool._readers["sym-1"].indexes_loaded < 15


async def test_a_reader_that_has_skipped_old_bindings_continues_after_a_restart(tmp_path: Path) -> None:
    write_days(tmp_path)
    async with client(tmp_path, "writer") as writer:
        reader = Recorder(DURABLE, Position(0), ("refdata", "orders/C/1")).subscribe(writer)
        bindings = Recorder(DURABLE, Position(0), ("streams",)).subscribe(writer)
        async with start(tmp_path, WatchedDisk()):
            await append(writer, "sym-1", "orders/C/1", [b"new"])
            assert await reader.wait_for("orders/C/1", 1) == [(0, b"new")]
        write(tmp_path, [("sym-1", "tape", b""), ("sym-1", "refdata", b"later")])
        async with start(tmp_path, WatchedDisk()):
            await append(writer, "sym-1", "orders/D/1", [b""])
            assert [position for position, _ in await reader.wait_for("streams", 4)] == [244, 245, 246, 247]
            assert reader.of("refdata") == [*DAILY, (DAYS, b"later")]
            assert len(await bindings.wait_for("streams", 248)) == 248


@pytest.mark.long
@pytest.mark.parametrize("streams", [None, ("orders/A/1",), ("orders/A/1", "refdata")])
async def test_a_subscription_from_the_start_reads_the_log_in_turns(
    tmp_path: Path, streams: tuple[str, ...] | None
) -> None:
    write(tmp_path, [("sym-1", "tape", b""), *[("sym-2", "tape", b"")] * 100])
    write_days(tmp_path)
    disk = WatchedDisk()
    async with (
        start(tmp_path, disk),
        client(tmp_path, "observer") as observer,
        count_reads_per_iteration(disk) as counts,
    ):
        assert await Recorder(DURABLE, Position(0), streams).subscribe(observer).wait_for("orders/A/1", DAYS) == DAILY
    assert max(counts) < 50 < sum(counts)


async def test_many_resends_of_quiet_members_are_read_in_turns(tmp_path: Path) -> None:
    write_days(tmp_path)
    disk = WatchedDisk()
    async with (
        start(tmp_path, disk),
        client(tmp_path, "observer") as observer,
        count_reads_per_iteration(disk) as counts,
    ):
        await until(lambda: observer.connected)
        batches = await asyncio.gather(*(observer.read_stream("sym-1", "orders/A/1", day) for day in range(DAYS)))
    assert [*enumerate(batch.payloads[0] for batch in batches)] == DAILY
    assert max(counts) < 150 < sum(counts)


async def test_a_peer_with_too_many_waiting_reads_is_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.sequencer_peer.MAX_WAITING_READS", 3)
    write_days(tmp_path)
    async with start(tmp_path, WatchedDisk()), client(tmp_path, "observer") as observer:
        await until(lambda: observer.connected)
        await asyncio.gather(*(observer.read_stream("sym-1", "tape", 0) for _ in range(9)), return_exceptions=True)
        assert "more than 3 READs are waiting" in str(observer.failed.exception())


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_reads_agree_with_a_scan_wherever_the_catalog_ends(tmp_path: Path, seed: int) -> None:
    rng, names = Random(seed), ["tape", "refdata", "emergency/a", "emergency/b"]

    def write_some(weights: list[int]) -> None:
        streams = rng.choices(names, weights, k=70)
        records = [(rng.choice(["sym-1", "sym-2"]), name, bytes(rng.choice([1, 40_000]))) for name in streams]
        write(tmp_path, records, segment_blocks=1 + 3 * seed)

    write_some([4, 2, 1, 0])
    with own_log(tmp_path) as log:
        await CatalogKeeper(log, PERMANENT).update()
    write_some([4, 1, 0, 2])
    with own_log(tmp_path) as log:
        CatalogKeeper(log, PERMANENT)
    reader, scanned = log.reader, list(log.reader.records("sym-1"))
    assert 0 < reader.catalog.segments < reader.last_written
    for first in (record for record in scanned if record.stream in names):
        rest = scanned[first.position :]
        found = reader.stream_records("sym-1", first.stream, first.stream_position)
        assert list(found) == [record for record in rest if record.stream == first.stream]
        wanted = {reader.partitions["sym-1"].stream(name).number: name for name in rng.sample(names, 2)}
        blocks = filter(None, reader.blocks_of_streams(1, frozenset(wanted), first.position))
        found = [record for header, block in blocks for record in records_of(header, block, wanted)]
        assert found == [record for record in rest if record.stream in wanted.values()]


@pytest.mark.parametrize("fault", ["damaged", "empty", "unwritable", "other streams", "shorter log", "other log"])
async def test_a_catalog_that_does_not_describe_the_log_is_built_again(tmp_path: Path, fault: str) -> None:
    first, trades = [("sym-1", "refdata", b"1"), ("sym-1", "tape", b"t")], [("sym-1", "tape", b"t")] * 4
    write(tmp_path, first + trades)
    with own_log(tmp_path) as log:
        await CatalogKeeper(log, ("tape",) if fault == "other streams" else PERMANENT).update()
    catalog, expected = tmp_path / "log/catalog", [b"1"]
    if fault == "damaged":
        flip_bit(catalog, catalog.stat().st_size - 3)
    elif fault == "empty":
        catalog.write_bytes(b"")
    elif fault == "unwritable":
        catalog.unlink()
        catalog.mkdir()
    elif fault.endswith("log"):
        truncate_stale_tail(WatchedDisk(), tmp_path / "log", log.reader.segments[4].base)
    if fault == "other log":
        write(tmp_path, [("sym-1", "refdata", b"2"), *trades])
        expected.append(b"2")
    with own_log(tmp_path) as log:
        await CatalogKeeper(log, PERMANENT).update()
    assert (log.reader.catalog.patterns, log.reader.catalog.segments) == (PERMANENT, log.reader.last_written)
    assert [record.payload for record in log.reader.stream_records("sym-1", "refdata")] == expected


@pytest.mark.parametrize("history", [KEEP, ARCHIVE, REMOVE])
async def test_an_audit_finds_a_catalog_that_hides_a_command(tmp_path: Path, history: str) -> None:
    records = [("sym-1", name, b"") for name in ("refdata", "refdata", "tape", "tape")]
    write(tmp_path, records)
    catalog, index = tmp_path / "log/catalog", tmp_path / "log/segment-00000004.index"
    intact = index.read_bytes()
    with own_log(tmp_path) as log:
        index.write_bytes(encode_index(SegmentIndex(), log.reader.table))
        await CatalogKeeper(log, PERMANENT).update()
    index.write_bytes(intact)
    assert find_misleading_file(tmp_path) == f"{catalog}: does not match the log; delete it from a stopped venue"
    catalog.unlink()
    with own_log(tmp_path) as log:
        await CatalogKeeper(log, PERMANENT).update()
    write(tmp_path, [("sym-1", "emergency/a", b""), *records])
    apply_retention(tmp_path, history)
    assert find_misleading_file(tmp_path) == ""


@pytest.mark.parametrize("history", [KEEP, ARCHIVE])
def test_only_the_owner_of_a_log_stores_an_index_that_it_had_to_rebuild(tmp_path: Path, history: str) -> None:
    write(tmp_path, [("sym-1", "tape", b"")] * 5)
    apply_retention(tmp_path, history)
    index = tmp_path / "log/segment-00000004.index"
    intact = index.read_bytes()
    index.write_bytes(b"damaged")
    assert len(list(open_log(tmp_path).stream_records("sym-1", "tape"))) == 5
    assert index.read_bytes() == b"damaged"
    with own_log(tmp_path) as log:
        assert len(list(log.reader.stream_records("sym-1", "tape"))) == 5
    assert index.read_bytes() == intact


async def test_a_catalog_that_cannot_be_saved_is_reported_from_the_third_attempt(tmp_path: Path) -> None:
    write(tmp_path, [("sym-1", "refdata", b"")] * 4)
    (catalog := tmp_path / "log/catalog").mkdir()
    with own_log(tmp_path) as log:
        keeper = CatalogKeeper(log, PERMANENT)
        for _ in range(3):
            assert keeper.failures.lasting_reason == ""
            await keeper.update()
        assert "Is a directory" in keeper.failures.lasting_reason
        catalog.rmdir()
        await keeper.update()
    assert keeper.failures.lasting_reason == ""


async def test_damage_to_a_command_is_not_skipped_with_a_catalog(tmp_path: Path) -> None:
    write(tmp_path, [("sym-1", name, b"") for name in ("refdata", "refdata", "tape", "tape")])
    flip_bit(tmp_path / "log/segment-00000004.log", 80)
    with own_log(tmp_path) as log:
        await CatalogKeeper(log, PERMANENT).update()
    with pytest.raises(LogError, match=r"segment-00000004.log: damaged"):
        list(log.reader.blocks_of_streams(1, frozenset([1]), Position(0)))


async def test_retention_does_not_load_the_indexes_of_segments_that_it_has_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.storage.retainer.POLL_S", 0.001)
    write(tmp_path, [("sym-1", "refdata", b""), ("sym-1", "tape", b"")] * 20)
    apply_retention(tmp_path, ARCHIVE)
    disk = WatchedDisk()
    async with sequencer(tmp_path, disk=disk) as running:
        disk.reads.clear()
        retainer = Retainer(running.log, Retention(ARCHIVE), lambda: running.committed, running.now)
        retaining = asyncio.create_task(retainer.run())
        await until(lambda: retainer.status().segments == 41)
        retaining.cancel()
    assert disk.count(".index") == 0


def test_a_start_decompresses_only_the_headers_and_the_commands_of_archives(tmp_path: Path) -> None:
    trades = ("sym-1", "tape", Random(1).randbytes(100_000))
    write(tmp_path, [trades, ("sym-1", "refdata", b"1"), trades, ("sym-1", "tape", b"")], segment_blocks=5)
    apply_retention(tmp_path, ARCHIVE)
    disk = WatchedDisk()
    reader = LogReader(load_log(tmp_path / "log", disk))
    assert [record.payload for record in reader.stream_records("sym-1", "refdata")] == [b"1"]
    assert disk.read_bytes < 5_000


def test_a_tool_that_follows_the_log_opens_only_the_new_segments(tmp_path: Path) -> None:
    write(tmp_path, [("sym-1", "tape", b"")] * 5)
    disk = WatchedDisk()
    loaded = load_log(tmp_path / "log", disk)
    write(tmp_path, [("sym-1", "refdata", b"new")])
    disk.reads.clear()
    load_more(tmp_path / "log", loaded)
    assert min(disk.reads) == "segment-00000007.log"
    assert [record.payload for record in LogReader(loaded).stream_records("sym-1", "refdata")] == [b"new"]


async def scrub(data: Path, segments: int) -> tuple[list[int], list[int]]:
    """Start a scrub, and stop it at the last of some segments. Return their numbers, and those with damage."""
    reader, numbers = open_log(data), []
    scrubber = Scrubber(lambda: reader, 10_000_000)
    scrub_segment = scrubber._scrub_segment

    async def scrub_until_stopped(reader: LogReader, segment: Segment, stop: int) -> None:
        numbers.append(segment.number)
        await (scrub_segment(reader, segment, stop) if len(numbers) < segments else asyncio.Future())

    scrubber._scrub_segment = scrub_until_stopped
    scrubbing = asyncio.create_task(scrubber.run())
    await until(lambda: len(numbers) == segments)
    await asyncio.sleep(0)  # one more interval, in which it saves its progress
    scrubbing.cancel()
    await asyncio.wait([scrubbing])
    return numbers, [segment.number for segment in reader.damage]


async def test_the_scrub_continues_after_a_restart_and_first_finds_known_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.storage.scrubber._INTERVAL_S", 0)
    write(tmp_path, [("sym-1", "tape", b"")] * 7)
    flip_bit(tmp_path / "log/segment-00000005.log", 80)
    assert await scrub(tmp_path, 3) == ([8, 7, 6], [])
    assert await scrub(tmp_path, 4) == ([6, 5, 4, 3], [5])
    assert await scrub(tmp_path, 5) == ([5, 3, 2, 1, 8], [5])
