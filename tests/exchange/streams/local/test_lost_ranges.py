"""After an accepted loss, a symbol partition skips the positions that the lost log can have used."""

import shutil
from pathlib import Path

import pytest

from exchange.hosting.engine import open_local_history
from exchange.records.positions import End, Position
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import DURABLE
from exchange.streams.limits import StreamLimits
from exchange.streams.local.replication.repair import AcceptedLoss
from tests.kit.local_streams import Recorder, client, publish, sequencer

NEXT = 1_700_000_000_000_000
TAPE = [(1, b"A"), (2, b"B"), (NEXT, b"C"), (NEXT + 1, b"D")]


async def start_after_loss(data: Path, microseconds: int, limits: StreamLimits, *payloads: bytes) -> None:
    loss = AcceptedLoss(LogTimeNs(microseconds * 1000), "ada", "it burnt")
    async with sequencer(data, limits, loss=loss, wall_clock=lambda: loss.at), client(data, "writer") as writer:
        await publish(writer, *payloads)


@pytest.fixture(params=[1, 3, 1000])
async def data(tmp_path: Path, request: pytest.FixtureRequest) -> Path:
    """Return a log with TAPE. The parameter moves the segment boundaries around the lost range."""
    limits = StreamLimits(segment_blocks=request.param)
    async with sequencer(tmp_path, limits, wall_clock=lambda: 1), client(tmp_path, "writer") as writer:
        await publish(writer, b"A", b"B")
    await start_after_loss(tmp_path, NEXT - 1_000_000, limits)  # as if it crashed before its first record
    await start_after_loss(tmp_path, NEXT, limits, b"C", b"D")
    return tmp_path


@pytest.mark.parametrize("first", [1, 3, 4, NEXT - 1, NEXT, NEXT + 1])
async def test_readers_continue_after_a_lost_range(data: Path, first: int) -> None:
    expected = [record for record in TAPE if record[0] >= first]
    records = open_local_history(data).records("sym-1", Position(first))
    assert [(record.position, record.payload) for record in records] == expected
    async with sequencer(data), client(data, "observer") as observer:
        for streams in (None, ("tape",)):
            received = await Recorder(DURABLE, Position(first), streams).subscribe(observer).until(len(expected))
            assert [(position, payload) for position, _, _, payload in received] == expected


async def test_scans_skip_a_lost_range(data: Path) -> None:
    history = open_local_history(data)
    assert history.partitions["sym-1"].lost_ranges == ((3, NEXT),)
    assert list(history.partitions["sym-1"].split(0, NEXT + 2, 2)) == [(0, 2), (2, 4), (NEXT, NEXT + 2)]
    assert list(history.records("sym-1", Position(3), End(NEXT))) == []


async def test_log_that_is_restored_twice_continues_at_different_positions(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    async with sequencer(first, wall_clock=lambda: 1), client(first, "writer") as writer:
        await publish(writer, b"A")
    shutil.copytree(first / "log", second / "log")
    for data, microseconds in ((first, NEXT), (second, NEXT + 1_000_000)):
        await start_after_loss(data, microseconds, StreamLimits(), b"B")
        assert [it.position for it in open_local_history(data).stream_records("sym-1", "tape")] == [1, microseconds]


async def test_partition_added_later_does_not_reuse_positions_either(data: Path) -> None:
    async with sequencer(data, partitions=("sym-1", "sym-2", "user-1")) as running:
        assert (running.appenders["sym-2"].end, running.appenders["user-1"].end) == (NEXT, NEXT)


async def test_positions_stay_unused_after_a_loss_that_was_accepted_with_a_wrong_clock(tmp_path: Path) -> None:
    year = 365 * 86_400 * 10**6
    async with sequencer(tmp_path, wall_clock=lambda: NEXT * 1000), client(tmp_path, "writer") as writer:
        await publish(writer, b"A")
    await start_after_loss(tmp_path, NEXT + year, StreamLimits(), b"B")
    await start_after_loss(tmp_path, NEXT + 5_000_000, StreamLimits(), b"C")
    positions = [it.position for it in open_local_history(tmp_path).stream_records("sym-1", "tape")]
    assert positions == [1, NEXT + year, NEXT + year + 5_000_000]
