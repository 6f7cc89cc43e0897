"""Retention: old history reads back unchanged or is reported as removed, and needed history is always kept."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from exchange.copying.local_backup import verify_logs
from exchange.records.positions import Position
from exchange.streams.access import Access
from exchange.streams.api import COMMITTED_1, HistoryRemovedError, LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.history import LocalHistory
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.retainer import Retainer
from exchange.streams.local.storage.segment import CHUNK_BYTES, SEGMENT_HEADER_SIZE, SegmentBytes, write_archive
from exchange.streams.retention import ARCHIVE, REMOVE, Retention
from exchange.streams.search import read_last
from exchange.telemetry.status import RetentionStatus
from tests.exchange.streams.local.storage.sealed_log import LIMITS, SEALED, files, read_all, retain, write
from tests.kit.local_streams import Recorder, append, client, open_log, sequencer
from tests.kit.waiting import until
from tests.ordinal.history.audit.outsider import read_blocks, read_records


@pytest.fixture(autouse=True)
def poll_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.streams.local.storage.retainer.POLL_S", 0.001)


async def test_archived_history_reads_back_unchanged(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    assert files(tmp_path) == [
        "segment-00000001.archive", "segment-00000002.archive", "segment-00000003.archive", "segment-00000004.log",
    ]  # fmt: skip
    assert read_all(tmp_path) == written


async def test_each_archived_segment_is_logged_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[tuple[str, dict[str, str]]] = []
    log = SimpleNamespace(info=lambda event, **values: events.append((event, values)))
    monkeypatch.setattr("exchange.streams.local.storage.retainer.log", log)
    await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    await retain(tmp_path, ARCHIVE, SEALED)  # finds nothing to do
    assert events == [
        ("segment archived", {"segment": f"{tmp_path}/log/segment-0000000{number}.archive", "history": "archive"})
        for number in (1, 2, 3)
    ]


async def test_removal_keeps_permanent_streams_and_reports_the_rest_as_removed(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    await retain(tmp_path, REMOVE, SEALED)  # also applies to segments that are already archived
    with pytest.raises(HistoryRemovedError, match=r"segment-00000001.archive: removed from byte \d+ on"):
        read_all(tmp_path)
    wanted = [(record.position, record.stream, record.stream_position, record.payload) for record in written
              if record.stream == "tape"]  # fmt: skip
    async with sequencer(tmp_path, LIMITS), client(tmp_path, "observer") as observer:
        reader = Recorder(COMMITTED_1, Position(0), ("tape",))
        reader.subscribe(observer)
        assert await reader.until(len(wanted)) == wanted


async def test_removal_leaves_little_more_than_the_permanent_records(tmp_path: Path) -> None:
    await write(tmp_path)
    await retain(tmp_path, REMOVE, SEALED)
    sizes = {path.suffix: path.stat().st_size for path in (tmp_path / "log").glob("segment-00000002.*")}
    assert sizes.keys() == {".archive", ".index"}
    assert sizes[".archive"] < 90_000  # of 3 MiB: the block in which `tape` has its record, among 12 orders
    assert sizes[".index"] < 1_500
    log = open_log(tmp_path)
    orders = log.partitions["sym-1"].stream("orders/A/1").number
    with pytest.raises(HistoryRemovedError):
        next(log.stream_records("sym-1", "orders/A/1", 700))
    with pytest.raises(HistoryRemovedError):
        next(log.blocks_of_streams(log.partitions["sym-1"].number, frozenset([orders]), Position(700)))


async def test_outsider_reads_the_kept_records_and_their_partition_names(tmp_path: Path) -> None:
    await write(tmp_path)
    tape = [record for record in read_records(tmp_path / "log") if record.stream == "tape"]
    await retain(tmp_path, REMOVE, SEALED)
    assert next(read_blocks(tmp_path / "log")) == (1, 1, 0, 0, ["sym-1", 1])  # it begins the first epoch
    assert [record for record in read_records(tmp_path / "log") if record.stream == "tape"] == tape != []


async def test_damage_in_a_block_that_removal_has_kept_is_found(tmp_path: Path) -> None:
    await write(tmp_path)
    await retain(tmp_path, REMOVE, SEALED)
    assert verify_logs(tmp_path)[1] is False
    path = tmp_path / "log/segment-00000002.archive"
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)
    with pytest.raises(LogError, match=r"segment-00000002.log: damaged at log offset"):
        verify_logs(tmp_path)


async def test_a_segment_that_is_restored_after_removal_yields_each_block_once(tmp_path: Path) -> None:
    await write(tmp_path)
    path = tmp_path / "log/segment-00000002.log"
    original = path.read_bytes()
    await retain(tmp_path, REMOVE, SEALED)
    path.write_bytes(original)
    log = open_log(tmp_path)
    partition = log.partitions["sym-1"]
    streams = frozenset(partition.stream(name).number for name in ("orders/A/1", "tape"))
    positions = []
    with pytest.raises(HistoryRemovedError, match="segment-00000003"):
        for header, _ in filter(None, log.blocks_of_streams(partition.number, streams, Position(600))):
            positions.append(header.first)
    assert positions and positions == sorted(set(positions))


async def test_replica_without_a_checkpoint_pins_its_partition(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, REMOVE, 0, checkpoints=("checkpoints/matcher/sym-1/a",))
    assert read_all(tmp_path) == written


class FlakyDisk(Disk):
    """A disk on which the first read of one file fails."""

    failing_file: str | None = None

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        if path.name == self.failing_file:
            self.failing_file = None
            raise OSError(5, "Input/output error")
        return super().read(path, offset, size)


async def test_failed_archiving_is_retried_at_the_next_poll(tmp_path: Path) -> None:
    written = await write(tmp_path)
    disk = FlakyDisk()
    async with sequencer(tmp_path, LIMITS, disk) as running:
        disk.failing_file = "segment-00000002.index"
        retainer = Retainer(running.log, Retention(ARCHIVE), lambda: running.committed, lambda: 2**62)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: retainer.status().segments == SEALED)
        running_retainer.cancel()
    assert disk.failing_file is None
    assert read_all(tmp_path) == written


async def test_status_has_the_failure_until_archiving_succeeds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: object) -> None:
        raise OSError("the archive is read-only")

    await write(tmp_path)
    async with sequencer(tmp_path, LIMITS) as running:
        retainer = Retainer(running.log, Retention(ARCHIVE), lambda: running.committed, lambda: 2**62)
        running_retainer = asyncio.ensure_future(retainer.run())
        with monkeypatch.context() as patches:
            patches.setattr("exchange.streams.local.storage.retainer.write_archive", fail)
            await until(lambda: retainer.status().failure)
            assert retainer.status().failure == "segment-00000001.log: the archive is read-only"
        await until(lambda: not retainer.status().failure)
        assert retainer.status().segments == SEALED
        running_retainer.cancel()


async def test_nothing_is_removed_before_the_ends_of_journals_are_durable(tmp_path: Path) -> None:
    await write(tmp_path)
    async with sequencer(tmp_path, LIMITS) as running:
        committed = running.log.end - 1
        polls = 0

        def poll() -> int:
            nonlocal polls
            polls += 1
            return committed

        retainer = Retainer(running.log, Retention(REMOVE), poll, lambda: 2**62)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: polls > 5)
        assert retainer.status() == RetentionStatus(history=REMOVE, free_point=committed, segments=0)
        committed += 1
        await until(lambda: retainer.status().segments == SEALED)
        running_retainer.cancel()


async def test_a_read_of_named_streams_does_not_touch_earlier_blocks_of_the_segment(tmp_path: Path) -> None:
    """Reading them would stall the sequencer. Here they have been removed, so it would fail."""
    async with sequencer(tmp_path, LIMITS), client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        for _ in range(32):
            tape.stage([bytes(CHUNK_BYTES // 10)])
            await tape.wait_until_durable()
    log = open_log(tmp_path)
    segment, partition = log.segments[0], log.partitions["sym-1"]
    kept = [(0, SEGMENT_HEADER_SIZE), (2 * CHUNK_BYTES, 4 * CHUNK_BYTES)]
    write_archive(log.disk, SegmentBytes(log.disk, segment.path), segment.archive_path, kept)
    segment.path.unlink()
    streams = frozenset([partition.stream("tape").number])
    assert len(list(filter(None, log.blocks_of_streams(partition.number, streams, partition.end - 5)))) == 5


async def test_segments_of_a_false_future_expire_with_the_next_one(tmp_path: Path) -> None:
    day, access = 86_400 * 10**9, (Access("writer", "sym-1", ("*",), ("*",)),)
    now = 5 * day
    async with (
        sequencer(tmp_path, StreamLimits(segment_blocks=2), access=access, wall_clock=lambda: now) as running,
        client(tmp_path, "writer") as writer,
    ):
        for stream in ("tape", "_time"):
            publication = writer.publication("sym-1", stream, None, from_end=True)
            await publication.wait_open()
            now = 5 * day if stream == "tape" else day
            for _ in range(6):
                publication.stage([b"x"])
                await publication.wait_until_durable()
        now = 2 * day
        retainer = Retainer(running.log, Retention(ARCHIVE, 3600), lambda: running.committed, running.now)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: retainer.status().segments == len(running.log.reader.segments) - 1)
        running_retainer.cancel()


async def test_missing_index_is_rebuilt_so_that_retention_continues(tmp_path: Path) -> None:
    written = await write(tmp_path)
    (tmp_path / "log/segment-00000001.index").unlink()
    await retain(tmp_path, ARCHIVE, SEALED)
    assert read_all(tmp_path) == written


@pytest.mark.parametrize("number", [1, SEALED])
async def test_missing_index_of_a_removed_segment_is_damage(tmp_path: Path, number: int) -> None:
    await write(tmp_path)
    await retain(tmp_path, REMOVE, SEALED)
    (tmp_path / f"log/segment-0000000{number}.index").unlink()
    for read in (lambda: list(open_log(tmp_path).stream_records("sym-1", "tape")), lambda: verify_logs(tmp_path)):
        with pytest.raises(LogError, match=f"segment-0000000{number}.index: missing or damaged, and it cannot be"):
            read()


async def test_kept_records_are_read_across_removed_blocks(tmp_path: Path) -> None:
    async def write_command(payload: bytes) -> None:
        access = (Access("writer", "command", ("*",), ("operator",)),)
        running = sequencer(tmp_path, LIMITS, partitions=("sym-1", "command"), access=access)
        async with running, client(tmp_path, "writer") as writer:
            await append(writer, "command", "operator", [payload])

    await write_command(b"before")
    await write(tmp_path)
    await write_command(b"after")
    await retain(tmp_path, REMOVE, SEALED)
    history = LocalHistory([tmp_path / "log"])
    assert [each.payload for each in history.records("command") if each.stream == "operator"] == [b"before", b"after"]
    runs = history.runs("sym-1", Position(600), history.partitions["sym-1"].end, "tape".__eq__)
    assert [run.payloads for run in runs] == [[b"60"], [b"100"]]
    assert [each.stream_position for each in read_last(history, "sym-1", "orders/A/1", 2)] == [1438, 1439]
    assert [each.stream_position for each in read_last(history, "sym-1", "orders/A/1", 1000)] == [*range(1368, 1440)]
