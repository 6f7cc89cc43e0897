"""Readers avoid a server whose copy of a log is damaged, and the scrubber names that server."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from exchange.records.positions import Position, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import DURABLE, LogError, retry_until_connected
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.indexer import Indexer
from exchange.streams.jetstream.log_admin import call_api
from exchange.streams.jetstream.messages import Append, Claim
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import Retention
from tests.exchange.streams.jetstream.logs import LogWriter, reading_client
from tests.kit.local_streams import Recorder
from tests.kit.nats_cluster import ADMIN, NatsCluster, flip_bit

PARTITIONS = ("command", "sym-1")
STREAMS = ("tape", "orders/A/1", "refdata")


async def write_three_blocks(writer: LogWriter) -> None:
    """Fill two of the server's block files of 8 MiB and begin a third. Each starts with a marker."""
    await writer.append("claimed", [b"only a claim follows this record"])
    await writer.append("fenced", [b"old owner"])
    late = [
        Append(
            "sym-1",
            stream="fenced",
            first=StreamPosition(1 + n),
            fencing_token=0,
            tag=None,
            runs=[(LogTimeNs(7), [b"late"])],
        )
        for n in range(40)
    ]
    await writer.send(Claim("sym-1", stream="fenced", fencing_token=1, process="claimant", instance="1"), *late)
    await writer.append("fenced", [b"new owner"])
    for marker in (b"first block", b"second block", b"third block"):
        await writer.append("markers", [marker])
        await writer.write_randomly(STREAMS, 2)
        for _ in range(0 if marker == b"third block" else 17):
            await writer.append("padding", [bytes(500_000)])
    await writer.send(Claim("sym-1", stream="claimed", fencing_token=1, process="writer", instance="1"))


def shift_subject_end(block: Path, subject: str, shift: int) -> None:
    """Change the subject length of a subject's first message. It precedes the subject, and is not in the checksum."""
    data = bytearray(block.read_bytes())
    data[data.index(subject.encode()) - 2] += shift
    block.write_bytes(data)


@asynccontextmanager
async def running_indexer(cluster: NatsCluster) -> AsyncIterator[Indexer]:
    indexer = Indexer(cluster.address(), ADMIN, StreamLimits(scrub_bytes_per_s=2**26), Retention())
    indexer.start(PARTITIONS)
    try:
        yield indexer
    finally:
        await indexer.close()


async def wait_for(indexer: Indexer, read: Callable[[], object], expected: object) -> None:
    async with asyncio.timeout(60):
        while read() != expected:
            assert not indexer.failed.done(), indexer.failed.exception()
            await asyncio.sleep(0.05)


def list_damaged(indexer: Indexer) -> set[tuple[str, str | None]]:
    return {(damage.partition, damage.server) for damage in indexer.status().damage}


def has_caught_up(indexer: Indexer) -> bool:
    return all(row.leader and all(row.followers.values()) for row in indexer.status().replication.values())


def read_history(cluster: NatsCluster) -> list[object]:
    return list(JetStreamHistory(cluster.address(), ADMIN, PARTITIONS).records("sym-1"))


async def check_reads(cluster: NatsCluster, writer: LogWriter) -> None:
    """Read the log in every way. Each read goes to a random server, so they are repeated."""
    assert await asyncio.to_thread(read_history, cluster) == writer.records
    for _ in range(5):
        async with cluster.connection() as admin, reading_client(admin, "sym-1") as client:
            permanent = Recorder(DURABLE, Position(0), ("refdata",)).subscribe(client)
            expected = [(record.stream_position, record.payload) for record in writer.of("refdata")]
            assert await permanent.wait_for("refdata", len(expected)) == expected
            for stream in (*STREAMS, "markers", "claimed"):
                payloads: list[bytes] = []
                while len(payloads) < len(writer.of(stream)):
                    payloads += (await client.read_stream("sym-1", stream, StreamPosition(len(payloads)))).payloads
                assert payloads == [record.payload for record in writer.of(stream)]
            for _ in range(5):  # a batch for one record ends among the late appends
                assert (await client.read_stream("sym-1", "fenced", StreamPosition(1), 1)).payloads == [b"new owner"]


@pytest.mark.long
async def test_damage_is_avoided_named_and_repaired_while_an_intact_copy_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("_REST_S", "_REVIEW_S", "_IDLE_S", "_PAUSE_S"):
        monkeypatch.setattr(f"exchange.streams.jetstream.store_checks.{name}", 0.2)
    with NatsCluster(tmp_path, 3).running() as cluster:
        for partition in PARTITIONS:
            await cluster.create_log(partition)
        async with cluster.connection() as admin:
            writer = LogWriter(admin, "sym-1")
            await write_three_blocks(writer)
            for name in cluster.names:
                cluster.stop(name)
            for marker in (b"only a claim", b"claimant", b"first block"):
                flip_bit(tmp_path / "n0", marker)
            blocks = next(tmp_path.glob("n1/jetstream/*/streams/*sym-1/msgs"))
            (blocks / "2.blk").unlink()
            shift_subject_end(blocks / "3.blk", writer.log.subject_of("markers"), -4)
            shift_subject_end(blocks / "3.blk", writer.log.subject_of("tape"), 8)
            for name in cluster.names:
                cluster.start(name)
            while await cluster.find_leader("sym-1") != "n0":
                await call_api(
                    admin, f"STREAM.LEADER.STEPDOWN.{writer.log.name}", {"placement": {"preferred": "n0"}}, 9
                )
            await retry_until_connected(writer.log.fetch_info)
            with capture_logs() as logs:
                await check_reads(cluster, writer)
            assert {line["server"] for line in logs if line["event"] == "server lacks a message"} == {"n0", "n1"}

        async with running_indexer(cluster) as indexer:
            await wait_for(indexer, lambda: list_damaged(indexer), {("sym-1", "n0"), ("sym-1", "n1")})
            await wait_for(indexer, lambda: indexer.status().replication["sym-1"].leader, "n2")
            for name, damaged in (("n0", {("sym-1", "n1")}), ("n1", set())):
                cluster.stop(name)
                shutil.rmtree(tmp_path / name)
                cluster.start(name)
                await wait_for(indexer, lambda: list_damaged(indexer), damaged)
                await wait_for(indexer, lambda: has_caught_up(indexer), True)
            for name in cluster.names:
                cluster.stop(name)
                flip_bit(tmp_path / name, b"first block")
                cluster.start(name)
            await wait_for(indexer, lambda: ("sym-1", None) in list_damaged(indexer), True)
        with pytest.raises(LogError, match=r"is truncated: messages 45 to \d+ are missing; restore it from a backup"):
            await asyncio.to_thread(read_history, cluster)
