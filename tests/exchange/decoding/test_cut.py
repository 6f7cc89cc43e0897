"""The cut schedule."""

from exchange.decoding.runner import CutSchedule
from exchange.records.positions import Position
from exchange.runtime.times import LogTimeNs

SECOND = 1_000_000_000


def cuts(runs: list[tuple[int, int]], records: int, seconds: int) -> list[int]:
    """Return the cut positions for runs given as (position, second)."""
    schedule = CutSchedule(records, seconds)
    return [position for position, at in runs if schedule.due(Position(position), LogTimeNs(at * SECOND))]


def test_cut_is_due_when_the_position_crosses_an_interval() -> None:
    runs = [(0, 0), (7, 0), (12, 0), (19, 0), (20, 0), (47, 0), (49, 0)]
    assert cuts(runs, records=10, seconds=60) == [12, 20, 47]


def test_cut_is_due_when_sequencing_time_crosses_an_interval() -> None:
    runs = [(0, 3), (1, 59), (2, 60), (3, 61), (4, 200), (5, 239)]
    assert cuts(runs, records=1000, seconds=60) == [2, 4]


def test_cut_positions_do_not_depend_on_the_start_position() -> None:
    runs = [(position * 3, position // 7) for position in range(400)]
    whole = cuts(runs, records=100, seconds=5)
    for start in range(1, 399, 13):
        later = cuts(runs[start:], records=100, seconds=5)
        assert later == [position for position in whole if position > runs[start][0]]
    assert len(whole) > 15
