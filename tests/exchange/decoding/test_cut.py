"""When a copy takes a cut, and what the cut says."""

from exchange.decoding.cut import CutSchedule
from exchange.records.positions import Nanoseconds, Position

SECOND = 1_000_000_000


def cuts(runs: list[tuple[int, int]], records: int, seconds: int) -> list[int]:
    """The positions, out of (position, second) of each run, before which a copy cuts."""
    schedule = CutSchedule(records, seconds)
    return [position for position, at in runs if schedule.due(Position(position), Nanoseconds(at * SECOND))]


def test_a_cut_lies_between_the_runs_that_a_multiple_of_the_interval_lies_between() -> None:
    runs = [(0, 0), (7, 0), (12, 0), (19, 0), (20, 0), (47, 0), (49, 0)]
    assert cuts(runs, records=10, seconds=60) == [12, 20, 47]


def test_time_alone_makes_a_cut_due_by_the_sequencing_time_of_records() -> None:
    runs = [(0, 3), (1, 59), (2, 60), (3, 61), (4, 200), (5, 239)]
    assert cuts(runs, records=1000, seconds=60) == [2, 4]


def test_replicas_cut_at_the_same_positions_wherever_each_began_to_read() -> None:
    runs = [(position * 3, position // 7) for position in range(400)]
    whole = cuts(runs, records=100, seconds=5)
    for start in range(1, 399, 13):
        later = cuts(runs[start:], records=100, seconds=5)
        assert later == [position for position in whole if position > runs[start][0]]
    assert len(whole) > 15
