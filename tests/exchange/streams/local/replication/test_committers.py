"""Extra committers: level k means k disks, and sufficiently replicated records survive the loss of any one disk."""

import asyncio
import os
import random
import shutil
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from exchange.records.positions import Position
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import COMMITTED_1, DURABLE, LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.wire import PROTOCOL_VERSION, FrameType, control_frame
from exchange.streams.local.replication.committer_link import CommitterLink
from exchange.streams.local.replication.repair import AcceptedLoss, ConflictingLogError, LogLostError
from exchange.streams.local.storage.disk import Disk
from tests.kit.disks import DeferredDisk, FullDisk, HeldDisk
from tests.kit.local_streams import Recorder, client, committer, publish, sequencer, tape_of, written_size
from tests.kit.waiting import until

IMPATIENT = StreamLimits(optional_committer_wait_s=0)
LIMITS = StreamLimits(segment_bytes=1000, block_bytes=300, record_bytes=200)


async def test_record_is_durable_once_settle_level_committers_have_synced(tmp_path: Path) -> None:
    data, disk = tmp_path / "data", HeldDisk()
    async with (
        committer(data, "two", disk, StreamLimits(inline_sync_bytes=0)),
        sequencer(data, committers=("two",), settle_level=2) as running,
        client(data, "writer") as writer,
        client(data, "observer") as observer,
    ):
        await publish(writer, b"A")
        readers = {level: Recorder(level, Position(0)) for level in (COMMITTED_1, 2, DURABLE)}
        for reader in readers.values():
            reader.subscribe(observer)
        await readers[DURABLE].until(2)
        disk.hold()
        tape = writer.publication("sym-1", "tape", None)
        tape.stage([b"B"])
        await readers[COMMITTED_1].until(3)
        appender = running.appenders["sym-1"]
        assert (appender.sequenced, appender.levels[1:], appender.durable, tape.durable) == (3, [3, 2], 2, 1)
        assert [len(readers[level].records) for level in (2, DURABLE)] == [2, 2]
        disk.release()
        await until(lambda: tape.durable == 2)
        assert await readers[DURABLE].until(3) == await readers[2].until(3) == readers[COMMITTED_1].records
        assert appender.levels[1:] == [3, 3]


async def test_committer_that_does_not_name_its_venue_is_not_used(tmp_path: Path) -> None:
    link = CommitterLink("two", tmp_path / "two.sock", LIMITS)
    link.data_received(control_frame(FrameType.LOG_STATE, PROTOCOL_VERSION, (), 0, True))  # as release 1.3 sends it
    assert (link.log_state, link.reason) == (None, "a control frame has too few fields")


async def test_absent_committer_does_not_block_level_1_and_catches_up(tmp_path: Path) -> None:
    data = tmp_path / "data"
    limits = replace(IMPATIENT, segment_bytes=2000, block_bytes=300, record_bytes=200, unsettled_tail_bytes=1000)
    async with committer(data, "two"), sequencer(data, limits, committers=("two",)):
        pass  # a first start asks whether another disk holds a log
    async with sequencer(data, limits, committers=("two",)) as running, client(data, "writer") as writer:
        payloads = [b"payload %d" % index for index in range(40)]
        for payload in payloads:
            await publish(writer, payload)
        assert running.appenders["sym-1"].levels[1:] == [41, 0]
        async with committer(data, "two") as follower:
            await until(lambda: running.appenders["sym-1"].levels[1:] == [41, 41])
            await publish(writer, b"while it follows")
            await until(lambda: running.appenders["sym-1"].levels[1:] == [42, 42])
            assert follower.log.synced == running.log.end
        assert tape_of(tmp_path / "two") == [*payloads, b"while it follows"]


async def test_unsynced_backlog_is_replicated_within_the_frame_limit(tmp_path: Path) -> None:
    data, disk = tmp_path / "data", HeldDisk()
    limits = replace(IMPATIENT, inline_sync_bytes=0, frame_bytes=1024 * 1024)
    async with committer(data, "two"), sequencer(data, committers=("two",)):
        pass
    async with sequencer(data, limits, disk, committers=("two",)) as running, client(data, "writer") as writer:
        tape = await publish(writer, b"A")
        disk.hold()
        try:
            for _ in range(30):
                tape.stage([b"x" * 100_000])
                await until(lambda: running.appenders["sym-1"].end == tape.next + 1)
            async with committer(data, "two", limits=limits) as follower:
                await until(lambda: follower.log.synced == running.log.end)
            assert running.log.unsynced > 3_000_000
        finally:
            disk.release()


async def test_lost_log_is_restored_from_a_committer_at_level_2(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with committer(data, "two"):
        async with sequencer(data, committers=("two",), settle_level=2), client(data, "writer") as writer:
            await publish(writer, b"A", b"B")
        shutil.rmtree(data)
        async with sequencer(data, committers=("two",), settle_level=2) as running, client(data, "writer") as writer:
            tape = await publish(writer, b"C")
            assert (running.appenders["sym-1"].epoch, tape.durable) == (2, 3)
    assert tape_of(data) == tape_of(tmp_path / "two") == [b"A", b"B", b"C"]


async def test_committer_progress_resets_when_its_disk_is_replaced(tmp_path: Path) -> None:
    data, disk, limits = tmp_path / "data", HeldDisk(), replace(IMPATIENT, inline_sync_bytes=0)
    async with committer(data, "two"), sequencer(data, committers=("two",)):
        pass
    async with sequencer(data, limits, disk, committers=("two",)) as running, client(data, "writer") as writer:
        appender = running.appenders["sym-1"]
        async with committer(data, "two"):
            tape = await publish(writer, b"A")
            await until(lambda: appender.levels[1:] == [2, 2])
            disk.hold()
            tape.stage([b"B"])
            await until(lambda: appender.end == 3)
            await until(lambda: running.status().committers["two"].position == running.log.end)
        shutil.rmtree(tmp_path / "two")
        async with committer(data, "two", DeferredDisk(), limits):
            await until(lambda: running.status().committers["two"].position == 0)
            disk.release()
            await until(lambda: appender.levels[1] == 3)
            assert appender.levels[1:] == [3, 2]


async def test_a_lost_disk_at_level_1_is_rejected_until_the_loss_is_accepted(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with committer(data, "two"):
        async with sequencer(data, committers=("two",)) as running, client(data, "writer") as writer:
            await publish(writer, b"A", b"B")
            await until(lambda: running.appenders["sym-1"].levels[1:] == [3, 3])
        shutil.rmtree(data)
        with pytest.raises(LogLostError, match="the log is missing, and no other committer is guaranteed to have"):
            async with sequencer(data, committers=("two",)):
                pass
        loss = AcceptedLoss(LogTimeNs(1_700_000_000_500_000_000), "ada", "the disk burnt")
        async with sequencer(data, committers=("two",), loss=loss, wall_clock=lambda: loss.at) as running:
            assert running.appenders["sym-1"].epoch == 1_700_000_000
            assert running.log.reader.partitions["sym-1"].lost_ranges == [(3, 1_700_000_000_500_000)]
    assert tape_of(data) == [b"A", b"B"]


async def test_accepted_loss_needs_only_the_committers_that_durability_needs(tmp_path: Path) -> None:
    loss = AcceptedLoss(LogTimeNs(1_700_000_000_500_000_000), "ada", "both disks burnt")
    no_wait = StreamLimits(committer_wait_s=0)
    async with sequencer(tmp_path, no_wait, committers=("two",), loss=loss, wall_clock=lambda: loss.at) as running:
        assert running.appenders["sym-1"].epoch == 1_700_000_000


async def test_missing_log_is_not_mistaken_for_a_new_venue(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        await publish(writer, b"A")
    shutil.rmtree(tmp_path / "log")
    with pytest.raises(LogLostError, match="the log is missing"):
        async with sequencer(tmp_path):
            pass
    loss = AcceptedLoss(LogTimeNs(1_700_000_000_500_000_000), "ada", "the disk burnt")
    async with sequencer(tmp_path, loss=loss, wall_clock=lambda: loss.at) as running:
        assert running.appenders["sym-1"].epoch == 1_700_000_000
        assert running.log.reader.partitions["sym-1"].lost_ranges == [(0, 1_700_000_000_500_000)]


async def test_sequencer_reports_a_removed_log_directory_and_exits(tmp_path: Path) -> None:
    async with sequencer(tmp_path, LIMITS) as running, client(tmp_path, "writer") as writer:
        tape = await publish(writer, *[bytes(200)] * 5)  # the next record needs a new segment
        shutil.rmtree(tmp_path / "log")
        log_status = running.status().log
        assert (log_status.failed, log_status.free_bytes_low) == (
            f"No such file or directory ({tmp_path}/log)",
            False,
        )
        tape.stage([b"A"])
        async with asyncio.timeout(30):
            assert await running.stopped == 1


async def lose_last_blocks(data: Path, *lost: bytes) -> bytes:
    """Publish A and then each of `lost`, and leave those only with the committer. Return the bytes of their blocks."""
    segment = data / "log" / "segment-00000001.log"
    async with (
        committer(data, "two"),
        sequencer(data, committers=("two",)) as running,
        client(data, "writer") as writer,
    ):
        await publish(writer, b"A")
        surviving_size = written_size(segment)
        for payload in lost:
            await publish(writer, payload)
        await until(lambda: running.appenders["sym-1"].levels[1:] == [2 + len(lost)] * 2)
    written = segment.read_bytes()
    os.truncate(segment, surviving_size)
    return written[surviving_size:]


@pytest.mark.parametrize("level", [1, 2])
async def test_longer_log_of_the_same_run_extends_the_sequencers(tmp_path: Path, level: int) -> None:
    data = tmp_path / "data"
    await lose_last_blocks(data, b"B")
    async with committer(data, "two"), sequencer(data, committers=("two",), settle_level=level):
        pass
    assert tape_of(data) == tape_of(tmp_path / "two") == [b"A", b"B"]


async def test_snapshot_is_not_repaired_from_a_committer_that_may_have_lagged(tmp_path: Path) -> None:
    data = tmp_path / "data"
    await lose_last_blocks(data, b"B", b"C")
    with pytest.raises(LogLostError, match="the log has gone back to an earlier state, as the log of two shows"):
        async with committer(data, "two"), sequencer(data, committers=("two",)):
            pass


async def test_start_waits_for_a_committer_that_durability_does_not_need(tmp_path: Path) -> None:
    data, patient = tmp_path / "data", StreamLimits(optional_committer_wait_s=30)
    await lose_last_blocks(data, b"B")

    async def start() -> None:
        async with sequencer(data, patient, committers=("two",)):
            pass

    starting = asyncio.ensure_future(start())
    await asyncio.sleep(0.05)
    async with committer(data, "two"):
        await starting
    assert tape_of(data) == [b"A", b"B"]


async def test_stale_tail_of_a_late_committer_is_truncated_and_saved(tmp_path: Path) -> None:
    data = tmp_path / "data"
    stale = await lose_last_blocks(data, b"lost with the machine")
    async with sequencer(data, IMPATIENT, committers=("two",)) as running, client(data, "writer") as writer:
        await publish(writer, b"B")
        async with committer(data, "two") as follower:
            await until(lambda: running.appenders["sym-1"].levels[1:] == [3, 3])
            assert follower.log.synced == running.log.end
    assert tape_of(data) == tape_of(tmp_path / "two") == [b"A", b"B"]
    (saved,) = (tmp_path / "two" / "log").glob("*.dead-*")
    assert saved.read_bytes() == stale


async def test_late_committer_keeps_records_that_the_sequencer_had_synced(tmp_path: Path) -> None:
    data = tmp_path / "data"
    await lose_last_blocks(data, b"B", b"C")  # the header of the second block says that the first was synced
    async with sequencer(data, IMPATIENT, committers=("two",)) as running, committer(data, "two"):
        reason = "its log has records that the sequencer's log has lost; keep it"
        await until(lambda: running.status().committers["two"].reason.startswith(reason))
    assert tape_of(tmp_path / "two") == [b"A", b"B", b"C"]


class FailingTruncateDisk(Disk):
    """A disk on which `truncate` fails if it would remove anything."""

    def truncate(self, path: Path, size: int) -> None:
        if size < self.size(path):
            raise OSError(5, "Input/output error")


async def test_committer_fails_if_it_cannot_truncate_a_stale_tail(tmp_path: Path) -> None:
    data = tmp_path / "data"
    await lose_last_blocks(data, b"lost with the machine")
    async with (
        sequencer(data, IMPATIENT, committers=("two",)) as running,
        committer(data, "two", FailingTruncateDisk()) as follower,
    ):
        await until(follower.failed.done)
        assert str(follower.failed.exception()) == "[Errno 5] Input/output error"
        await until(lambda: not running.status().committers["two"].connected)


async def test_committer_with_a_newer_log_is_never_truncated(tmp_path: Path) -> None:
    """This happens when the sequencer's directory is restored from an old backup."""
    data, backup = tmp_path / "data", tmp_path / "backup"
    async with committer(data, "two"):
        async with sequencer(data, committers=("two",)):
            pass
        shutil.copytree(data, backup, ignore=shutil.ignore_patterns("*.sock"))
        async with sequencer(data, committers=("two",)) as running, client(data, "writer") as writer:
            await publish(writer, b"A")
            await until(lambda: running.appenders["sym-1"].levels[1:] == [2, 2])
        shutil.rmtree(data)
        backup.rename(data)
        with pytest.raises(ConflictingLogError, match="has an epoch that the sequencer's log lacks"):
            async with sequencer(data, committers=("two",)):
                pass
    async with sequencer(data, IMPATIENT, committers=("two",)) as running, committer(data, "two"):
        reason = "its log has an epoch that the sequencer's log lacks; keep it"
        await until(lambda: running.status().committers["two"].reason.startswith(reason))
    assert tape_of(tmp_path / "two") == [b"A"]


async def test_committer_disconnects_and_stops_acknowledging_on_disk_failure(tmp_path: Path) -> None:
    data, disk = tmp_path / "data", FullDisk()
    async with (
        committer(data, "two", disk) as follower,
        sequencer(data, committers=("two",)) as running,
        client(data, "writer") as writer,
    ):
        await until(lambda: running.status().committers["two"].position == running.log.end)
        disk.full = True
        await publish(writer, b"A")
        await until(follower.failed.done)
        assert str(follower.failed.exception()) == "[Errno 28] No space left on device"
        await publish(writer, b"B")
        assert running.appenders["sym-1"].levels[1:] == [3, 0]
        await until(lambda: not running.status().committers["two"].connected)


async def test_startup_timeout_names_the_missing_committers(tmp_path: Path) -> None:
    data, no_wait = tmp_path / "data", StreamLimits(committer_wait_s=0)
    with pytest.raises(LogLostError, match=r"^no answer from two, three for 0 s; check its disk and its errors$"):
        async with sequencer(data, no_wait, committers=("two", "three")):
            pass
    async with sequencer(data):
        pass
    with pytest.raises(LogError, match=r"^no answer from two for 0 s; check its disk and its errors$") as caught:
        async with sequencer(data, no_wait, committers=("two",), settle_level=2):
            pass
    assert not isinstance(caught.value, LogLostError)  # nothing is lost, and no loss can be accepted


async def test_damaged_history_stops_only_the_committer_that_needs_it(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with sequencer(data, LIMITS) as running, client(data, "writer") as writer:
        for _ in range(20):
            await publish(writer, b"payload" * 10)
    segment = data / "log" / "segment-00000002.log"
    content = bytearray(segment.read_bytes())
    content[100] ^= 1
    segment.write_bytes(content)
    async with (
        committer(data, "two"),
        sequencer(data, LIMITS, committers=("two",)) as running,
        client(data, "writer") as writer,
    ):
        await until(lambda: "segment-00000002.log: damaged at" in running.status().committers["two"].reason)
        tape = await publish(writer, b"still trading")
        assert tape.durable == 21


@pytest.mark.parametrize("seed", range(6))
async def test_durable_records_survive_losing_any_one_of_three_disks(seed: int, tmp_path: Path) -> None:
    """Each sequencer run has one or two extra committers, and at most one disk is lost after it."""
    choice = random.Random(seed)
    data, names = tmp_path / "data", ("two", "three")
    async with committer(data, "two"), committer(data, "three"), sequencer(data, committers=names, settle_level=2):
        pass
    durable: list[bytes] = []
    lost: str | None = None
    for attempt in range(8):
        async with AsyncExitStack() as running:
            # Restoring a lost disk needs both of the others.
            offline = choice.choice(names) if lost is None else None
            online = [name for name in names if name != offline]
            followers = [await running.enter_async_context(committer(data, name, limits=LIMITS)) for name in online]
            limits = replace(LIMITS, optional_committer_wait_s=0)
            leader = await running.enter_async_context(sequencer(data, limits, committers=names, settle_level=2))
            writer = await running.enter_async_context(client(data, "writer"))
            for number in range(choice.randrange(1, 5)):
                durable.append(b"%d of run %d" % (number, attempt))
                await publish(writer, durable[-1])
            await until(lambda: all(follower.log.synced == leader.log.end for follower in followers))  # noqa: B023
        lost = choice.choice(("data", *names, None))
        if lost is not None:
            shutil.rmtree(tmp_path / lost / "log")
    async with committer(data, "two"), committer(data, "three"), sequencer(data, committers=names, settle_level=2):
        pass
    assert tape_of(data) == durable
