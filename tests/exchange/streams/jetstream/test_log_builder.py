"""The fold derives exactly the records from which the builder has made its messages."""

from exchange.records.platform import venue_time
from exchange.runtime.times import DAY_NS
from exchange.streams.api import ReadRun
from exchange.streams.jetstream.fold import PartitionFold, decode_index_entry
from exchange.streams.jetstream.log_builder import LogBuilder
from exchange.streams.jetstream.messages import NatsLogEntry
from tests.kit.records import read_run

START = 20_000 * DAY_NS


def fold_messages(builder: LogBuilder) -> tuple[PartitionFold, list[ReadRun]]:
    fold = PartitionFold("sym-1")
    return fold, [run for message in builder.take_messages() for run in fold.apply(message.parse())]


def test_idle_months_a_lost_range_and_a_clock_that_was_set_back_are_kept() -> None:
    runs = [
        read_run("tape", [b"a", b"b"], event_time=1, sequencing_time=START),
        read_run("tape", [b"c"], position=2, first=2, event_time=2, sequencing_time=START + 90 * DAY_NS),
        read_run("operator", [b"d"], position=10**15, event_time=3, sequencing_time=START + 91 * DAY_NS),
        read_run(venue_time.STREAM, [b"e"], position=10**15 + 1, event_time=4, sequencing_time=START + DAY_NS),
        read_run("tape", [b"f"], position=10**15 + 2, first=3, event_time=5, sequencing_time=START + 2 * DAY_NS),
    ]
    builder = LogBuilder(PartitionFold("sym-1"))
    for run in runs:
        builder.add_run(run)
    fold, folded = fold_messages(builder)
    assert folded == runs
    assert fold.lost_ranges == [(3, 10**15)]


def test_a_quiet_partition_follows_the_clock_after_the_move_and_its_tokens_are_free() -> None:
    builder = LogBuilder(PartitionFold("sym-1"))
    builder.add_run(read_run("orders/A/A-1", [b"a"], event_time=1, sequencing_time=START))
    builder.complete({"orders/A/A-1": 7}, START + 30 * DAY_NS)
    fold, _ = fold_messages(builder)
    fold.apply(NatsLogEntry(fold.sequence + 1, START + 31 * DAY_NS, 0, None))
    assert fold.clock.time == START + 31 * DAY_NS
    assert (fold.streams["orders/A/A-1"].fencing_token, fold.streams["orders/A/A-1"].owner) == (7, None)


def test_a_long_log_gets_index_entries() -> None:
    builder = LogBuilder(PartitionFold("sym-1"))
    for position in range(2_500):
        builder.add_run(
            read_run("tape", [b"a"], position=position, first=position, event_time=1, sequencing_time=START + position)
        )
    entries = [decode_index_entry(message.data) for message in builder.take_messages() if message.is_index]
    assert [entry.end for entry in entries] == [1_000, 2_000]
