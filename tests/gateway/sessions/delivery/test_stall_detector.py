"""Stall detection from heartbeats."""

from unittest.mock import AsyncMock, Mock, call

import pytest

from exchange.records.codec import encode
from exchange.records.positions import StreamEnd
from exchange.records.trading.user_stream import FeedHeartbeat
from exchange.runtime.times import Instant
from exchange.streams.api import StreamBatch
from gateway.limits import GatewayLimits
from gateway.sessions.delivery.dispatcher import ReportDispatcher
from tests.gateway.sessions.delivery.detector import MS, make_detector


def test_only_the_silent_partition_stalls_and_it_reopens_after_a_delay() -> None:
    detector = make_detector()
    detector.on_heartbeat("sym-1", 7, 7, 0)
    detector.on_heartbeat("sym-2", 7, 7, 2_000 * MS)
    assert detector.stalled_partitions(3_000 * MS) == []
    assert detector.stalled_partitions(3_001 * MS) == ["sym-1"]
    detector.on_heartbeat("sym-1", 8, 8, 4_000 * MS)
    detector.on_heartbeat("sym-1", 9, 9, 4_249 * MS)
    assert detector.stalled_partitions(4_249 * MS) == ["sym-1"]
    detector.on_heartbeat("sym-1", 10, 10, 4_250 * MS)
    assert detector.stalled_partitions(4_250 * MS) == []
    assert detector.stalled_partitions(4_900 * MS, since=4_249 * MS) == ["sym-1"]
    assert detector.stalled_partitions(4_900 * MS, since=4_250 * MS) == []


def test_the_quick_check_is_at_most_10_ms_late() -> None:
    detector = make_detector()
    times_ms = (0, 2_995, 3_004, 3_005, 3_006)
    assert [detector.is_any_stalled(time * MS) for time in times_ms] == [False, False, False, True, True]


def test_heartbeats_that_waited_for_a_suspended_gateway_do_not_reopen_the_gate() -> None:
    detector = make_detector()
    assert detector.stalled_partitions(0) == []
    for tick_time in range(0, 500 * MS, 100 * MS):
        detector.on_heartbeat("sym-1", tick_time, tick_time, 9_000 * MS)
    assert detector.stalled_partitions(10_000 * MS) == ["sym-1", "sym-2"]


def test_a_lagging_partition_stalls_although_heartbeats_arrive() -> None:
    detector = make_detector()
    detector.on_heartbeat("sym-1", 0, 0, 0)  # the lag of the first heartbeat would be capped
    detector.on_heartbeat("sym-1", 0, 2_900 * MS, 0)
    assert detector.stalled_partitions(100 * MS) == []
    detector.on_heartbeat("sym-1", 100 * MS, 3_200 * MS, 300 * MS)
    assert detector.stalled_partitions(900 * MS) == ["sym-1"]


def test_the_status_is_unknown_until_the_first_heartbeat_or_the_timeout() -> None:
    detector = make_detector()
    assert not detector.is_initialized(0)
    detector.on_heartbeat("sym-1", 7, 7, 100 * MS)
    assert not detector.is_initialized(3_000 * MS)
    assert detector.is_initialized(3_001 * MS)
    assert detector.stalled_partitions(3_001 * MS) == ["sym-2"]


def test_the_receive_time_does_not_follow_a_wall_clock_that_was_set_back() -> None:
    detector = make_detector()
    detector.on_heartbeat("sym-1", 500, 500, 0)
    assert [detector.receive_time("sym-1", wall_time) for wall_time in (20, 600)] == [500, 600]


def test_a_recent_tick_reopens_the_gate_without_another_heartbeat() -> None:
    detector = make_detector()
    assert detector.stalled_partitions(0) == []
    detector.on_heartbeat("sym-1", 9_000 * MS, 9_000 * MS, 9_000 * MS)
    detector.on_heartbeat("sym-2", 1_000 * MS, 1_000 * MS, 9_000 * MS)  # it waited in the gateway's socket
    detector.reopen_recovered(9_249 * MS, 9_249 * MS)
    assert detector.stalled_partitions(9_249 * MS) == ["sym-1", "sym-2"]
    detector.reopen_recovered(9_250 * MS, 9_250 * MS)
    assert detector.stalled_partitions(9_250 * MS) == ["sym-2"]
    assert detector.stalled_partitions(9_300 * MS, since=9_249 * MS) == ["sym-1", "sym-2"]


@pytest.mark.parametrize(("age_ms", "is_used"), [(-1, False), (0, True), (1_500, True), (1_501, False)])
def test_a_stored_heartbeat_is_used_only_if_recent(age_ms: int, is_used: bool) -> None:
    detector = make_detector()
    detector.on_heartbeat("sym-2", 7, 7, 0)
    detector.on_stored_heartbeat("sym-1", 5_000 * MS, (5_000 + age_ms) * MS, 0)
    assert detector.is_initialized(0) == is_used
    assert detector.stalled_partitions(1_501 * MS) == (["sym-1"] if age_ms == 1_500 else [])


def test_first_heartbeat_from_before_a_restart_leaves_time_for_the_next() -> None:
    """The venue was stopped for just less than the timeout, with a tick still on its way."""
    detector = make_detector()
    detector.on_heartbeat("sym-2", 7, 7, 0)
    detector.on_heartbeat("sym-1", 5_000 * MS, 7_990 * MS, 0)
    assert detector.is_initialized(0)
    assert detector.stalled_partitions(1_500 * MS) == []
    assert detector.stalled_partitions(1_501 * MS) == ["sym-1"]


def test_gateway_that_starts_during_a_backlog_keeps_its_gate_closed() -> None:
    detector = make_detector()
    assert detector.stalled_partitions(0) == []
    for now_ms in (4_000, 5_000, 6_000):
        detector.on_heartbeat("sym-1", (now_ms - 2_900) * MS, now_ms * MS, now_ms * MS)
        assert "sym-1" in detector.stalled_partitions(now_ms * MS)


async def test_a_starting_gateway_reads_the_last_stored_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gateway.sessions.delivery.dispatcher.instant", lambda: Instant(0, 5_100 * MS))
    read_stream = AsyncMock(return_value=StreamBatch([encode(FeedHeartbeat(20, 5_000 * MS))], True))
    dispatcher = ReportDispatcher("user-1", Mock(read_stream=read_stream), [], make_detector(), Mock(), GatewayLimits())
    dispatcher.on_subscribed({"sym-1/*": StreamEnd(9), "sym-2/*": StreamEnd(4)})
    await dispatcher.read_stored_heartbeats(["sym-1", "sym-2", "sym-3"])
    assert read_stream.call_args_list == [call("user-1", "sym-1/*", 8), call("user-1", "sym-2/*", 3)]
    assert dispatcher.stalls.is_initialized(0)
