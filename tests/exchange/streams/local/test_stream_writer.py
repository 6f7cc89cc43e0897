"""StreamWriter retains records until they are durable and does not send durable duplicates."""

from pathlib import Path

import pytest

from exchange.records.positions import StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import ForeignRecordsError
from exchange.streams.local.protocol.block import RECORD_OVERHEAD, RUN_OVERHEAD, Run
from exchange.streams.local.stream_writer import LostRecordsError, StreamWriter
from tests.kit.local_streams import IdleConnection, client, sequencer

NOW = LogTimeNs(1)


def opened_writer(end: int = 0, durable: int = 0) -> StreamWriter:
    writer = StreamWriter(IdleConnection(), "sym-1", "tape", "a")
    writer.opened(4, StreamEnd(end), StreamEnd(durable))
    return writer


def sent(runs: list[Run]) -> list[tuple[int, list[bytes]]]:
    return [(run.first, run.payloads) for run in runs]


def test_records_staged_before_open_are_sent_on_open() -> None:
    writer = StreamWriter(IdleConnection(), "sym-1", "tape", "a")
    writer.stage([b"x"], NOW)
    assert writer.take_unsent() == []
    writer.opened(4, StreamEnd(0), StreamEnd(0))
    assert sent(writer.take_unsent()) == [(0, [b"x"])]
    assert writer.take_unsent() == []


def test_new_epoch_republishes_from_the_surviving_end() -> None:
    writer = opened_writer()
    writer.stage([b"a", b"b"], NOW)
    writer.stage([b"c", b"d"], NOW)
    writer.take_unsent()
    writer.update_ends(StreamEnd(4), StreamEnd(1))
    writer.closed()
    writer.stage([b"e"], NOW)
    writer.opened(9, StreamEnd(3), StreamEnd(3))
    assert sent(writer.take_unsent()) == [(3, [b"d"]), (4, [b"e"])]


def test_durable_records_are_released_run_by_run() -> None:
    writer = opened_writer()
    writer.stage([b"a", b"b"], NOW)
    writer.stage([b"c"], NOW)
    writer.update_ends(StreamEnd(3), StreamEnd(1))
    assert writer.retained_bytes == 2 * RUN_OVERHEAD + 3 * (RECORD_OVERHEAD + 1)
    writer.update_ends(StreamEnd(3), StreamEnd(2))
    assert writer.retained_bytes == RUN_OVERHEAD + RECORD_OVERHEAD + 1
    writer.update_ends(StreamEnd(3), StreamEnd(3))
    assert writer.retained_bytes == 0


def test_rewound_decoder_sends_only_runs_not_yet_durable() -> None:
    writer = opened_writer(end=5, durable=3)
    writer.stage([b"0", b"1"], NOW)
    writer.stage([b"2", b"3"], NOW)
    writer.stage([b"4", b"5"], NOW)
    assert sent(writer.take_unsent()) == [(2, [b"2", b"3"]), (4, [b"4", b"5"])]
    writer.restart()
    writer.stage([b"0", b"1", b"2", b"3"], NOW)
    assert sent(writer.take_unsent()) == [(0, [b"0", b"1", b"2", b"3"])]


def test_sole_writer_starts_at_the_stream_end() -> None:
    writer = StreamWriter(IdleConnection(), "sym-1", "orders/ACME/ACME-1", None, from_end=True)
    writer.opened(4, StreamEnd(7), StreamEnd(6))
    writer.stage([b"x"], NOW)
    assert sent(writer.take_unsent()) == [(7, [b"x"])]
    writer.closed()
    writer.opened(4, StreamEnd(7), StreamEnd(7))
    assert sent(writer.take_unsent()) == [(7, [b"x"])]


def test_open_fails_if_durable_records_were_lost() -> None:
    writer = opened_writer(end=5, durable=5)
    writer.closed()
    with pytest.raises(LostRecordsError, match="sym-1 tape ends at 4, below the durable end 5"):
        writer.opened(4, StreamEnd(4), StreamEnd(4))


def test_clock_continues_from_any_position_without_retaining_ticks() -> None:
    writer = opened_writer(end=3, durable=3)
    writer.continue_from(StreamPosition(3))
    writer.stage([b""], NOW)
    writer.continue_from(StreamPosition(4))
    writer.stage([b""], NOW)
    assert sent(writer.take_unsent()) == [(4, [b""])]


def test_clock_resumes_at_the_surviving_end_after_a_lost_tick() -> None:
    writer = opened_writer(end=3, durable=3)
    for position in (3, 4):
        writer.continue_from(StreamPosition(position))
        writer.stage([b""], NOW)
    writer.closed()
    writer.opened(4, StreamEnd(3), StreamEnd(3))
    assert sent(writer.take_unsent()) == []
    writer.continue_from(StreamPosition(3))
    writer.stage([b""], NOW)
    assert sent(writer.take_unsent()) == [(3, [b""])]


def test_large_batch_is_split_into_runs() -> None:
    writer = opened_writer()
    payloads = [b"%d" % index for index in range(10_000)]
    writer.stage(payloads, NOW)
    runs = writer.take_unsent()
    assert [(run.first, run.end) for run in runs] == [(0, 2500), (2500, 5000), (5000, 7500), (7500, 10_000)]
    assert [payload for run in runs for payload in run.payloads] == payloads


def test_batch_of_large_records_is_split_by_bytes() -> None:
    writer = opened_writer()
    payloads = [bytes(size) for size in (150_000, 49_980, 49_980, 49_980, 49_981, 1)]
    writer.stage(payloads, NOW)
    runs = writer.take_unsent()
    assert [(run.first, run.end) for run in runs] == [(0, 1), (1, 2), (2, 3), (3, 4), (4, 6)]
    assert [payload for run in runs for payload in run.payloads] == payloads


def test_empty_batch_sends_nothing() -> None:
    writer = opened_writer()
    writer.stage([b"x"], NOW)
    writer.stage([], NOW)
    assert sent(writer.take_unsent()) == [(0, [b"x"])]


def test_sole_writer_rejects_foreign_records() -> None:
    writer = StreamWriter(IdleConnection(), "sym-1", "orders/A/1", None, from_end=True)
    writer.opened(4, StreamEnd(7), StreamEnd(7))
    writer.stage([b"7"], LogTimeNs(1))
    writer.closed()
    writer.opened(4, StreamEnd(8), StreamEnd(7))
    writer.closed()
    with pytest.raises(ForeignRecordsError, match="sym-1 orders/A/1 ends at 9, beyond its only writer's position 8"):
        writer.opened(4, StreamEnd(9), StreamEnd(8))
    assert writer.number is None


@pytest.mark.parametrize(("size", "waiting_runs"), [(100, 1), (9_000, 0)])
async def test_large_output_is_sent_before_the_iteration_ends(tmp_path: Path, size: int, waiting_runs: int) -> None:
    async with sequencer(tmp_path), client(tmp_path, "writer") as connected:
        writer = connected.publication("sym-1", "tape", None)
        await writer.wait_open()
        writer.stage([bytes(size)])
        assert len(writer.take_unsent()) == waiting_runs
