"""Reading: start positions, stream selection, levels and permissions."""

import asyncio

import pytest

from exchange.records.positions import Position, StreamPosition
from exchange.streams.api import DURABLE, SEQUENCED, StreamClientError
from tests.exchange.streams.contract.engines import Engine
from tests.kit.local_streams import Recorder
from tests.kit.waiting import until


async def test_polled_ends_follow_the_streams_that_have_records(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        for end in (1, 2):
            tape.stage([b"record"])
            await tape.wait_until_durable()
            assert await writer.poll_ends("sym-1", ("tape", "unused")) == {"tape": end}


async def test_a_reader_may_begin_at_any_position_and_at_the_end(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", None)
        tape.stage([b"%d" % index for index in range(10)])
        first = Recorder(SEQUENCED, Position(0))
        first.subscribe(writer)
        await first.wait_for("tape", 10)
        end = len(first.records)
        for begin in range(1, end):
            recorder = Recorder(SEQUENCED, Position(begin))
            recorder.subscribe(writer)
            assert await recorder.until(end - begin) == first.records[begin:]
        at_end = Recorder(SEQUENCED, None)
        at_end.subscribe(writer)
        await until(lambda: at_end.ends)
        assert at_end.ends["tape"] == 10
        tape.stage([b"new"])
        assert await at_end.until(1) == [(end, "tape", 10, b"new")]


async def test_a_reader_of_named_streams_gets_those_and_no_others(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        recorder = Recorder(SEQUENCED, Position(0), ("orders/A/1",))
        recorder.subscribe(writer)
        for index in range(3):
            writer.publication("sym-1", "tape", None).stage([b"t%d" % index])
            writer.publication("sym-1", "orders/A/1", None).stage([b"o%d" % index])
            await asyncio.sleep(0.01)
        assert await recorder.wait_for("orders/A/1", 3) == [(0, b"o0"), (1, b"o1"), (2, b"o2")]
        assert recorder.of("tape") == []


@pytest.mark.parametrize("interval_ms", [0, 5])
async def test_subscription_advances_over_unwanted_streams(engine: Engine, interval_ms: int) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        recorder = Recorder(DURABLE, Position(0))
        recorder.wants = lambda stream: stream.startswith("orders/")
        recorder.subscribe(writer, interval_ms=interval_ms)
        writer.publication("sym-1", "orders/A/1", None).stage([b"order"])
        await recorder.until(1)
        tape.stage([b"trade"])
        await tape.wait_until_durable()
        state = await writer.state("sym-1")
        await until(lambda: recorder.subscription.end == state.end)
        assert [payload for *_, payload in recorder.records] == [b"order"]


async def test_delivery_interval_batches_the_backlog_and_delays_new_records(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        for payload in (b"0", b"1", b"2"):
            tape.stage([payload])
            await tape.wait_until_durable()
        hourly, frequent = (
            Recorder(DURABLE, Position(0)).subscribe(writer, interval_ms=interval_ms) for interval_ms in (3_600_000, 5)
        )
        await hourly.wait_for("tape", 3)
        tape.stage([b"3"])
        await tape.wait_until_durable()
        assert await frequent.wait_for("tape", 4) == [(0, b"0"), (1, b"1"), (2, b"2"), (3, b"3")]
        assert hourly.of("tape") == [(0, b"0"), (1, b"1"), (2, b"2")]
        assert hourly.batch_ends == {len(hourly.records)}


async def test_first_record_of_a_delivery_interval_does_not_wait(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        tape.stage([b"0"])
        await tape.wait_until_durable()
        hourly = Recorder(DURABLE, None, ("tape",)).subscribe(writer, interval_ms=3_600_000)
        await until(lambda: hourly.ends)
        tape.stage([b"1"])
        assert await hourly.wait_for("tape", 1) == [(1, b"1")]


@pytest.mark.parametrize("interval_ms", [0, 5])
async def test_durable_reader_receives_a_record_only_once_it_is_durable(engine: Engine, interval_ms: int) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        live, durable = (
            Recorder(level, Position(0)).subscribe(writer, interval_ms=interval_ms) for level in (SEQUENCED, DURABLE)
        )
        tape.stage([b"0"])
        await tape.wait_until_durable()
        await durable.wait_for("tape", 1)
        engine.suspend_syncs()
        tape.stage([b"1"])
        if engine.delivers_before_durable:
            await live.wait_for("tape", 2)
            state = await writer.state("sym-1", ("tape",))
            assert (state.stream_ends, state.durable_stream_ends) == ({"tape": 2}, {"tape": 1})
            assert state.end - state.durable == 1
        assert (tape.durable, durable.of("tape")) == (1, [(0, b"0")])
        engine.resume_syncs()
        assert await durable.wait_for("tape", 2) == [(0, b"0"), (1, b"1")]


async def test_stream_is_read_from_any_position(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        tape.stage([b"0", b"1", b"2"])
        await tape.wait_until_durable()
        assert await writer.read_stream("sym-1", "tape", StreamPosition(1)) == ([b"1", b"2"], True)
        assert await writer.read_stream("sym-1", "tape", StreamPosition(3)) == ([], True)
        assert await writer.read_stream("sym-1", "unknown", StreamPosition(0)) == ([], True)


async def test_a_sample_is_the_latest_record_and_its_denial_is_not_fatal(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer, engine.client("gateway") as gateway:
        tape = writer.publication("sym-1", "tape", "a")
        for payloads in ([b"0"], [b"1", b"2"]):
            tape.stage(payloads)
            await tape.wait_until_durable()
        assert await writer.sample_stream("sym-1", "tape") == (3, b"2")
        assert await writer.sample_stream("sym-1", "unknown") is None
        await until(lambda: gateway.connected)
        with pytest.raises(StreamClientError, match=r"gateway may not read \('tape',\) of sym-1"):
            await gateway.sample_stream("sym-1", "tape")
        assert await gateway.sample_stream("sym-1", "refdata") is None


async def test_reads_and_writes_require_permission(engine: Engine) -> None:
    async with engine.running(), engine.client("gateway") as gateway:
        Recorder(SEQUENCED, Position(0), ("tape",)).subscribe(gateway)
        with pytest.raises(StreamClientError, match=r"gateway may not read \('tape',\) of sym-1"):
            await gateway.failed
    async with engine.running(), engine.client("gateway") as gateway:
        Recorder(SEQUENCED, Position(0)).subscribe(gateway)
        with pytest.raises(StreamClientError, match="gateway may not read all of sym-1"):
            await gateway.failed
    async with engine.running(), engine.client("gateway") as gateway:
        gateway.publication("sym-1", "tape", None)
        with pytest.raises(StreamClientError, match="gateway may not write sym-1 tape"):
            await gateway.failed
    async with engine.running(), engine.client("stranger") as stranger:
        with pytest.raises(StreamClientError, match="rejected this process: process 'stranger' is not configured"):
            await stranger.failed


async def test_stream_ends_require_permission(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        tape = writer.publication("sym-1", "tape", "a")
        for publication in (tape, writer.publication("sym-1", "orders/A/1", None)):
            publication.stage([b"record"])
            await publication.wait_until_durable()
        async with engine.client("gateway") as gateway, engine.client("elsewhere") as elsewhere:
            recorder = Recorder(SEQUENCED, None, ("refdata",)).subscribe(gateway)
            await until(lambda: gateway.connected and elsewhere.connected)
            with pytest.raises(StreamClientError, match=r"gateway may not read \('tape',\) of sym-1"):
                await gateway.state("sym-1", ("tape",))
            with pytest.raises(StreamClientError, match="elsewhere may not read the state of sym-1"):
                await elsewhere.state("sym-1", ())
            assert (await gateway.state("sym-1")).stream_ends == {"orders/A/1": 1}
            assert (await gateway.state("sym-1", ("orders/A/1", "refdata"))).stream_ends == {"orders/A/1": 1}
            assert recorder.ends == {}
