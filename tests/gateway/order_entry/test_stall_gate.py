"""The effect of a stall on one connection."""

from gateway.order_entry.admission import CutOffDetector, StallGate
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


def test_gate_reopens_for_a_member_that_always_has_a_queue() -> None:
    detector = make_detector()
    gate = StallGate(detector)
    assert headlines(gate, False, 0) == []
    detector.on_heartbeat("sym-2", 7, 7, 3_000 * MS)
    gate.on_input_delayed(100 * MS)
    assert headlines(gate, True, 3_250) == [b"GATE_CLOSED"]
    for now_ms in (4_000, 4_250):
        detector.on_heartbeat("sym-1", 8, 8, now_ms * MS)
    gate.on_input_processed(4_249 * MS)
    assert headlines(gate, True, 5_000) == []
    gate.on_input_processed(4_250 * MS)
    assert headlines(gate, True, 5_250) == [b"GATE_OPEN"]


def test_gateway_is_cut_off_only_while_no_journal_makes_progress() -> None:
    detector = CutOffDetector(750)
    assert [detector.check(False, False, 250) for _ in range(4)] == [False] * 4
    progress = (False, False, True, False, False, False)
    assert [detector.check(True, has_progressed, 250) for has_progressed in progress] == [False] * 5 + [True]


def test_more_frequent_checks_do_not_cut_a_gateway_off_sooner() -> None:
    """The gateway checks more often while the ledger may be behind."""
    detector = CutOffDetector(750)
    assert [detector.check(True, False, 100) for _ in range(8)] == [False] * 7 + [True]
