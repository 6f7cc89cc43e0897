"""A backup fetches only the messages that the previous one lacks, and compares a bounded share of the others."""

import time
from pathlib import Path

import psutil
import pytest

from exchange.copying.cluster_backup import compare_saved_logs, verify_saved_logs
from exchange.hosting.engine import open_saved_history
from exchange.records.positions import Position
from exchange.streams.api import LogChangedError, LogError, ignore_progress
from exchange.streams.jetstream import log_transfer, saved_log
from exchange.streams.jetstream.history import JetStreamHistory
from exchange.streams.jetstream.log_admin import call_api
from exchange.streams.jetstream.saved_file import SavedFile
from tests.exchange.streams.jetstream.logs import (
    HOUR_NS,
    PARTITIONS,
    Venue,
    behind_link,
    forge,
    next_generation,
    restore,
    save,
)
from tests.kit.macos import needs_linux
from tests.kit.nats_cluster import ADMIN

pytestmark = pytest.mark.long

STREAMS = ("tape", "orders/A/1", "emergency/monitor")


@pytest.fixture
def _small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_log, "FILE_BYTES", 1500)
    monkeypatch.setattr(saved_log, "SMALL_FILE_BYTES", 700)


def verify(backup: Path, previous: Path, reused: set[Path]) -> None:
    compare_saved_logs(backup, previous, open_saved_history(previous), ignore_progress)
    verify_saved_logs(backup, reused=reused)


@needs_linux
@pytest.mark.parametrize(("batches", "fetched"), [(256, 5), (2, 2)], ids=["a thirtieth", "at most"])
async def test_backup_with_nothing_new_fetches_and_reads_a_share(
    venue: Venue, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, batches: int, fetched: int
) -> None:
    monkeypatch.setattr(log_transfer, "RECHECK_BATCHES", batches)
    old, new, size = tmp_path / "old", tmp_path / "new", 100_000
    for _ in range(15):
        await venue.writers["sym-1"].fill("tape", 9, size)
    await save(venue.admin.address, old)
    async with behind_link(venue.admin.address) as (address, link):
        reused = await save(address, new, old)
    assert link.delivered_bytes // size == fetched
    before = psutil.Process().io_counters().read_chars
    verify(new, old, reused)
    assert psutil.Process().io_counters().read_chars - before < 2 * size


@pytest.mark.usefixtures("_small_files")
async def test_chain_has_every_record_across_retention_and_a_restore(venue: Venue, tmp_path: Path) -> None:
    writer, continued = venue.writers["sym-1"], []
    await writer.write_randomly(STREAMS, 4)
    cutoff = time.time_ns()
    await save(venue.admin.address, previous := tmp_path / "first")
    for day, rounds in enumerate((3, 0, 1, 2, 0, 1, 4)):
        await writer.write_randomly(STREAMS, rounds)
        if day == 3:
            await venue.retain(after_ns=cutoff - time.time_ns() + HOUR_NS)
        reused = await save(venue.admin.address, backup := tmp_path / str(day), previous)
        verify(backup, previous, reused)
        assert verify_saved_logs(backup) == (writer.records[-1].sequencing_time, day < 3)
        history, floor = open_saved_history(backup), Position((await venue.floors()).get("sym-1", 0))
        for first in range(floor, writer.fold.end, 7):
            assert list(history.records("sym-1", Position(first))) == writer.records[first:]
        assert list(history.stream_records("sym-1", "emergency/monitor")) == writer.of("emergency/monitor")
        continued.append(bool(reused))
        previous = backup
    assert continued == [True, True, True, False, True, True, True]

    await restore(address := next_generation(venue.admin.address), previous)
    backup = tmp_path / "restored"
    assert await save(address, backup, previous) == set()
    verify(backup, previous, set())
    for history in (JetStreamHistory(address, ADMIN, PARTITIONS), open_saved_history(backup)):
        assert list(history.records("sym-1", floor))[:-1] == writer.records[floor:]


async def test_frequent_backups_add_no_files(venue: Venue, tmp_path: Path) -> None:
    await save(venue.admin.address, tmp_path / "0")
    for hour in range(3):
        await venue.write_blocks("sym-1", "tape", 1)
        await save(venue.admin.address, tmp_path / str(hour + 1), tmp_path / str(hour))
    assert [path.name for path in (tmp_path / "3/saved-logs").glob("sym-1*")] == ["sym-1.messages"]


@pytest.mark.parametrize(("changed", "good_days"), [(0, 0), (2, 4), (3, 0)], ids=["first", "in its turn", "last"])
async def test_changed_old_message_is_found(venue: Venue, tmp_path: Path, changed: int, good_days: int) -> None:
    writer = venue.writers["sym-1"]
    for number in range(4):
        if number:
            await writer.index()
        await writer.append("tape", [b"trade %d" % number])
    await save(venue.admin.address, tmp_path / "0")
    forge(tmp_path / "0/saved-logs/sym-1.messages", b"trade %d" % changed, b"another")
    for day in range(good_days):
        await save(venue.admin.address, tmp_path / str(day + 1), tmp_path / str(day))
    with pytest.raises(LogChangedError, match=f"the venue's log differs at message {2 * changed + 1}$"):
        await save(venue.admin.address, tmp_path / "last", tmp_path / str(good_days))


async def test_chain_keeps_an_old_message_that_the_cluster_has_lost(venue: Venue, tmp_path: Path) -> None:
    writer, old, new = venue.writers["sym-1"], tmp_path / "old", tmp_path / "new"
    await venue.write_blocks("sym-1", "tape", 2)
    await save(venue.admin.address, old)
    await venue.write_blocks("sym-1", "tape", 1)
    assert await call_api(venue.admin, f"STREAM.PURGE.{writer.log.name}", {"seq": 2}, 30) is None
    verify(new, old, await save(venue.admin.address, new, old))
    assert list(open_saved_history(new).records("sym-1")) == writer.records


async def test_file_of_release_1_3_is_read_compared_and_restored(venue: Venue, tmp_path: Path) -> None:
    writer, old, new = venue.writers["sym-1"], tmp_path / "old", tmp_path / "new"
    await writer.write_randomly(STREAMS, 4)
    await save(venue.admin.address, old)
    for path in (old / "saved-logs").iterdir():
        path.write_bytes(b"ORDNATS1" + path.read_bytes()[8 : SavedFile(path, 0).table.end_offset])
    verify(new, old, await save(venue.admin.address, new, old))
    await restore(address := next_generation(venue.admin.address), old)
    assert list(open_saved_history(old).records("sym-1")) == writer.records
    assert list(JetStreamHistory(address, ADMIN, PARTITIONS).records("sym-1"))[:-1] == writer.records


@pytest.mark.usefixtures("_small_files")
@pytest.mark.parametrize("pattern", ["sym-1.messages", "sym-1.0*"])
async def test_missing_file_is_noticed_and_a_stray_one_is_ignored(venue: Venue, tmp_path: Path, pattern: str) -> None:
    await venue.writers["sym-1"].write_randomly(STREAMS, 10)
    await save(venue.admin.address, tmp_path)
    (tmp_path / "saved-logs/._sym-1.messages").touch()
    verify_saved_logs(tmp_path)
    min((tmp_path / "saved-logs").glob(pattern)).unlink()
    with pytest.raises(LogError, match=r"saved-logs: no file has message \d+ of sym-1$"):
        verify_saved_logs(tmp_path)
