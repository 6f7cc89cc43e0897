"""Pages have each durable record once, and a position that has lost its meaning is an error."""

import json
import shutil
from functools import partial
from pathlib import Path

import msgspec
import pytest

from exchange.hosting.engine import open_local_history
from exchange.record_text import record_to_json
from exchange.records.positions import Record
from exchange.runtime.times import LogTimeNs
from exchange.streams.local.replication.repair import AcceptedLoss
from exchange.streams.retention import ARCHIVE, REMOVE
from ordinal.history import pages
from ordinal.history.pages import PageReader
from tests.exchange.streams.contract.conftest import engine
from tests.exchange.streams.contract.engines import STREAM, Engine, LocalEngine
from tests.exchange.streams.local.storage import sealed_log
from tests.golden.recordings import load_inputs
from tests.kit.local_streams import append, client, publish, sequencer
from tests.kit.waiting import until
from tests.ordinal.history.consumer import Consumer

__all__ = ["engine"]


async def test_pages_are_bounded_and_advance_through_a_sparse_stream(
    engine: Engine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pages, "SCAN_POSITIONS", 10)
    async with engine.running(), engine.client("writer") as writer:
        tape = await publish(writer, b"", b"", b"")
        await append(writer, "sym-1", STREAM, [b""] * 25)
        reader, history = PageReader(engine.history), engine.history()
        first = next(history.stream_records("sym-1", "tape")).position
        end = history.partitions["sym-1"].end
        assert Consumer(reader, 1, end).read_all(first, "tape", 2) == [[first, first + 1], [first + 2], []]
        tape.stage([b"", b""])
        await tape.wait_until_durable()
        assert Consumer(reader, 1, end + 1).read_all(end, "tape") == [[end]], "the last record is not durable"
        assert Consumer(reader, 1, end + 1).read_all(first + 3, "tape") == [[], [end]]
        monkeypatch.setattr(pages, "PAGE_BYTES", 1)
        assert Consumer(reader, 1, end + 2).read_all(0) == [[position] for position in range(end + 2)]


async def test_records_that_an_epoch_has_lost_are_not_served_from_an_old_view(tmp_path: Path) -> None:
    local = LocalEngine(tmp_path)
    reader = PageReader(local.history)
    async with local.running(), local.client("writer") as writer:
        tape = await publish(writer, b"")
        local.suspend_syncs()
        tape.stage([b"lost"])
        await until(lambda: local.history().partitions["sym-1"].end == 3)
        assert Consumer(reader, 1, 2).read_all(0, "tape") == [[1]]
    async with local.running(), local.client("writer") as writer:
        await append(writer, "sym-1", STREAM, [b""])
    assert [it["stream"] for it in Consumer(reader, 2, 4).read(2)["records"]] == ["streams", STREAM]
    assert Consumer(reader, 1, 2).fail(0) == "not_ready"


async def write_tape(data: Path, count: int, loss: AcceptedLoss | None = None) -> None:
    async with sequencer(data, loss=loss), client(data, "writer") as writer:
        await publish(writer, *[b""] * count)


@pytest.mark.parametrize("is_declared", [True, False])
async def test_position_stays_lost_when_an_older_log_has_grown_past_it(tmp_path: Path, is_declared: bool) -> None:
    data, backup = tmp_path / "data", tmp_path / "backup"
    for directory in (data, backup):
        directory.mkdir()
    await write_tape(data, 2)
    kept = Consumer.of(data).read(0)
    shutil.copytree(data / "log", backup / "log")
    await write_tape(data, 2)
    lost = Consumer.of(data).read(0)
    await write_tape(backup, 4, AcceptedLoss(LogTimeNs(1), "ada", "it burnt") if is_declared else None)

    consumer = Consumer.of(backup)
    assert consumer.fail(lost["next"], last_time=None if is_declared else lost["last_time"]) == "position_lost"
    assert consumer.read(kept["next"], last_time=kept["last_time"])["count"] == 4
    assert [len(page) for page in consumer.read_all(0, "tape", 2) if page] == [2, 2, 2]


async def test_page_keeps_a_time_that_cannot_be_verified_yet(tmp_path: Path) -> None:
    await write_tape(tmp_path, 2)
    page = Consumer.of(tmp_path).read(50, last_time=7)  # the log's files do not reach this position yet
    assert (page["next"], page["last_time"]) == (50, 7)


async def test_retention_fails_only_the_reads_that_lack_records(tmp_path: Path) -> None:
    records = await sealed_log.write(tmp_path)
    reader = PageReader(partial(open_local_history, tmp_path))
    tape = [record.position for record in records if record.stream == "tape"]
    await sealed_log.retain(tmp_path, ARCHIVE, sealed_log.SEALED)
    assert Consumer.of(tmp_path, reader).read(0, "orders/A/1", 1)["count"] == 1
    await sealed_log.retain(tmp_path, REMOVE, sealed_log.SEALED)
    consumer = Consumer.of(tmp_path, reader)
    assert [consumer.fail(5), consumer.fail(5, "orders/A/1")] == ["history_removed"] * 2
    assert consumer.read_all(5, "tape") == [tape]
    assert consumer.read_all(records[-1].position) == [[records[-1].position]]


@pytest.mark.long
def test_both_encoders_give_the_same_json() -> None:
    shown = [record_to_json(Record(*fields)) for records in load_inputs().values() for fields in records[:400]]
    assert json.dumps(json.loads(msgspec.json.encode(shown))) == json.dumps(shown)
