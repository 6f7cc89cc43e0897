"""The effect of a stall on one connection."""

from ordinal.gateway.order_entry.admission import StallGate
from tests.gateway.sessions.delivery.detector import MS, make_detector


def headlines(gate: StallGate, is_input_delayed: bool, now_ms: int) -> list[bytes]:
    return [body.split(b"148=")[1].split(b"\x01")[0] for _, body in gate.check(is_input_delayed, now_ms * MS)]


def test_gate_stays_closed_for_input_that_waited_during_the_stall() -> None:
    detector = make_detector()
    gate = StallGate(detector)
    assert headlines(gate, False, 0) == []
    detector.on_heartbeat("sym-2", 7, 7, 3_000 * MS)
    gate.on_input_delayed(3_100 * MS)
    assert headlines(gate, True, 3_250) == [b"GATE_CLOSED"]
    for now_ms in (4_000, 4_250):
        detector.on_heartbeat("sym-1", 8, 8, now_ms * MS)
    assert headlines(gate, False, 4_500) == []
    assert gate.closed_partitions(4_500 * MS) == ["sym-1"]
    assert headlines(gate, False, 4_750) == [b"GATE_OPEN"]
    assert gate.closed_partitions(4_750 * MS, age_ns=500 * MS) == []
    assert gate.closed_partitions(4_750 * MS, age_ns=501 * MS) == ["sym-1"]


def test_blocked_connection_times_out_without_progress_and_sooner_during_a_stall() -> None:
    gate = StallGate(make_detector())
    gate.check(False, 0)
    assert [gate.check_blocked(("journal", end), 750) for end in (1, 1, 2, 2, 2, 2)] == [False] * 5 + [True]
    gate.check(False, 4_000 * MS)
    assert [gate.check_blocked(None, 750) for _ in range(3)] == [False] * 3
    assert [gate.check_blocked(("journal", 3), 750) for _ in range(3)] == [False, False, True]


def test_blocked_connection_outlasts_a_leader_election_even_during_a_stall() -> None:
    gate = StallGate(make_detector())
    gate.check(False, 0)
    assert headlines(gate, False, 4_000) == [b"GATE_CLOSED", b"GATE_CLOSED"]
    assert [gate.check_blocked(("journal", 1), 750, election_ms=2_000) for _ in range(9)] == [False] * 8 + [True]
