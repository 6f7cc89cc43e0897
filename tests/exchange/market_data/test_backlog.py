"""Which subscribers lose ground, and which hold too much of the shared output."""

import pytest

from exchange.market_data.backlog import MARKET_DATA_BACKLOG_BYTES, Backlog, SharedOutput


@pytest.mark.parametrize(
    ("read_per_s", "is_blocked", "lost_s"),
    [(0, True, 20), (9, True, 20), (11, True, 0), (0, False, 0)],
    ids=["does not read", "slower than the market", "faster than the market", "the venue does not send"],
)
def test_only_a_subscriber_that_is_slower_than_the_market_loses_ground(
    read_per_s: int, is_blocked: bool, lost_s: int
) -> None:
    backlog = Backlog[bytes](SharedOutput(), len)
    for second in range(20):
        count = 10_000 if second in (0, 10) else 10
        backlog.add(iter([b"x"] * count), count)
        for _ in range(read_per_s):
            backlog.pop()
        backlog.count_second(is_blocked, 0, 0)
    assert backlog.lost_s == lost_s


def test_subscriber_gains_ground_while_it_reads_one_long_message() -> None:
    backlog = Backlog[bytes](SharedOutput(), len)
    for second in range(20):
        backlog.add(iter([b"x"]), 1)
        backlog.count_second(True, 1_000, 2 * second)
    assert backlog.lost_s == 0


@pytest.mark.parametrize(
    ("taken", "late"),
    [((5, 15, 25, 35, 45), "....."), ((5, 5, 25, 35, 45), "....."), ((5, 6, 7, 25, 45), "..LL.")],
    ids=["always some in transit", "a hiccup", "behind, until it has caught up"],
)
def test_subscriber_is_late_while_old_data_is_in_its_socket(taken: tuple[int, ...], late: str) -> None:
    backlog, found = Backlog[bytes](SharedOutput(), len), ""
    for second, taken_bytes in enumerate(taken, 1):
        backlog.count_second(False, 10 * second, taken_bytes)
        found += "L" if backlog.is_late else "."
    assert found == late


def test_backlog_is_overrun_by_later_output_but_not_by_its_own_burst() -> None:
    output = SharedOutput(end=2 * MARKET_DATA_BACKLOG_BYTES)
    backlog = Backlog[bytes](output, len)
    backlog.add(iter([b"burst"]), output.end)
    output.end += MARKET_DATA_BACKLOG_BYTES
    assert not backlog.is_overrun
    output.end += 1
    assert backlog.is_overrun
    assert (backlog.pop(), backlog.pop(), backlog.unsent_bytes, backlog.is_overrun) == (b"burst", None, 0, False)
