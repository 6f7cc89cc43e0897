"""The log: synced data survives any crash, torn tails are truncated, and damage is rejected."""

import shutil
from collections.abc import Callable
from contextlib import suppress
from itertools import count, product
from pathlib import Path
from queue import SimpleQueue

import pytest

from exchange.records.positions import End, Epoch, Position, StreamPosition
from exchange.runtime.times import SECOND_NS
from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import parse_runs
from exchange.streams.local.storage.committer import Committed, Committer, Job, Seal
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import create_segment
from exchange.streams.local.storage.log_reader import LogReader, load_log
from exchange.streams.local.storage.segment import (
    SEGMENT_HEADER_SIZE,
    list_segments,
    segment_header,
    segment_path,
)
from tests.exchange.streams.local.storage.log_writer import LogWriter
from tests.kit.disks import DeferredDisk, FullDisk
from tests.kit.local_streams import open_log
from tests.kit.macos import needs_linux
from tests.simulation.machines import Machine
from tests.simulation.world import KilledError, World


def write_two(data_dir: Path) -> None:
    writer = LogWriter(data_dir)
    writer.bind(1, "tape")
    writer.write(1, b"A")
    writer.log.submit()
    writer.write(1, b"B", b"B again")
    writer.close()


def tape_of(data_dir: Path) -> list[bytes]:
    return [record.payload for record in open_log(data_dir).records("sym-1") if record.stream == "tape"]


def test_records_round_trip(tmp_path: Path) -> None:
    write_two(tmp_path)
    records = list(open_log(tmp_path).records("sym-1"))
    assert [tuple(record) for record in records] == [
        (0, "streams", 0, 5, 9, b"\x93\x01\x01\xa4tape"),
        (1, "tape", 0, 5, 9, b"A"),
        (2, "tape", 1, 5, 9, b"B"),
        (3, "tape", 2, 5, 9, b"B again"),
    ]
    assert [record.payload for record in open_log(tmp_path).records("sym-1", Position(2), End(3))] == [b"B"]


def test_read_concurrent_with_a_sync_has_no_gaps(tmp_path: Path) -> None:
    """A sealed segment is partly synced when the read starts and fully synced when it continues."""
    writer = LogWriter(tmp_path, StreamLimits(segment_blocks=5))
    writer.bind(1, "tape")
    writer.write(1, b"A")
    writer.log.commit()
    for payload in (b"B", b"C", b"D"):
        writer.write(1, payload)
    assert len(writer.log.reader.segments) == 2
    blocks = filter(None, writer.log.reader.blocks(1, Position(0)))
    read = [next(blocks)[0].first]
    writer.close()
    read += [header.first for header, _ in blocks]
    assert read == [0, 1]
    assert tape_of(tmp_path) == [b"A", b"B", b"C", b"D"]


def test_preallocated_space_is_not_a_torn_tail_and_is_removed(tmp_path: Path) -> None:
    running, killed = tmp_path / "running", tmp_path / "killed"
    writer = LogWriter(running)
    writer.bind(1, "tape")
    writer.write(1, b"A")
    writer.log.commit()
    assert segment_path(running / "log", 1).stat().st_size == 65_616
    assert tape_of(running) == [b"A"]
    shutil.copytree(running, killed)
    writer.close()
    assert segment_path(running / "log", 1).stat().st_size == 203

    restarted = LogWriter(killed)
    restarted.write(1, b"B")
    restarted.close()
    assert restarted.log.torn is None
    assert tape_of(killed) == [b"A", b"B"]


def test_reader_is_not_confused_by_blocks_that_replace_the_zeros_it_has_read(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    writer.bind(1, "tape")
    writer.log.commit()

    class RacingDisk(Disk):
        """Lets the writer commit two more blocks after each read."""

        def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
            data = super().read(path, offset, size)
            for _ in range(2):
                writer.write(1, b"A")
                writer.log.commit()
            return data

    loaded = load_log(tmp_path / "log", RacingDisk())
    writer.close()
    assert loaded.torn is None
    assert loaded.end < writer.log.end


def test_start_does_not_truncate_blocks_that_it_failed_to_read(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    writer.bind(1, "tape")
    writer.write(1, b"FLAKY")
    writer.close()

    class FlakyDisk(Disk):
        """Returns a wrong byte in the last block, but only for the first two reads of it."""

        bad_reads = 2

        def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
            data = super().read(path, offset, size)
            if self.bad_reads and b"FLAKY" in data:
                self.bad_reads -= 1
                return data.replace(b"FLAKY", b"FLAKE")
            return data

    with pytest.raises(LogError, match="changed while it was being read"):
        LogWriter(tmp_path, disk=FlakyDisk())
    assert tape_of(tmp_path) == [b"FLAKY"]


class BrokenDisk(Disk):
    """A disk on which writes succeed and syncs fail."""

    def sync(self, descriptor: int) -> None:
        raise OSError(5, "broken")


def test_write_fails_after_an_unreported_sync_failure(tmp_path: Path) -> None:
    reported: SimpleQueue[Committed | OSError] = SimpleQueue()
    committer = Committer(tmp_path / "segment", reported.put, BrokenDisk())
    committer.submit([b"first"])
    error = reported.get(timeout=10)
    with pytest.raises(OSError, match="broken") as raised:
        committer.write_inline([b"second"])
    assert raised.value is error
    committer.stop()
    assert (tmp_path / "segment").read_bytes().rstrip(b"\0") == b"first"


class UnhurriedDisk(Disk):
    """A disk on which a second passes between any two readings of the time."""

    def __init__(self) -> None:
        self._seconds = count()

    def now_ns(self) -> int:
        return next(self._seconds) * SECOND_NS


LOSSES: dict[str, Callable[[Path], object]] = {
    "deleted": Path.unlink,
    "directory deleted": lambda segment: shutil.rmtree(segment.parent),
    "directory moved": lambda segment: segment.parent.rename(segment.parent.with_name("moved")),
    "replaced by a copy": lambda segment: Path(shutil.copy(segment, segment.with_name("copy"))).replace(segment),
}


@pytest.mark.parametrize("loss", LOSSES)
def test_commit_fails_once_the_active_segment_has_lost_its_path(tmp_path: Path, loss: str) -> None:
    (directory := tmp_path / "log").mkdir()
    first, second = segment_path(directory, 1), segment_path(directory, 2)
    committer = Committer(first, lambda _: None, UnhurriedDisk())
    committer.commit_inline([b"A", Seal(first.with_suffix(".index"), b"", second, b"")])
    first.unlink()  # as retention may
    assert isinstance(committer.commit_inline([b"B"]), Committed)
    LOSSES[loss](second)
    error = committer.commit_inline([b"C"])
    committer.stop()
    assert str(error) == f"[Errno 2] The open segment was deleted, moved or replaced: '{second}'"


def test_deleted_segment_is_not_sealed(tmp_path: Path) -> None:
    first, second = segment_path(tmp_path, 1), segment_path(tmp_path, 2)
    committer = Committer(first, lambda _: None, DISK)
    committer.commit_inline([b"A"])
    first.unlink()
    error = committer.commit_inline([Seal(first.with_suffix(".index"), b"", second, b"")])
    committer.stop()
    assert (type(error), second.exists()) == (FileNotFoundError, False)


def test_inline_writes_do_not_overtake_the_worker(tmp_path: Path) -> None:
    """This can happen when the progress timer commits a full block before the same iteration's flush."""
    writer = LogWriter(tmp_path, StreamLimits(inline_sync_bytes=0), DeferredDisk())
    writer.bind(1, "tape")
    writer.log.commit()
    writer.write(1, b"A")
    writer.log.write()
    writer.close()
    assert tape_of(tmp_path) == [b"A"]


def test_log_recovers_from_a_tail_torn_at_any_byte(tmp_path: Path) -> None:
    write_two(tmp_path)
    (segment,) = list_segments(DISK, tmp_path / "log")
    content = segment.path.read_bytes()
    last = len(content) - len(_last_block(content))
    for cut in range(last + 1, len(content)):
        data_dir = tmp_path / f"cut-{cut}"
        (data_dir / "log").mkdir(parents=True)
        (data_dir / "log" / segment.path.name).write_bytes(content[:cut])
        writer = LogWriter(data_dir)
        assert writer.log.torn is not None
        writer.write(1, b"C")
        writer.write(1, b"D")
        writer.close()
        assert tape_of(data_dir) == [b"A", b"C", b"D"]
        kept = [path.read_bytes() for path in (data_dir / "log").glob("*.torn-*")]
        assert kept == [content[last:cut]]


def _last_block(content: bytes) -> bytes:
    return content[content.rindex(b"ORDB") :]


def test_damage_below_synced_offset_is_rejected_with_its_location(tmp_path: Path) -> None:
    write_two(tmp_path)
    writer = LogWriter(tmp_path)
    writer.write(1, b"later")
    writer.close()
    (segment,) = list_segments(DISK, tmp_path / "log")
    content = bytearray(segment.path.read_bytes())
    index = content.index(b"A", content.index(b"tape"))
    content[index] ^= 1
    segment.path.write_bytes(content)
    with pytest.raises(LogError, match=r"segment-00000001.log: damaged at log offset \d+: a block's checksum"):
        LogWriter(tmp_path)


def test_an_unknown_segment_version_is_rejected_in_one_line(tmp_path: Path) -> None:
    write_two(tmp_path)
    (segment,) = list_segments(DISK, tmp_path / "log")
    content = bytearray(segment.path.read_bytes())
    content[8] = 4
    segment.path.write_bytes(content)
    with pytest.raises(LogError, match=r"01.log: log format 4 is not supported .* format 5\); use a new data dir"):
        LogWriter(tmp_path)


def test_one_appender_per_directory(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path)
    with pytest.raises(LogError, match="another process holds this log"):
        LogWriter(tmp_path)
    writer.close()


def test_every_start_is_a_new_epoch_that_begins_at_the_surviving_end(tmp_path: Path) -> None:
    write_two(tmp_path)
    LogWriter(tmp_path).close()
    assert open_log(tmp_path).partitions["sym-1"].epochs == [(Epoch(1), Position(0)), (Epoch(2), Position(4))]


def test_sealed_segments_are_found_by_their_index_and_read_from_any_position(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_bytes=2000))
    writer.bind(1, "tape")
    for index in range(100):
        writer.write(1, b"payload %d" % index)
    writer.close()
    segments = list_segments(DISK, tmp_path / "log")
    assert len(segments) > 3
    assert [segment.index_path.exists() for segment in segments] == [True] * (len(segments) - 1) + [False]
    reader = open_log(tmp_path)
    for first in range(101):
        record = next(iter(reader.records("sym-1", Position(first))))
        assert record.position == first
        if first:
            assert record.payload == b"payload %d" % (first - 1)
            assert _stream_read(reader, first - 1) == record.payload


def _stream_read(reader: LogReader, index: int, stream: int = 1) -> bytes:
    for _, block in reader.stream_blocks(1, stream, StreamPosition(index)):
        for run in parse_runs(block, 48):
            if run.stream == stream and run.first <= index < run.end:
                return run.payloads[index - run.first]
    raise AssertionError(f"stream position {index} not found")


class CountingDisk(Disk):
    """Records the name of every file read."""

    def __init__(self) -> None:
        self.read_from: list[str] = []

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        self.read_from.append(path.name)
        return super().read(path, offset, size)


def sparse_log(data_dir: Path) -> None:
    """Write about 100 segments, with one stream's three records in segments 2, 51 and 99."""
    writer = LogWriter(data_dir, StreamLimits(segment_blocks=10))
    writer.bind(1, "tape")
    writer.bind(2, "orders")
    for index in range(998):
        writer.write(2 if index in (15, 500, 985) else 1, b"%d" % index)
    writer.close()


def test_sparse_stream_read_skips_unrelated_segments(tmp_path: Path) -> None:
    sparse_log(tmp_path)
    disk = CountingDisk()
    reader = LogReader(load_log(tmp_path / "log", disk))
    assert len(reader.segments) == 101
    disk.read_from.clear()
    payloads = [
        payload
        for _, block in reader.stream_blocks(1, 2, StreamPosition(0))
        for run in parse_runs(block, 48)
        if run.stream == 2
        for payload in run.payloads
    ]
    assert payloads == [b"15", b"500", b"985"]
    assert [name for name in disk.read_from if name.endswith(".log")] == [
        "segment-00000002.log", "segment-00000051.log", "segment-00000099.log",
    ]  # fmt: skip
    assert len(disk.read_from) < 30
    disk.read_from.clear()
    assert next(reader.records("sym-1", Position(700))).payload == b"698"
    assert len(disk.read_from) < 10


@pytest.mark.parametrize("lost", [range(1, 101), range(51, 52), range(40, 101)])
def test_streams_are_found_whichever_indexes_are_lost(tmp_path: Path, lost: range) -> None:
    sparse_log(tmp_path)
    content = {path: path.read_bytes() for path in (tmp_path / "log").glob("*.index")}
    for number in lost:
        (tmp_path / "log" / f"segment-{number:08d}.index").unlink()
    reader = open_log(tmp_path)
    assert [_stream_read(reader, index, stream=2) for index in range(3)] == [b"15", b"500", b"985"]
    LogWriter(tmp_path).close()
    if lost.stop == 101:  # the log's owner rebuilds the missing indexes of the last segments
        assert {path: path.read_bytes() for path in (tmp_path / "log").glob("*.index")} == content


def test_missing_index_is_rebuilt(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_bytes=2000))
    writer.bind(1, "tape")
    for index in range(100):
        writer.write(1, b"payload %d" % index)
    writer.close()
    for path in (tmp_path / "log").glob("*.index"):
        path.unlink()
    assert tape_of(tmp_path) == [b"payload %d" % index for index in range(100)]


def test_damage_in_a_sealed_segment_is_detected_on_read(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path, StreamLimits(segment_bytes=2000))
    writer.bind(1, "tape")
    for index in range(100):
        writer.write(1, b"payload %d" % index)
    writer.close()
    path = list_segments(DISK, tmp_path / "log")[1].path
    content = bytearray(path.read_bytes())
    content[SEGMENT_HEADER_SIZE + 60] ^= 1
    path.write_bytes(content)
    with pytest.raises(
        LogError, match=r"segment-00000002.log: damaged at log offset \d+: a block's checksum does not match"
    ):
        tape_of(tmp_path)


@pytest.mark.parametrize("missing", [1, 2])
def test_missing_first_or_middle_segment_is_rejected(tmp_path: Path, missing: int) -> None:
    sparse_log(tmp_path)
    (tmp_path / "log" / f"segment-{missing:08d}.log").unlink()
    with pytest.raises(LogError, match=f"segment-{missing + 1:08d}.log: segment {missing} is missing before it"):
        open_log(tmp_path)


@needs_linux
def test_full_disk_is_reported_without_retry() -> None:
    outcomes: list[Committed | OSError] = []
    committer = Committer(Path("/dev/full"), outcomes.append, DISK)
    committer.submit([b"x" * 100])
    committer.stop()
    (outcome,) = outcomes
    assert isinstance(outcome, OSError)
    assert outcome.strerror == "No space left on device"


class SlowDisk(Disk):
    """A disk whose syncs appear to take `sync_ns`."""

    def __init__(self) -> None:
        self.now = 0
        self.sync_ns = 1

    def now_ns(self) -> int:
        self.now += self.sync_ns
        return self.now


def test_small_group_is_committed_inline_while_the_disk_is_fast(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SlowDisk()
    writer = LogWriter(tmp_path, StreamLimits(inline_sync_bytes=1000), disk)
    submitted: list[list[Job]] = []
    monkeypatch.setattr(writer.log._committer, "submit", submitted.append)
    writer.bind(1, "tape")
    for _ in range(3):
        disk.sync_ns = 5_000_000
        writer.write(1, b"A")
        writer.log.commit()
        assert writer.log.synced == writer.log.end
    assert len(writer.outcomes) == 3
    writer.write(1, b"after three slow syncs")
    writer.log.commit()
    assert (len(writer.outcomes), len(submitted)) == (3, 1)
    outcome = Committed(writer.log.end - writer.log.synced, 1)
    writer.log._on_committed(outcome)
    writer.write(1, b"quick again, but large" * 100)
    writer.log.commit()
    assert len(submitted) == 2
    writer.write(1, b"while the thread works")
    writer.log.commit()
    assert len(submitted) == 3


def test_inline_commit_error_stops_the_log(tmp_path: Path) -> None:
    disk = FullDisk()
    writer = LogWriter(tmp_path, disk=disk)
    disk.full = True
    synced = writer.log.synced
    writer.bind(1, "tape")
    writer.log.commit()
    (outcome,) = writer.outcomes
    assert isinstance(outcome, OSError)
    assert writer.log.synced == synced
    assert not writer.log.can_commit_inline


def test_crash_during_segment_roll_leaves_a_readable_log() -> None:
    for seed, operations in product(range(40), range(12)):
        machine = Machine(World(seed), "machine")
        disk, directory = machine.disk_of(machine.process("sequencer")), Path("/log")
        first = create_segment(disk, directory, 1, 0)
        committer = Committer(first.path, lambda _: None, disk)
        machine.storage.scheduled_fault = operations, machine.crash
        with suppress(KilledError):
            committer.commit_inline([Seal(first.index_path, b"", segment_path(directory, 2), segment_header(2, 0))])
        machine.crash()
        found = list_segments(machine.disk_of(machine.process("sequencer")), directory)
        assert [segment.number for segment in found] in ([1], [1, 2])
