"""The sequencer over real sockets: connections, limits, hostile peers and slow readers."""

import asyncio
import gc
import select
import threading
from pathlib import Path
from unittest.mock import patch

import pytest

from exchange.records.positions import Position, StreamPosition
from exchange.runtime.operating_system import connect_unix
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import COMMITTED_1, SEQUENCED, ForeignRecordsError, StreamClientError
from exchange.streams.limits import StreamLimits
from exchange.streams.local import sequencer_peer
from exchange.streams.local.client import LocalClient
from exchange.streams.local.protocol import replies
from exchange.streams.local.protocol.block import Run, encode_runs
from exchange.streams.local.protocol.wire import (
    PROTOCOL_VERSION,
    FrameSplitter,
    FrameType,
    control_fields,
    control_frame,
    publish_frame,
    reply_frame,
)
from exchange.streams.local.sequencer_peer import Peer
from tests.kit.disks import HeldDisk
from tests.kit.local_streams import Recorder, address, client, sequencer
from tests.kit.macos import needs_linux
from tests.kit.waiting import until

BINDING = (0, "streams", 0, b"\x93\x01\x01\xa4tape")


async def test_disconnected_client_always_has_a_reason(tmp_path: Path) -> None:
    async with client(tmp_path, "observer") as reader:
        assert reader.reason == "not connected yet"
        await until(lambda: reader.reason != "not connected yet")
        assert reader.reason == "FileNotFoundError: [Errno 2] No such file or directory"
        async with sequencer(tmp_path):
            await until(lambda: reader.connected)
            assert reader.reason == ""
            Recorder(SEQUENCED, Position(0)).subscribe(reader)
            assert (reader.connected, reader.reason) == (False, "waiting for the sequencer to confirm subscriptions")
            await until(lambda: reader.connected)
        await until(lambda: not reader.connected)
        assert reader.reason.startswith("connection lost")  # with a reset, if the sequencer had unread input
        reader.connection_lost(ConnectionResetError())
        assert reader.reason == "connection lost: ConnectionResetError"


async def test_client_that_is_closing_sends_nothing_and_raises_no_error(tmp_path: Path) -> None:
    errors: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    async with sequencer(tmp_path), client(tmp_path, "writer") as leaving:
        assert isinstance(leaving, LocalClient)
        orders = leaving.publication("sym-1", "orders/A", None)
        await orders.wait_open()
        assert leaving._transport is not None
        write_eof = leaving._transport.write_eof

        def stage_after_eof() -> None:
            write_eof()
            orders.stage([b"too late"])

        with patch.object(leaving._transport, "write_eof", stage_after_eof):
            await leaving.close()
    assert errors == []


@needs_linux
async def test_records_sent_on_close_are_sequenced_if_the_sequencer_writes_first(tmp_path: Path) -> None:
    async def publish_and_close(opened: threading.Event, is_busy: threading.Event) -> None:
        async with client(tmp_path, "writer") as leaving:
            orders = leaving.publication("sym-1", "orders/A", None)
            await orders.wait_open()
            opened.set()
            is_busy.wait(10)
            orders.stage([b"final record"])

    async with sequencer(tmp_path) as running:
        opened, is_busy = threading.Event(), threading.Event()
        leaving = asyncio.create_task(asyncio.to_thread(asyncio.run, publish_and_close(opened, is_busy)))
        await asyncio.to_thread(opened.wait, 10)
        (peer,) = running.peers
        assert peer._transport is not None
        hang_up = select.poll()
        hang_up.register(peer._transport.get_extra_info("socket").fileno(), select.POLLRDHUP)
        is_busy.set()
        assert hang_up.poll(10_000), "the client must close while this event loop is blocked"
        peer.send(reply_frame(FrameType.WELCOME, replies.Partitions({})))
        await leaving
        stream = running.appenders["sym-1"].stream("orders/A")
        assert stream is not None
        assert stream.end == 1


async def test_overlong_stream_name_is_rejected_and_not_stored(tmp_path: Path) -> None:
    longest = "orders/" + "\xe9" * 60 + "x"
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        writer.publication("sym-1", longest, "a").stage([b"first"])
        recorder = Recorder(SEQUENCED, Position(0))
        recorder.subscribe(writer)
        await recorder.until(2)
        for name in (longest + "x", "orders/x/" + "x" * 5_000_000):
            async with client(tmp_path, "gateway") as gateway:
                gateway.publication("sym-1", name, None)
                with pytest.raises(StreamClientError) as rejected:
                    await gateway.failed
            assert str(rejected.value) == f"a stream name of {len(name.encode())} bytes exceeds stream_name_bytes 128"
        writer.publication("sym-1", "tape", "a").stage([b"second"])
        records = await recorder.until(4)
    async with sequencer(tmp_path) as again:
        assert [stream.name for stream in again.appenders["sym-1"].streams] == ["streams", longest, "tape"]
    assert [(stream, payload) for _, stream, _, payload in records if stream != "streams"] == [
        (longest, b"first"), ("tape", b"second"),
    ]  # fmt: skip


async def test_new_writer_waits_for_the_stream_end_to_be_durable(tmp_path: Path) -> None:
    """A sequencer crash would leave a gap between the surviving end and the new writer's first record."""
    disk = HeldDisk()
    async with sequencer(tmp_path, StreamLimits(inline_sync_bytes=1), disk) as running:
        async with client(tmp_path, "writer") as first:
            writer = first.publication("sym-1", "orders/A/1", None, from_end=True)
            await until(lambda: writer.number is not None)
            disk.hold()
            writer.stage([b"not durable"])
            await until(lambda: running.appenders["sym-1"].end == 2)
        async with client(tmp_path, "gateway") as second:
            following = second.publication("sym-1", "orders/A/1", None, from_end=True)
            await until(lambda: second.connected)
            await second.state("sym-1")  # processed after the OPEN request
            assert following.number is None
            disk.release()
            await until(lambda: following.number is not None)
            assert (following.next, following.durable) == (1, 1)


async def test_a_reader_far_behind_is_served_from_the_log(tmp_path: Path) -> None:
    limits = StreamLimits(recent_bytes=1, segment_bytes=4000, reader_buffer_bytes=500)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        for index in range(200):
            tape.stage([b"%d" % index])
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        await until(lambda: tape.durable >= 200)
        assert running.appenders["sym-1"].recent.first > 0
        recorder = Recorder(COMMITTED_1, Position(0))
        recorder.subscribe(writer)
        assert await recorder.until(201) == [BINDING] + [(n + 1, "tape", n, b"%d" % n) for n in range(200)]
        found, last = await writer.read_stream("sym-1", "tape", StreamPosition(150))
        assert found == [b"%d" % n for n in range(150, 150 + len(found))]
        assert last is (len(found) == 50)


async def raw_exchange(data_dir: Path, sent: bytes) -> list[tuple[int, bytes]]:
    """Send raw bytes and return the frames received until the sequencer disconnects."""
    reader, writer = await asyncio.open_unix_connection(sock=connect_unix(address(data_dir).unix_path))
    writer.write(sent)
    answer = await asyncio.wait_for(reader.read(-1), 10)
    writer.close()
    return FrameSplitter(1_000_000).feed(answer)


HELLO = control_frame(FrameType.HELLO, PROTOCOL_VERSION, "writer", None)


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (b"\xff\xff\xff\x7f\x01", "a frame of 2147483647 bytes is outside 1 to frame_bytes 16777216"),
        (b"GET / HTTP/1.1\r\n\r\n", "a frame of 542393671 bytes is outside 1 to frame_bytes 16777216"),
        (control_frame(FrameType.HELLO, 1, "writer", None), "protocol version 1 is not 8"),
        (control_frame(FrameType.HELLO, PROTOCOL_VERSION, "nobody", None), "process 'nobody' is not configured"),
        (control_frame(FrameType.OPEN, 1, "sym-1", "tape", None), "the first frame is not HELLO"),
        (b"\x02\x00\x00\x00\x01\xc1", "a control frame is not msgpack: FormatError"),
        (HELLO + b"\x01\x00\x00\x00\x1f", "frame type 31 is not a request"),
        (HELLO + publish_frame(1, 1, b"garbage"), "malformed runs: Expected `array`, got `int`"),
        (HELLO + publish_frame(9, 1, encode_runs([])), "partition number 9 is not hosted here"),
        (HELLO + publish_frame(1, 7, encode_runs([])), "PUBLISH for epoch 7 received in epoch 1"),
        (HELLO + control_frame(FrameType.OPEN, 1, "sym-9", "tape", None), "partition 'sym-9' is not hosted here"),
        (
            HELLO + control_frame(FrameType.SUBSCRIBE, 1, "sym-1", 0, 7, None, 0, 0, ""),
            "level 7 exceeds the number of committers",
        ),
        (
            HELLO + control_frame(FrameType.SUBSCRIBE, 1, "sym-1", "0", 0, None, 0, 0, ""),
            "field 2 of a control frame is a str",
        ),
        (
            HELLO + control_frame(FrameType.SUBSCRIBE, 1, "sym-1", -1, 0, None, 0, 0, ""),
            "field 2 of a control frame is negative",
        ),
        (
            HELLO + control_frame(FrameType.SUBSCRIBE, 1, "sym-1", 0, 0, [["tape"]], 0, 0, ""),
            "a stream name in SUBSCRIBE is not a string",
        ),
        (HELLO + control_frame(FrameType.READ, 1, "sym-1", "tape", 1.5, 1), "field 3 of a control frame is a float"),
        (
            HELLO + control_frame(FrameType.OPEN, None, "sym-1", "tape", None),
            "field 0 of a control frame is a NoneType",
        ),
    ],
)
async def test_protocol_violation_rejects_only_that_peer(tmp_path: Path, sent: bytes, reason: str) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "writer") as writer:
        recorder = Recorder(SEQUENCED, Position(0))
        recorder.subscribe(writer)
        tape = writer.publication("sym-1", "tape", "a")
        tape.stage([b"before"])
        await recorder.until(2)
        frames = await raw_exchange(tmp_path, sent)
        assert frames[-1][0] == FrameType.REJECTED
        assert control_fields(frames[-1][1], 1) == (reason,)
        assert running.rejected_peers == 1
        tape.stage([b"after"])
        assert (await recorder.until(3))[1:] == [(1, "tape", 0, b"before"), (2, "tape", 1, b"after")]
        assert writer.connections == 1


async def test_damaged_history_rejects_only_its_reader_and_gives_the_location(tmp_path: Path) -> None:
    limits = StreamLimits(recent_bytes=1, segment_bytes=4000)
    async with sequencer(tmp_path, limits), client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        for index in range(200):
            tape.stage([b"%d" % index])
            await asyncio.sleep(0)
            await asyncio.sleep(0)
        await until(lambda: tape.durable == 200)
        damage(tmp_path / "log" / "segment-00000002.log")
        async with client(tmp_path, "observer") as observer:
            Recorder(COMMITTED_1, Position(0)).subscribe(observer)
            with pytest.raises(StreamClientError, match=r"segment-00000002.log: damaged at log offset \d+: a block's"):
                await observer.failed
        edge = Recorder(COMMITTED_1, None)
        edge.subscribe(writer)
        await until(lambda: edge.ends)
        tape.stage([b"new"])
        assert await edge.until(1) == [(201, "tape", 200, b"new")]
        assert writer.connections == 1


def damage(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x40
    path.write_bytes(data)


async def test_cached_read_scans_only_the_streams_blocks(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        other = writer.publication("sym-1", "orders/A/1", None)
        for index in range(50):
            (tape if index % 10 == 0 else other).stage([b"%d" % index])
            await asyncio.sleep(0.001)
        await until(lambda: tape.durable == 5)
        number = running.appenders["sym-1"].stream("tape")
        assert number is not None
        found = running.appenders["sym-1"].recent.of_stream(number.number, StreamPosition(3))
        assert found is not None
        assert len(list(found)) == 2
        assert await writer.read_stream("sym-1", "tape", StreamPosition(3)) == ([b"30", b"40"], True)


@pytest.mark.long
async def test_disconnected_peer_is_freed_without_garbage_collection(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running:
        gc.collect()
        gc.disable()
        try:
            for _ in range(5):
                async with client(tmp_path, "writer") as writer:
                    Recorder(SEQUENCED, Position(0)).subscribe(writer)
                    await until(lambda: writer.connected)
                await until(lambda: not running.peers)
            await asyncio.sleep(0)
            assert [item for item in gc.get_objects() if type(item) is Peer] == []
        finally:
            gc.enable()


async def test_process_fails_on_foreign_records_in_its_stream(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "writer") as writer:
        orders = writer.publication("sym-1", "orders/A/1", None, from_end=True)
        await orders.wait_open()
        appender = running.appenders["sym-1"]
        stream = appender.stream("orders/A/1")
        assert stream is not None
        foreign = Run(stream.number, StreamPosition(0), LogTimeNs(1), [b"foreign"])
        assert appender.publish(stream, None, foreign) is None
        assert writer._transport is not None
        writer._transport.abort()
        with pytest.raises(ForeignRecordsError, match="orders/A/1 ends at 1, beyond its only writer's position 0"):
            await writer.failed


async def test_a_task_can_be_canceled_while_it_closes_its_client(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running, client(tmp_path, "writer") as connected:
        await until(lambda: connected.connected)
        closing = asyncio.create_task(connected.close())
        await asyncio.sleep(0)
        closing.cancel()
        await asyncio.wait((closing,))
        assert closing.cancelled()
        await until(lambda: not running.peers)


async def test_a_client_that_was_too_busy_for_its_hello_connects_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    greet = LocalClient._on_greeting

    def miss_first_greeting(self: LocalClient, body: bytes) -> None:
        if missed:
            greet(self, body)
        missed.append(body)

    missed: list[bytes] = []
    monkeypatch.setattr(LocalClient, "_on_greeting", miss_first_greeting)
    monkeypatch.setattr(sequencer_peer, "HELLO_S", 0.2)
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        await until(lambda: writer.connected or writer.failed.done())
        assert writer.connected
