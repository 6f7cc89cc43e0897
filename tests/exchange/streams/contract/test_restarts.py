"""Publications and subscriptions continue across a restart of the engine."""

import pytest

from exchange.records.positions import Position, StreamPosition
from exchange.streams.api import DURABLE, SEQUENCED
from tests.exchange.streams.contract.engines import Engine
from tests.kit.local_streams import Recorder
from tests.kit.waiting import until


async def test_records_staged_during_an_outage_are_published_after_it(engine: Engine) -> None:
    async with engine.client("writer") as writer:
        recorder = Recorder(SEQUENCED, Position(0))
        recorder.subscribe(writer)
        tape = writer.publication("sym-1", "tape", "a")
        async with engine.running():
            tape.stage([b"0", b"1", b"2"])
            await recorder.wait_for("tape", 3)
            await until(lambda: tape.durable >= 3)
        await until(lambda: not writer.connected)
        tape.stage([b"3"])
        async with engine.running():
            records = await recorder.wait_for("tape", 4)
            assert recorder.cuts == []
    assert records == [(0, b"0"), (1, b"1"), (2, b"2"), (3, b"3")]


async def test_lost_records_truncate_live_readers_and_are_republished(engine: Engine) -> None:
    if not engine.delivers_before_durable:
        pytest.skip("the engine never loses a delivered record")
    async with engine.client("writer") as writer:
        live, durable = (Recorder(level, Position(0)).subscribe(writer) for level in (SEQUENCED, DURABLE))
        tape = writer.publication("sym-1", "tape", "a")
        async with engine.running(), engine.client("gateway") as dying:
            tape.stage([b"0"])
            await tape.wait_until_durable()
            before = await writer.state("sym-1")
            engine.suspend_syncs()
            dying.publication("sym-1", "orders/A/1", None).stage([b"lost"])
            await live.wait_for("orders/A/1", 1)
            tape.stage([b"1"])
            await live.wait_for("tape", 2)
        async with engine.running():
            assert await durable.wait_for("tape", 2) == [(0, b"0"), (1, b"1")]
            await live.wait_for("tape", 2)
            assert (before.epoch, writer.epoch("sym-1")) == (1, 2)
    assert (live.cuts, durable.cuts) == ([before.end], [])
    assert (live.records, live.of("orders/A/1")) == (durable.records, [])


async def test_requests_fail_while_the_engine_is_unreachable(engine: Engine) -> None:
    async with engine.client("writer") as writer:
        assert (writer.connected, writer.epoch("sym-1")) == (False, None)
        with pytest.raises(ConnectionError):
            await writer.state("sym-1")
        with pytest.raises(ConnectionError):
            await writer.read_stream("sym-1", "tape", StreamPosition(0))
