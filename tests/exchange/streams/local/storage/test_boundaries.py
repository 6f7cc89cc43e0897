"""Reads, damage, truncation and retention at the exact edges of blocks and segments."""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import pytest

from exchange.records.codec import encode
from exchange.records.platform.checkpoints import Checkpoint
from exchange.records.positions import End, Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import LogError, RecordsLostError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.catalog import Catalog
from exchange.streams.local.storage.damage import Damage
from exchange.streams.local.storage.disk import DISK
from exchange.streams.local.storage.log import truncate_stale_tail
from exchange.streams.local.storage.log_reader import LogReader, Step, load_log
from exchange.streams.local.storage.retainer import Retainer, free_point, retain
from exchange.streams.local.storage.segment import CHUNK_BYTES, read_blocks
from exchange.streams.retention import ARCHIVE, REMOVE, Retention
from tests.exchange.streams.local.storage.bit_rot import flip_bit, locate
from tests.exchange.streams.local.storage.log_writer import LogWriter
from tests.exchange.streams.local.storage.sealed_log import files
from tests.kit.disks import DeferredDisk, DeferredWorker
from tests.kit.local_streams import open_log
from tests.kit.waiting import until

PARTITION = 1
TAPE, ORDERS = 1, 2
PAIRS = 6
"""The number of blocks of each stream."""


@pytest.fixture
def reader(tmp_path: Path) -> LogReader:
    """Provide a log of five segments, in which blocks of two `tape` records alternate with blocks of two orders.

    The first segment has only the epoch and the bindings. The blocks of `tape` begin at positions 2, 6, 10 and so on.
    """
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=3))
    writer.bind(TAPE, "tape")
    writer.bind(ORDERS, "orders")
    for _ in range(PAIRS):
        writer.write(TAPE, b"trade", b"trade")
        writer.write(ORDERS, b"order", b"order")
    writer.close()
    return open_log(tmp_path)


def list_firsts(steps: Iterable[Step]) -> list[int]:
    """Return the first position of each block."""
    return [header.first for header, _ in filter(None, steps)]


def read_stream(reader: LogReader, stream: str, first: int = 0) -> list[int]:
    return [record.stream_position for record in reader.stream_records("sym-1", stream, StreamPosition(first))]


def test_partition_is_read_from_the_block_that_contains_the_position(reader: LogReader) -> None:
    for first in map(Position, range(2, 27)):
        blocks = list(range(first - first % 2, 26, 2))
        assert list_firsts(reader.blocks(PARTITION, first)) == blocks
        assert list_firsts(reader.skim_blocks(PARTITION, first)) == blocks
        assert list_firsts(reader.blocks_of_streams(PARTITION, frozenset([TAPE, ORDERS]), first)) == blocks
        assert [record.position for record in reader.records("sym-1", first, End(25))] == list(range(first, 25))


def test_stream_is_read_from_the_block_that_contains_the_position(reader: LogReader) -> None:
    for first in map(StreamPosition, range(13)):
        assert list_firsts(reader.stream_blocks(PARTITION, TAPE, first)) == [2, 6, 10, 14, 18, 22][first // 2 :]
        assert read_stream(reader, "tape", first) == list(range(first, 12))


def test_first_record_of_a_segment_is_found_in_that_segment(reader: LogReader) -> None:
    """Retention keeps the log from these offsets."""
    assert reader.position_offset(PARTITION, Position(14)) == reader.segments[3].base
    assert reader.stream_offset(PARTITION, TAPE, StreamPosition(6)) == reader.segments[3].base


def test_first_retained_record_is_read_without_the_removed_segment(reader: LogReader, tmp_path: Path) -> None:
    for segment in reader.segments[:3]:
        retain(DISK, segment, Retention(REMOVE, 0, (), permanent=()), {})
    log = open_log(tmp_path)
    assert read_stream(log, "tape", 6) == [6, 7, 8, 9, 10, 11]
    assert list_firsts(log.blocks_of_streams(PARTITION, frozenset([TAPE]), Position(14))) == [14, 18, 22]


@pytest.mark.parametrize("lost", range(0, 2 * PAIRS, 2))
def test_damaged_block_costs_only_its_own_records(reader: LogReader, lost: int) -> None:
    flip_bit(*locate(reader, "sym-1", "tape", lost))
    assert read_stream(reader, "orders") == list(range(12))
    assert list_firsts(reader.blocks_of_streams(PARTITION, frozenset([ORDERS]), Position(0))) == [4, 8, 12, 16, 20, 24]
    assert read_stream(reader, "tape", lost + 2) == list(range(lost + 2, 12))
    with pytest.raises(LogError, match="damaged at log offset"):
        list_firsts(reader.blocks_of_streams(PARTITION, frozenset([TAPE]), Position(0)))

    (damage,) = reader.damage.values()
    damage.accept(DISK)
    with pytest.raises(RecordsLostError) as caught:
        read_stream(reader, "tape", lost + 1)
    assert caught.value.end == lost + 2


def test_damage_in_the_next_segment_does_not_hide_the_records_before_it(reader: LogReader) -> None:
    for place in (locate(reader, "sym-1", "orders", 0), locate(reader, "sym-1", "tape", 4)):
        flip_bit(*place)
    blocks = filter(None, reader.blocks_of_streams(PARTITION, frozenset([TAPE]), Position(0)))
    assert list_firsts([next(blocks), next(blocks)]) == [2, 6]
    with pytest.raises(LogError, match="segment-00000003"):
        next(blocks)


def test_accepted_loss_covers_exactly_its_range(reader: LogReader) -> None:
    segment = reader.segments[0]
    Damage(segment, 0, 50, "bad checksum").accept(DISK)
    Damage(segment, 100, 150, "bad checksum").accept(DISK)
    file_header = (0, 0)
    ranges = [(100, 150), (101, 149), (99, 150), (100, 151), file_header]
    accepted = [(start, end) for start, end in ranges if Damage(segment, start, end, "").is_accepted(DISK)]
    assert accepted == [(100, 150), (101, 149)]


def test_log_can_be_truncated_at_every_block(reader: LogReader, tmp_path: Path) -> None:
    blocks = [
        (offset, header.first)
        for segment, end in zip(reader.segments, [*(it.base for it in reader.segments[1:]), reader.end], strict=True)
        for offset, header, _ in read_blocks(DISK, segment, segment.base, end)
    ]
    for offset, first in reversed(blocks[1:]):
        truncate_stale_tail(DISK, tmp_path / "log", offset)
        assert [record.position for record in open_log(tmp_path).records("sym-1")] == list(range(first))
    truncate_stale_tail(DISK, tmp_path / "log", 0)
    assert load_log(tmp_path / "log").end == 0


def test_segment_is_sealed_when_it_has_exactly_its_size(reader: LogReader, tmp_path: Path) -> None:
    size = reader.segments[1].base
    (tmp_path / "other").mkdir()
    writer = LogWriter(tmp_path / "other", StreamLimits(segment_bytes=size))
    writer.bind(TAPE, "tape")
    writer.bind(ORDERS, "orders")
    writer.write(TAPE, b"trade")
    writer.close()
    assert [segment.base for segment in open_log(tmp_path / "other").segments] == [0, size]


def test_removal_keeps_an_epoch_block_at_the_start_of_a_segment(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=1))
    writer.bind(TAPE, "tape")
    writer.close()
    segment = open_log(tmp_path).segments[0]
    retain(DISK, segment, Retention(REMOVE, 0, (), permanent=()), {})
    _, header, _ = next(read_blocks(DISK, segment, 0))
    assert (header.epoch, header.record_count) == (1, 0)


@pytest.mark.parametrize(("checkpoints", "pinned"), [(2, 0), (3, 1), (4, 2)])
def test_oldest_of_three_checkpoints_pins_the_input(tmp_path: Path, checkpoints: int, pinned: int) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=1), partitions=("sym-1", "state", "command"))
    offsets = [writer.log.end]
    writer.bind(TAPE, "tape")
    for _ in range(checkpoints):
        offsets.append(writer.log.end)
        writer.write(TAPE, b"trade")
    writer.select("state")
    writer.bind(1, "matcher/sym-1/a")
    writer.write(1, b"snapshot")
    writer.select("command")
    writer.bind(1, "checkpoints/matcher/sym-1/a")
    for input_end in range(1, checkpoints + 1):
        writer.write(
            1,
            encode(
                Checkpoint(
                    "matcher",
                    partition="sym-1",
                    tag="a",
                    version="1",
                    source_digest="",
                    input_end=input_end,
                    outputs=[],
                    first_part_position=0,
                    contents_position=0,
                    contents_pieces=1,
                    digest=b"",
                )
            ),
        )
    writer.close()
    assert free_point(open_log(tmp_path), ("checkpoints/matcher/sym-1/a",), writer.log.end) == offsets[pinned]


async def test_segment_is_archived_as_soon_as_it_is_old_enough_and_committed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("exchange.streams.local.storage.retainer.POLL_S", 0.001)
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=1))
    writer.bind(TAPE, "tape")
    writer.close()
    log = writer.log
    # A replica without a checkpoint needs position 0, which begins the second segment.
    retention = Retention(ARCHIVE, 0, ("checkpoints/matcher/sym-1/a",), permanent=())
    retainer = Retainer(log, retention, lambda: log.end, lambda: log.reader.ends_after(0).last_time)
    running = asyncio.ensure_future(retainer.run())
    await until(lambda: retainer.status().segments == 1)
    running.cancel()
    assert files(tmp_path) == ["segment-00000001.archive", "segment-00000002.log"]


def test_large_permanent_record_is_readable_directly_before_removed_ones(tmp_path: Path) -> None:
    payload = bytes(CHUNK_BYTES)
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=5))
    writer.bind(TAPE, "tape")
    writer.bind(ORDERS, "orders")
    writer.write(TAPE, payload)
    writer.write(ORDERS, b"removed")
    writer.write(ORDERS, b"in the next segment")
    writer.close()
    retain(DISK, writer.log.reader.segments[0], Retention(REMOVE, 0, (), permanent=("tape",)), {})
    assert [record.payload for record in open_log(tmp_path).stream_records("sym-1", "tape")] == [payload]


def test_first_unsynced_block_may_be_torn_although_the_next_is_intact(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    synced = writer.log.synced
    writer.bind(TAPE, "tape")
    writer.write(TAPE, b"trade")
    writer.close()
    flip_bit(*locate(open_log(tmp_path), "sym-1", "streams", 0))
    assert load_log(tmp_path / "log").torn.offset == synced


def test_written_block_is_in_the_file_without_the_committers_thread(tmp_path: Path) -> None:
    """It must survive a crash of the process, also when the thread has only just finished its work."""
    disk, worker = DeferredDisk(), DeferredWorker()
    disk.worker = lambda: worker
    writer = LogWriter(tmp_path, disk=disk)
    writer.bind(TAPE, "tape")
    writer.log.submit()
    commit = worker.jobs.pop()
    commit()
    writer.write(TAPE, b"trade")
    writer.log.write()
    assert read_stream(open_log(tmp_path), "tape") == [0]
    writer.close()


def test_synced_record_is_readable_while_its_index_and_many_later_ones_are_unwritten(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=1))
    writer.bind(TAPE, "tape")
    writer.write(TAPE, b"synced")
    writer.log.commit_now()
    for _ in range(20):
        writer.write(TAPE, b"pending")
    assert read_stream(writer.log.reader, "tape") == [0]
    writer.close()


def test_first_record_after_the_catalog_is_found_in_its_own_segment(reader: LogReader) -> None:
    reader.catalog = Catalog(("tape",))
    list(reader.extend_catalog(3))
    assert reader.stream_offset(PARTITION, TAPE, StreamPosition(6)) == reader.segments[3].base
    for first in range(13):
        assert read_stream(reader, "tape", first) == list(range(first, 12))


def test_two_losses_without_a_record_between_them_are_skipped_together(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    writer.bind(TAPE, "tape")
    for min_position in (100, 200):
        writer.log.begin_epochs(("sym-1",), LogTimeNs(10), min_position=min_position)
    writer.write(TAPE, b"trade")
    writer.close()
    log = open_log(tmp_path)
    assert log.partitions["sym-1"].lost_ranges == [(1, 200)]
    assert [record.position for record in log.records("sym-1")] == [0, 200]
