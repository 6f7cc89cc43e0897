"""Adding a partition to a running sequencer: peers stay connected, and the partition survives restarts."""

import asyncio
from pathlib import Path

import pytest

from ordinal.exchange.records.platform.epochs import EpochBegan, SurvivingStream, decode_epoch_record
from ordinal.exchange.records.positions import Position
from ordinal.exchange.streams.access import Access, AccessTable
from ordinal.exchange.streams.api import COMMITTED_1, StreamClient
from ordinal.exchange.streams.local.sequencer import Sequencer
from tests.kit.local_streams import ACCESS, Recorder, client, committer, open_log, sequencer, written_size
from tests.kit.waiting import until

EXTENDED_ACCESS = AccessTable(
    (*ACCESS, Access("writer", "sym-2", ("*",), ("*",)), Access("writer", "command", ("*",), ("*",)))
)  # fmt: skip


async def write(writer: StreamClient, partition: str, *payloads: bytes) -> None:
    stream = writer.publication(partition, "tape", None)
    await stream.wait_open()
    stream.stage(list(payloads))
    await stream.wait_settled()


def read_records(data_dir: Path, partition: str) -> list[tuple[int, str, bytes]]:
    return [(record.position, record.stream, record.payload) for record in open_log(data_dir).records(partition)]


@pytest.mark.parametrize("committers", [(), ("committer-2",)])
async def test_added_partition_is_usable_on_existing_connections(tmp_path: Path, committers: tuple[str, ...]) -> None:
    data_dir, level = tmp_path / "data", 1 + len(committers)
    data_dir.mkdir()
    async with committer(data_dir, "committer-2") as follower:
        async with (
            sequencer(data_dir, committers=committers, settle_level=level) as running,
            client(data_dir, "writer") as writer,
        ):
            await write(writer, "sym-1", b"1")
            early = writer.publication("sym-2", "early", None)
            await running.begin(("sym-1", "sym-2"), EXTENDED_ACCESS)
            await write(writer, "sym-1", b"2")
            await write(writer, "sym-2", b"a", b"b")
            await early.wait_open()
            recorder = Recorder(COMMITTED_1, Position(0)).subscribe(writer, "sym-2")
            assert [payload for *_, payload in await recorder.until(4)][-2:] == [b"a", b"b"]
            assert writer.connections == 1
            epochs = {name: appender.epoch for name, appender in running.appenders.items()}
            assert epochs == {"sym-1": 1, "sym-2": 1}
        if committers:
            await until(lambda: follower.log.end == running.log.end)
            (copy,), (original,) = follower.log.directory.glob("*.log"), (data_dir / "log").glob("*.log")
            assert copy.read_bytes()[: written_size(copy)] == original.read_bytes()[: written_size(original)]
    assert read_records(data_dir, "sym-2")[-2:] == [(2, "tape", b"a"), (3, "tape", b"b")]
    async with (
        committer(data_dir, "committer-2"),
        sequencer(data_dir, committers=committers, settle_level=level) as again,
    ):
        assert again.log.reader.partitions["sym-2"].end == 4  # preserved, although this start lists only sym-1


async def test_added_partition_is_recorded_in_the_command_partition(tmp_path: Path) -> None:
    async with sequencer(tmp_path) as running:
        await running.begin(("command",), EXTENDED_ACCESS)
        await running.begin(("command", "sym-2"), EXTENDED_ACCESS)
        assert running.appenders["sym-2"].epoch == 1
    records = [
        decode_epoch_record(payload) for _, stream, payload in read_records(tmp_path, "command") if stream == "epochs"
    ]
    assert records == [
        EpochBegan("command", 1, 0, (SurvivingStream("streams", 0),)),
        EpochBegan("sym-2", 1, 0, (SurvivingStream("streams", 0),)),
    ]


async def test_added_partition_shares_the_current_sequencer_start(tmp_path: Path) -> None:
    async def starts(running: Sequencer) -> int:
        await running.begin(("sym-2",), EXTENDED_ACCESS)
        return len(running.log.reader.table.starts)

    for number in (1, 2):
        async with sequencer(tmp_path) as running:
            assert await starts(running) == number
            await asyncio.sleep(0)
