"""Logs are saved and restored with every position and time, also after retention and across interruptions."""

import time
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from exchange.copying.cluster_backup import compare_saved_logs, verify_saved_logs
from exchange.hosting.engine import open_saved_history
from exchange.hosting.local_storage import NotApplicableError
from exchange.records.platform.epochs import decode_records_lost
from exchange.records.positions import Position, StreamPosition
from exchange.streams.api import HistoryRemovedError, LogError, ignore_progress
from exchange.streams.jetstream import log_transfer
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.log_admin import prepare_logs
from tests.exchange.streams.jetstream.logs import (
    HOUR_NS,
    PARTITIONS,
    Venue,
    connect,
    forge,
    next_generation,
    reading_client,
    restore,
    save,
)
from tests.kit.nats_cluster import ADMIN

pytestmark = pytest.mark.long

STREAMS = ("tape", "orders/A/1", "emergency/monitor")


async def test_restored_log_has_the_same_records_and_skips_positions(venue: Venue, tmp_path: Path) -> None:
    writer = venue.writers["sym-1"]
    await writer.write_randomly(STREAMS, 20)
    await save(venue.admin.address, tmp_path)
    assert list(open_saved_history(tmp_path).records("sym-1")) == writer.records
    assert verify_saved_logs(tmp_path) == (writer.records[-1].sequencing_time, True)

    first = replace(next_generation(venue.admin.address), partitions=(*PARTITIONS, "sym-2"))
    before_us = time.time_ns() // 1000
    await restore(first, tmp_path)
    history = JetStreamHistory(first, ADMIN, first.partitions)
    *records, last = history.records("sym-1")
    lost = decode_records_lost(last.payload)
    assert (records, lost.who, lost.first, lost.next_id) == (writer.records, "ada", len(records), last.position)
    assert history.partitions["sym-1"].lost_ranges == ((len(records), last.position),)
    assert history.partitions["sym-2"].lost_ranges == ((0, last.position),), "it was added after the backup"
    assert last.position >= before_us

    await save(first, tmp_path / "second")
    await restore(second := next_generation(first), tmp_path / "second")
    *records, later = JetStreamHistory(second, ADMIN, PARTITIONS).records("sym-1")
    assert (records, later.position > last.position + 1) == ([*writer.records, last], True)


async def test_old_records_are_compared_with_the_previous_backup(venue: Venue, tmp_path: Path) -> None:
    writer, old, new = venue.writers["sym-1"], tmp_path / "old", tmp_path / "new"
    await writer.write_randomly(STREAMS, 8)
    cutoff = time.time_ns()
    await writer.write_randomly(STREAMS, 4)
    await save(venue.admin.address, old)
    kept = writer.of("emergency/monitor")[0], writer.of("tape")[-1]
    await writer.write_randomly(STREAMS, 2)
    await venue.retain(after_ns=cutoff - time.time_ns() + HOUR_NS, passes=1)
    await save(venue.admin.address, new, old)
    compare_saved_logs(new, old, open_saved_history(old), ignore_progress)
    file = new / "saved-logs/sym-1.messages"
    saved = file.read_bytes()
    for record in kept:
        file.write_bytes(saved)
        forge(file, record.payload, b"forged")
        with pytest.raises(LogError, match=f"has another record at position {record.position}$"):
            compare_saved_logs(new, old, open_saved_history(old), ignore_progress)


@pytest.mark.parametrize("passes", [1, 2], ids=["floor", "purged"])
async def test_what_retention_has_spared_is_restored(venue: Venue, tmp_path: Path, passes: int) -> None:
    writer = venue.writers["sym-1"]
    await venue.write_blocks("session", "passwords/IDLE", 1, size=1)
    await venue.write_blocks("session", "IDLE", 6, size=100)
    await venue.write_blocks("session", "BUSY", 8, size=100)
    await writer.write_randomly(STREAMS, 8)
    cutoff = time.time_ns()
    await writer.write_randomly(STREAMS, 4)
    await venue.retain(after_ns=cutoff - time.time_ns() + HOUR_NS, passes=1)
    if passes == 2:
        await venue.retain(after_ns=0)
    floor = (await venue.floors())["sym-1"]
    await save(venue.admin.address, tmp_path)
    assert verify_saved_logs(tmp_path)[1] is False
    await restore(address := next_generation(venue.admin.address), tmp_path)

    for history in (open_saved_history(tmp_path), JetStreamHistory(address, ADMIN, PARTITIONS)):
        assert list(history.records("sym-1", Position(floor), writer.fold.end)) == writer.records[floor:]
        assert list(history.stream_records("sym-1", "emergency/monitor")) == writer.of("emergency/monitor")
        with pytest.raises(HistoryRemovedError, match=f"^sym-1: retention has removed the records before {floor}$"):
            next(history.records("sym-1", Position(floor - 1)))
    connection = await connect(address)
    await prepare_logs(connection, PARTITIONS)
    async with reading_client(connection, "session") as client:
        for stream, first, end in (("passwords/IDLE", 0, 1), ("IDLE", 500, 600), ("BUSY", 700, 800)):
            batch = await client.read_stream("session", stream, StreamPosition(first))
            assert batch == ([b"%d" % position for position in range(first, end)], True)
        with pytest.raises(HistoryRemovedError):
            await client.read_stream("session", "IDLE", StreamPosition(499))
    await connection.close()


async def test_restore_may_be_interrupted_anywhere_and_overwrites_nothing(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await venue.writers["sym-1"].write_randomly(STREAMS, 1)
    await save(venue.admin.address, tmp_path)
    connection = await connect(address := next_generation(venue.admin.address))
    with pytest.raises(ConnectionError, match=r"^jetstream\.generation = 1 has no logs yet; run ordinal restore or"):
        await prepare_logs(connection, PARTITIONS)
    monkeypatch.setattr(log_transfer, "_WINDOW_MESSAGES", 1)
    request = Connection.request
    for allowed in count(1):
        writes = count(1)

        async def request_until_killed(self: Connection, subject: str, *arguments: object) -> bytes:
            if "INFO" not in subject and next(writes) > allowed:  # noqa: B023
                raise InterruptedError
            return await request(self, subject, *arguments)

        try:
            with monkeypatch.context() as patch:
                patch.setattr(Connection, "request", request_until_killed)
                await restore(address, tmp_path)
            break
        except InterruptedError:
            with pytest.raises(ConnectionError, match=r"^the restore of command is not complete"):
                await prepare_logs(connection, PARTITIONS)
            with pytest.raises(NotApplicableError, match=r"^has a partial restore of another backup$"):
                await restore(address, tmp_path, "tuesday")
    await prepare_logs(connection, PARTITIONS)
    await connection.close()
    *records, last = JetStreamHistory(address, ADMIN, PARTITIONS).records("sym-1")
    assert (records, decode_records_lost(last.payload).next_id) == (venue.writers["sym-1"].records, last.position)
    with pytest.raises(NotApplicableError, match=r"^already has logs$"):
        await restore(address, tmp_path)


async def test_damaged_file_is_rejected(venue: Venue, tmp_path: Path) -> None:
    await venue.write_blocks("sym-1", "tape", 2)
    await save(venue.admin.address, tmp_path)
    file = tmp_path / "saved-logs/sym-1.messages"
    intact = file.read_bytes()
    for damaged, problem in (
        (intact[:-1], "its end is damaged or missing"),
        (intact[:8], "its end is damaged or missing"),
        (intact.replace(b"tape", b"tap_", 1), "message 1 is damaged"),
    ):
        file.write_bytes(damaged)
        with pytest.raises(LogError, match=f"sym-1.messages: {problem}$"):
            verify_saved_logs(tmp_path)
    file.write_bytes(intact)
    forge(file, b"\x01\xa5sym-1\xa4tape", b"\x01\xa5sym-1\xa4tap_")
    with pytest.raises(LogError, match=r"sym-1.messages: message 2 is damaged$"):
        verify_saved_logs(tmp_path)
