"""A start notices files that are missing from its log, or that do not belong to it."""

import os
import shutil
from pathlib import Path

import pytest

from exchange.streams.api import LogError
from exchange.streams.limits import StreamLimits
from exchange.streams.local.replication.durable_mark import MARK_FILE, DurableMark, MarkKeeper, load_mark
from exchange.streams.local.replication.repair import LogLostError
from exchange.streams.local.storage.disk import DISK
from tests.kit.local_streams import client, committer, open_log, publish, sequencer, tape_of
from tests.kit.waiting import until

LIMITS = StreamLimits(segment_blocks=4)
PAYLOADS = [b"payload %d" % number for number in range(12)]


async def write_log(data: Path, payloads: list[bytes] = PAYLOADS, **options: object) -> None:
    async with sequencer(data, LIMITS, **options), client(data, "writer") as writer:
        for payload in payloads:
            await publish(writer, payload)


async def test_index_without_a_following_segment_shows_a_loss(tmp_path: Path) -> None:
    await write_log(tmp_path)
    max(tmp_path.glob("log/segment-*.log")).unlink()
    with pytest.raises(LogLostError, match="the log has lost its end"):
        await write_log(tmp_path, [])


async def test_lost_segments_are_copied_from_a_committer(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with committer(data, "two", limits=LIMITS):
        await write_log(data, committers=("two",), settle_level=2)
        for segment in sorted(data.glob("log/segment-*.log"))[-2:]:
            segment.unlink()
        await write_log(data, [], committers=("two",), settle_level=2)
    await write_log(data, [])
    assert tape_of(data) == PAYLOADS


async def test_committer_that_has_lost_a_segment_is_trusted_only_once_it_has_caught_up(tmp_path: Path) -> None:
    data = tmp_path / "data"
    async with committer(data, "two", limits=LIMITS):
        await write_log(data, committers=("two",), settle_level=2)
    max(tmp_path.glob("two/log/segment-*.log")).unlink()
    data.rename(tmp_path / "away")
    async with committer(data, "two", limits=LIMITS) as follower:
        with pytest.raises(LogLostError):
            await write_log(data, [], committers=("two",), settle_level=2)
        shutil.rmtree(data)
        (tmp_path / "away").rename(data)
        async with sequencer(data, LIMITS, committers=("two",), settle_level=2) as running:
            await until(lambda: follower.log.synced == running.log.end)
            assert follower.log.log_state.complete
    assert tape_of(tmp_path / "two") == PAYLOADS


async def test_short_sealed_segment_is_refused_until_it_is_filled_up(tmp_path: Path) -> None:
    await write_log(tmp_path)
    segment, base = tmp_path / "log/segment-00000001.log", open_log(tmp_path).segments[1].base
    size = segment.stat().st_size
    os.truncate(segment, size - 1)
    with pytest.raises(LogError, match=f"ends at log offset {base - 1}, but segment-00000002.log begins at {base}; "):
        await write_log(tmp_path, [])
    os.truncate(segment, size)
    await write_log(tmp_path, [])


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("order", [("own", "other"), ("other", "own")])
async def test_segment_of_the_same_size_from_another_log_is_refused(
    tmp_path: Path, number: int, order: tuple[str, str]
) -> None:
    for name in order:
        await write_log(tmp_path / name)
    shutil.copy(tmp_path / f"other/log/segment-0000000{number}.log", tmp_path / "own/log")
    with pytest.raises(LogError, match=f"segment-0000000{number}.log: does not match its index"):
        await write_log(tmp_path / "own", [])


async def test_log_whose_time_steps_back_is_accepted(tmp_path: Path) -> None:
    for hour in (2, 1):
        for _ in range(8):  # the blocks that begin an epoch have the time of the system clock
            await write_log(tmp_path, [], wall_clock=lambda hour=hour: hour * 3600 * 10**9)
    await write_log(tmp_path)
    assert tape_of(tmp_path) == PAYLOADS


async def test_index_of_another_log_is_not_used(tmp_path: Path) -> None:
    await write_log(tmp_path / "own")
    await write_log(tmp_path / "other", [payload * 9 for payload in PAYLOADS])
    shutil.copy(tmp_path / "other/log/segment-00000002.index", tmp_path / "own/log")
    records = open_log(tmp_path / "own").stream_records("sym-1", "tape")
    assert [record.payload for record in records] == PAYLOADS


async def test_torn_mark_only_shows_that_there_has_been_a_log(tmp_path: Path) -> None:
    await write_log(tmp_path)
    path, start, durable = tmp_path / MARK_FILE, open_log(tmp_path).table.starts[0], [100, 200]
    MarkKeeper(DISK, path, start, lambda: durable.pop(0)).update()
    assert load_mark(DISK, path) == DurableMark(start, 200)
    path.write_bytes(path.read_bytes()[:-1] + b"\x01")
    assert load_mark(DISK, path) == DurableMark(None, 0)
    await write_log(tmp_path, [])
