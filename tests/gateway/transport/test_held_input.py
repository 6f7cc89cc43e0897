"""Held input keeps its order and its age, and decides when the socket is no longer read."""

import pytest

from exchange.runtime.times import Instant, MonotonicNs, UtcNs
from gateway.transport.held_input import HeldInput, PauseReason

NOW = Instant(monotonic=MonotonicNs(900), wall=UtcNs(0))


def hold(data: bytes, *reasons: PauseReason) -> HeldInput:
    held = HeldInput()
    held.data += data
    for reason in reasons:
        held.pause(reason)
    return held


def test_every_slice_has_the_age_of_the_oldest_input() -> None:
    held, seen = hold(b"abc"), []
    held.start_waiting(MonotonicNs(100))
    held.data += b"de"
    held.start_waiting(MonotonicNs(200))
    while held.data:
        held.process_slice(2, lambda data, _: seen.append((data, held.since)), NOW)
    assert seen == [(b"ab", 100), (b"cd", 100), (b"e", 100)]
    assert held.since is None


@pytest.mark.parametrize(("data", "was_dropped"), [(b"ab", False), (b"abc", True)])
def test_only_input_behind_the_current_slice_counts_as_dropped(data: bytes, was_dropped: bool) -> None:
    held = hold(data)
    held.start_waiting(MonotonicNs(100))
    held.process_slice(2, lambda *_: held.drop(), NOW)
    held.drop()
    assert (bytes(held.data), held.since, held.was_dropped) == (b"", None, was_dropped)


def test_pause_lasts_until_its_last_reason_is_cleared() -> None:
    held = hold(b"", PauseReason.JOURNAL, PauseReason.JOURNAL, PauseReason.OUTBOUND_BYTES)
    assert (held.is_paused, held.is_paused_by_unread_output) == (True, True)
    held.resume(PauseReason.OUTBOUND_BYTES)
    held.resume(PauseReason.RESET)
    assert (held.is_paused, held.is_paused_by_unread_output) == (True, False)
    held.resume(PauseReason.JOURNAL)
    assert not held.is_paused


@pytest.mark.parametrize(
    ("size", "reasons", "is_authenticated", "must_stop"),
    [
        (262_143, [PauseReason.ALLOWANCE], True, False),
        (262_144, [], True, True),
        (1, [], False, False),
        (0, [PauseReason.ALLOWANCE], False, True),
        (0, [PauseReason.CREDENTIALS], True, True),
    ],
)
def test_only_a_client_that_has_logged_on_is_read_during_a_pause(
    size: int, reasons: list[PauseReason], is_authenticated: bool, must_stop: bool
) -> None:
    assert hold(bytes(size), *reasons).must_stop_reading(is_authenticated) is must_stop
