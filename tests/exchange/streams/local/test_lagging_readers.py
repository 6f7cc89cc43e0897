"""Lagging readers miss nothing and rewind only if records were lost (architecture, rules 5 and 13)."""

from pathlib import Path

import pytest

from exchange.records.positions import End, Epoch, Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import COMMITTED_1, SEQUENCED, Publication, ReadGapError, ReadRun, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.appender import Appender
from exchange.streams.local.protocol.block import (
    HEADER_SIZE,
    BlockReader,
    Run,
    filter_block,
    parse_header,
    parse_runs,
)
from exchange.streams.local.storage.log_table import LoggedPartition
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import Recorder, client, sequencer
from tests.kit.waiting import until

TAPE = "tape"


@pytest.mark.long
async def test_slow_reader_misses_nothing_across_a_segment_roll(tmp_path: Path) -> None:
    limits = StreamLimits(segment_bytes=2_000_000, recent_bytes=20_000, reader_buffer_bytes=40_000)
    async with (
        sequencer(tmp_path, limits) as running,
        client(tmp_path, "writer") as writer,
        client(tmp_path, "observer") as observer,
    ):
        tape = writer.publication("sym-1", TAPE, None)
        await publish(writer, tape, 150)  # most of the active segment
        reader = Recorder(COMMITTED_1, Position(0))
        reader.subscribe(observer)
        await reader.until(2)
        observer._transport.pause_reading()  # type: ignore[union-attr]
        await publish(writer, tape, 250)
        assert len(running.log.reader.segments) == 2
        observer._transport.resume_reading()  # type: ignore[union-attr]
        await until(lambda: reader.subscription.end == 401)
        assert [record[2] for record in reader.records if record[1] == TAPE] == list(range(400))
        assert (observer.connections, running.rejected_peers) == (1, 0)


async def test_lagging_reader_is_served_while_sealed_segments_are_unsynced(tmp_path: Path) -> None:
    """More segments are sealed than the index cache holds, and none of their files exists yet."""
    disk = HeldDisk()
    limits = StreamLimits(segment_bytes=20_000, recent_bytes=10_000, inline_sync_bytes=0)
    async with (
        sequencer(tmp_path, limits, disk) as running,
        client(tmp_path, "writer") as writer,
        client(tmp_path, "observer") as observer,
    ):
        tape = writer.publication("sym-1", TAPE, None)
        await publish(writer, tape, 20)
        disk.hold()
        try:
            for _ in range(40):
                end = tape.next + 1
                tape.stage([b"y" * 9_000])
                await until(lambda: running.appenders["sym-1"].streams[1].end == end)  # noqa: B023 (awaited in the same turn)
            assert len(running.log.reader.segments) == 20
            durable = running.appenders["sym-1"].durable
            readers = [Recorder(COMMITTED_1, Position(0)) for _ in range(3)]
            for reader in readers:
                reader.subscribe(observer)
            await until(lambda: all(reader.subscription.end == durable for reader in readers))
            assert running.rejected_peers == 0
        finally:
            disk.release()
        await until(lambda: all(reader.subscription.end == 61 for reader in readers))
        assert (observer.connections, running.rejected_peers) == (1, 0)


async def publish(writer: StreamClient, stream: Publication, count: int) -> None:
    """Publish `count` large records, one per block."""
    for _ in range(count):
        end = stream.next + 1
        stream.stage([b"y" * 9_000])
        await until(lambda: stream.durable == end)  # noqa: B023 (awaited in the same turn)


async def test_reader_of_an_idle_stream_does_not_rewind_if_nothing_was_lost(tmp_path: Path) -> None:
    """The reader's records are in epoch 1, it skips those of epoch 2, and then epoch 3 begins."""
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", TAPE, None)
        tape.stage([b"trade"])
        await until(lambda: tape.durable == 1)
        orders = writer.publication("sym-1", "orders/A/1", None)
        orders.stage([b"order"])
        await until(lambda: orders.durable == 1)
    async with client(tmp_path, "writer") as writer, client(tmp_path, "observer") as observer:
        reader = Recorder(COMMITTED_1, Position(0), streams=("orders/A/1",))
        async with sequencer(tmp_path):
            reader.subscribe(observer)
            tape = writer.publication("sym-1", TAPE, None, from_end=True)
            await tape.wait_open()
            await publish(writer, tape, 5)
            await until(lambda: reader.subscription.end == 9)
        await until(lambda: not observer.connected)
        async with sequencer(tmp_path):
            await until(lambda: observer.connected and observer.connections == 2)
            assert reader.cuts == []
            assert reader.subscription.epoch == 3
            assert not observer.failed.done()
        assert [record for record in reader.records if record[1] != "streams"] == [(3, "orders/A/1", 0, b"order")]


def blocks_of(*streams: str) -> list[bytes]:
    """Build one block per name, containing the next record of that stream."""
    table = LoggedPartition("sym-1", 1)
    table.epoch_starts(Epoch(1))
    appender = Appender(table, 1_000_000, 10)
    blocks = []
    for name in streams:
        stream = appender.bind(name, LogTimeNs(0))
        assert stream is not None
        appender.publish(stream, None, Run(stream.number, StreamPosition(stream.end), LogTimeNs(0), [b"x"]))
        sealed = appender.seal(LogTimeNs(0), 0)
        assert sealed is not None
        blocks.append(sealed.block)
    return blocks


def read(reader: BlockReader, block: bytes, since: Position) -> list[ReadRun]:
    return reader.read(parse_header(block), parse_runs(block, HEADER_SIZE), since)


def test_reader_detects_a_gap_within_a_stream() -> None:
    first, second, third, fourth = blocks_of("a", "b", "a", "a")
    reader = BlockReader("sym-1", Position(0))
    reader.on_subscribed(Epoch(1), Position(0), [])
    runs = read(reader, first, Position(0)) + read(reader, second, Position(0))
    assert [(run.stream, run.position, run.first) for run in runs] == [
        ("streams", 0, 0), ("a", 1, 0), ("streams", 2, 1), ("b", 3, 0),
    ]  # fmt: skip
    with pytest.raises(ReadGapError, match="sym-1 a: got position 2, expected 1"):
        list(read(reader, fourth, Position(4)))  # as if the third block had been skipped
    again = BlockReader("sym-1", Position(0))
    again.on_subscribed(Epoch(1), Position(0), [])
    for block in (first, second, third, fourth):
        list(read(again, block, again.end))  # type: ignore[arg-type]
    assert again.end == 6


def test_newly_bound_stream_must_start_at_position_0() -> None:
    first, _, third = blocks_of("a", "b", "a")
    reader = BlockReader("sym-1", Position(0))
    reader.on_subscribed(Epoch(1), Position(0), [])
    bindings_only = filter_block(first, frozenset({0}))
    assert bindings_only is not None
    assert [run.stream for run in read(reader, bindings_only, Position(0))] == ["streams"]
    reader.on_subscribed(Epoch(1), Position(1), [(1, "a", End(0))])  # type: ignore[list-item]
    with pytest.raises(ReadGapError, match="sym-1 a: got position 1, expected 0"):
        list(read(reader, third, Position(1)))


async def test_blocked_peer_is_sent_nothing_until_it_resumes(tmp_path: Path) -> None:
    async with (
        sequencer(tmp_path, StreamLimits(reader_buffer_bytes=1_000)) as running,
        client(tmp_path, "writer") as writer,
        client(tmp_path, "replica") as replica,
    ):
        tape = writer.publication("sym-1", TAPE, "a")
        reader = Recorder(SEQUENCED, Position(0))
        reader.subscribe(replica)
        replica_tape = replica.publication("sym-1", TAPE, "b")
        await until(lambda: replica_tape.number is not None and tape.number is not None)
        (peer,) = (peer for peer in running.peers if peer.process == "replica")
        replica._transport.pause_reading()  # type: ignore[union-attr]
        while not peer._paused:
            await publish(writer, tape, 1)
        buffered = peer._transport.get_write_buffer_size()  # type: ignore[union-attr]
        await publish(writer, tape, 5)
        await until(lambda: not running._progress_due)
        assert peer._transport.get_write_buffer_size() == buffered  # type: ignore[union-attr]
        replica._transport.resume_reading()  # type: ignore[union-attr]
        await until(lambda: reader.subscription.end == tape.next + 1)
        await until(lambda: replica_tape.durable == tape.next)
