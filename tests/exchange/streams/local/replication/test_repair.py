"""Which copy of a log a start goes on with: none that may lack a settled record, unless that is accepted."""

import pytest

from exchange.records.positions import Epoch, Nanoseconds
from exchange.streams.local.replication.repair import LogLostError, choose_copy
from exchange.streams.local.storage.lineage import Held, Start, latest, shared_end

FIRST, SECOND, THIRD = (Start(Epoch(epoch), 100 * (epoch - 1), Nanoseconds(epoch), 3) for epoch in (1, 2, 3))
OLD = Held((FIRST, SECOND), 250)
LONG = Held((FIRST, SECOND), 280)
NEW = Held((FIRST, SECOND, THIRD), 260)
EMPTY = Held()
OTHERS = Held((Start(Epoch(1), 0, Nanoseconds(9), 3), THIRD), 900)
ALONE = Held((FIRST, SECOND._replace(settle_level=1)), 250)
"""Last led by a sequencer that settled by itself."""
PART = Held((FIRST, SECOND, THIRD), 230, whole=False)


@pytest.mark.parametrize(
    ("one", "other", "shared"),
    [
        (OLD, LONG, 250),
        (LONG, NEW, 200),
        (NEW, Held((FIRST,), 90), 90),
        (NEW, Held((FIRST, Start(Epoch(2), 100, Nanoseconds(9), 3)), 150), 100),
        (NEW, Held((Start(Epoch(1), 0, Nanoseconds(9), 3),), 50), 0),
        (NEW, EMPTY, 0),
    ],
)
def test_copies_are_the_same_up_to_where_one_of_them_began_otherwise(one: Held, other: Held, shared: int) -> None:
    assert (shared_end(one, other), shared_end(other, one)) == (shared, shared)


def test_the_latest_epoch_counts_for_more_than_a_long_tail() -> None:
    assert latest({"a": OLD, "b": LONG, "c": NEW}) == "c"
    assert latest({"a": OLD, "b": LONG}) == "b"


@pytest.mark.parametrize(
    ("level", "own", "others", "chosen"),
    [
        # The own log has all that was settled, but who settles with it must be there.
        (2, OLD, {"b": LONG}, ""),
        (2, NEW, {"b": EMPTY}, ""),
        (2, NEW, {"b": None}, None),
        (2, OLD, {"b": OLD, "c": None}, ""),
        (3, OLD, {"b": OLD, "c": None}, None),
        # It is gone, never finished, or older than another.
        (2, EMPTY, {"b": OLD}, "b"),
        (2, PART, {"b": OLD}, "b"),
        (2, OLD, {"b": NEW}, "b"),
        (2, EMPTY, {"b": OLD, "c": None}, None),
        (2, EMPTY, {"b": OLD, "c": NEW}, "c"),
        (3, EMPTY, {"b": OLD, "c": None}, None),
        (3, EMPTY, {"b": OLD, "c": EMPTY}, "b"),
        # A directory of another venue is as good as none, unless nothing can be settled without it.
        (2, OLD, {"b": OTHERS, "c": OLD}, ""),
        (2, OLD, {"b": OTHERS}, "b"),
        # Nobody has ever written anything.
        (1, EMPTY, {}, ""),
        (1, EMPTY, {"b": EMPTY}, ""),
        (1, EMPTY, {"b": None}, None),
        (2, EMPTY, {"b": EMPTY, "c": EMPTY}, ""),
    ],
)
def test_a_start_takes_a_log_that_has_all_that_was_settled(
    level: int, own: Held, others: dict[str, Held | None], chosen: str | None
) -> None:
    assert choose_copy(own, others, level, accepted=False) == chosen


@pytest.mark.parametrize(
    ("level", "own", "others", "left"),
    [
        (1, EMPTY, {"b": NEW}, "b"),
        (1, PART, {}, ""),
        (2, EMPTY, {"b": OLD, "c": EMPTY}, "b"),
        (2, EMPTY, {"b": OLD, "c": PART}, "c"),
        # What was promised counts, not what is to be promised from now on.
        (2, EMPTY, {"b": ALONE}, "b"),
    ],
)
def test_what_may_lack_a_settled_record_is_taken_only_when_that_is_accepted(
    level: int, own: Held, others: dict[str, Held | None], left: str
) -> None:
    with pytest.raises(LogLostError):
        choose_copy(own, others, level, accepted=False)
    assert choose_copy(own, others, level, accepted=True) == left
