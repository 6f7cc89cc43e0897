"""Retention removes only what no checkpoint or failover needs, and readers of the rest get HistoryRemovedError."""

import asyncio
import time
from functools import partial
from typing import Any

import pytest

from exchange.records.positions import Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import DURABLE, HistoryRemovedError, LogError
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.log_admin import call_api, prepare_logs
from exchange.streams.jetstream.messages import Append, Claim
from exchange.streams.jetstream.store_checks import NatsScrubber
from exchange.telemetry.status import LogDamage
from ordinal.history.pages import PageReader
from tests.exchange.streams.jetstream.logs import (
    CHECKPOINTS,
    HOUR_NS,
    PARTITIONS,
    SNAPSHOTS,
    Venue,
    reading_client,
)
from tests.kit.local_streams import Recorder
from tests.kit.nats_cluster import ADMIN
from tests.ordinal.history.consumer import Consumer

pytestmark = pytest.mark.long


async def test_records_stay_until_they_are_old_and_the_floor_precedes_the_purge(venue: Venue) -> None:
    await venue.write_blocks("sym-1", "tape", 5)
    await venue.retain(after_ns=HOUR_NS // 2)
    assert (await venue.floors(), await venue.count_messages("sym-1")) == ({}, 10)
    await venue.retain(passes=1)
    assert (await venue.floors(), await venue.count_messages("sym-1")) == ({"sym-1": 50}, 11)
    await venue.retain()  # by another indexer
    assert (await venue.floors(), await venue.count_messages("sym-1")) == ({"sym-1": 50}, 3)


async def test_consumer_fails_only_for_a_stream_that_has_lost_records(venue: Venue) -> None:
    await venue.write_blocks("sym-1", "refdata", 1, 2)
    await venue.write_blocks("sym-1", "tape", 2)
    reader = PageReader(partial(JetStreamHistory, venue.admin.address, ADMIN, ["sym-1"]))
    assert Consumer(reader, 1, 22).read(1)["count"] == 21
    await venue.retain()
    await venue.write_blocks("sym-1", "later", 1, 2)
    consumer = Consumer(reader, 1, 24)
    assert [consumer.fail(1), consumer.fail(21, "tape")] == ["history_removed"] * 2
    assert [consumer.read_all(1, "refdata"), consumer.read_all(0, "later")] == [[[1]], [[22, 23]]]
    assert consumer.read_all(22) == [[22, 23]]


async def test_last_three_checkpoints_of_every_replica_keep_their_records(venue: Venue) -> None:
    for _ in range(6):
        await venue.write_blocks("user-1", "reports", 1)
        await venue.write_blocks("state", SNAPSHOTS, 1)
        await venue.write_blocks("sym-1", "tape", 1)
    await venue.checkpoint(15, 10)
    await venue.checkpoint(35, 40)
    await venue.retain((CHECKPOINTS,))
    assert await venue.floors() == {"user-1": 10}, "only what precedes the replica's first record"
    await venue.checkpoint(45, 50)
    await venue.checkpoint(60, 59)
    await venue.retain((CHECKPOINTS, "checkpoints/matcher/sym-1/b"))
    assert await venue.floors() == {"user-1": 10, "state": 10}
    await venue.retain((CHECKPOINTS,))
    assert await venue.floors() == {"user-1": 40, "state": 40, "sym-1": 30}
    await venue.write_blocks("user-1", "reports", 1)
    await venue.retain((CHECKPOINTS, "checkpoints/added/sym-1/a"))
    assert await venue.floors() == {"user-1": 40, "state": 40, "sym-1": 30}
    assert await venue.count_messages("command") == 8


async def test_journal_tails_and_passwords_outlive_the_floor(venue: Venue) -> None:
    await venue.write_blocks("session", "passwords/IDLE", 1, size=1)
    await venue.write_blocks("session", "IDLE", 6, size=100)
    for _ in range(2):
        await venue.write_blocks("session", "BUSY", 8, size=100)
        await venue.retain()
    assert await venue.floors() == {"session": 2201}
    assert await venue.count_messages("session") == 5, "three tails, an index entry and the floor"
    async with reading_client(venue.admin, "session") as client:
        for stream, first, end in (("passwords/IDLE", 0, 1), ("IDLE", 500, 600), ("BUSY", 1500, 1600)):
            batch = await client.read_stream("session", stream, StreamPosition(first))
            assert batch == ([b"%d" % position for position in range(first, end)], True)
        with pytest.raises(HistoryRemovedError, match=r"^session IDLE: retention has removed the records before 500$"):
            await client.read_stream("session", "IDLE", StreamPosition(499))


async def test_every_read_is_correct_or_reports_the_removal(venue: Venue) -> None:
    writer, streams = venue.writers["sym-1"], ("tape", "orders/A/1", "emergency/monitor")
    await writer.write_randomly(streams, 12)
    early_history = JetStreamHistory(venue.admin.address, ADMIN, PARTITIONS)
    async with reading_client(venue.admin, "sym-1") as client:
        await client.read_stream("sym-1", "tape", StreamPosition(0), 1)  # leaves a cursor below the floor
        await writer.write_randomly(streams, 3)
        cutoff = time.time_ns()
        await writer.write_randomly(streams, 5)
        await venue.retain(after_ns=cutoff - time.time_ns() + HOUR_NS, passes=1)
        floor = (await writer.log.fetch_floor()).fold.end
        await venue.retain(after_ns=0)
        assert 0 < floor < writer.fold.end
        with pytest.raises(HistoryRemovedError):
            list(early_history.records("sym-1"))
        early_history.refresh()
        assert list(early_history.records("sym-1", Position(floor))) == writer.records[floor:]
        with pytest.raises(HistoryRemovedError, match=f"^sym-1: retention has removed the records before {floor}$"):
            next(early_history.records("sym-1", Position(floor - 1)))
        for record in writer.records:
            stream, first = record.stream, record.stream_position
            if record.position >= floor or stream == "emergency/monitor":
                assert (await client.read_stream("sym-1", stream, first, 1)).payloads[0] == record.payload
                assert next(early_history.stream_records("sym-1", stream, first)) == record
            else:
                with pytest.raises(HistoryRemovedError):
                    await client.read_stream("sym-1", stream, first, 1)
                with pytest.raises(HistoryRemovedError):
                    next(early_history.stream_records("sym-1", stream, first))


async def test_fenced_record_is_not_read_in_place_of_a_removed_one(venue: Venue) -> None:
    writer = venue.writers["sym-1"]
    await writer.append("tape", [b"0"])
    async with reading_client(venue.admin, "sym-1") as client:
        await client.read_stream("sym-1", "tape", StreamPosition(0))  # leaves a cursor that precedes the claim
        await writer.send(Claim("sym-1", stream="tape", fencing_token=1, process="writer", instance="1"))
        await venue.write_blocks("sym-1", "tape", 1)
        await venue.write_blocks("sym-1", "other", 1)
        await venue.retain()
        append = Append(
            "sym-1",
            stream="tape",
            first=StreamPosition(1),
            fencing_token=0,
            tag=None,
            runs=[(LogTimeNs(1), [b"fenced"])],
        )
        await writer.send(append)
        with pytest.raises(HistoryRemovedError):
            await client.read_stream("sym-1", "tape", StreamPosition(1))


async def test_purged_log_opens_and_accepts_records(venue: Venue) -> None:
    await venue.write_blocks("sym-1", "refdata", 1, size=1)
    await venue.write_blocks("sym-1", "tape", 3)
    await venue.retain()
    await prepare_logs(venue.admin, PARTITIONS)
    async with reading_client(venue.admin, "sym-1") as client:
        permanent = Recorder(DURABLE, Position(0), ("refdata",)).subscribe(client)
        from_floor = Recorder(DURABLE, Position(31)).subscribe(client)
        (await client.claim("sym-1", "tape")).stage([b"new"])
        assert await permanent.wait_for("refdata", 1) == [(0, b"0")]
        assert await from_floor.wait_for("tape", 1) == [(30, b"new")]
        Recorder(DURABLE, Position(30)).subscribe(client)
        with pytest.raises(HistoryRemovedError, match=r"^sym-1: retention has removed the records before 31$"):
            await client.failed
    await call_api(venue.admin, f"STREAM.PURGE.{venue.writers['sym-1'].log.name}", {"seq": 2}, 30)
    with pytest.raises(LogError, match="is truncated: messages 1 to 6 are missing"):
        await prepare_logs(venue.admin, PARTITIONS)


async def test_scrubber_tells_removed_messages_from_a_lost_permanent_one(
    venue: Venue, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("_REVIEW_S", "_PAUSE_S"):
        monkeypatch.setattr(f"exchange.streams.jetstream.store_checks.{name}", 0.01)
    for stream in ("tape", "refdata", "tape", "operator", "tape"):
        await venue.write_blocks("sym-1", stream, 1)
    await venue.retain()
    log = venue.writers["sym-1"].log
    await call_api(venue.admin, f"STREAM.PURGE.{log.name}", {"filter": log.subject_of("operator")}, 30)
    scrubber = NatsScrubber(venue.admin, venue.tailers, 2**26)
    for work in (scrubber.read_forever(), scrubber.review_forever()):
        venue.admin.spawn(work)
    async with asyncio.timeout(60):
        while not scrubber.list_damage():  # noqa: ASYNC110 - a plain attribute
            await asyncio.sleep(0.01)
    assert scrubber.list_damage() == [LogDamage("sym-1", None, 7)]


async def test_reader_that_is_overtaken_by_the_purge_reports_the_removal(venue: Venue) -> None:
    await venue.write_blocks("sym-1", "tape", 1)
    log = venue.writers["sym-1"].log
    fold = await log.find_fold()
    await venue.write_blocks("sym-1", "tape", 3)
    await venue.retain()
    for read in (log.verify(fold.sequence, fold.clock.reading), log.fetch_next(fold.sequence, 8)):
        with pytest.raises(HistoryRemovedError, match=r"before 40$"):
            await read


async def test_floor_of_a_slow_indexer_is_rejected(venue: Venue, monkeypatch: pytest.MonkeyPatch) -> None:
    await venue.write_blocks("sym-1", "tape", 1)
    request, subject = venue.admin.request, venue.admin.subjects.floor("sym-1")

    async def overtake(target: str, *arguments: Any) -> bytes:
        if target == subject:
            monkeypatch.undo()
            await venue.write_blocks("sym-1", "tape", 1)
            await venue.retain()
        return await request(target, *arguments)

    monkeypatch.setattr(venue.admin, "request", overtake)
    await venue.retain(passes=1)
    assert await venue.floors() == {"sym-1": 20}


async def test_floor_that_a_full_log_rejects_is_reported(venue: Venue) -> None:
    await venue.write_blocks("sym-1", "tape", 2)
    log = venue.writers["sym-1"].log
    info = await log.fetch_info()
    await call_api(venue.admin, f"STREAM.UPDATE.{log.name}", info.config | {"max_bytes": info.state.bytes}, 30)
    with pytest.raises(LogError, match=r"^cannot store the floor of sym-1: maximum bytes exceeded$"):
        await venue.retain()
