"""A round's clock, and the addresses that a game remembers."""

from datetime import UTC, datetime, timedelta

from ordinal.game.sharing import group_address
from ordinal.game.state import Round


def read_clock(starts: list[tuple[int, int]], times: list[int]) -> list[int]:
    """Return the readings of a round of 180 s. All numbers are seconds."""

    def at(seconds: int) -> datetime:
        return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)

    stored = [(at(time), 1000 * elapsed) for time, elapsed in starts]
    played = Round(number=1, serial=1, listed_at=at(0), elapsed_ms=180_000, starts=stored)
    return [played.read_clock(at(time)) // 1000 for time in times]


def test_clock_stands_still_until_it_restarts() -> None:
    assert read_clock([(10, 0), (100, 30)], [9, 20, 41, 99, 100, 105, 999]) == [0, 10, 30, 30, 30, 35, 180]
    assert read_clock([(10, 0), (100, 0)], [11, 99, 101]) == [0, 0, 1]  # a crash before the first save
    assert read_clock([(100, 0), (50, 30)], [49, 51, 120]) == [0, 31, 100]  # the system clock was set back


def test_ipv6_addresses_are_grouped_by_network() -> None:
    addresses = "2001:db8::1", "2001:db8::2:1", "192.0.2.1"
    assert [*map(group_address, addresses)] == ["2001:db8::/64", "2001:db8::/64", "192.0.2.1"]
