"""Binary search in a log whose oldest records are removed."""

import pytest

from exchange.streams.api import HistoryRemovedError
from exchange.streams.search import LogSearch, find_first


@pytest.mark.parametrize(
    ("retained_from", "wanted", "found"), [(0, 0, 0), (0, 7, 7), (3, 7, 7), (3, 1, 3), (3, 12, 10), (10, 1, 10)]
)
def test_the_result_is_the_first_retained_match_or_the_end(retained_from: int, wanted: int, found: int) -> None:
    def is_reached(position: int) -> bool:
        if position < retained_from:
            raise HistoryRemovedError("removed")
        return position >= wanted

    assert find_first(10, is_reached) == found


def test_a_right_guess_at_the_start_takes_one_read() -> None:
    search, read = LogSearch(5, 1000, guess=5), []
    for position in search:
        read.append(position)
        search.answer(True)
    assert (read, search.found) == ([5], 5)
