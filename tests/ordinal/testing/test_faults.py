"""The fault filter changes exactly the scripted messages."""

import pytest

from ordinal.testing.faults import DelayReports, Disconnect, Fault, FaultFilter, FaultScript, RejectOrder, SkipReport
from tests.kit.fix_client import framed

HEARTBEAT = framed("35=0|56=A|")


def build_scripts(*faults: Fault) -> dict[str, FaultScript]:
    scripts = {"A": FaultScript(), "B": FaultScript()}
    for fault in faults:
        scripts["A"].add(fault)
    return scripts


def order(cl_ord_id: int, more: str = "", sender: str = "A", version: str = "FIX.4.4") -> bytes:
    return framed(f"35=D|49={sender}|11={cl_ord_id}|{more}", version)


def report(number: int, more: str = "", target: str = "A") -> bytes:
    return framed(f"35=8|56={target}|34={number}|{more}")


@pytest.mark.parametrize("version", ["FIX.4.2", "FIX.4.4", "FIXT.1.1"])
def test_only_the_nth_order_is_changed_however_the_input_is_split(version: str) -> None:
    uncounted = order(7, sender="B") + order(8, "43=Y|") + framed("35=F|49=A|11=9|")
    data = order(1) + uncounted + order(2, version=version) + order(3)
    for size in (1, 7, len(data)):
        faults = FaultFilter(build_scripts(RejectOrder(2), SkipReport(1)))
        sent = b"".join(faults.filter_inbound(data[at : at + size]) for at in range(0, len(data), size))
        assert sent == order(1) + uncounted + order(2, "211=1|", version=version) + order(3)


def test_rejected_order_is_changed_again_when_it_is_resent_on_another_connection() -> None:
    scripts = build_scripts(RejectOrder(1))
    FaultFilter(scripts).filter_inbound(order(1))
    assert FaultFilter(scripts).filter_inbound(order(1, "43=Y|") + order(1)) == order(1, "43=Y|211=1|") + order(1)


def test_garbled_input_is_neither_counted_nor_repaired() -> None:
    scripts = build_scripts(RejectOrder(1))
    for garbled in (order(1).replace(b"11=1", b"11=2"), order(1).replace(b"\x019=", b"\x019=1"), b"x" * 2**21):
        assert FaultFilter(scripts).filter_inbound(garbled) == garbled
    assert scripts["A"].pending == [RejectOrder(1)]


def test_skipped_report_passes_when_it_is_resent() -> None:
    faults = FaultFilter(build_scripts(SkipReport(2), SkipReport(3)))
    data = [report(1), HEARTBEAT, report(1, target="B"), report(2), report(2, "43=Y|"), report(3), report(4)]
    assert [delivery.data for delivery in faults.filter_outbound(b"".join(data), 0)] == [*data[:3], data[4], data[6]]


def test_nothing_passes_or_is_counted_after_a_disconnect() -> None:
    scripts = build_scripts(Disconnect(2), SkipReport(3))
    faults = FaultFilter(scripts)
    assert faults.filter_outbound(report(1) + report(2) + report(3) + HEARTBEAT, 5) == [(5, report(1))]
    assert (faults.must_disconnect, faults.filter_inbound(order(1))) == (True, b"")
    assert scripts["A"].pending == [SkipReport(3)]


def test_delay_applies_to_reports_until_it_is_replaced() -> None:
    scripts = build_scripts(DelayReports(1.5))
    faults = FaultFilter(scripts)
    assert faults.filter_outbound(report(1) + HEARTBEAT, 10) == [(11.5, report(1)), (10, HEARTBEAT)]
    scripts["A"].add(DelayReports(0))
    assert faults.filter_outbound(report(2), 20) == [(20, report(2))]


def test_fault_that_could_never_occur_is_rejected() -> None:
    with pytest.raises(ValueError, match=r"^SkipReport: nth is 0; allowed: an integer from 1$"):
        SkipReport(0)
    with pytest.raises(ValueError, match=r"^DelayReports: seconds is -1; allowed: 0 to 3600$"):
        DelayReports(-1)
