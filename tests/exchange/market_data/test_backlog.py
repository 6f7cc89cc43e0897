"""Which subscribers lose ground, and which hold too much of the shared output."""

import pytest

from ordinal.exchange.market_data.backlog import MARKET_DATA_BACKLOG_BYTES, Backlog, SharedOutput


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
        backlog.count_second(is_blocked)
    assert backlog.lost_s == lost_s


def test_backlog_is_overrun_by_later_output_but_not_by_its_own_burst() -> None:
    output = SharedOutput(end=2 * MARKET_DATA_BACKLOG_BYTES)
    backlog = Backlog[bytes](output, len)
    backlog.add(iter([b"burst"]), output.end)
    output.end += MARKET_DATA_BACKLOG_BYTES
    assert not backlog.is_overrun
    output.end += 1
    assert backlog.is_overrun
    assert (backlog.pop(), backlog.pop(), backlog.unsent_bytes, backlog.is_overrun) == (b"burst", None, 0, False)
