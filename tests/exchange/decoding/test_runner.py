"""The runner core and re-derivation, tested with a minimal decoder."""

import pytest

from exchange.decoding.runner import DecoderCrashedError, Output, Runner
from exchange.records.positions import End, Position, Record, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.api import ReadRun
from tests.exchange.decoding.echo import Echo
from tests.kit.decoders import Derived, rederive
from tests.kit.records import read_run


def run(position: int, first: int, *payloads: bytes) -> ReadRun:
    return read_run("in", list(payloads), position=position, first=first, event_time=1, sequencing_time=2)


def test_output_position_counts_the_records_emitted_to_the_stream() -> None:
    runner = Runner(Echo)
    runner.receive(run(0, 0, b"a", b"b", b"quiet", b"d"))
    assert runner.to_publish() == [
        Output(("user-1", "even"), StreamPosition(0), [b"1 a"]),
        Output(("user-1", "odd"), StreamPosition(0), [b"2 b", b"4 d"]),
    ]
    assert runner.to_publish() == []
    runner.receive(run(9, 4, b"e"))
    assert runner.to_publish() == [Output(("user-1", "odd"), StreamPosition(2), [b"5 e"])]


def test_output_positions_do_not_depend_on_run_boundaries() -> None:
    payloads = [b"%d" % index for index in range(20)]
    whole = Runner(Echo)
    whole.receive(run(0, 0, *payloads))
    expected = outputs_by_position(whole)
    for size in (1, 3, 7):
        runner = Runner(Echo)
        outputs: dict[tuple[str, int], bytes] = {}
        for start in range(0, 20, size):
            runner.receive(run(start, start, *payloads[start : start + size]))
            outputs |= outputs_by_position(runner)
        assert outputs == expected


def outputs_by_position(runner: Runner) -> dict[tuple[str, int], bytes]:
    return {
        (output.destination, output.first + offset): payload
        for output in runner.to_publish()
        for offset, payload in enumerate(output.payloads)
    }


def test_rewound_runner_repeats_its_output() -> None:
    runner = Runner(Echo)
    runner.receive(run(0, 0, b"a", b"b"))
    cut = runner.cut_at(Position(2))
    parts = {part.name: part.encode() for part in runner.decoder.snapshot()}
    runner.receive(run(2, 2, b"c", b"d"))
    runner.applied = End(4)
    assert cut == (2, {("user-1", "even"): 1, ("user-1", "odd"): 1})
    runner.resume(cut, parts)
    assert (runner.applied, runner.to_publish()) == (2, [])
    runner.receive(run(2, 2, b"c", b"d"))
    assert runner.to_publish() == [
        Output(("user-1", "even"), StreamPosition(1), [b"3 c"]),
        Output(("user-1", "odd"), StreamPosition(1), [b"4 d"]),
    ]


def test_crash_identifies_its_record_and_keeps_earlier_output() -> None:
    runner = Runner(Echo)
    with pytest.raises(DecoderCrashedError, match="ValueError: cannot") as crash:
        runner.receive(run(4, 0, b"a", b"b", b"crash", b"d"))
    assert (crash.value.position, crash.value.stream) == (6, "in")
    assert runner.to_publish() == [
        Output(("user-1", "even"), StreamPosition(0), [b"1 a"]),
        Output(("user-1", "odd"), StreamPosition(0), [b"2 b"]),
    ]


def test_rederivation_skips_other_streams_and_reports_the_cause() -> None:
    def record(position: int, stream: str, payload: bytes) -> Record:
        return Record(Position(position), stream, StreamPosition(0), LogTimeNs(1), LogTimeNs(2), payload)

    records = [record(0, "in", b"a"), record(1, "out", b"x"), record(2, "in", b"c"), record(3, "in", b"d")]
    assert list(rederive(Echo, records)) == [
        Derived("user-1", "even", stream_position=StreamPosition(0), payload=b"1 a", cause=Position(0)),
        Derived("user-1", "even", stream_position=StreamPosition(1), payload=b"2 c", cause=Position(2)),
        Derived("user-1", "odd", stream_position=StreamPosition(0), payload=b"3 d", cause=Position(3)),
    ]
