"""The fold: the positional rule, fencing, sequencing time and index entries."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.records.platform import decoder_commands, venue_time
from exchange.records.trading import operator_commands, reference_data
from exchange.streams.jetstream.fold import PartitionFold, decode_index_entry, encode_index_entry
from exchange.streams.jetstream.log_reader import parse_time
from exchange.streams.jetstream.messages import (
    Append,
    Attempt,
    Claim,
    Difference,
    NatsLogEntry,
    Release,
    Share,
    decode_attempt,
    encode_attempt,
)
from exchange.streams.jetstream.subjects import PERMANENT_PREFIX, PERMANENT_STREAMS, Subjects


def append(stream: str, first: int, *runs: str, token: int = 0, tag: str | None = None) -> Append:
    """Build an attempt in which each character of a run is a record, and the run's index is its event time."""
    return Append(
        "sym-1",
        stream,
        first,
        fencing_token=token,
        tag=tag,
        runs=[(at, [c.encode() for c in run]) for at, run in enumerate(runs)],
    )


def fold_all(fold: PartitionFold, *attempts: Attempt | None) -> list[tuple[int, str, int, int, bytes]]:
    """Return each appended run as (position, stream, stream position, event time, joined payloads)."""
    runs = [run for attempt in attempts for run in fold.apply(NatsLogEntry(fold.sequence + 1, 5, 0, attempt))]
    return [(run.position, run.stream, run.first, run.event_time, b"".join(run.payloads)) for run in runs]


def test_overlap_is_absorbed_and_a_gap_is_skipped() -> None:
    attempts = [
        append("tape", 0, "abc", tag="a"),
        append("tape", 0, "AB", tag="b"),
        append("tape", 4, "e", tag="a"),
        append("clock", 0, "t", tag="a"),
        None,
        append("tape", 1, "B", "Cd", "e", tag="b"),
    ]
    fold = PartitionFold("sym-1")
    assert fold_all(fold, *attempts) == [
        (0, "tape", 0, 0, b"abc"),
        (3, "clock", 0, 0, b"t"),
        (4, "tape", 3, 1, b"d"),
        (5, "tape", 4, 2, b"e"),
    ]
    assert (fold.sequence, fold.end, fold.end_of("tape"), fold.streams["tape"].lead_tag) == (6, 6, 5, "b")


def test_only_the_highest_fencing_token_appends() -> None:
    fold = PartitionFold("sym-1")
    attempts = [
        Claim("sym-1", stream="s", fencing_token=1, process="one", instance="i1"),
        append("s", 0, "a", token=1),
        Claim("sym-1", stream="s", fencing_token=2, process="two", instance="i2"),
        Claim("sym-1", stream="s", fencing_token=2, process="three", instance="i3"),
        append("s", 1, "x", token=1),
        append("s", 1, "y", token=3),
        append("s", 1, "z", tag="a"),
        Release("sym-1", "s", 1),
        Share("sym-1", "s"),
        append("s", 1, "b", token=2),
    ]
    assert [payloads for *_, payloads in fold_all(fold, *attempts)] == [b"a", b"b"]
    assert msgspec.structs.astuple(fold.streams["s"]) == (2, 2, ("two", "i2"), False, None)
    fold_all(fold, Release("sym-1", "s", 2))
    assert msgspec.structs.astuple(fold.streams["s"]) == (2, 2, None, False, None)


def test_a_run_that_is_absorbed_whole_leaves_no_empty_run() -> None:
    runs = fold_all(PartitionFold("sym-1"), append("tape", 0, "ab"), append("tape", 0, "AB", "c"))
    assert runs == [(0, "tape", 0, 0, b"ab"), (2, "tape", 2, 1, b"c")]


def test_only_the_appends_of_a_writer_after_its_fencing_are_fenced() -> None:
    attempts = [
        Claim("sym-1", stream="s", fencing_token=1, process="one", instance="i1"),
        append("s", 0, "a", token=1),
        Claim("sym-1", stream="s", fencing_token=2, process="two", instance="i2"),
        append("s", 1, "x", token=1),
        append("s", 0, "a", token=2),
        append("s", 1, "b", token=2),
        append("s", 2, "y", token=1),
    ]
    fold = PartitionFold("sym-1")
    fold_all(fold, *attempts)
    entries = [NatsLogEntry(sequence, 5, 0, attempt) for sequence, attempt in enumerate(attempts, 1)]
    assert [entry.sequence for entry in entries if fold.is_fenced(entry)] == [4, 7]


def test_a_damaged_index_entry_is_never_decoded_to_another_state() -> None:
    fold = PartitionFold("sym-1")
    fold_all(fold, append("tape", 0, "abc"))
    data = encode_index_entry(fold)
    for at in range(len(data)):
        assert decode_index_entry(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]) in (None, fold)


def test_shared_stream_ignores_claims() -> None:
    fold = PartitionFold("sym-1")
    attempts = (
        Share("sym-1", "tape"),
        Claim("sym-1", stream="tape", fencing_token=1, process="one", instance="i1"),
        append("tape", 0, "a", tag="a"),
    )
    assert fold_all(fold, *attempts, Difference("sym-1", "tape", 0)) == [(0, "tape", 0, 0, b"a")]


def test_sequencing_time_does_not_go_back_with_a_new_leader() -> None:
    fold = PartitionFold("sym-1")
    entries = [NatsLogEntry(index + 1, time, 0, append("s", index, "a")) for index, time in enumerate((50, 20, 60))]
    assert [run.sequencing_time for entry in entries for run in fold.apply(entry)] == [50, 50, 60]


def fold_times(*seconds: float, accepted_at: int | None = None) -> list[float]:
    """Return the sequencing times for the leader's timestamps. Before each, the fold resumes from an index entry."""
    fold, times = PartitionFold("sym-1"), []
    for index, second in enumerate(seconds):
        fold = decode_index_entry(encode_index_entry(fold))
        stream = venue_time.STREAM if index == accepted_at else "clock"
        (run,) = fold.apply(NatsLogEntry(index + 1, int(second * 1e9), 0, append(stream, fold.end_of(stream), "a")))
        times.append(run.sequencing_time / 1e9)
    return times


WEEK, YEAR = 7 * 86_400, 365 * 86_400


@pytest.mark.parametrize(
    ("timestamps", "accepted_at", "times"),
    [
        pytest.param((1, 2, YEAR + 3, YEAR + 4, YEAR + 5, 6), None, [1, 2, 2, 3, 4, 6], id="a year ahead"),
        pytest.param((1, YEAR, 3, YEAR + 2, 5), None, [1, 1, 3, 3, 5], id="one leader of two a year ahead"),
        pytest.param((YEAR, 1, 2, YEAR + 3), None, [YEAR, YEAR, YEAR + 0.9, YEAR + 3], id="a year behind"),
        pytest.param((1, WEEK + 1, 2 * WEEK + 2), None, [1, WEEK + 1, WEEK + 1], id="the limit"),
        pytest.param((1, YEAR, YEAR + 1, YEAR + 2), 2, [1, 1, YEAR + 1, YEAR + 2], id="accepted forwards"),
        pytest.param((601, 2, 3, 4, 5, 6), 4, [601, 601, 601.9, 602.8, 5, 6], id="accepted backwards"),
        pytest.param((30, 20, 25, 35, 36), None, [30, 30, 34.5, 35, 36], id="a small step back is absorbed"),
        pytest.param((601, 2, 599, 600), None, [601, 601, 601, 601.9], id="a correction is not elapsed time"),
    ],
)
def test_sequencing_time_survives_a_wrong_clock(
    timestamps: tuple[int, ...], accepted_at: int | None, times: list[float]
) -> None:
    assert fold_times(*timestamps, accepted_at=accepted_at) == times


def test_only_an_appended_record_accepts_the_clock() -> None:
    fold = PartitionFold("sym-1")
    fold.apply(NatsLogEntry(1, 10**12, 0, append(venue_time.STREAM, 0, "a")))
    fold.apply(NatsLogEntry(2, 10**9, 0, append(venue_time.STREAM, 0, "a")))
    assert fold.clock.explain() == (
        "venue time 1970-01-01T00:16:40Z is 0:16:39 ahead of the system clock, 1970-01-01T00:00:01Z; correct the "
        "system clock or, if it is right, run: ordinal admin accept-clock --why TEXT"
    )


STREAMS = st.sampled_from(["tape", "refdata"])
ATTEMPTS = st.one_of(
    st.builds(
        lambda stream, first, runs, token: append(stream, first, *runs, token=token),
        STREAMS, st.integers(0, 8), st.lists(st.text("ab", min_size=1, max_size=3), max_size=3), st.integers(0, 2),
    ),
    st.builds(Claim, st.just("sym-1"), STREAMS, st.integers(0, 2), st.just("one"), st.sampled_from(["i1", "i2"])),
    st.builds(Release, st.just("sym-1"), STREAMS, st.integers(0, 2)),
    st.builds(Share, st.just("sym-1"), STREAMS),
)  # fmt: skip


@pytest.mark.long
@given(st.lists(ATTEMPTS, max_size=20), st.lists(ATTEMPTS, max_size=20))
def test_fold_resumes_from_an_index_entry(before: list[Attempt], after: list[Attempt]) -> None:
    fold = PartitionFold("sym-1")
    fold_all(fold, *before)
    resumed = decode_index_entry(encode_index_entry(fold))
    assert resumed is not None
    assert fold_all(resumed, *map(decode_attempt, map(encode_attempt, after))) == fold_all(fold, *after)
    assert resumed == fold
    assert fold.end == fold.end_of("tape") + fold.end_of("refdata")
    assert sum(placement.count for placement in fold.placements) == fold.end_of("refdata")


def test_message_format_is_stable() -> None:
    """Stored logs depend on these bytes. A change requires a new FORMAT."""
    attempts = (
        append("s", 1, "a", token=2),
        Claim("p", stream="s", fencing_token=2, process="g", instance="i"),
        Release("p", "s", 2),
        Share("p", "s"),
    )
    assert [encode_attempt(attempt).hex() for attempt in attempts] == [
        "9701a573796d2d31a1730102c091920091c40161",
        "9602a170a17302a167a169",
        "9403a170a17302",
        "9304a170a173",
    ]


@pytest.mark.parametrize(
    "fields",
    [[], [9, "p", "s"], [1, "p", "s", -1, 0, None, []], [1, "p", "s", 0, 0, None, [[0, []]]], [2, "p", "s"], "text"],
)
def test_malformed_message_is_no_attempt(fields: object) -> None:
    assert decode_attempt(msgspec.msgpack.encode(fields)) is None


@given(st.binary(max_size=40))
def test_arbitrary_bytes_never_raise(data: bytes) -> None:
    decode_attempt(data)
    assert decode_index_entry(data) is None


def test_server_time_is_parsed_exactly() -> None:
    texts = "1970-01-01T00:00:01Z", "1970-01-01T00:00:01.5Z", "2026-01-01T00:00:00.000000007Z"
    assert [parse_time(text) for text in texts] == [1_000_000_000, 1_500_000_000, 1_767_225_600_000_000_007]


def test_names_cannot_add_tokens_or_wildcards_to_a_subject() -> None:
    subjects = Subjects("my.venue")
    assert (
        subjects.stream("sym-1", "orders/A.B/*>//é") == "ordinal.my%2Evenue.log.sym-1.data.orders.A%2EB.%2A%3E.%.%C3%A9"
    )
    assert subjects.stream("sym-1", "refdata") == "ordinal.my%2Evenue.log.sym-1.permanent.refdata"
    assert subjects.log_name("sym-1") == "ordinal_my%2Evenue_sym-1"


def test_streams_that_are_read_from_the_start_are_permanent() -> None:
    assert {
        reference_data.STREAM,
        operator_commands.STREAM,
        decoder_commands.STREAM,
        venue_time.STREAM,
    } == PERMANENT_STREAMS
    assert operator_commands.EMERGENCY_STREAMS == PERMANENT_PREFIX
