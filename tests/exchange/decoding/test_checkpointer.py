"""Writing, loading and verifying a replica's checkpoints on a real sequencer."""

import asyncio
import random
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from exchange.decoding.decisions import Decisions, VersionRange
from exchange.decoding.decoder import Part
from exchange.records.platform.checkpoints import snapshot_stream
from exchange.records.positions import End, Position, StreamPosition
from exchange.streams.access import AccessTable
from exchange.streams.local.storage.log_table import INDEX_GRAIN
from exchange.streams.local.storage.retainer import free_point
from tests.exchange.decoding.echo import Echo, LaterEcho
from tests.exchange.decoding.echo_venue import ACCESS, CHECKPOINT_STREAM, EchoVenue, echo_replica, echo_venue
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import append
from tests.kit.waiting import until


async def run_replica(venue: EchoVenue, count: int, checkpoints: int) -> None:
    """Run a replica until it has processed `count` new records and `checkpoints` checkpoints are on disk."""
    before = len(outputs(venue))
    async with echo_replica(venue) as driver:
        await venue.publish(count)
        await until(lambda: len(outputs(venue)) == before + count)
        await until(lambda: len(venue.checkpoints()) == checkpoints)
        assert driver.status().checkpoint.end == venue.checkpoints()[-1].input_end


def outputs(venue: EchoVenue) -> list[bytes]:
    """Return all output in order. Each payload starts with the decoder's input count."""
    return sorted(
        venue.payloads("user-1", "even") + venue.payloads("user-1", "odd"), key=lambda payload: int(payload[:-2])
    )


async def test_checkpoint_records_stream_and_partition_ends(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 12, checkpoints=1)
        (checkpoint,) = venue.checkpoints()
    # Position 0 binds the stream `in`; the cut is at position 10, when 9 records had been processed.
    assert checkpoint.input_end == 10
    ends = sorted((output.partition, output.stream, output.stream_end) for output in checkpoint.outputs)
    assert ends == [("user-1", "even", 4), ("user-1", "odd", 5)]
    assert all(output.partition_end >= 9 for output in checkpoint.outputs)
    assert (checkpoint.decoder, checkpoint.partition, checkpoint.tag, checkpoint.version) == (
        "echo",
        "sym-1",
        "a",
        "test",
    )


async def test_restarted_replica_resumes_from_its_checkpoint(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 25, checkpoints=2)
        async with echo_replica(venue) as driver:
            assert driver.status().checkpoint.end == 20
            await venue.publish(1)
            await until(lambda: len(outputs(venue)) == 26)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 27)]


async def test_checkpoints_need_no_access_to_a_former_output_partition(tmp_path: Path) -> None:
    class Silent(Echo):
        def apply(self, *_: object) -> tuple[()]:
            return ()

    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 12, checkpoints=1)
        venue.sequencer.access = AccessTable(entry for entry in ACCESS if entry.partition != "user-1")
        async with echo_replica(venue, Silent):
            await venue.publish(10)
            await until(lambda: len(venue.checkpoints()) == 2)
        first, second = venue.checkpoints()
    assert second.outputs == first.outputs


async def test_invalid_checkpoint_falls_back_to_the_previous_one(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 25, checkpoints=2)
        latest = venue.checkpoints()[-1]
        await venue.write_checkpoints(
            msgspec.structs.replace(latest, digest=bytes(32)), msgspec.structs.replace(latest, contents_position=0)
        )
        async with echo_replica(venue) as driver:
            assert driver.status().checkpoint.end == 20


async def test_corrupt_snapshot_is_skipped(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        async with echo_replica(venue):
            await venue.publish(25, bytes(INDEX_GRAIN))
            await until(lambda: len(venue.checkpoints()) == 2)
        await append(
            venue.operator, "state", "other", [b"later"]
        )  # the sequencer has now evicted the snapshot from its cache
        log = venue.sequencer.log.reader
        state = log.partitions["state"]
        stream = state.stream("echo/sym-1/a")
        assert stream is not None
        corrupt = venue.checkpoints()[-1].first_part_position
        (_, block), *_ = log.stream_blocks(state.number, stream.number, StreamPosition(corrupt))
        (segment,) = log.segments
        written = segment.path.read_bytes()
        offset = written.index(block) + len(block) - 1
        segment.path.write_bytes(written[:offset] + bytes([written[offset] ^ 1]) + written[offset + 1 :])
        async with echo_replica(venue) as driver:
            assert driver.status().checkpoint.end == 10


async def test_replica_replays_from_the_start_without_a_valid_checkpoint(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 12, checkpoints=1)
        checkpoint = venue.checkpoints()[-1]
        await venue.write_checkpoints(
            *(msgspec.structs.replace(checkpoint, contents_position=offset) for offset in (7, 8, 9))
        )
        async with echo_replica(venue) as driver:
            assert driver.status().checkpoint.end == 0
            await venue.publish(1)
            await until(lambda: len(outputs(venue)) == 13)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 14)]


async def test_replica_replays_from_the_start_if_the_snapshot_format_differs(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 12, checkpoints=1)
        async with echo_replica(venue, LaterEcho) as driver:
            assert (driver.status().checkpoint.end, driver.status().version) == (0, "later")
            await venue.publish(19)
            await until(lambda: venue.checkpoints()[-1].version == "later" and len(outputs(venue)) == 31)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 32)]


async def test_checkpoint_is_published_only_after_its_cut_is_durable(tmp_path: Path) -> None:
    disk = HeldDisk()
    async with echo_venue(tmp_path, disk) as venue, echo_replica(venue) as driver:
        await venue.publish(8)
        disk.hold()
        for position in (10, 11, 12):  # the cut is due before the second of them
            await venue.sequence(b"x")
            await until(lambda end=position: driver.status().position == end)
        state = venue.sequencer.appenders["state"]
        await until(lambda: state.sequenced == 3)  # the snapshot and its contents, after the stream binding
        names = venue.sequencer.appenders["command"].stream(CHECKPOINT_STREAM)
        assert names is not None
        assert names.end == 0
        disk.release()
        await until(lambda: len(venue.checkpoints()) == 1)


async def test_latest_three_checkpoints_pin_history(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue, echo_replica(venue):
        reader, committed = venue.sequencer.log.reader, 2**62
        for count, cut in ((22, 0), (10, 10), (10, 20)):
            await venue.publish(count, bytes(INDEX_GRAIN))
            await until(lambda end=cut + 20: venue.checkpoints()[-1].input_end == end)
            number = reader.partitions["sym-1"].number
            assert free_point(reader, (CHECKPOINT_STREAM,), committed) == reader.position_offset(number, Position(cut))
        assert free_point(reader, (CHECKPOINT_STREAM,), 5) == 5
        assert free_point(reader, (CHECKPOINT_STREAM, "checkpoints/echo/sym-1/b"), committed) == 0


async def test_replica_uses_its_own_checkpoint_unless_a_version_change_is_later(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_replica(venue, 12, checkpoints=1)
        async with echo_replica(venue, tag="b") as replica:
            await until(lambda: replica.status().checkpoint.end == 10)
            await venue.publish(10)
            await until(lambda: replica.status().checkpoint.end == 20)
        upgraded = Decisions(version_ranges=(VersionRange(End(0), "old", ""), VersionRange(End(20), "test", "")))
        async with echo_replica(venue, decisions=upgraded) as driver:
            assert driver.status().checkpoint.end == 20
        async with echo_replica(venue) as driver:
            assert driver.status().checkpoint.end == 10
            await until(lambda: driver.status().position == 23)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 23)]


async def test_finish_writes_a_final_checkpoint(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        async with echo_replica(venue) as driver:
            await venue.publish(4)
            await until(lambda: driver.status().position == 5)
            await driver.finish()
            await venue.publish(1)
            assert driver.status().position == 5
        assert [checkpoint.input_end for checkpoint in venue.checkpoints()] == [5]
        async with echo_replica(venue) as driver:
            await until(lambda: len(outputs(venue)) == 5)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 6)]


async def test_finish_writes_no_checkpoint_after_a_truncation(tmp_path: Path) -> None:
    disk = HeldDisk()
    async with echo_venue(tmp_path, disk) as venue, echo_replica(venue) as driver:
        await venue.publish(8)
        disk.hold()
        for position in (10, 11, 12):  # a checkpoint starts at the second record
            await venue.sequence(b"x")
            await until(lambda end=position: driver.status().position == end)
        ending = asyncio.ensure_future(driver.finish())
        await asyncio.sleep(0)
        driver.on_truncated(Position(9))
        disk.release()
        await ending
        assert driver.status().checkpoint.end == 0


async def test_large_part_is_not_written_again_while_it_is_unchanged(tmp_path: Path) -> None:
    table = random.Random(0).randbytes(50_000)

    class EchoWithTable(Echo):
        def snapshot(self) -> Iterator[Part]:
            yield from super().snapshot()
            yield Part("table", False, lambda: table)

        def restore(self, parts: Mapping[str, bytes]) -> None:
            super().restore(parts)
            assert parts["table"] == table

    async with echo_venue(tmp_path) as venue:
        for count, checkpoints in ((12, 1), (10, 2), (10, 3)):
            async with echo_replica(venue, EchoWithTable):
                await venue.publish(count)
                await until(lambda wanted=checkpoints: len(venue.checkpoints()) == wanted)
        assert 50_000 < sum(map(len, venue.payloads("state", snapshot_stream("echo", "sym-1", "a")))) < 52_000
