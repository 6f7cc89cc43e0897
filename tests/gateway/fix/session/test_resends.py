"""Ranges to send again: everything between what is sent is covered by gap fills, in order."""

import pytest

from gateway.fix.session.resends import GapFill, Resends


def resends(*ranges: tuple[int, int]) -> Resends:
    queue = Resends()
    for begin, end in ranges:
        queue.add(begin, end)
    return queue


def test_a_range_in_which_nothing_is_sent_is_one_gap_fill() -> None:
    queue = resends((1, 2))
    assert (queue.active, queue.asked) == (True, (1, 2))
    assert queue.finish() == GapFill(1, 3)
    assert (queue.active, queue.asked) == (False, None)


def test_a_range_is_covered_in_order() -> None:
    queue = resends((1, 7))
    assert (queue.before(3), queue.asked) == (GapFill(1, 3), (4, 7))
    assert (queue.before(4), queue.asked) == (None, (5, 7))
    assert queue.finish() == GapFill(5, 8)


def test_a_range_that_ends_with_what_is_sent_needs_no_gap_fill_behind_it() -> None:
    queue = resends((2, 2))
    assert (queue.before(2), queue.finish()) == (None, None)


def test_ranges_wait_for_one_another() -> None:
    queue = resends((2, 2), (1, 3))
    assert queue.waiting == 1
    queue.before(2)
    assert (queue.finish(), queue.asked, queue.waiting) == (None, (1, 3), 0)
    queue.clear()
    assert (queue.active, queue.waiting) == (False, 0)


def test_what_is_not_of_the_range_or_comes_out_of_order_is_an_error() -> None:
    queue = resends((1, 3))
    queue.before(2)
    for number in (1, 2, 4):
        with pytest.raises(ValueError, match=f"message {number} is not the next one to send again"):
            queue.before(number)
