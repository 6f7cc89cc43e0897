"""Publications: the positional rule, replicas and single writers."""

import asyncio

import pytest

from exchange.records.positions import Position, StreamPosition
from exchange.streams.api import COMMITTED_1, DURABLE, SEQUENCED, StreamClientError
from tests.exchange.streams.contract.engines import Engine
from tests.kit.local_streams import Recorder
from tests.kit.waiting import until


@pytest.mark.parametrize("level", [SEQUENCED, COMMITTED_1])
async def test_replicas_write_one_stream_and_readers_get_it_once(engine: Engine, level: int) -> None:
    async with engine.running(), engine.client("writer") as a, engine.client("replica") as b:
        recorder = Recorder(level, Position(0))
        recorder.subscribe(a)
        for index in range(50):
            for replica, tag in ((a, "a"), (b, "b")):
                replica.publication("sym-1", "tape", tag).stage([b"%d" % index, b"more"])
            await asyncio.sleep(0)
        records = await recorder.wait_for("tape", 100)
    payloads = [payload for index in range(50) for payload in (b"%d" % index, b"more")]
    assert records == list(enumerate(payloads))
    assert [position for position, *_ in recorder.records] == list(range(len(recorder.records)))


async def test_records_are_absorbed_by_position_and_not_by_content(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        tape.stage([b"a0", b"a1"])
        await tape.wait_until_durable()
        async with engine.client("replica") as replica:
            overlapping = replica.publication("sym-1", "tape", "b")
            await overlapping.wait_open()
            overlapping.stage([b"b0", b"b1", b"a1"])
            await overlapping.wait_until_durable()
        await until(lambda: tape.end == 3)
        assert (tape.next, tape.retained_bytes) == (2, 0)
        assert await writer.read_stream("sym-1", "tape", StreamPosition(0)) == ([b"a0", b"a1", b"a1"], True)


async def test_record_beyond_the_stream_end_fails_the_client_and_is_not_stored(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        tape.restart(StreamPosition(1))
        tape.stage([b"gap"])
        with pytest.raises(StreamClientError, match="published at 1 beyond the end 0"):
            await asyncio.wait_for(writer.failed, 30)
        assert list(engine.history().stream_records("sym-1", "tape")) == []


@pytest.mark.long
async def test_batch_may_exceed_the_engines_message_size(engine: Engine) -> None:
    payloads = [bytes([index]) * 200_000 for index in range(100)]
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        recorder = Recorder(DURABLE, Position(0)).subscribe(writer)
        tape.stage(payloads)
        await until(lambda: len(recorder.of("tape")) == 100 or writer.failed.done())
        assert not writer.failed.done()
        assert recorder.of("tape") == list(enumerate(payloads))


async def test_an_untagged_stream_has_one_live_writer(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as first:
        writer = first.publication("sym-1", "orders/A/1", None, from_end=True)
        recorder = Recorder(SEQUENCED, Position(0))
        recorder.subscribe(first)
        await until(lambda: writer.is_open)
        writer.stage([b"first"])
        await recorder.wait_for("orders/A/1", 1)
        async with engine.client("gateway") as second:
            waiting = second.publication("sym-1", "orders/A/1", None, from_end=True)
            await writer.wait_until_durable()
            await until(lambda: second.connected)
            await second.state("sym-1")  # a round trip after the attempt to open
            assert not waiting.is_open
            await first.close()
            await until(lambda: waiting.is_open)
            assert waiting.next == 1
