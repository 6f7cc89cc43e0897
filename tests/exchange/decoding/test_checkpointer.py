"""Checkpoints of a decoder's copy on a real sequencer: taken, found again, rejected when they are not what they were."""

import asyncio
from pathlib import Path

from exchange.decoding.decisions import Decisions, Stretch
from exchange.records.positions import End, Position, StreamPosition
from exchange.streams.local.storage.log_table import INDEX_GRAIN
from exchange.streams.local.storage.retention import free_point
from tests.exchange.decoding.echo import LaterEcho
from tests.exchange.decoding.echo_venue import NAMES, EchoVenue, echo_copy, echo_venue
from tests.exchange.streams.local.harness import until
from tests.exchange.streams.local.test_lagging_readers import HeldDisk


async def run_past(venue: EchoVenue, count: int, checkpoints: int) -> None:
    """`count` input records, each answered, and so many checkpoints on disk."""
    before = len(outputs(venue))
    async with echo_copy(venue) as driver:
        await venue.publish(count)
        await until(lambda: len(outputs(venue)) == before + count)
        await until(lambda: len(venue.checkpoints()) == checkpoints)
        assert driver.status()["checkpoint"] == venue.checkpoints()[-1].cut[0][3]


def outputs(venue: EchoVenue) -> list[bytes]:
    """All that was emitted; each says how many records the decoder had seen."""
    return sorted(venue.payloads("user-1", "even") + venue.payloads("user-1", "odd"), key=lambda said: int(said[:-2]))


async def test_a_checkpoint_names_input_and_outputs_on_both_axes(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 12, checkpoints=1)
        (named,) = venue.checkpoints()
    # Position 0 binds the stream `in`; the cut is at position 10, when 9 records had been answered.
    assert named.cut[0] == ("sym-1", None, 10, 10)
    assert sorted(place[:3] for place in named.cut[1:]) == [("user-1", "even", 4), ("user-1", "odd", 5)]
    assert all(end >= 9 for *_, end in named.cut[1:])
    assert (named.decoder, named.partition, named.tag, named.version) == ("echo", "sym-1", "a", "test")


async def test_a_copy_that_starts_again_goes_on_from_its_checkpoint_as_if_it_had_never_stopped(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 25, checkpoints=2)
        async with echo_copy(venue) as driver:
            assert driver.status()["checkpoint"] == 20
            await venue.publish(1)
            await until(lambda: len(outputs(venue)) == 26)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 27)]


async def test_a_checkpoint_that_does_not_verify_is_rejected_and_the_one_before_it_is_used(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 25, checkpoints=2)
        latest = venue.checkpoints()[-1]
        await venue.spoil(latest._replace(digest=bytes(32)), latest._replace(contents_at=0))
        async with echo_copy(venue) as driver:
            assert driver.status()["checkpoint"] == 20


async def test_a_snapshot_that_the_disk_has_spoiled_is_passed_over(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        async with echo_copy(venue):
            await venue.publish(25, bytes(INDEX_GRAIN))
            await until(lambda: len(venue.checkpoints()) == 2)
        other = venue.operator.writer("state", "other", None, from_end=True)
        await venue.operator.opened(other)  # from here on the snapshot is read from the disk
        await venue.operator.settled(other)
        log = venue.sequencer.log.reader
        state = log.partitions["state"]
        stream = state.stream("echo/sym-1/a")
        assert stream is not None
        spoiled = venue.checkpoints()[-1].parts_from
        (_, block), *_ = log.stream_blocks(state.number, stream.number, StreamPosition(spoiled))
        (segment,) = log.segments
        written = segment.path.read_bytes()
        place = written.index(block) + len(block) - 1
        segment.path.write_bytes(written[:place] + b"?" + written[place + 1 :])
        async with echo_copy(venue) as driver:
            assert driver.status()["checkpoint"] == 10


async def test_without_a_checkpoint_that_verifies_the_partition_is_read_from_its_beginning(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 12, checkpoints=1)
        named = venue.checkpoints()[-1]
        await venue.spoil(*(named._replace(contents_at=place) for place in (7, 8, 9)))
        async with echo_copy(venue) as driver:
            assert driver.status()["checkpoint"] == 0
            await venue.publish(1)
            await until(lambda: len(outputs(venue)) == 13)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 14)]


async def test_a_version_that_cannot_read_the_state_of_another_reads_the_partition(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 12, checkpoints=1)
        async with echo_copy(venue, LaterEcho) as driver:
            assert (driver.status()["checkpoint"], driver.status()["version"]) == (0, "later")
            await venue.publish(19)
            await until(lambda: venue.checkpoints()[-1].version == "later")
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 32)]


async def test_a_checkpoint_is_not_named_before_all_that_it_names_is_settled(tmp_path: Path) -> None:
    disk = HeldDisk()
    async with echo_venue(tmp_path, disk) as venue, echo_copy(venue) as driver:
        await venue.publish(8)
        disk.free.clear()
        for position in (10, 11, 12):  # the cut is due before the second of them
            await venue.sequence(b"x")
            await until(lambda end=position: driver.status()["position"] == end)
        state = venue.sequencer.appenders["state"]
        await until(lambda: state.sequenced == 3)  # the snapshot and its contents, behind the name of the stream
        names = venue.sequencer.appenders["command"].stream(NAMES)
        assert names is not None
        assert names.end == 0
        disk.free.set()
        await until(lambda: len(venue.checkpoints()) == 1)


async def test_naming_a_checkpoint_pins_history_from_its_cut_on_for_the_latest_three(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue, echo_copy(venue):
        reader, committed = venue.sequencer.log.reader, 2**62
        for count, cut in ((22, 0), (10, 10), (10, 20)):
            await venue.publish(count, bytes(INDEX_GRAIN))
            await until(lambda end=cut + 20: venue.checkpoints()[-1].cut[0][3] == end)
            number = reader.partitions["sym-1"].number
            assert free_point(reader, (NAMES,), committed) == reader.position_offset(number, Position(cut))
        assert free_point(reader, (NAMES,), 5) == 5
        assert free_point(reader, (NAMES, "checkpoints/echo/sym-1/b"), committed) == 0


async def test_a_copy_resumes_from_its_own_checkpoint_unless_another_version_ended_behind_it(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        await run_past(venue, 12, checkpoints=1)
        async with echo_copy(venue, tag="b") as replica:
            await until(lambda: replica.status()["checkpoint"] == 10)
            await venue.publish(10)
            await until(lambda: replica.status()["checkpoint"] == 20)
        ended = Decisions(stretches=(Stretch(End(0), "old", ""), Stretch(End(20), "test", "")))
        async with echo_copy(venue, decisions=ended) as driver:
            assert driver.status()["checkpoint"] == 20
        async with echo_copy(venue) as driver:
            assert driver.status()["checkpoint"] == 10
            await until(lambda: driver.status()["position"] == 23)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 23)]


async def test_a_copy_that_is_told_to_end_leaves_a_checkpoint_where_it_stands(tmp_path: Path) -> None:
    async with echo_venue(tmp_path) as venue:
        async with echo_copy(venue) as driver:
            await venue.publish(4)
            await until(lambda: driver.status()["position"] == 5)
            await driver.finish()
            await venue.publish(1)
            assert driver.status()["position"] == 5
        assert [named.cut[0][3] for named in venue.checkpoints()] == [5]
        async with echo_copy(venue) as driver:
            await until(lambda: len(outputs(venue)) == 5)
        assert outputs(venue) == [b"%d x" % seen for seen in range(1, 6)]


async def test_a_copy_that_is_told_to_end_names_nothing_that_an_epoch_has_cut_meanwhile(tmp_path: Path) -> None:
    disk = HeldDisk()
    async with echo_venue(tmp_path, disk) as venue, echo_copy(venue) as driver:
        await venue.publish(8)
        disk.free.clear()
        for position in (10, 11, 12):  # a checkpoint is under way from the second of them on
            await venue.sequence(b"x")
            await until(lambda end=position: driver.status()["position"] == end)
        ending = asyncio.ensure_future(driver.finish())
        await asyncio.sleep(0)
        driver.cut(Position(9))
        disk.free.set()
        await ending
        assert driver.status()["checkpoint"] == 0
