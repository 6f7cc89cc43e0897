"""A power failure loses no record that a disk has acknowledged."""

import fcntl
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from exchange.runtime.times import LogTimeNs
from exchange.streams.access import Access
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.disk import DISK, Disk
from exchange.streams.local.storage.log import Log
from exchange.streams.local.storage.retainer import retain
from exchange.streams.local.storage.segment import list_segments
from exchange.streams.retention import ARCHIVE, REMOVE, Retention
from tests.kit.drive import Files, watched_drive, write_files
from tests.kit.local_streams import append, client, committer, publish, sequencer, tape_of
from tests.kit.macos import imitate_in_this_process
from tests.kit.waiting import DEADLINE_S, until
from tests.simulation.machines import Machine
from tests.simulation.world import World

ONE_BLOCK_SEGMENTS = StreamLimits(segment_blocks=1)
THREADED = StreamLimits(inline_sync_bytes=0)
"""A blocked sync must block a thread, and not the test's event loop."""
ReadTape = Callable[[Files, str], list[bytes]]


@pytest.fixture
def read_tape(tmp_path_factory: pytest.TempPathFactory) -> ReadTape:
    """Return a function that reads the tape from what is left of a data directory."""
    copies = tmp_path_factory.mktemp("remains")

    def read(files: Files, directory: str) -> list[bytes]:
        own = {name: contents for name, contents in files.items() if name.startswith(f"{directory}/")}
        return tape_of(write_files(own, Path(tempfile.mkdtemp(dir=copies))) / directory)

    return read


class SteppedDisk(Disk):
    """A disk on which a test can let the syncs finish one by one."""

    def __init__(self) -> None:
        self.is_syncing = False
        self._permits: threading.Semaphore | None = None

    @contextmanager
    def block_syncs(self) -> Iterator[Callable[[], None]]:
        """Yield a function that lets one sync finish."""
        permits = self._permits = threading.Semaphore(0)
        try:
            yield permits.release
        finally:
            self._permits = None
            permits.release()

    def sync(self, descriptor: int) -> None:
        if (permits := self._permits) is not None:
            self.is_syncing = True
            assert permits.acquire(timeout=DEADLINE_S)
        super().sync(descriptor)


class KilledDisk(Disk):
    """A disk that omits syncs, like a process that is killed just before them."""

    syncs_contents = True
    syncs_names = True

    def sync(self, descriptor: int) -> None:
        if self.syncs_contents:
            super().sync(descriptor)

    def sync_directory(self, path: Path) -> None:
        if self.syncs_names:
            super().sync_directory(path)


@pytest.mark.parametrize("limits", [StreamLimits(), THREADED], ids=["inline", "threaded"])
async def test_durable_record_is_on_both_disks(tmp_path: Path, read_tape: ReadTape, limits: StreamLimits) -> None:
    data = tmp_path / "data"
    with watched_drive(tmp_path) as drive:
        async with (
            committer(data, "two", limits=limits),
            sequencer(data, limits, committers=("two",), settle_level=2),
            client(data, "writer") as writer,
        ):
            await publish(writer, b"A", b"B")
            remains = drive.fail_now().synced_names
    assert read_tape(remains, "data") == read_tape(remains, "two") == [b"A", b"B"]


async def test_log_keeps_its_durable_records_at_any_step_of_a_seal(tmp_path: Path, read_tape: ReadTape) -> None:
    data, partitions = tmp_path / "data", ("sym-1", "sym-2")
    access = tuple(Access("writer", name, ("*",), ("tape",)) for name in partitions)
    async with (
        sequencer(data, ONE_BLOCK_SEGMENTS, partitions=partitions, access=access),
        client(data, "writer") as writer,
    ):
        tapes = [await append(writer, name, "tape", [b"A"]) for name in partitions]
        with watched_drive(tmp_path) as drive:
            for tape in tapes:  # one group commit has both blocks, and a seal between them
                tape.stage([b"B"])
            await until(lambda: [tape.durable for tape in tapes] == [2, 2])
            *during, after = drive.fail_at_each_sync()
    assert [read_tape(files, "data") for files in after] == [[b"A", b"B"], [b"A", b"B"]]
    for remains in during:
        for files in remains:
            assert read_tape(files, "data") in ([b"A"], [b"A", b"B"])


async def test_committer_syncs_what_it_finds_after_a_kill(tmp_path: Path, read_tape: ReadTape) -> None:
    """It tells the sequencer that it has its whole log, although it may never write another block."""
    data, disk = tmp_path / "data", KilledDisk()
    with watched_drive(tmp_path) as drive:
        async with sequencer(data, disk=disk) as running, client(data, "writer") as writer:
            await publish(writer, b"A")
            disk.syncs_names = False
            running.log.seal_segment()
            await publish(writer, b"B")
            disk.syncs_contents = False
            await publish(writer, b"C")
        assert read_tape(drive.fail_now().synced_names, "data") == [b"A"]
        async with committer(tmp_path / "other", "data"):
            assert read_tape(drive.fail_now().synced_names, "data") == [b"A", b"B", b"C"]


def test_start_rewrites_what_a_failed_sync_has_left_in_the_page_cache() -> None:
    """The kernel takes those pages for clean, so another sync would skip them. The simulated disk imitates that."""

    def open_log() -> Log:
        disk = machine.disk_of(machine.process("sequencer"))
        return Log(Path("/data"), StreamLimits(), lambda *_: None, lambda _: None, disk)

    machine = Machine(World(0), "machine")
    log = open_log()
    machine.storage.failing_syncs = 1
    with pytest.raises(OSError, match="Input/output error"):
        log.begin_epochs(["sym-1"], LogTimeNs(1))
    machine.processes["sequencer"].die()
    assert [start.epoch for start in open_log().log_state.starts] == [1]
    machine.crash()
    assert [start.epoch for start in open_log().log_state.starts] == [1]


async def test_sequencer_serves_nobody_before_its_new_epoch_is_durable(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with (
        committer(data, "two", limits=THREADED) as follower,
        sequencer(data, committers=("two",), settle_level=2) as running,
    ):
        assert follower.log.synced == running.log.end > 0


@pytest.mark.parametrize("slow", ["sequencer", "committer"])
async def test_sync_does_not_cover_a_block_that_arrives_during_it(tmp_path: Path, slow: str) -> None:
    data, disks = tmp_path / "data", {"sequencer": SteppedDisk(), "committer": SteppedDisk()}
    async with (
        committer(data, "two", disks["committer"], THREADED) as follower,
        sequencer(data, THREADED, disks["sequencer"], committers=("two",), settle_level=2) as running,
        client(data, "writer") as writer,
    ):
        tape, appender = await publish(writer, b"A"), running.appenders["sym-1"]
        fast_log = follower.log if slow == "sequencer" else running.log
        with disks[slow].block_syncs() as finish_sync:
            tape.stage([b"B"])
            await until(lambda: disks[slow].is_syncing)
            after_b = running.log.end
            tape.stage([b"C"])
            await until(lambda: fast_log.synced == follower.log.end > after_b)
            assert (appender.durable, tape.durable) == (2, 1)  # position 0 binds the stream's name
            finish_sync()
            await until(lambda: tape.durable > 1)
            assert (appender.durable, tape.durable, running.committed) == (3, 2, after_b)
        await until(lambda: tape.durable == 3)


@pytest.mark.parametrize("history", [ARCHIVE, REMOVE])
async def test_archive_is_durable_before_its_segment_is_deleted(tmp_path: Path, history: str) -> None:
    data = tmp_path / "data"
    async with sequencer(data, ONE_BLOCK_SEGMENTS), client(data, "writer") as writer:
        await publish(writer, b"A")
        await publish(writer, b"B")
    segment = list_segments(DISK, data / "log")[-2]
    with watched_drive(data / "log") as drive:
        retain(DISK, segment, Retention(history, permanent=("tape",)), {})
        moments = drive.fail_at_each_sync()
    once_deleted = [it.synced_names for it in moments if segment.path.name not in it.current_names]
    assert {files.get(segment.archive_path.name) for files in once_deleted} == {segment.archive_path.read_bytes()}


def test_macos_flushes_the_drive_for_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[tuple[int, int]] = []
    imitate_in_this_process(monkeypatch)
    monkeypatch.setattr(fcntl, "fcntl", lambda *call: calls.append(call))
    descriptor = DISK.create(tmp_path / "segment")
    DISK.sync(descriptor)
    DISK.close(descriptor)
    assert calls == [(descriptor, fcntl.F_FULLFSYNC)]
