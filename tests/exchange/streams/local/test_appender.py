"""The appender: positions, blocks, replicas."""

import pytest

from exchange.records.platform.bindings import StreamOwned, decode_binding
from exchange.records.platform.epochs import decode_epoch_record
from exchange.records.positions import End, Epoch, Position, StreamEnd, StreamPosition
from exchange.runtime.times import LogTimeNs
from exchange.streams.local import appender as appender_module
from exchange.streams.local.appender import Appender, RejectedRun, epoch_payloads
from exchange.streams.local.protocol.block import HEADER_SIZE, Run, parse_runs
from exchange.streams.local.storage.log_table import LoggedPartition


def appender_at(end: int = 0, recent_bytes: int = 1_000_000, committers: int = 1) -> Appender:
    table = LoggedPartition("sym-1", 3, End(end))
    table.epoch_starts(Epoch(1))
    return Appender(table, recent_bytes, streams_limit=3, committers=committers)


def run(first: int, *payloads: bytes) -> object:
    return Run(0, StreamPosition(first), LogTimeNs(5), list(payloads))


def test_first_replica_appends_and_second_is_absorbed() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    assert tape is not None
    assert appender.publish(tape, "a", run(0, b"x", b"y")) is None
    assert appender.publish(tape, "b", run(0, b"x", b"y", b"z")) is None
    assert appender.publish(tape, "a", run(2, b"z")) is None
    sealed = appender.seal(LogTimeNs(77), 0)
    assert sealed is not None
    runs = list(parse_runs(sealed.block, HEADER_SIZE))
    assert [(r.stream, r.offset, r.first, r.payloads) for r in runs] == [
        (0, 0, 0, [b"\x93\x01\x01\xa4tape"]),
        (1, 1, 0, [b"x", b"y"]),
        (1, 3, 2, [b"z"]),
    ]
    assert sealed.header.first == 0
    assert sealed.header.end == 4
    assert sealed.header.sequencing_time == 77
    assert (tape.end, tape.appended, tape.absorbed) == (3, {"a": 2, "b": 1}, {"a": 1, "b": 2})


def test_a_later_block_counts_from_its_own_first_position() -> None:
    appender = appender_at(40)
    tape = appender.bind("tape", LogTimeNs(1))
    appender.seal(LogTimeNs(1), 0)
    appender.publish(tape, None, run(0, b"x", b"yy"))
    appender.record_owner(tape, 7, "gateway-1", LogTimeNs(2))
    assert (appender.open_size, tape.fencing_token, tape.owned_from) == (96, 7, 44)
    sealed = appender.seal(LogTimeNs(2), 0)
    assert (sealed.header.first, sealed.header.record_count, [each.offset for each in sealed.runs]) == (41, 3, [0, 2])
    assert decode_binding(sealed.runs[1].payloads[0]) == StreamOwned(1, 7, "gateway-1")
    assert appender.open_size == 0


def test_a_gap_writes_nothing() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    assert tape is not None
    appender.seal(LogTimeNs(1), 0)
    assert appender.publish(tape, None, run(1, b"x")) == RejectedRun(tape, StreamPosition(1))
    assert appender.seal(LogTimeNs(2), 0) is None
    assert (appender.end, tape.end) == (1, 0)


def test_a_stream_is_durable_when_its_block_is() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    assert tape is not None
    appender.publish(tape, None, run(0, b"x", b"y"))
    first = appender.seal(LogTimeNs(1), 0)
    appender.publish(tape, None, run(2, b"z"))
    second = appender.seal(LogTimeNs(2), 0)
    assert first is not None
    assert second is not None
    assert (appender.durable, tape.durable) == (0, 0)
    appender.mark_durable(first)
    assert (appender.durable, tape.durable) == (3, 2)
    appender.mark_durable(second)
    assert (appender.durable, tape.durable) == (4, 3)


def test_a_writer_is_notified_when_its_stream_grows_and_when_it_becomes_durable() -> None:
    notified = []

    class Writer:
        def mark_progress(self, appender: Appender, streams: dict) -> None:
            notified.extend((stream.name, stream.end, stream.durable) for stream in streams)

    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    tape.writers[None] = Writer()
    appender.publish(tape, None, run(0, b"x"))
    sealed = appender.seal(LogTimeNs(1), 0)
    assert appender.latest_blocks == {2: sealed}
    appender.report_progress()
    appender.mark_durable(sealed)
    appender.report_progress()
    appender.report_progress()
    appender.release_blocks()
    assert (notified, appender.latest_blocks) == ([("tape", 1, 0), ("tape", 1, 1)], {})


def test_a_commit_level_needs_that_many_committers_and_never_moves_back() -> None:
    appender = appender_at(10, committers=3)
    assert appender.levels[1:] == [10, 0, 0]
    appender.levels[1] = End(20)
    appender.raise_levels([End(12), End(15)])
    assert appender.levels[1:] == [20, 15, 12]
    appender.raise_levels([End(25), End(0)])
    assert appender.levels[1:] == [20, 20, 12]


def test_streams_are_selected_by_name() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    assert appender.select_streams(("unbound", "tape")) == [tape]
    assert [stream.name for stream in appender.select_streams(None)] == ["streams", "tape"]


def test_stream_limit_is_enforced() -> None:
    appender = appender_at()
    names = [appender.bind(name, LogTimeNs(1)) for name in ("a", "b", "c", "d", "a")]
    assert [stream and stream.number for stream in names] == [1, 2, 3, None, 1]


def test_recent_blocks_are_evicted_only_when_durable() -> None:
    appender = appender_at(recent_bytes=1)
    tape = appender.bind("tape", LogTimeNs(1))
    assert tape is not None
    sealed = []
    for index in range(4):
        appender.publish(tape, None, run(index, b"x"))
        sealed.append(appender.seal(LogTimeNs(index), 0))
        appender.release_blocks()
    assert appender.recent.first == 0
    assert sealed[1] is not None
    appender.mark_durable(sealed[1])
    appender.release_blocks()
    assert appender.recent.first == 3
    assert [len(appender.recent.blocks_from(Position(p))) for p in (3, 4)] == [2, 1]


def test_the_cache_finds_the_latest_blocks_of_a_stream_across_compactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(appender_module, "_COMPACT_FROM", 4)
    appender = appender_at(recent_bytes=3_500)  # three blocks
    once, tape = appender.bind("once", LogTimeNs(1)), appender.bind("tape", LogTimeNs(1))
    appender.publish(once, None, run(0, b"x"))
    recent, blocks = appender.recent, []
    for first in range(0, 40, 2):
        appender.publish(tape, None, run(first, bytes(500)))
        appender.publish(tape, None, run(first + 1, bytes(500)))
        sealed = appender.seal(LogTimeNs(1), 0)
        blocks.append(sealed.block)
        appender.mark_durable(sealed)
        appender.release_blocks()
        assert recent.all_of_stream(tape.number) == blocks[-3:]
        for position in range(first + 2):
            found, expected = recent.of_stream(tape.number, StreamPosition(position)), blocks[position // 2 :]
            assert (found and list(found)) == (expected if len(expected) <= 3 else None)
    assert (recent.first, recent.of_stream(once.number, StreamPosition(0))) == (37, None)
    assert [len(recent.blocks_from(Position(position))) for position in range(37, 43)] == [3, 3, 2, 2, 1, 1]


def test_the_ends_of_all_streams_are_split_into_records_that_fit() -> None:
    appender = appender_at()
    for letter in "abc":
        appender.publish(appender.bind(letter * 100, LogTimeNs(1)), None, run(0, b"x"))
    records = [decode_epoch_record(payload) for payload in epoch_payloads([appender], 324)]
    assert {(record.partition, record.epoch, record.end) for record in records} == {("sym-1", 1, 6)}
    assert [[(each.name[0], each.end) for each in record.streams] for record in records] == [
        [("s", 3), ("a", 1), ("b", 1)],
        [("c", 1)],
    ]
    assert [len(epoch_payloads([appender], size)) for size in (301, 300)] == [2, 3]


def test_appender_resumes_at_the_log_end() -> None:
    table = LoggedPartition("sym-1", 3, End(40))
    table.epoch_starts(Epoch(1))
    table.epoch_starts(Epoch(2))
    table.streams[0].end, table.sequencing_time = StreamEnd(1), LogTimeNs(77)
    appender = Appender(table, 1000, 10)
    assert (appender.epoch, appender.sequenced, appender.durable) == (2, 40, 40)
    assert appender.sequencing_time == 77
    assert table.cut_after(Epoch(1)) == 40
    assert table.cut_after(Epoch(2)) is None


@pytest.mark.parametrize(
    ("standby_runs", "differing_at"),
    [
        ([(0, b"u", b"v"), (2, b"w"), (3, b"x", b"y")], None),
        ([(0, b"u", b"v"), (2, b"?"), (3, b"x", b"y")], 2),
        ([(0, b"u", b"v", b"w", b"x", b"y")], None),
        ([(0, b"u", b"v", b"w", b"x", b"?")], 0),
        ([(0, b"u"), (1, b"v", b"w", b"x"), (4, b"y")], None),
        ([(0, b"?"), (1, b"v", b"w", b"x"), (4, b"y")], 0),
        ([(2, b"w", b"x", b"y", b"z")], None),
        ([(2, b"w", b"x", b"?", b"z")], 2),
        ([(0, b"u"), (3, b"x", b"y")], None),
        ([(1, b"v"), (2, b"?")], 2),
    ],
)
def test_replicas_are_compared_however_they_group_records(standby_runs: list[tuple], differing_at: int | None) -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    assert tape is not None
    for lead_run in (run(0, b"u", b"v"), run(2, b"w"), run(3, b"x", b"y")):
        appender.publish(tape, "a", lead_run)
    for standby_run in standby_runs:
        appender.publish(tape, "b", run(*standby_run))
    assert tape.differing_at == differing_at


def test_replicas_are_compared_only_over_the_latest_runs() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    for first in range(256):
        appender.publish(tape, "a", run(first, b"x"))
    appender.publish(tape, "b", run(0, b"?"))
    assert tape.differing_at is None
    appender.publish(tape, "b", run(1, b"?"))
    assert tape.differing_at == 1


def test_an_untagged_writer_between_equal_replicas_is_no_difference() -> None:
    appender = appender_at()
    tape = appender.bind("tape", LogTimeNs(1))
    for tag, each in (("a", run(0, b"u", b"v")), ("b", run(0, b"u")), (None, run(2, b"w")), ("a", run(3, b"x"))):
        appender.publish(tape, tag, each)
    appender.publish(tape, "b", run(1, b"v", b"w", b"x"))
    appender.publish(tape, "c", run(0, b"u", b"v", b"w", b"x"))
    assert tape.differing_at is None


@pytest.mark.parametrize(
    ("partition", "streams", "counts"),
    [
        ("user-1", ("sym-1/ACME", "sym-1/BOLT/news", "sym-2/ACME"), {"sym-1/*": {"a": 2}, "sym-2/*": {"a": 1}}),
        ("sym-1", ("orders/ACME/A1", "orders/BOLT/B1", "tape"), {"orders/*": {"a": 2}, "tape": {"a": 1}}),
        ("session", ("ACME-1", "bot@monitor", "passwords/ACME-1"), {"*": {"a": 3}}),
    ],
)
def test_streams_of_members_are_counted_together(partition: str, streams: tuple[str, ...], counts: dict) -> None:
    table = LoggedPartition(partition, 3, End(0))
    table.epoch_starts(Epoch(1))
    appender = Appender(table, 1_000, streams_limit=3)
    for name in streams:
        appender.publish(appender.bind(name, LogTimeNs(1)), "a", run(0, b"x"))
    assert appender.appended.status() == counts
