"""Stream filtering, batched reads of old records, and deferred syncs."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from exchange.records.positions import End, Epoch, Position, StreamPosition
from exchange.runtime.operating_system import connect_unix
from exchange.streams.api import COMMITTED_1, SEQUENCED, ReadGapError, StreamClient
from exchange.streams.limits import StreamLimits
from exchange.streams.local.protocol.block import BlockReader
from exchange.streams.local.protocol.wire import (
    PROTOCOL_VERSION,
    FrameSplitter,
    FrameType,
    control_fields,
    control_frame,
)
from exchange.streams.local.sequencer import Sequencer
from tests.kit.local_streams import Recorder, address, client, sequencer
from tests.kit.waiting import until


class OrdersOnlyRecorder(Recorder):
    """Subscribes to a whole partition, selects only orders and records each level update."""

    def __init__(self, level: int) -> None:
        super().__init__(level, Position(0))
        self.wants = lambda stream: stream.startswith("orders/")
        self.updates: list[int] = []

    def on_level(self, end: End) -> None:
        self.updates.append(self.subscription.end)
        super().on_level(end)


class RawClient:
    """A client that sends and receives raw frames."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self.writer = writer
        self._splitter = FrameSplitter(1_000_000)
        self.frames: list[tuple[int, bytes]] = []

    @classmethod
    async def connect(cls, data_dir: Path) -> RawClient:
        raw = cls(*await asyncio.open_unix_connection(sock=connect_unix(address(data_dir).unix_path)))
        raw.writer.write(control_frame(FrameType.HELLO, PROTOCOL_VERSION, "observer", None))
        return raw

    async def until(self, kind: FrameType) -> tuple[Any, ...]:
        """Return the fields of the next frame of this type, discarding earlier frames."""
        async with asyncio.timeout(30):
            while True:
                while self.frames:
                    found, body = self.frames.pop(0)
                    if found == kind:
                        return control_fields(body, 0) if kind != FrameType.BLOCK else (body,)
                self.frames += self._splitter.feed(await self._reader.read(65536))


@pytest.mark.parametrize("level", [SEQUENCED, COMMITTED_1])
async def test_blocks_of_ignored_streams_are_not_sent(tmp_path: Path, level: int) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        tape, orders = (writer.publication("sym-1", name, None) for name in ("tape", "orders/A/1"))
        tape.stage([b"first"])
        orders.stage([b"first"])
        reader = OrdersOnlyRecorder(level)
        reader.subscribe(writer)
        await reader.until(1)
        sent = count_blocks(writer)
        for index in range(10):
            tape.stage([b"%d" % index])
            await until(lambda index=index: tape.end == index + 2)
        await until(lambda: reader.subscription.end == 14)
        assert sent == []
        orders.stage([b"second"])
        assert [(stream, n, payload) for _, stream, n, payload in await reader.until(2)] == [
            ("orders/A/1", 0, b"first"),
            ("orders/A/1", 1, b"second"),
        ]
        assert len(sent) == 1


def count_blocks(reading: StreamClient) -> list[bytes]:
    sent: list[bytes] = []
    handle = reading._on_block

    def counted(body: bytes) -> None:
        sent.append(body)
        handle(body)

    reading._on_block = counted
    return sent


async def test_stream_bound_after_subscribing_is_also_ignored(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        reader = OrdersOnlyRecorder(SEQUENCED)
        reader.subscribe(writer)
        tape = writer.publication("sym-1", "tape", None)
        tape.stage([b"0"])
        await until(lambda: reader.subscription.end == 2)
        await writer.state("sym-1")  # ensures that the sequencer has received the reader's filter
        sent = count_blocks(writer)
        tape.stage([b"1"])
        await until(lambda: reader.subscription.end == 3)
        assert sent == []
        assert reader.records == []


def test_gap_before_a_skipped_range_is_detected() -> None:
    reader = BlockReader("sym-1", Position(0))
    reader.on_subscribed(Epoch(1), Position(5), [])
    reader.skip_range(Position(5), Position(8))
    reader.skip_range(Position(3), Position(7))
    assert reader.end == 8
    with pytest.raises(ReadGapError, match="sym-1: gap: skipped range starts at 9, expected 8"):
        reader.skip_range(Position(9), Position(10))


@pytest.mark.parametrize(
    ("number", "streams", "reason"),
    [
        (7, [0], "there is no subscription 7"),
        (1, [9], "cannot ignore an unknown stream of sym-1"),
        (1, ["tape"], "cannot ignore an unknown stream of sym-1"),
    ],
)
async def test_ignore_rejects_unknown_subscriptions_and_streams(
    tmp_path: Path, number: int, streams: list[object], reason: str
) -> None:
    async with sequencer(tmp_path):
        raw = await RawClient.connect(tmp_path)
        raw.writer.write(control_frame(FrameType.SUBSCRIBE, 1, "sym-1", 0, SEQUENCED, None, 0, 0, ""))
        raw.writer.write(control_frame(FrameType.IGNORE, number, streams))
        assert await raw.until(FrameType.REJECTED) == (reason,)
        raw.writer.close()


async def test_subscription_number_must_fit_32_bits(tmp_path: Path) -> None:
    async with sequencer(tmp_path):
        raw = await RawClient.connect(tmp_path)
        raw.writer.write(control_frame(FrameType.SUBSCRIBE, 2**32, "sym-1", None, SEQUENCED, None, 0, 0, ""))
        assert await raw.until(FrameType.REJECTED) == ("subscription 4294967296 is above 4294967295",)
        raw.writer.close()


async def write_history(running: Sequencer, writer: StreamClient, count: int) -> None:
    """Write a tape longer than the block cache, with one order at its end."""
    tape = writer.publication("sym-1", "tape", None)
    for index in range(count):
        tape.stage([b"%d" % index])
        await until(lambda index=index: tape.end == index + 1)
    order = writer.publication("sym-1", "orders/A/1", None)
    order.stage([b"order"])
    tape.stage([b"last"])
    await until(lambda: tape.durable == count + 1)
    assert running.appenders["sym-1"].recent.first > 0


async def test_filtered_reader_is_not_delayed_by_other_streams(tmp_path: Path) -> None:
    limits = StreamLimits(recent_bytes=1, reader_buffer_bytes=300, level_interval_ms=1)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        await write_history(running, writer, 100)
        raw = await RawClient.connect(tmp_path)
        await raw.until(FrameType.WELCOME)
        raw.writer.write(control_frame(FrameType.SUBSCRIBE, 1, "sym-1", 0, COMMITTED_1, ["orders/A/1"], 0, 0, ""))
        while b"order" not in (await raw.until(FrameType.BLOCK))[0]:
            pass
        (peer,) = (peer for peer in running.peers if peer.process == "observer")
        (subscription,) = peer._subscriptions.values()
        assert not subscription.deferred
        assert subscription.next == running.appenders["sym-1"].durable
        raw.writer.close()


async def test_sparse_stream_is_read_in_batches(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.streams.local.peer_requests._READ_SCAN_BYTES", 1)
    limits = StreamLimits(recent_bytes=1, level_interval_ms=1)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        order = writer.publication("sym-1", "orders/A/1", None)
        order.stage([b"first"])
        await until(lambda: order.end == 1)
        await write_history(running, writer, 30)
        payloads, last = await writer.read_stream("sym-1", "orders/A/1", StreamPosition(0))
        assert (payloads, last) == ([b"first"], False)
        payloads, last = await writer.read_stream("sym-1", "orders/A/1", StreamPosition(1))
        assert (payloads, last) == ([b"order"], True)


async def test_deferred_block_is_synced_with_the_next_awaited_block(
    tmp_path: Path,
) -> None:
    limits = StreamLimits(level_interval_ms=60_000)
    async with sequencer(tmp_path, limits) as running, client(tmp_path, "writer") as writer:
        orders, tape = (writer.publication("sym-1", name, None) for name in ("orders/A/1", "tape"))
        reader = Recorder(COMMITTED_1, Position(0), ("tape",))
        reader.subscribe(writer)
        await until(lambda: writer.connected and tape.number is not None and orders.number is not None)
        ordered = running.appenders["sym-1"].stream("orders/A/1")
        assert ordered is not None
        orders.stage([b"order"])
        await until(lambda: ordered.end == 1)
        await writer.state("sym-1")
        assert ordered.durable == 0
        tape.stage([b"trade"])
        await until(lambda: b"trade" in [payload for *_, payload in reader.records])
        assert ordered.durable == 1


async def test_deferred_block_is_eventually_synced(tmp_path: Path) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        tape.stage([b"trade"])
        await until(lambda: tape.durable == 1)
