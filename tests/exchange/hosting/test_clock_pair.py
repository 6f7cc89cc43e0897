"""Two clock replicas produce the same ticks as one."""

from exchange.hosting.clock_driver import Clock
from exchange.records.positions import StreamEnd


def test_clock_does_not_tick_before_observing_the_stream_end() -> None:
    assert Clock().tick(StreamEnd(0)) is None


def test_replicas_publish_a_tick_at_the_same_position() -> None:
    first, second = Clock(), Clock()
    for clock in (first, second):
        clock.between_ticks(StreamEnd(7))
    assert first.tick(StreamEnd(7)) == 7
    # The first replica's tick was appended at position 7, and the second sees it just before its own tick.
    assert second.tick(StreamEnd(8)) == 7


def test_lagging_clock_resumes_at_the_stream_end() -> None:
    clock = Clock()
    clock.between_ticks(StreamEnd(7))
    assert clock.tick(StreamEnd(7)) == 7
    clock.between_ticks(StreamEnd(40))
    assert clock.tick(StreamEnd(40)) == 40


def test_clock_ticks_at_the_surviving_end_after_truncation() -> None:
    clock = Clock()
    clock.between_ticks(StreamEnd(7))
    assert clock.tick(StreamEnd(5)) == 5
    clock.between_ticks(StreamEnd(5))
    assert clock.tick(StreamEnd(5)) == 5
