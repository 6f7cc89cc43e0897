"""Tests that resend ranges are served in order, with gap fills between resent messages."""

import pytest

from gateway.fix.session.sent_messages import GapFill, Resends


def resends(*ranges: tuple[int, int]) -> Resends:
    queue = Resends()
    for begin, end in ranges:
        queue.add(begin, end)
    return queue


def test_range_without_resends_is_one_gap_fill() -> None:
    queue = resends((1, 2))
    assert (queue.active, queue.current) == (True, (1, 2))
    assert queue.finish() == GapFill(1, 3)
    assert (queue.active, queue.current) == (False, None)


def test_a_range_is_covered_in_order() -> None:
    queue = resends((1, 7))
    assert (queue.advance_past(3), queue.current) == (GapFill(1, 3), (4, 7))
    assert (queue.advance_past(4), queue.current) == (None, (5, 7))
    assert queue.finish() == GapFill(5, 8)


def test_range_ending_in_resend_needs_no_final_gap_fill() -> None:
    queue = resends((2, 2))
    assert (queue.advance_past(2), queue.finish()) == (None, None)


def test_ranges_are_queued() -> None:
    queue = resends((2, 2), (1, 3))
    assert queue.waiting == 1
    queue.advance_past(2)
    assert (queue.finish(), queue.current, queue.waiting) == (None, (1, 3), 0)
    queue.clear()
    assert (queue.active, queue.waiting) == (False, 0)


def test_out_of_range_or_out_of_order_resend_raises() -> None:
    queue = resends((1, 3))
    queue.advance_past(2)
    for number in (1, 2, 4):
        with pytest.raises(ValueError, match=f"message {number} is not the next one to resend"):
            queue.advance_past(number)
