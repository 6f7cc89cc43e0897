"""Reads that start from index entries equal a fold from the first message, in any thread or process."""

import json
import pickle
import threading
from itertools import islice
from pathlib import Path

import pytest

from exchange.records.positions import End, Position, StreamPosition
from exchange.streams.api import LogError, LogNotFoundError
from exchange.streams.jetstream.connection import Connection
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.log_admin import call_api, prepare_logs
from exchange.streams.jetstream.log_reader import NatsLogReader
from exchange.streams.jetstream.messages import NatsLogEntry
from tests.exchange.streams.jetstream.logs import LogWriter, reading_client
from tests.kit.nats_cluster import ADMIN, NatsCluster

pytestmark = pytest.mark.long

PARTITIONS = ("command", "sym-1")
STREAMS = ("tape", "orders/A/1", "refdata", "operator")


async def write_log(admin: Connection, rounds: int) -> LogWriter:
    await prepare_logs(admin, PARTITIONS)
    writer = LogWriter(admin, "sym-1")
    await writer.write_randomly(STREAMS, rounds)
    return writer


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.streams.jetstream.log_reader.BATCH_MESSAGES", 7)


async def test_reads_from_any_position_equal_a_fold_from_the_start(admin: Connection) -> None:
    writer = await write_log(admin, 25)
    history = JetStreamHistory(admin.address, ADMIN, PARTITIONS)
    assert len(writer.records) > 200
    assert list(history.records("sym-1")) == writer.records
    for first in (*range(len(writer.records), 0, -7), *range(0, len(writer.records), 11)):
        assert list(history.records("sym-1", Position(first), End(first + 9))) == writer.records[first : first + 9]
    for stream in STREAMS:
        expected = writer.of(stream)
        assert list(history.stream_records("sym-1", stream)) == expected
        for first in range(len(expected), 0, -5):
            found = history.stream_records("sym-1", stream, StreamPosition(first))
            assert list(islice(found, 6)) == expected[first : first + 6]
            async with reading_client(admin, "sym-1") as client:
                batch = await client.read_stream("sym-1", stream, StreamPosition(first))
            assert batch == ([record.payload for record in expected[first:]], True)


async def test_stream_records_skip_the_parts_of_the_log_without_the_stream(
    admin: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    writer = await write_log(admin, 0)
    for payload in (b"first", b"second"):
        await writer.write_randomly(("tape",), 15)
        await writer.append("rare", [payload])
    history, fetch_next = JetStreamHistory(admin.address, ADMIN, PARTITIONS), NatsLogReader.fetch_next
    fetched: list[int] = []

    async def count_fetches(log: NatsLogReader, sequence: int, last: int) -> list[NatsLogEntry]:
        fetched.append(sequence)
        return await fetch_next(log, sequence, last)

    monkeypatch.setattr(NatsLogReader, "fetch_next", count_fetches)
    assert list(history.stream_records("sym-1", "rare")) == writer.of("rare")
    assert len(fetched) <= 6, "the whole log has about 40 batches"


async def test_cached_batches_serve_only_their_own_partition_and_hide_no_later_record(admin: Connection) -> None:
    writers = {"sym-1": await write_log(admin, 0), "command": LogWriter(admin, "command")}
    history = JetStreamHistory(admin.address, ADMIN, PARTITIONS)
    for number in range(3):
        for name, writer in writers.items():
            await writer.append("tape", [f"{name} {number}".encode()])
        history.refresh()
        for name in 2 * PARTITIONS:
            assert list(history.stream_records(name, "tape")) == writers[name].of("tape")


async def test_pickled_history_keeps_its_ends(admin: Connection) -> None:
    writer = await write_log(admin, 10)
    history, expected = JetStreamHistory(admin.address, ADMIN, PARTITIONS), list(writer.records)
    assert list(islice(history.records("sym-1"), 40)) == expected[:40]
    await writer.append("later", [b"x"])
    assert list(pickle.loads(pickle.dumps(history)).records("sym-1")) == expected


async def test_thread_ends_when_the_history_is_freed(admin: Connection) -> None:
    await write_log(admin, 5)
    before = set(threading.enumerate())
    history = JetStreamHistory(admin.address, ADMIN, PARTITIONS)
    next(history.records("sym-1"))
    (thread,) = set(threading.enumerate()) - before
    del history
    assert not thread.is_alive()


async def test_missing_logs_are_reported_by_cause(admin: Connection) -> None:
    venue = admin.address.venue
    with pytest.raises(LogNotFoundError, match=f"^the NATS cluster has no logs of venue {venue}$"):
        JetStreamHistory(admin.address, ADMIN, PARTITIONS)
    await prepare_logs(admin, PARTITIONS)
    assert list(JetStreamHistory(admin.address, ADMIN, (*PARTITIONS, "sym-2")).partitions) == ["command", "sym-1"]
    await call_api(admin, f"STREAM.DELETE.ordinal_{venue}_sym-1", None, 30)
    with pytest.raises(LogError, match=f"ordinal_{venue}_sym-1 has been deleted"):
        JetStreamHistory(admin.address, ADMIN, PARTITIONS)


async def test_outside_purge_is_reported_as_truncation(admin: Connection) -> None:
    writer = await write_log(admin, 5)
    history = JetStreamHistory(admin.address, ADMIN, PARTITIONS)
    await call_api(admin, f"STREAM.PURGE.{writer.log.name}", {"seq": 5}, 30)
    with pytest.raises(LogError, match="is truncated: messages 1 to 4 are missing"):
        list(history.records("sym-1"))
    await call_api(admin, f"STREAM.PURGE.{writer.log.name}", None, 30)
    with pytest.raises(LogError, match="is truncated: messages 1 to "):
        list(history.records("sym-1"))


def test_stopped_cluster_is_one_retryable_error(tmp_path: Path) -> None:
    with pytest.raises(
        LogError, match=r"^no NATS server is reachable: (\S+ \(connection refused\)(, |$)){3}"
    ) as raised:
        JetStreamHistory(NatsCluster(tmp_path, 3).address(), ADMIN, PARTITIONS)
    assert raised.value.retryable


@pytest.mark.parametrize(
    "replicas",
    [
        pytest.param({"n1": 0, "n2": 0}, id="follower"),
        pytest.param({"n0": 5_000_000_000, "n2": 5_000_000_000}, id="deposed leader"),
    ],
)
async def test_the_end_of_a_log_is_not_taken_from_a_stale_server(
    admin: Connection, monkeypatch: pytest.MonkeyPatch, replicas: dict[str, int]
) -> None:
    """A server gives these answers after a restart or a pause, but only for a moment."""
    writer = await write_log(admin, 0)
    await writer.append("tape", [b"first"])
    subject, request = f"$JS.API.STREAM.INFO.{writer.log.name}", Connection.request
    members = [{"name": name, "current": False, "active": active} for name, active in replicas.items()]
    stale = json.loads(await admin.request(subject, b"", 30)) | {"cluster": {"leader": "n1", "replicas": members}}
    await writer.append("tape", [b"second"])
    answers = [json.dumps(stale).encode()]

    async def answer(connection: Connection, asked: str, payload: bytes, timeout_s: float) -> bytes:
        reply = await request(connection, asked, payload, timeout_s)
        return answers.pop() if asked == subject and answers else reply

    monkeypatch.setattr(Connection, "request", answer)
    assert JetStreamHistory(admin.address, ADMIN, PARTITIONS).partitions["sym-1"].end == 2
    async with reading_client(admin, "sym-1") as client:
        answers += [json.dumps(stale).encode()] * 2  # a background probe may take one
        with pytest.raises(ConnectionError, match="sym-1 has no reachable leader"):
            await client.state("sym-1")
