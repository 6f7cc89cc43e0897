"""Indexers share the reading of the logs, and each still reports every partition."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from exchange.records.positions import StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.address import JetStreamAddress
from exchange.streams.jetstream.indexer import Indexer
from exchange.streams.jetstream.log_admin import prepare_logs
from exchange.streams.jetstream.messages import Append, Difference
from exchange.streams.jetstream.summaries import Summary, SummaryMerger, assign_indexers
from exchange.streams.limits import StreamLimits
from exchange.streams.retention import REMOVE, Retention
from exchange.telemetry.status import PartitionStatus, ReplicaDifference
from tests.exchange.streams.jetstream.logs import CHECKPOINTS, PARTITIONS, SNAPSHOTS, Venue, behind_link
from tests.kit.nats_cluster import NatsCluster
from tests.kit.waiting import DEADLINE_S, POLL_S, until, until_equal

INDEXERS = ("a", "b", "c", "d")
"""Of these, only c is not assigned to sym-1."""


def summary(indexer: str, sequence: int, count: int = 0, series: str = "", **differences: int) -> Summary:
    partition = PartitionStatus("sym-1", 1, {"sequenced": sequence})
    return Summary(
        indexer, series, sequence, partition, appended={"tape": {"a": count}}, absorbed={}, differences=differences
    )


@pytest.mark.parametrize("nodes", [1, 2, 3])
def test_every_indexer_of_a_small_cluster_reads_every_partition(nodes: int) -> None:
    assert assign_indexers(PARTITIONS, INDEXERS[:nodes]) == {name: set(INDEXERS[:nodes]) for name in PARTITIONS}


@pytest.mark.parametrize("kind", ["sym", "user"])
def test_six_indexers_each_read_half_of_the_partitions_of_a_kind(kind: str) -> None:
    partitions = ["command", "session", *(f"{it}-{number}" for number in range(6) for it in ("sym", "user"))]
    assigned = assign_indexers(partitions, "abcdef")
    assert Counter(it for number in range(6) for it in assigned[f"{kind}-{number}"]) == dict.fromkeys("abcdef", 3)
    assert assign_indexers(reversed(partitions), "fedcba") == assigned


@pytest.mark.parametrize(
    ("log_ends", "received", "resting_rounds"),
    [
        pytest.param(range(10, 20), range(8, 18), 10, id="a little behind"),
        pytest.param([10] * 10, [10] * 10, 10, id="idle log"),
        pytest.param([None] * 10, [10] * 10, 10, id="no leader"),
        pytest.param([10] * 10, [None] * 10, 0, id="never heard"),
        pytest.param([10] * 10, [10] + [None] * 9, 6, id="lost"),
        pytest.param(range(10, 20), [10] * 10, 6, id="stuck"),
    ],
)
def test_indexer_rests_only_while_another_keeps_up(
    log_ends: list[int | None], received: list[int | None], resting_rounds: int
) -> None:
    merger, rests = SummaryMerger(summary("c", 8)), []
    for log_end, sequence in zip(log_ends, received, strict=True):
        merger.start_round(log_end)
        merger.add(summary("c", log_end or 10))
        if sequence is not None:
            merger.add(summary("a", sequence))
        rests.append(merger.is_read_elsewhere)
    assert rests == [True] * resting_rounds + [False] * (10 - resting_rounds)


def test_counts_neither_jump_nor_fall_when_their_source_changes() -> None:
    merger = SummaryMerger(summary("c", 100, 5))
    for received, sequence, count in [
        (summary("a", 100, 100), 100, 5),
        (summary("b", 90, 40), 100, 5),
        (summary("a", 110, 110), 110, 15),
        (summary("b", 112, 62), 112, 15),
        (summary("a", 120, 120), 120, 25),
        (summary("b", 121, 71), 121, 25),
        (summary("b", 130, 80), 130, 33),
        (summary("a", 130, 1, "restarted"), 130, 33),
        (summary("a", 140, 11, "restarted"), 140, 43),
    ]:
        merger.add(received)
        merged = merger.summarize()
        assert (merged.partition.levels, merged.appended) == ({"sequenced": sequence}, {"tape": {"a": count}})


def test_difference_stays_until_each_indexer_that_saw_it_has_restarted() -> None:
    merger = SummaryMerger(summary("c", 10))
    merger.add(summary("a", 9, tape=7))
    merger.add(summary("b", 11, tape=8))
    assert merger.summarize().differences == {"tape": 7}
    merger.add(summary("a", 12, series="restarted"))
    assert merger.summarize().differences == {"tape": 8}
    merger.add(summary("b", 12, series="restarted"))
    assert merger.summarize().differences == {}


async def open_venue(stack: AsyncExitStack, directory: Path) -> Venue:
    cluster = stack.enter_context(NatsCluster(directory, 1, INDEXERS).running())
    admin = await stack.enter_async_context(cluster.connection())
    await prepare_logs(admin, PARTITIONS)
    return Venue(admin)


async def start(stack: AsyncExitStack, address: JetStreamAddress, name: str, retention: Retention) -> Indexer:
    indexer = Indexer(address, name, StreamLimits(), retention)
    stack.push_async_callback(indexer.close)
    indexer.start(PARTITIONS, INDEXERS)
    await until(lambda: indexer.is_ready)
    return indexer


def read_end(indexer: Indexer) -> int:
    return next(it.levels["sequenced"] for it in indexer.status().partitions if it.name == "sym-1")


@pytest.mark.long
async def test_indexer_reports_a_partition_without_reading_it_and_takes_over_when_alone(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack, asyncio.timeout(2 * DEADLINE_S):
        venue = await open_venue(stack, tmp_path)
        writer = venue.writers["sym-1"]
        address, link = await stack.enter_async_context(behind_link(venue.admin.address))
        assigned = await start(stack, venue.admin.address, "a", Retention())
        standby = await start(stack, address, "c", Retention())
        while True:  # it reads the partition until the first summary arrives
            before = link.delivered_bytes
            await writer.append("tape", [bytes(500_000)])
            await until_equal(lambda: read_end(standby), writer.fold.end)
            if link.delivered_bytes - before < 500_000:
                break
        await writer.send(Difference("sym-1", "tape", 0))
        await until_equal(lambda: standby.status().replica_differences, [ReplicaDifference("sym-1", "tape", 0)])

        await assigned.close()
        await venue.write_blocks("sym-1", "tape", 2)
        await venue.retain()  # removes what follows the standby's own fold
        await until_equal(lambda: read_end(standby), writer.fold.end)
        indexed, runs = writer.fold.end, [(LogTimeNs(7), [b"order"])]
        await writer.send(
            *(
                Append("sym-1", stream="later", first=StreamPosition(at), fencing_token=0, tag=None, runs=runs)
                for at in range(1000)
            )
        )
        while (await writer.log.find_fold()).end == indexed:  # noqa: ASYNC110 - only the server knows
            await asyncio.sleep(POLL_S)
        await until_equal(lambda: standby.status().appended["sym-1"].get("later"), {"": 1000})
        assert not standby.failed.done()


@pytest.mark.long
async def test_checkpoint_of_an_unread_partition_keeps_the_records_of_the_others(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack, asyncio.timeout(2 * DEADLINE_S):
        venue = await open_venue(stack, tmp_path)
        await venue.write_blocks("state", SNAPSHOTS, 1)  # nothing after this is removed until there are checkpoints
        await start(stack, venue.admin.address, "a", Retention())
        standby = await start(stack, venue.admin.address, "c", Retention(REMOVE, 0, (CHECKPOINTS,)))
        for blocks in range(1, 5):
            await venue.write_blocks("user-1", "reports", 1)
            await venue.write_blocks("sym-1", "tape", 1)
            await until_equal(lambda: read_end(standby), 10 * blocks)
        await venue.write_blocks("user-1", "reports", 2)
        for _ in range(3):
            await venue.checkpoint(35, 10)
        while len(floors := await venue.floors()) < 3:  # noqa: ASYNC110 - only the server knows
            await asyncio.sleep(POLL_S)
        assert floors == {"state": 10, "sym-1": 30, "user-1": 40}
