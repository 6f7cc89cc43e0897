"""Repair never chooses a log replica that may lack durable records, unless the operator has accepted the loss."""

import pytest

from exchange.records.positions import Epoch
from exchange.runtime.times import LogTimeNs
from exchange.streams.local.replication.durable_mark import DurableMark
from exchange.streams.local.replication.repair import (
    ConflictingLogError,
    ExpectedLog,
    LogLostError,
    choose_source,
)
from exchange.streams.local.storage.log_table import LogState, SequencerStart, latest, shared_end
from exchange.streams.venue_id import derive_venue_id

FIRST, SECOND, THIRD = (SequencerStart(Epoch(epoch), 100 * (epoch - 1), LogTimeNs(epoch), 3) for epoch in (1, 2, 3))
OLD = LogState((FIRST, SECOND), 250)
LONG = LogState((FIRST, SECOND), 280)
NEW = LogState((FIRST, SECOND, THIRD), 260)
EMPTY = LogState()
FORKED = LogState((FIRST, SECOND._replace(time=LogTimeNs(9))), 150)
"""A copy of the venue has begun its own second epoch."""
FOREIGN = LogState((SequencerStart(Epoch(1), 0, LogTimeNs(9), 3), THIRD), 900)
LEVEL_1 = LogState((FIRST, SECOND._replace(settle_level=1)), 250)
"""A replica whose last epoch had `settle_level` 1."""
PARTIAL = LogState((FIRST, SECOND, THIRD), 230, complete=False)


@pytest.mark.parametrize(
    ("one", "other", "shared"),
    [
        (OLD, LONG, 250),
        (LONG, NEW, 200),
        (NEW, LogState((FIRST,), 90), 90),
        (NEW, LogState((FIRST, SequencerStart(Epoch(2), 100, LogTimeNs(9), 3)), 150), 100),
        (NEW, LogState((SequencerStart(Epoch(1), 0, LogTimeNs(9), 3),), 50), 0),
        (NEW, EMPTY, 0),
    ],
)
def test_shared_end_is_where_replicas_diverge(one: LogState, other: LogState, shared: int) -> None:
    assert (shared_end(one, other), shared_end(other, one)) == (shared, shared)


def test_later_epoch_outranks_longer_tail() -> None:
    assert latest({"a": OLD, "b": LONG, "c": NEW}) == "c"
    assert latest({"a": OLD, "b": LONG}) == "b"


@pytest.mark.parametrize(
    ("level", "own", "others", "chosen"),
    [
        # The local log is complete, but enough committers for `settle_level` must be reachable.
        (2, LONG, {"b": OLD}, ""),
        (2, NEW, {"b": EMPTY}, ""),
        (2, NEW, {"b": None}, None),
        (2, OLD, {"b": OLD, "c": None}, ""),
        (3, OLD, {"b": OLD, "c": None}, None),
        # A committer has more of the same run. A crash and a snapshot look alike.
        (2, OLD, {"b": LONG}, "b"),
        (1, OLD, {"b": LONG}, "b"),
        (2, OLD, {"b": OLD, "c": LONG._replace(complete=False)}, "c"),
        # The sequencer had not synced the committer's extra blocks when it started again.
        (2, NEW, {"b": LONG._replace(sequencer_synced=200)}, ""),
        # The local log is missing or incomplete.
        (2, EMPTY, {"b": OLD}, "b"),
        (2, PARTIAL, {"b": NEW}, "b"),
        (2, EMPTY, {"b": OLD, "c": None}, None),
        (2, EMPTY, {"b": OLD, "c": NEW}, "c"),
        (3, EMPTY, {"b": OLD, "c": None}, None),
        (3, EMPTY, {"b": OLD, "c": EMPTY}, "b"),
        # A new venue.
        (1, EMPTY, {}, ""),
        (1, EMPTY, {"b": EMPTY}, ""),
        (1, EMPTY, {"b": None}, None),
        (2, EMPTY, {"b": EMPTY, "c": EMPTY}, ""),
    ],
)
def test_repair_chooses_a_log_with_all_durable_records(
    level: int, own: LogState, others: dict[str, LogState | None], chosen: str | None
) -> None:
    assert choose_source(own, others, level, accepted=False) == chosen


@pytest.mark.parametrize(
    ("level", "own", "others", "chosen"),
    [
        (1, EMPTY, {"b": NEW}, "b"),
        (1, PARTIAL, {}, ""),
        (2, EMPTY, {"b": OLD, "c": EMPTY}, "b"),
        (2, EMPTY, {"b": OLD, "c": PARTIAL}, "c"),
        # The `settle_level` of the lost epoch applies, not the newly configured one.
        (2, EMPTY, {"b": LEVEL_1}, "b"),
    ],
)
def test_possibly_incomplete_log_requires_an_accepted_loss(
    level: int, own: LogState, others: dict[str, LogState | None], chosen: str
) -> None:
    with pytest.raises(LogLostError):
        choose_source(own, others, level, accepted=False)
    assert choose_source(own, others, level, accepted=True) == chosen


@pytest.mark.parametrize("accepted", [False, True])
@pytest.mark.parametrize(
    ("level", "own", "others", "reason"),
    [
        (2, OLD, {"b": NEW}, "has an epoch that the sequencer's log lacks"),
        (1, OLD, {"b": NEW}, "has an epoch that the sequencer's log lacks"),
        (2, NEW, {"b": LONG._replace(sequencer_synced=201)}, "has records that the sequencer's log has lost"),
        (2, OLD, {"b": FOREIGN}, "is that of another venue"),
        (2, OLD, {"b": FOREIGN, "c": OLD}, "is that of another venue"),
        (2, OLD._replace(complete=False), {"b": FORKED}, "lacks an epoch of the sequencer's log"),
    ],
)
def test_only_the_operator_chooses_between_two_histories(
    level: int, own: LogState, others: dict[str, LogState | None], reason: str, accepted: bool
) -> None:
    with pytest.raises(ConflictingLogError) as caught:
        choose_source(own, others, level, accepted)
    assert (caught.value.committer, str(caught.value)) == ("b", reason)


def test_log_has_gone_back_only_if_it_lacks_a_byte_that_it_had_synced() -> None:
    assert choose_source(LEVEL_1, {"b": LEVEL_1._replace(end=280, sequencer_synced=250)}, 1, accepted=False) == "b"
    with pytest.raises(LogLostError, match="has gone back"):
        choose_source(LEVEL_1, {"b": LEVEL_1._replace(end=280, sequencer_synced=251)}, 1, accepted=False)


def test_log_must_reach_the_durable_mark() -> None:
    expected = ExpectedLog(mark=DurableMark(SECOND, 280))
    assert choose_source(LONG, {}, 1, False, expected) == ""
    assert choose_source(OLD, {"b": LONG}, 2, False, expected) == "b"
    short, replaced = LONG._replace(end=279), FOREIGN
    for own, others in ((short, {}), (replaced, {}), (OLD, {"b": short}), (EMPTY, {"b": short}), (EMPTY, {})):
        with pytest.raises(LogLostError):
            choose_source(own, others, 1 + len(others), False, expected)
    assert choose_source(short, {"b": OLD}, 2, True, expected) == ""


def test_venue_with_an_id_begins_no_log_unasked() -> None:
    expected = ExpectedLog("own", may_be_new=False)
    with pytest.raises(LogLostError, match="the log is missing"):
        choose_source(EMPTY, {"b": EMPTY}, 2, False, expected)
    assert choose_source(EMPTY, {"b": OLD._replace(venue_id="own")}, 2, False, expected) == "b"


def test_log_without_an_id_is_restored_only_for_the_id_that_it_derives() -> None:
    assert choose_source(EMPTY, {"b": OLD}, 2, False, ExpectedLog(derive_venue_id(FIRST.time))) == "b"
    with pytest.raises(ConflictingLogError, match="another venue"):
        choose_source(EMPTY, {"b": OLD}, 2, False, ExpectedLog("other"))
