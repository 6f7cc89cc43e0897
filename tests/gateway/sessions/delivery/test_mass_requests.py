"""Mass cancel and mass status requests report each order once, followed by one accurate summary."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import asdict

from exchange.records.codec import encode
from exchange.records.trading.order_entry import (
    MassRequest,
    MassScope,
    MassStatusRequest,
    Side,
    decode_order_stream,
    is_request,
)
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import MassCanceled, MassResponse, MassStatusReported
from gateway.sessions.delivery.mass_requests import MAX_STATE_BYTES, MassRequests
from tests.gateway.messages.mass_answers import (
    ALL,
    AT,
    FULL_STATUS,
    NOTHING_YET,
    PART,
    PARTIAL_STATUS,
    REJECTED,
    REJECTED_IN_ONE,
)
from tests.kit.records import amend, mass_cancel, mass_status_request
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import NINE_O_CLOCK, text

SECOND = 1_000_000_000
TIME = "60=20260105-09:00:00|"
TARGETS = ("sym-1", "sym-2")
CANCEL = mass_cancel("MC1", targets=TARGETS, msg_seq_num=9)
STATUS = mass_status_request(
    "MS1", scope=MassScope.SYMBOL, symbol="ABC", side=Side.SELL, targets=TARGETS, msg_seq_num=9
)


def echoed(request: MassStatusRequest) -> dict[str, Any]:
    """Return the fields of a request that its responses repeat."""
    return {name: value for name, value in asdict(request).items() if name != "payer"}


def canceled(cause: int, orders: int, **others: Any) -> MassCanceled:
    """Return a partition's response to CANCEL."""
    return MassCanceled(
        cause,
        ordinal=orders,
        transact_time=NINE_O_CLOCK + cause,
        participant="ACME",
        session="CL1",
        orders=orders,
        **asdict(CANCEL) | others,
    )


def status_reported(cause: int, orders: int, **others: Any) -> MassStatusReported:
    """Return a partition's response to STATUS."""
    return MassStatusReported(
        cause,
        ordinal=orders,
        transact_time=NINE_O_CLOCK,
        participant="ACME",
        session="CL1",
        orders=orders,
        **echoed(STATUS) | others,
    )


def saved_requests(requests: MassRequests) -> list[MassRequest]:
    return [decode_order_stream(encode(request)) for request, _, _ in msgspec.msgpack.decode(requests.state())]


def decoded(message: tuple[bytes, bytes] | None) -> tuple[str, str]:
    assert message is not None
    return message[0].decode(), text(message[1])


def test_final_response_sums_all_partitions() -> None:
    requests = MassRequests("CL1")
    requests.track(CANCEL, 0)
    assert requests.on_record("sym-2", canceled(50, 2), 1) is None
    assert decoded(requests.on_record("sym-1", canceled(40, 1), 1)) == ALL
    assert (requests.state(), requests.next_deadline()) == (b"", None)


def test_late_partition_causes_a_partial_and_then_a_final_response() -> None:
    requests = MassRequests("CL1", answer_s=5)
    requests.track(CANCEL, 10 * SECOND)
    assert requests.on_record("sym-2", canceled(50, 2), 11 * SECOND) is None
    assert requests.next_deadline() == 15 * SECOND
    assert requests.overdue(15 * SECOND - 1) == []
    assert list(map(decoded, requests.overdue(15 * SECOND))) == [PART]
    assert (requests.overdue(99 * SECOND), requests.next_deadline()) == ([], None)
    assert decoded(requests.on_record("sym-1", canceled(40, 1), 100 * SECOND)) == ALL


def test_timeout_without_any_response_does_not_report_success() -> None:
    requests = MassRequests("CL1")
    requests.track(CANCEL, 0)
    assert list(map(decoded, requests.overdue(5 * SECOND))) == [NOTHING_YET]


def test_reject_in_one_partition_is_reported_with_the_count_of_the_others() -> None:
    requests = MassRequests("CL1")
    requests.track(CANCEL, 0)
    requests.on_record("sym-2", canceled(50, 2), 1)
    rejected = canceled(40, 0, reject_reason=RejectReason.DUPLICATE_CL_ORD_ID)
    assert decoded(requests.on_record("sym-1", rejected, 1)) == REJECTED_IN_ONE


def test_invalid_request_is_rejected_by_the_home_partition_only() -> None:
    wrong = {"scope": 1, "symbol": "NONE", "side": 1, "targets": ("sym-1",), "reject_reason": 3, "detail": "NONE"}
    assert decoded(MassRequests("CL1").on_record("sym-1", canceled(40, 0, **wrong), 1)) == REJECTED


def test_mass_status_ends_with_a_separate_report() -> None:
    requests = MassRequests("CL1")
    assert requests.on_record("sym-1", status_reported(40, 1), 0) is None
    assert list(map(decoded, requests.overdue(5 * SECOND))) == [PARTIAL_STATUS]
    assert decoded(requests.on_record("sym-2", status_reported(50, 2), 6 * SECOND)) == FULL_STATUS


def test_open_request_is_restored_after_failover() -> None:
    first, second = MassRequests("CL1"), MassRequests("CL1")
    first.track(CANCEL, 0)
    first.on_record("sym-2", canceled(50, 2), 1)
    second.restore(first.state(), 100 * SECOND)
    assert second.state() == first.state()
    assert second.next_deadline() == 105 * SECOND
    assert decoded(second.on_record("sym-1", canceled(40, 1), 101 * SECOND)) == ALL


def test_state_keeps_the_oldest_requests_that_fit() -> None:
    requests = MassRequests("CL1")
    for number in range(5_000):
        requests.track(amend(CANCEL, msg_seq_num=number), 0)
    numbers = [request.msg_seq_num for request in saved_requests(requests)]
    assert numbers == list(range(len(numbers)))
    assert 0.9 * MAX_STATE_BYTES < len(requests.state()) <= MAX_STATE_BYTES + 10


@pytest.mark.parametrize(
    ("answer", "request_"),
    [
        (canceled(50, 2), CANCEL),
        (status_reported(40, 0), STATUS),
        (canceled(40, 0, reject_reason=RejectReason.DUPLICATE_CL_ORD_ID), CANCEL),
        (status_reported(40, 0, reject_reason=RejectReason.THROTTLED), STATUS),
    ],
)
def test_request_is_reconstructed_from_its_first_response(answer: MassResponse, request_: MassRequest) -> None:
    requests = MassRequests("CL1")
    requests.on_record("sym-1", answer, 1)
    assert saved_requests(requests) == [request_]


def test_response_for_another_session_is_ignored() -> None:
    requests = MassRequests("CL2")
    assert requests.on_record("sym-1", canceled(40, 1), 1) is None
    assert requests.state() == b""


AT_LOGON = mass_status_request("LOGON-2", scope=MassScope.AT_LOGON, targets=TARGETS, msg_seq_num=9)
SINCE_LOGON = "37=NONE|17=0|150=I|39=8|584=LOGON-2|911=3|912=Y|55=[N/A]|54=7|151=0|14=0|6=0|"


def test_order_list_of_an_earlier_logon_is_ignored() -> None:
    request = echoed(AT_LOGON)
    requests = MassRequests("CL1")
    requests.track_logon_request(amend(AT_LOGON, request_id="LOGON-1"), 0)
    requests.track_logon_request(AT_LOGON, 0)
    assert requests.on_record("sym-1", status_reported(40, 7, **request | {"request_id": "LOGON-1"}), 1) is None
    assert (requests.awaits_order_list, requests.has_listed("sym-1")) == (True, False)
    assert requests.on_record("sym-1", status_reported(41, 1, **request), 1) is None
    assert (requests.awaits_order_list, requests.has_listed("sym-1"), requests.state()) == (True, True, b"")
    assert decoded(requests.on_record("sym-2", status_reported(50, 2, **request), 1)) == (
        "8",
        f"{SINCE_LOGON}{AT}58=LISTED: live orders of the session: 3|",
    )
    assert not requests.awaits_order_list


def test_logon_order_list_is_not_a_member_request() -> None:
    """It carries the MsgSeqNum of a member message, which must not count as sequenced because of it."""
    assert [is_request(request) for request in (STATUS, CANCEL, AT_LOGON)] == [True, True, False]


# End to end, from FIX request to FIX response


def with_orders() -> SansIoVenue:
    """Create a venue with live orders A1-A4 (CL1), B1 (CL2) and BOLT's C1. ABC and XYZ are in different partitions."""
    venue = SansIoVenue()
    for name, cl_ord_id, symbol, side, price, time_in_force in (
        ("CL1", "A1", "ABC", 1, "9.80", 0), ("CL1", "A2", "XYZ", 2, "9.90", 1), ("CL1", "A3", "ABC", 1, "9.90", 1),
        ("CL1", "A4", "ABC", 2, "10.10", 0), ("CL2", "B1", "ABC", 1, "9.85", 0), ("CL3", "C1", "ABC", 1, "9.70", 0),
    ):  # fmt: skip
        venue.send(name, "D", f"11={cl_ord_id}|55={symbol}|54={side}|{TIME}38=5|40=2|44={price}|59={time_in_force}|")
    return venue


def summarize(reports: list[str]) -> list[str]:
    """Reduce each report to its type, IDs, mass cancel result and text."""
    return [
        " ".join(
            field for field in report.split("|") if field.partition("=")[0] in ("35", "11", "41", "531", "533", "58")
        )
        for report in reports
    ]


def test_mass_cancel_affects_only_the_sessions_orders_in_all_partitions() -> None:
    venue = with_orders()
    assert summarize(venue.send("CL1", "q", f"11=MC1|530=7|{TIME}")) == [
        "35=8 11=A3 58=MASS_CANCEL MC1",
        "35=8 11=A1 58=MASS_CANCEL MC1",
        "35=8 11=A4 58=MASS_CANCEL MC1",
        "35=8 11=A2 58=MASS_CANCEL MC1",
        "35=r 11=MC1 531=7 533=4",
    ]
    assert (venue.receive("CL2"), venue.receive("CL3")) == ([], [])
    assert summarize(venue.send("CL1", "q", f"11=MC2|530=7|{TIME}")) == ["35=r 11=MC2 531=7 533=0"]
    assert summarize(venue.send("CL1", "q", f"11=MC2|530=1|55=ABC|{TIME}")) == [
        "35=r 11=MC2 531=0 533=0 58=DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before"
    ]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


def test_participant_wide_mass_cancel_is_reported_once_to_both_sessions() -> None:
    venue = with_orders()
    venue.entitled = ("CL2",)
    assert summarize(venue.send("CL2", "q", f"11=MC1|530=1|55=ABC|54=1|{TIME}")) == [
        "35=8 11=A3 58=MASS_CANCEL MC1",
        "35=8 11=B1 58=MASS_CANCEL MC1",
        "35=8 11=A1 58=MASS_CANCEL MC1",
        "35=r 11=MC1 531=1 533=3",
    ]
    assert summarize(venue.receive("CL1")) == ["35=8 11=A3 58=MASS_CANCEL MC1", "35=8 11=A1 58=MASS_CANCEL MC1"]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


def test_recovered_partition_cancels_before_later_orders() -> None:
    venue = with_orders()
    venue.is_down = "sym-2"
    assert len(venue.send("CL1", "q", f"11=MC1|530=7|{TIME}")) == 3
    assert venue.send("CL1", "D", f"11=A5|55=XYZ|54=1|{TIME}38=5|40=2|44=9.90|") == []
    venue.wait(5)
    assert summarize(venue.receive("CL1")) == ["35=r 11=MC1 531=0 533=3 58=PARTIAL: sym-2 pending"]
    venue.bring_up()
    canceled_then, answer, accepted = venue.receive("CL1")
    assert summarize([canceled_then, answer]) == ["35=8 11=A2 58=MASS_CANCEL MC1", "35=r 11=MC1 531=7 533=4"]
    assert "|150=0|39=0|11=A5|" in accepted, "it did not trade with A2"


def test_mass_status_reports_each_live_order_and_then_the_total() -> None:
    venue = with_orders()
    *orders, last = venue.send("CL1", "AF", "584=MS1|585=7|")
    assert [(report.split("|")[5], "|584=MS1|" in report) for report in orders] == [
        ("11=A3", True), ("11=A1", True), ("11=A4", True), ("11=A2", True),
    ]  # fmt: skip
    assert last == f"35=8|37=NONE|17=0|150=I|39=8|584=MS1|911=4|912=Y|55=[N/A]|54=7|151=0|14=0|6=0|{AT}"
    (last,) = venue.send("CL3", "AF", "584=MS1|585=1|55=XYZ|54=1|")
    assert last == f"35=8|37=NONE|17=0|150=I|39=8|584=MS1|911=0|912=Y|55=XYZ|54=1|151=0|14=0|6=0|{AT}"


@pytest.mark.parametrize(
    ("msg_type", "body", "tags"),
    [
        ("q", "11=MC1|530=8|", "371=530|372=q|373=5"),
        ("q", "11=MC1|530=1|", "371=55|372=q|373=1"),
        ("q", "11=MC1|530=7|54=Z|", "371=54|372=q|373=5"),
        ("q", f"11={'X' * 65}|530=7|", "371=11|372=q|373=5"),
        ("q", "530=7|", "371=11|372=q|373=1"),
        ("AF", "584=MS1|585=11|", "371=585|372=AF|373=5"),
        ("AF", f"584={'X' * 65}|585=7|", "371=584|372=AF|373=5"),
    ],
)
def test_protocol_violation_gets_a_session_reject(msg_type: str, body: str, tags: str) -> None:
    (reject,) = SansIoVenue().send("CL1", msg_type, body + TIME if msg_type == "q" else body)
    assert reject.startswith("35=3|")
    assert f"|{tags}|" in reject
