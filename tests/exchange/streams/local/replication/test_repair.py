"""Repair never chooses a log replica that may lack settled records, unless the operator has accepted the loss."""

import pytest

from ordinal.exchange.records.positions import Epoch
from ordinal.exchange.streams.local.replication.repair import LogLostError, choose_source
from ordinal.exchange.streams.local.storage.log_table import LogState, SequencerStart, latest, shared_end
from ordinal.runtime.times import LogTimeNs

FIRST, SECOND, THIRD = (SequencerStart(Epoch(epoch), 100 * (epoch - 1), LogTimeNs(epoch), 3) for epoch in (1, 2, 3))
OLD = LogState((FIRST, SECOND), 250)
LONG = LogState((FIRST, SECOND), 280)
NEW = LogState((FIRST, SECOND, THIRD), 260)
EMPTY = LogState()
FOREIGN = LogState((SequencerStart(Epoch(1), 0, LogTimeNs(9), 3), THIRD), 900)
LEVEL_1 = LogState((FIRST, SECOND._replace(settle_level=1)), 250)
"""A replica whose last epoch had settle level 1."""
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
        # The local log is complete, but enough committers to settle must be reachable.
        (2, OLD, {"b": LONG}, ""),
        (2, NEW, {"b": EMPTY}, ""),
        (2, NEW, {"b": None}, None),
        (2, OLD, {"b": OLD, "c": None}, ""),
        (3, OLD, {"b": OLD, "c": None}, None),
        # The local log is missing, incomplete or outdated.
        (2, EMPTY, {"b": OLD}, "b"),
        (2, PARTIAL, {"b": OLD}, "b"),
        (2, OLD, {"b": NEW}, "b"),
        (2, EMPTY, {"b": OLD, "c": None}, None),
        (2, EMPTY, {"b": OLD, "c": NEW}, "c"),
        (3, EMPTY, {"b": OLD, "c": None}, None),
        (3, EMPTY, {"b": OLD, "c": EMPTY}, "b"),
        # Another venue's log is ignored, unless that committer is needed to settle.
        (2, OLD, {"b": FOREIGN, "c": OLD}, ""),
        (2, OLD, {"b": FOREIGN}, "b"),
        # A new venue.
        (1, EMPTY, {}, ""),
        (1, EMPTY, {"b": EMPTY}, ""),
        (1, EMPTY, {"b": None}, None),
        (2, EMPTY, {"b": EMPTY, "c": EMPTY}, ""),
    ],
)
def test_repair_chooses_a_log_with_all_settled_records(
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
        # The settle level of the lost epoch applies, not the newly configured one.
        (2, EMPTY, {"b": LEVEL_1}, "b"),
    ],
)
def test_possibly_incomplete_log_requires_an_accepted_loss(
    level: int, own: LogState, others: dict[str, LogState | None], chosen: str
) -> None:
    with pytest.raises(LogLostError):
        choose_source(own, others, level, accepted=False)
    assert choose_source(own, others, level, accepted=True) == chosen
