"""History returns the same records as a subscription, from a fixed view."""

import pytest

from exchange.records.positions import End, Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import DURABLE, StreamClient
from tests.exchange.streams.contract.engines import Engine
from tests.kit.local_streams import Recorder


async def publish(writer: StreamClient, stream: str, *payloads: bytes) -> None:
    publication = writer.publication("sym-1", stream, None)
    publication.stage(payloads, LogTimeNs(7))
    await publication.wait_until_durable()


async def publish_sample(writer: StreamClient) -> Recorder:
    await publish(writer, "tape", b"t0", b"t1")
    await publish(writer, "orders/A/1", b"o0")
    await publish(writer, "tape", b"t2", b"t3")
    recorder = Recorder(DURABLE, Position(0)).subscribe(writer)
    await recorder.wait_for("tape", 4)
    return recorder


async def test_history_equals_the_subscribed_records(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        received = (await publish_sample(writer)).records
        history = engine.history()
        assert [(r.position, r.stream, r.stream_position, r.payload) for r in history.records("sym-1")] == received
        epoch, end, stream_ends, lost_ranges, *_ = history.partitions["sym-1"]
        assert lost_ranges == ()
        assert (epoch, end, stream_ends["tape"], stream_ends["orders/A/1"]) == (1, len(received), 4, 1)
        tape = history.stream_records("sym-1", "tape", StreamPosition(1))
        assert [(r.event_time, r.payload) for r in tape] == [(7, b"t1"), (7, b"t2"), (7, b"t3")]
        assert [*history.stream_records("sym-1", "unknown"), *history.stream_records("sym-9", "tape")] == []
        with pytest.raises(KeyError):
            list(history.records("sym-9"))


async def test_interleaved_reads_are_independent(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        at = {payload: position for position, *_, payload in (await publish_sample(writer)).records}
        history, middle = engine.history(), Position(at[b"o0"])
        for _ in range(2):
            list(history.records("sym-1", Position(0), End(middle)))
        paused = history.records("sym-1", middle)
        assert next(paused).payload == b"o0"
        assert [record.payload for record in history.records("sym-1", Position(middle + 1))] == [b"t2", b"t3"]
        assert [record.payload for record in paused] == [b"t2", b"t3"]


async def test_ranges_may_begin_and_end_within_a_batch(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        at = {payload: position for position, *_, payload in (await publish_sample(writer)).records}
        history, first, end = engine.history(), Position(at[b"t1"]), End(at[b"t3"])
        assert [record.position for record in history.records("sym-1", first, end)] == list(range(first, end))
        runs = history.runs("sym-1", first, end, lambda stream: stream == "tape")
        assert [(run.position, run.first, run.payloads) for run in runs] == [(first, 1, [b"t1"]), (end - 1, 2, [b"t2"])]
        found = history.search("sym-1", first, end, (b"t0", b"t1", b"o0", b"t3"))
        assert [record.payload for record in found] == [b"t1", b"o0"]


async def test_search_applies_patterns_that_are_added_while_iterating(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        await publish_sample(writer)
        patterns = {b"t0"}
        found = engine.history().search("sym-1", Position(0), End(100), patterns)
        assert next(found).payload == b"t0"
        patterns |= {b"t1", b"t3"}
        assert [record.payload for record in found] == [b"t1", b"t3"]


async def test_view_is_fixed_until_it_is_refreshed(engine: Engine) -> None:
    async with engine.running(), engine.client("writer") as writer:
        await publish(writer, "tape", b"t0")
        history = engine.history()
        await publish(writer, "tape", b"t1")
        assert [record.payload for record in history.stream_records("sym-1", "tape")] == [b"t0"]
        history.refresh()
        assert [record.payload for record in history.stream_records("sym-1", "tape")] == [b"t0", b"t1"]
