"""Mass cancels and mass status requests: each order reported once, then one answer that is true when it is given."""

from typing import Any

import pytest

from exchange.records.codec import decode, encode
from exchange.records.kinds import Kind
from exchange.records.trading.order_entry import MassRequest, MassScope, is_request, mass_cancel, mass_status_request
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import MassCanceled, MassStatusReported
from gateway.sessions.mass_requests import KEPT_BYTES, MassRequests
from tests.gateway.fix.wire import NINE_O_CLOCK, text
from tests.gateway.sans_io_venue import VenueOfCores

SECOND = 1_000_000_000
TIME = "60=20260105-09:00:00|"
AT = "60=20260105-09:00:00.000000|"
TARGETS = ("sym-1", "sym-2")
CANCEL = mass_cancel(1, 9, "MC1", 7, None, None, False, TARGETS)
STATUS = mass_status_request(1, 9, "MS1", 1, "ABC", 2, False, TARGETS)


def canceled(cause: int, orders: int, **others: Any) -> tuple[Any, ...]:
    """The record of a partition's answer to CANCEL, as it is read."""
    head = (int(Kind.MASS_CANCELED), cause, orders, NINE_O_CLOCK + cause, "ACME", "CL1")
    return decode(encode(MassCanceled(*head, *CANCEL[1:9], orders, None, "")._replace(**others)))


def told(cause: int, orders: int, **others: Any) -> tuple[Any, ...]:
    """The record of a partition's answer to STATUS, as it is read."""
    head = (int(Kind.MASS_STATUS_REPORTED), cause, orders, NINE_O_CLOCK, "ACME", "CL1")
    return decode(encode(MassStatusReported(*head, *STATUS[1:9], orders, None, "")._replace(**others)))


def said(message: tuple[bytes, bytes] | None) -> tuple[str, str]:
    assert message is not None
    return message[0].decode(), text(message[1])


LAST_STATUS = "37=NONE|17=0|150=I|39=8|584=MS1|911={}|912=Y|55=ABC|54=2|151=0|14=0|6=0|"
ALL = ("r", f"37=sym-1-40|11=MC1|530=7|531=7|533=3|{AT}")
PART = ("r", f"37=sym-2-50|11=MC1|530=7|531=0|532=99|533=2|{AT}58=PARTIAL: sym-1 pending|")
NOTHING_YET = ("r", "37=NONE|11=MC1|530=7|531=0|532=99|533=0|58=PARTIAL: sym-1, sym-2 pending|")
REJECTED_IN_ONE = (
    "r",
    f"37=sym-1-40|11=MC1|530=7|531=0|532=99|533=2|{AT}58=DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before (sym-1)|",
)
REJECTED = (
    "r",
    f"37=sym-1-40|11=MC1|530=1|531=0|532=1|533=0|55=NONE|54=1|{AT}"
    "58=UNKNOWN_SYMBOL: Symbol(55) is no instrument of this venue (NONE)|",
)
ALL_TOLD = ("8", LAST_STATUS.format(3) + AT)
SOME_TOLD = ("8", f"{LAST_STATUS.format(1)}{AT}58=PARTIAL: sym-2 pending|")
ANSWERS = [ALL, PART, NOTHING_YET, REJECTED_IN_ONE, REJECTED, ALL_TOLD, SOME_TOLD]
"""(MsgType, body) of what the tests below see."""


def test_the_answer_comes_with_the_last_partition_and_adds_up_what_all_have_said() -> None:
    requests = MassRequests("CL1")
    requests.ask(encode(CANCEL), 0)
    assert requests.take("sym-2", canceled(50, 2), 1) is None
    assert said(requests.take("sym-1", canceled(40, 1), 1)) == ALL
    assert (requests.state(), requests.next_deadline()) == ((), None)


def test_a_partition_that_keeps_waiting_is_named_and_a_second_answer_follows_when_it_comes() -> None:
    requests = MassRequests("CL1", answer_s=5)
    requests.ask(encode(CANCEL), 10 * SECOND)
    assert requests.take("sym-2", canceled(50, 2), 11 * SECOND) is None
    assert requests.next_deadline() == 15 * SECOND
    assert requests.overdue(15 * SECOND - 1) == []
    assert list(map(said, requests.overdue(15 * SECOND))) == [PART]
    assert (requests.overdue(99 * SECOND), requests.next_deadline()) == ([], None)
    assert said(requests.take("sym-1", canceled(40, 1), 100 * SECOND)) == ALL


def test_nothing_is_called_done_while_nobody_has_answered() -> None:
    requests = MassRequests("CL1")
    requests.ask(encode(CANCEL), 0)
    assert list(map(said, requests.overdue(5 * SECOND))) == [NOTHING_YET]


def test_one_rejection_among_several_partitions_is_no_success_and_counts_what_the_others_did() -> None:
    requests = MassRequests("CL1")
    requests.ask(encode(CANCEL), 0)
    requests.take("sym-2", canceled(50, 2), 1)
    rejected = canceled(40, 0, reject_reason=RejectReason.DUPLICATE_CL_ORD_ID)
    assert said(requests.take("sym-1", rejected, 1)) == REJECTED_IN_ONE


def test_what_the_gateway_found_wrong_is_rejected_by_the_home_partition_alone() -> None:
    wrong = {"scope": 1, "symbol": "NONE", "side": 1, "targets": ("sym-1",), "reject_reason": 3, "detail": "NONE"}
    assert said(MassRequests("CL1").take("sym-1", canceled(40, 0, **wrong), 1)) == REJECTED


def test_the_last_status_report_is_one_of_its_own() -> None:
    requests = MassRequests("CL1")
    assert requests.take("sym-1", told(40, 1), 0) is None
    assert list(map(said, requests.overdue(5 * SECOND))) == [SOME_TOLD]
    assert said(requests.take("sym-2", told(50, 2), 6 * SECOND)) == ALL_TOLD


def test_another_gateway_goes_on_from_the_state() -> None:
    first, second = MassRequests("CL1"), MassRequests("CL1")
    first.ask(encode(CANCEL), 0)
    first.take("sym-2", canceled(50, 2), 1)
    second.restore(decode(encode(first.state())), 100 * SECOND)
    assert second.state() == first.state()
    assert second.next_deadline() == 105 * SECOND
    assert said(second.take("sym-1", canceled(40, 1), 101 * SECOND)) == ALL


def test_of_thousands_of_open_requests_the_state_has_the_oldest_as_far_as_a_record_has_room() -> None:
    requests = MassRequests("CL1")
    for number in range(5_000):
        requests.ask(encode(CANCEL._replace(msg_seq_num=number)), 0)
    numbers = [fields[2] for fields, _, _ in requests.state()]
    assert numbers == list(range(len(numbers)))
    assert 0.9 * KEPT_BYTES < len(encode(requests.state())) <= KEPT_BYTES + 10


@pytest.mark.parametrize(
    ("answer", "request_"),
    [
        (canceled(50, 2), CANCEL),
        (told(40, 0), STATUS),
        (canceled(40, 0, reject_reason=RejectReason.DUPLICATE_CL_ORD_ID), CANCEL),
        (canceled(40, 0, reject_reason=RejectReason.THROTTLED), CANCEL._replace(reject_reason=RejectReason.THROTTLED)),
    ],
)
def test_the_first_answer_is_enough_to_know_the_request(answer: tuple[Any, ...], request_: MassRequest) -> None:
    requests = MassRequests("CL1")
    requests.take("sym-1", answer, 1)
    ((known, _, _),) = requests.state()
    assert known == request_


def test_what_others_asked_for_is_not_answered_here() -> None:
    requests = MassRequests("CL2")
    assert requests.take("sym-1", canceled(40, 1), 1) is None
    assert requests.state() == ()


AT_LOGON = mass_status_request(1, 9, "LOGON-2", MassScope.AT_LOGON, None, None, False, TARGETS)
SINCE_LOGON = "37=NONE|17=0|150=I|39=8|584=LOGON-2|911=3|912=Y|55=[N/A]|54=7|151=0|14=0|6=0|"


def test_what_an_earlier_logon_was_to_be_followed_by_is_not_taken_for_an_answer_to_the_last() -> None:
    asked = dict(zip(MassStatusReported._fields[6:14], AT_LOGON[1:9], strict=True))
    requests = MassRequests("CL1")
    requests.ask_at_logon(AT_LOGON._replace(request_id="LOGON-1"), 0)
    requests.ask_at_logon(AT_LOGON, 0)
    assert requests.take("sym-1", told(40, 7, **asked | {"request_id": "LOGON-1"}), 1) is None
    assert (requests.awaits_orders, requests.has_listed("sym-1")) == (True, False)
    assert requests.take("sym-1", told(41, 1, **asked), 1) is None
    assert (requests.awaits_orders, requests.has_listed("sym-1"), requests.state()) == (True, True, ())
    assert said(requests.take("sym-2", told(50, 2, **asked), 1)) == (
        "8",
        f"{SINCE_LOGON}{AT}58=LISTED: live orders of the session: 3|",
    )
    assert not requests.awaits_orders


def test_what_a_gateway_asks_for_at_a_logon_is_no_message_of_the_member() -> None:
    """It carries the number of one, which must not pass for sequenced because of it."""
    assert [is_request(asked) for asked in (STATUS, CANCEL, AT_LOGON)] == [True, True, False]


# The whole way, from FIX to FIX


def with_orders() -> VenueOfCores:
    """A1 to A4 of CL1 and B1 of CL2 live, those of ACME; C1 is BOLT's. XYZ trades in another partition than ABC."""
    venue = VenueOfCores()
    for name, cl_ord_id, symbol, side, price, time_in_force in (
        ("CL1", "A1", "ABC", 1, "9.80", 0), ("CL1", "A2", "XYZ", 2, "9.90", 1), ("CL1", "A3", "ABC", 1, "9.90", 1),
        ("CL1", "A4", "ABC", 2, "10.10", 0), ("CL2", "B1", "ABC", 1, "9.85", 0), ("CL3", "C1", "ABC", 1, "9.70", 0),
    ):  # fmt: skip
        venue.send(name, "D", f"11={cl_ord_id}|55={symbol}|54={side}|{TIME}38=5|40=2|44={price}|59={time_in_force}|")
    return venue


def ends(reports: list[str]) -> list[str]:
    """Which orders were canceled and why, and the answer with its count."""
    return [
        " ".join(
            field for field in report.split("|") if field.partition("=")[0] in ("35", "11", "41", "531", "533", "58")
        )
        for report in reports
    ]


def test_a_mass_cancel_ends_what_the_session_entered_everywhere_and_nothing_else() -> None:
    venue = with_orders()
    assert ends(venue.send("CL1", "q", f"11=MC1|530=7|{TIME}")) == [
        "35=8 11=A3 58=MASS_CANCEL MC1",
        "35=8 11=A1 58=MASS_CANCEL MC1",
        "35=8 11=A4 58=MASS_CANCEL MC1",
        "35=8 11=A2 58=MASS_CANCEL MC1",
        "35=r 11=MC1 531=7 533=4",
    ]
    assert (venue.told("CL2"), venue.told("CL3")) == ([], [])
    assert ends(venue.send("CL1", "q", f"11=MC2|530=7|{TIME}")) == ["35=r 11=MC2 531=7 533=0"]
    assert ends(venue.send("CL1", "q", f"11=MC2|530=1|55=ABC|{TIME}")) == [
        "35=r 11=MC2 531=0 533=0 58=DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before"
    ]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


def test_an_entitled_session_cancels_for_its_participant_and_both_are_told_once() -> None:
    venue = with_orders()
    venue.entitled = ("CL2",)
    assert ends(venue.send("CL2", "q", f"11=MC1|530=1|55=ABC|54=1|{TIME}")) == [
        "35=8 11=A3 58=MASS_CANCEL MC1",
        "35=8 11=B1 58=MASS_CANCEL MC1",
        "35=8 11=A1 58=MASS_CANCEL MC1",
        "35=r 11=MC1 531=1 533=3",
    ]
    assert ends(venue.told("CL1")) == ["35=8 11=A3 58=MASS_CANCEL MC1", "35=8 11=A1 58=MASS_CANCEL MC1"]
    assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}


def test_a_partition_that_is_down_cancels_before_anything_that_came_later() -> None:
    venue = with_orders()
    venue.is_down = "sym-2"
    assert len(venue.send("CL1", "q", f"11=MC1|530=7|{TIME}")) == 3
    assert venue.send("CL1", "D", f"11=A5|55=XYZ|54=1|{TIME}38=5|40=2|44=9.90|") == []
    venue.wait(5)
    assert ends(venue.told("CL1")) == ["35=r 11=MC1 531=0 533=3 58=PARTIAL: sym-2 pending"]
    venue.bring_up()
    canceled_then, answer, accepted = venue.told("CL1")
    assert ends([canceled_then, answer]) == ["35=8 11=A2 58=MASS_CANCEL MC1", "35=r 11=MC1 531=7 533=4"]
    assert "|150=0|39=0|11=A5|" in accepted, "it did not trade with A2"


def test_a_mass_status_tells_of_each_live_order_and_then_that_it_was_all() -> None:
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
def test_a_request_that_breaks_fix_is_rejected(msg_type: str, body: str, tags: str) -> None:
    (reject,) = VenueOfCores().send("CL1", msg_type, body + TIME if msg_type == "q" else body)
    assert reject.startswith("35=3|")
    assert f"|{tags}|" in reject
