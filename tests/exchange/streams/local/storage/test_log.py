"""The log: what was synced is there after any crash, what was torn is cut, damage is rejected."""

from collections.abc import Callable
from contextlib import suppress
from itertools import product
from pathlib import Path
from queue import SimpleQueue

import pytest

from exchange.records.platform.bindings import binding_payload
from exchange.records.positions import Count, End, Epoch, Nanoseconds, Position, StreamPosition
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import checked_header, make_run, parse_runs, place_run, seal_block
from exchange.streams.local.storage.committer import Committed, Committer, Job, Seal, Write
from exchange.streams.local.storage.disk import DISK, Disk, Worker
from exchange.streams.local.storage.log import Log, create_segment
from exchange.streams.local.storage.log_reader import LogReader, load_log, open_log
from exchange.streams.local.storage.segment import SEGMENT_HEADER_SIZE, list_segments, segment_header, segment_path
from exchange.streams.log_error import LogError
from tests.simulation.machines import Machine
from tests.simulation.world import KilledError, World


class Scribe:
    """Appends to a log what an appender would, and remembers what the committer reported."""

    def __init__(self, data_dir: Path, limits: StreamLimits | None = None, disk: Disk = DISK) -> None:
        self.outcomes: list[Committed | OSError] = []
        self.log = Log(data_dir, limits or StreamLimits(), lambda call, *args: call(*args), self.outcomes.append, disk)
        self.log.begin_epochs(["sym-1"], Nanoseconds(1))
        self.table = self.log.reader.partitions["sym-1"]

    def write(self, stream: int, *payloads: bytes) -> None:
        end = self.table.streams[stream].end
        run = place_run(make_run(0, StreamPosition(end), Nanoseconds(5), payloads), stream, 0)
        first, epoch = Position(self.table.end), self.table.epochs[-1][0]
        block = seal_block(
            self.table.number, epoch, first, Nanoseconds(9), Count(len(payloads)), self.log.synced, run.data
        )
        self.log.append(block, checked_header(block), [run])

    def bind(self, number: int, name: str) -> None:
        self.write(0, binding_payload(number, name))

    def close(self) -> None:
        self.log.close()


def write_two(data_dir: Path) -> None:
    scribe = Scribe(data_dir)
    scribe.bind(1, "tape")
    scribe.write(1, b"A")
    scribe.log.submit()
    scribe.write(1, b"B", b"B again")
    scribe.close()


def tape_of(data_dir: Path) -> list[bytes]:
    return [record.payload for record in open_log(data_dir).records("sym-1") if record.stream == "tape"]


def test_what_was_written_is_read_back_record_by_record(tmp_path: Path) -> None:
    write_two(tmp_path)
    records = list(open_log(tmp_path).records("sym-1"))
    assert [tuple(record) for record in records] == [
        (0, "streams", 0, 5, 9, b"\x93\x01\x01\xa4tape"),
        (1, "tape", 0, 5, 9, b"A"),
        (2, "tape", 1, 5, 9, b"B"),
        (3, "tape", 2, 5, 9, b"B again"),
    ]
    assert [record.payload for record in open_log(tmp_path).records("sym-1", Position(2), End(3))] == [b"B"]


def test_reading_that_lasts_while_the_log_is_synced_leaves_nothing_out(tmp_path: Path) -> None:
    """A segment that was sealed and not synced to its end when reading began, and is when it goes on."""
    scribe = Scribe(tmp_path, StreamLimits(segment_blocks=5))
    scribe.bind(1, "tape")
    scribe.write(1, b"A")
    scribe.log.commit()
    for payload in (b"B", b"C", b"D"):
        scribe.write(1, payload)
    assert len(scribe.log.reader.segments) == 2
    blocks = scribe.log.reader.blocks(1, Position(0))
    read = [next(blocks)[0].first]
    scribe.close()
    read += [header.first for header, _ in blocks]
    assert read == [0, 1]
    assert tape_of(tmp_path) == [b"A", b"B", b"C", b"D"]


class BrokenDisk(Disk):
    """Takes what is written and cannot make it durable."""

    def sync(self, descriptor: int) -> None:
        raise OSError(5, "broken")


def test_nothing_is_written_behind_a_sync_whose_failure_is_not_heard_of_yet(tmp_path: Path) -> None:
    reported: SimpleQueue[Committed | OSError] = SimpleQueue()
    committer = Committer(tmp_path / "segment", reported.put, BrokenDisk())
    committer.submit([Write(b"first")])
    error = reported.get(timeout=10)
    with pytest.raises(OSError, match="broken") as raised:
        committer.write_here([b"second"])
    assert raised.value is error
    committer.stop()
    assert (tmp_path / "segment").read_bytes() == b"first"


class LateWorker(Worker):
    """Does nothing until it has to finish."""

    def __init__(self) -> None:
        self.jobs: list[Callable[[], None]] = []

    def submit(self, job: Callable[[], None]) -> None:
        self.jobs.append(job)

    def finish(self) -> None:
        for job in self.jobs:
            job()


class LateDisk(Disk):
    """Its worker comes late."""

    def worker(self) -> Worker:
        return LateWorker()


def test_blocks_do_not_overtake_those_that_the_worker_has_yet_to_write(tmp_path: Path) -> None:
    """Such as a full block, sealed within a turn, which the progress timer commits before that turn's flush."""
    scribe = Scribe(tmp_path, StreamLimits(prompt_sync_bytes=0), LateDisk())
    scribe.bind(1, "tape")
    scribe.log.commit()
    scribe.write(1, b"A")
    scribe.log.write()
    scribe.close()
    assert tape_of(tmp_path) == [b"A"]


def test_a_torn_tail_is_cut_at_every_byte_and_what_follows_is_reachable(tmp_path: Path) -> None:
    write_two(tmp_path)
    (segment,) = list_segments(DISK, tmp_path / "log")
    whole = segment.path.read_bytes()
    last = len(whole) - len(_last_block(whole))
    for cut in range(last + 1, len(whole)):
        data_dir = tmp_path / f"cut-{cut}"
        (data_dir / "log").mkdir(parents=True)
        (data_dir / "log" / segment.path.name).write_bytes(whole[:cut])
        scribe = Scribe(data_dir)
        assert scribe.log.torn is not None
        scribe.write(1, b"C")
        scribe.write(1, b"D")
        scribe.close()
        assert tape_of(data_dir) == [b"A", b"C", b"D"]
        kept = [path.read_bytes() for path in (data_dir / "log").glob("*.torn-*")]
        assert kept == [whole[last:cut]]


def _last_block(whole: bytes) -> bytes:
    return whole[whole.rindex(b"ORDB") :]


def test_damage_below_what_was_synced_is_rejected_and_named(tmp_path: Path) -> None:
    write_two(tmp_path)
    scribe = Scribe(tmp_path)
    scribe.write(1, b"later")
    scribe.close()
    (segment,) = list_segments(DISK, tmp_path / "log")
    whole = bytearray(segment.path.read_bytes())
    place = whole.index(b"A", whole.index(b"tape"))
    whole[place] ^= 1
    segment.path.write_bytes(whole)
    with pytest.raises(LogError, match=r"segment-00000001.log: damaged at log offset \d+: a block's checksum"):
        Scribe(tmp_path)


def test_an_unknown_segment_version_is_rejected_in_one_line(tmp_path: Path) -> None:
    write_two(tmp_path)
    (segment,) = list_segments(DISK, tmp_path / "log")
    whole = bytearray(segment.path.read_bytes())
    whole[8] = 3
    segment.path.write_bytes(whole)
    with pytest.raises(LogError, match=r"01.log: log format 3 is not supported .* format 4\); use a new data dir"):
        Scribe(tmp_path)


def test_one_appender_per_directory(tmp_path: Path) -> None:
    scribe = Scribe(tmp_path)
    with pytest.raises(LogError, match="another process holds this log"):
        Scribe(tmp_path)
    scribe.close()


def test_every_start_is_a_new_epoch_that_begins_at_the_surviving_end(tmp_path: Path) -> None:
    write_two(tmp_path)
    Scribe(tmp_path).close()
    assert open_log(tmp_path).partitions["sym-1"].epochs == [(Epoch(1), Position(0)), (Epoch(2), Position(4))]


def test_sealed_segments_are_found_by_their_index_and_read_from_any_position(tmp_path: Path) -> None:
    scribe = Scribe(tmp_path, StreamLimits(segment_bytes=2000))
    scribe.bind(1, "tape")
    for place in range(100):
        scribe.write(1, b"payload %d" % place)
    scribe.close()
    segments = list_segments(DISK, tmp_path / "log")
    assert len(segments) > 4
    assert [segment.index_path.exists() for segment in segments] == [True] * (len(segments) - 1) + [False]
    reader = open_log(tmp_path)
    for first in range(101):
        record = next(iter(reader.records("sym-1", Position(first))))
        assert record.position == first
        if first:
            assert record.payload == b"payload %d" % (first - 1)
            assert _stream_read(reader, first - 1) == record.payload


def _stream_read(reader: LogReader, place: int, stream: int = 1) -> bytes:
    for _, block in reader.stream_blocks(1, stream, StreamPosition(place)):
        for run in parse_runs(block, 48):
            if run.stream == stream and run.first <= place < run.end:
                return run.payloads()[place - run.first]
    raise AssertionError(f"stream position {place} not found")


class CountingDisk(Disk):
    """Knows which segments were read since it was told to forget."""

    def __init__(self) -> None:
        self.read_from: list[str] = []

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        self.read_from.append(path.name)
        return super().read(path, offset, size)


def sparse_log(data_dir: Path) -> None:
    """A hundred segments, with three records of a stream in the second, the 51st and the last but one."""
    scribe = Scribe(data_dir, StreamLimits(segment_blocks=10))
    scribe.bind(1, "tape")
    scribe.bind(2, "orders")
    for place in range(998):
        scribe.write(2 if place in (15, 500, 985) else 1, b"%d" % place)
    scribe.close()


def test_a_sparse_stream_is_read_without_what_lies_between_its_records(tmp_path: Path) -> None:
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
        for payload in run.payloads()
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
    whole = {path: path.read_bytes() for path in (tmp_path / "log").glob("*.index")}
    for number in lost:
        (tmp_path / "log" / f"segment-{number:08d}.index").unlink()
    reader = open_log(tmp_path)
    assert [_stream_read(reader, place, stream=2) for place in range(3)] == [b"15", b"500", b"985"]
    Scribe(tmp_path).close()
    if lost.stop == 101:  # the owner of a log mends what its last segments have lost
        assert {path: path.read_bytes() for path in (tmp_path / "log").glob("*.index")} == whole


def test_a_lost_index_is_made_again(tmp_path: Path) -> None:
    scribe = Scribe(tmp_path, StreamLimits(segment_bytes=2000))
    scribe.bind(1, "tape")
    for place in range(100):
        scribe.write(1, b"payload %d" % place)
    scribe.close()
    for path in (tmp_path / "log").glob("*.index"):
        path.unlink()
    assert tape_of(tmp_path) == [b"payload %d" % place for place in range(100)]


def test_a_segment_is_damaged_when_a_block_in_the_middle_of_history_is(tmp_path: Path) -> None:
    scribe = Scribe(tmp_path, StreamLimits(segment_bytes=2000))
    scribe.bind(1, "tape")
    for place in range(100):
        scribe.write(1, b"payload %d" % place)
    scribe.close()
    path = list_segments(DISK, tmp_path / "log")[1].path
    whole = bytearray(path.read_bytes())
    whole[SEGMENT_HEADER_SIZE + 60] ^= 1
    path.write_bytes(whole)
    with pytest.raises(
        LogError, match=r"segment-00000002.log: damaged at log offset \d+: a block's checksum does not hold"
    ):
        tape_of(tmp_path)


@pytest.mark.parametrize("missing", [1, 2])
def test_a_log_that_lacks_a_segment_is_rejected_the_first_one_too(tmp_path: Path, missing: int) -> None:
    sparse_log(tmp_path)
    (tmp_path / "log" / f"segment-{missing:08d}.log").unlink()
    with pytest.raises(LogError, match=f"segment-{missing + 1:08d}.log: segment {missing} is missing before it"):
        open_log(tmp_path)


def test_a_disk_that_takes_no_more_is_reported_and_nothing_is_tried_again() -> None:
    outcomes: list[Committed | OSError] = []
    committer = Committer(Path("/dev/full"), outcomes.append, DISK)
    committer.submit([Write(b"x" * 100)])
    committer.stop()
    (outcome,) = outcomes
    assert isinstance(outcome, OSError)
    assert outcome.strerror == "No space left on device"


class SlowDisk(Disk):
    """Says how long the next sync has taken."""

    def __init__(self) -> None:
        self.now = 0
        self.sync_ns = 1

    def now_ns(self) -> int:
        self.now += self.sync_ns
        return self.now


def test_a_small_group_is_committed_at_once_while_the_disk_is_quick(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SlowDisk()
    scribe = Scribe(tmp_path, StreamLimits(prompt_sync_bytes=1000), disk)
    handed_over: list[list[Job]] = []
    monkeypatch.setattr(scribe.log._committer, "submit", handed_over.append)
    scribe.bind(1, "tape")
    for _ in range(3):
        disk.sync_ns = 5_000_000
        scribe.write(1, b"A")
        scribe.log.commit()
        assert scribe.log.synced == scribe.log.end
    assert len(scribe.outcomes) == 3
    scribe.write(1, b"after three slow syncs")
    scribe.log.commit()
    assert (len(scribe.outcomes), len(handed_over)) == (3, 1)
    outcome = Committed(scribe.log.end - scribe.log.synced, 1)
    scribe.log._on_committed(outcome)
    scribe.write(1, b"quick again, but large" * 100)
    scribe.log.commit()
    assert len(handed_over) == 2
    scribe.write(1, b"while the thread works")
    scribe.log.commit()
    assert len(handed_over) == 3


class FullDisk(Disk):
    """Takes nothing once it is `full`."""

    full = False

    def sync(self, descriptor: int) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        super().sync(descriptor)


def test_an_error_of_a_prompt_commit_stops_the_log(tmp_path: Path) -> None:
    disk = FullDisk()
    scribe = Scribe(tmp_path, disk=disk)
    disk.full = True
    synced = scribe.log.synced
    scribe.bind(1, "tape")
    scribe.log.commit()
    (outcome,) = scribe.outcomes
    assert isinstance(outcome, OSError)
    assert scribe.log.synced == synced
    assert not scribe.log.prompt


def test_a_machine_that_crashes_while_a_segment_is_begun_leaves_a_log_that_can_be_read() -> None:
    for seed, operations in product(range(40), range(12)):
        machine = Machine(World(seed), "machine")
        disk, directory = machine.disk_of(machine.process("sequencer")), Path("/log")
        first = create_segment(disk, directory, 1, 0)
        committer = Committer(first.path, lambda _: None, disk)
        machine.storage.doom = operations, machine.crash
        with suppress(KilledError):
            committer.commit_here([Seal(first.index_path, b"", segment_path(directory, 2), segment_header(2, 0))])
        machine.crash()
        found = list_segments(machine.disk_of(machine.process("sequencer")), directory)
        assert [segment.number for segment in found] in ([1], [1, 2])
