"""What becomes of old history: it reads as it did, or says that it is gone; what is needed is never touched."""

import asyncio
import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from exchange.records.positions import Position
from exchange.records.record import Record
from exchange.streams.levels import COMMITTED_1
from exchange.streams.limits import StreamLimits
from exchange.streams.local.storage.archive import CHUNK_BYTES
from exchange.streams.local.storage.disk import Disk
from exchange.streams.local.storage.log_reader import open_log
from exchange.streams.local.storage.retainer import Retainer
from exchange.streams.local.storage.retention import ARCHIVE, REMOVE, Retention
from exchange.streams.log_error import HistoryRemovedError
from tests.exchange.streams.local.harness import Recorder, client, sequencer, until

LIMITS = StreamLimits(segment_bytes=3 * CHUNK_BYTES, recent_bytes=CHUNK_BYTES)
SEALED = 3
"""Segments that are sealed; what is written fills a little more."""


async def write(data: Path) -> list[Record]:
    """Orders, and in the middle of every segment one record of the stream `tape`; returns all of it."""
    chance = random.Random(1)
    async with sequencer(data, LIMITS), client(data, "writer") as writer:
        orders = writer.writer("sym-1", "orders/A/1", None, from_end=True)
        rare = writer.writer("sym-1", "tape", "a")
        await writer.opened(orders)
        for turn in range(40 * SEALED):
            writer.stage(orders, [chance.randbytes(CHUNK_BYTES // 150) for _ in range(12)])
            if turn % 40 == 20:
                writer.stage(rare, [b"%d" % turn])
            await writer.settled(orders)
    return everything(data)


def everything(data: Path) -> list[Record]:
    return list(open_log(data).records("sym-1"))


async def retain(data: Path, history: str, segments: int, checkpoints: tuple[str, ...] = ()) -> None:
    """Start again on the data, until retention has seen to so many segments."""
    retention = Retention(history, 0, checkpoints, lasting=("tape",))
    async with sequencer(data, LIMITS) as running:
        retainer = Retainer(running.log, retention, lambda: running.committed, lambda: 2**62, look_s=0.001)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: retainer.status()["segments"] == segments)
        for _ in range(5):  # nor does it go further
            await asyncio.sleep(0.002)
        assert retainer.status()["segments"] == segments
        running_retainer.cancel()


def files(data: Path) -> list[str]:
    return sorted(path.name for path in (data / "log").iterdir() if path.suffix in (".log", ".archive"))


async def test_archived_history_reads_as_it_did(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    assert files(tmp_path) == [
        "segment-00000001.archive", "segment-00000002.archive", "segment-00000003.archive", "segment-00000004.log",
    ]  # fmt: skip
    assert everything(tmp_path) == written


async def test_an_archived_segment_is_one_line_in_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said: list[tuple[str, dict[str, str]]] = []
    log = SimpleNamespace(info=lambda event, **values: said.append((event, values)))
    monkeypatch.setattr("exchange.streams.local.storage.retainer.log", log)
    await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    await retain(tmp_path, ARCHIVE, SEALED)  # finds nothing to do
    assert said == [
        ("segment archived", {"segment": f"{tmp_path}/log/segment-0000000{number}.archive", "history": "archive"})
        for number in (1, 2, 3)
    ]


async def test_of_removed_history_lasting_streams_stay_and_the_rest_says_that_it_is_gone(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, ARCHIVE, SEALED)
    await retain(tmp_path, REMOVE, SEALED)  # what was archived before
    with pytest.raises(HistoryRemovedError, match=r"segment-00000001.archive: removed from byte \d+ on"):
        everything(tmp_path)
    wanted = [(record.position, record.stream, record.stream_position, record.payload) for record in written
              if record.stream in ("tape", "streams")]  # fmt: skip
    async with sequencer(tmp_path, LIMITS), client(tmp_path, "observer") as observer:
        reader = Recorder(COMMITTED_1, Position(0), ("tape",))
        observer.subscribe(reader)
        assert await reader.until(len(wanted)) == wanted


async def test_nothing_is_touched_that_a_copy_without_a_checkpoint_would_read_again(tmp_path: Path) -> None:
    written = await write(tmp_path)
    await retain(tmp_path, REMOVE, 0, checkpoints=("checkpoints/matcher/sym-1/a",))
    assert everything(tmp_path) == written


class StumblingDisk(Disk):
    """Cannot read one file the first time."""

    stumbles_over: str | None = None

    def read(self, path: Path, offset: int = 0, size: int = -1) -> bytes:
        if path.name == self.stumbles_over:
            self.stumbles_over = None
            raise OSError(5, "Input/output error")
        return super().read(path, offset, size)


async def test_history_that_cannot_be_archived_is_tried_again_at_the_next_look(tmp_path: Path) -> None:
    written = await write(tmp_path)
    disk = StumblingDisk()
    async with sequencer(tmp_path, LIMITS, disk) as running:
        disk.stumbles_over = "segment-00000002.index"
        retainer = Retainer(running.log, Retention(ARCHIVE), lambda: running.committed, lambda: 2**62, look_s=0.001)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: retainer.status()["segments"] == SEALED)
        running_retainer.cancel()
    assert disk.stumbles_over is None
    assert everything(tmp_path) == written


async def test_nothing_is_removed_before_the_ends_of_journals_are_durable(tmp_path: Path) -> None:
    await write(tmp_path)
    async with sequencer(tmp_path, LIMITS) as running:
        committed = running.log.end - 1
        looks = 0

        def look() -> int:
            nonlocal looks
            looks += 1
            return committed

        retainer = Retainer(running.log, Retention(REMOVE), look, lambda: 2**62, look_s=0.001)
        running_retainer = asyncio.ensure_future(retainer.run())
        await until(lambda: looks > 5)
        assert retainer.status() == {"history": REMOVE, "free_point": committed, "segments": 0}
        committed += 1
        await until(lambda: retainer.status()["segments"] == SEALED)
        running_retainer.cancel()
