"""Order handling rules at the FIX level, checked with literal and generated message sequences."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import split_tags

TIME = "60=20260105-09:00:00|"
AT = "60=20260105-09:00:00.000000|"


def order(cl_ord_id: str, terms: str, more: str = "59=1|") -> str:
    """Return the body of a NewOrderSingle for ABC. `terms` has the form `buy 10 9.90`."""
    side, quantity, price = terms.split()
    number = 1 if side == "buy" else 2
    return f"11={cl_ord_id}|55=ABC|54={number}|{TIME}38={quantity}|40=2|44={price}|{more}"


def replace(cl_ord_id: str, orig_cl_ord_id: str, terms: str) -> str:
    return f"41={orig_cl_ord_id}|{order(cl_ord_id, terms, '')}"


def cancel(cl_ord_id: str, orig_cl_ord_id: str, side: int = 1) -> str:
    return f"11={cl_ord_id}|41={orig_cl_ord_id}|55=ABC|54={side}|{TIME}"


def picked(reports: list[str], tags: str) -> list[str]:
    """Reduce each report to those of the given tags that it has, such as `150=F 11=A1`."""
    found = []
    for report in reports:
        fields = split_tags(report)
        found.append(" ".join(f"{tag}={fields[tag]}" for tag in tags.split() if tag in fields))
    return found


STATE = "35 150 39 11 41 38 14 151"


def test_late_cancel_is_rejected_with_the_filled_status() -> None:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("A1", "buy 10 9.90"))
    venue.send("CL3", "D", order("B1", "sell 10 9.90"))
    assert venue.send("CL1", "F", cancel("C1", "A1")) == [
        f"35=8|37=sym-1-7|17=sym-1-9-1|527=sym-1-9-T1|150=F|39=2|11=A1|55=ABC|54=1|40=2|59=1|38=10|44=9.90|32=10|31=9.90|"
        f"851=1|151=0|14=10|6=9.9|75=20260105|{AT}",
        f"35=9|37=sym-1-7|11=C1|41=A1|39=2|434=1|102=0|{AT}58=ORDER_ENDED: the order is no longer open|",
    ]


def test_status_by_order_id_ignores_symbol_and_side() -> None:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("A1", "buy 10 9.90"))
    for instrument in ("55=ABC|54=2|", "55=XYZ|54=1|", "55=NONE|54=1|"):  # XYZ trades in sym-2, NONE nowhere
        assert venue.send("CL1", "H", f"11=X1|37=sym-1-7|{instrument}") == [
            f"35=8|37=sym-1-7|17=0|150=I|39=0|11=A1|55=ABC|54=1|40=2|59=1|38=10|44=9.90|151=10|14=0|6=0|{AT}"
        ]


def test_rejected_replace_keeps_the_cl_ord_id() -> None:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("A1", "buy 10 9.90"))
    assert picked(venue.send("CL1", "G", replace("A2", "A1", "buy 10 9.901")), "35 39 11 41 434 102") == [
        "35=9 39=0 11=A2 41=A1 434=2 102=99"
    ]
    venue.send("CL3", "D", order("B1", "sell 4 9.90"))
    assert picked(venue.receive("CL1"), STATE) == ["35=8 150=F 39=1 11=A1 38=10 14=4 151=6"]
    assert picked(venue.send("CL1", "G", replace("A3", "A1", "buy 9 9.90")), STATE) == [
        "35=8 150=5 39=1 11=A3 41=A1 38=9 14=4 151=5"
    ]
    venue.send("CL3", "D", order("B2", "sell 1 9.90"))
    assert picked(venue.receive("CL1"), STATE) == ["35=8 150=F 39=1 11=A3 38=9 14=5 151=4"]


def test_cl_ord_id_is_unique_per_participant() -> None:
    venue = SansIoVenue()
    venue.send("CL3", "D", order("B1", "sell 20 10.00"))
    assert picked(venue.send("CL1", "D", order("X1", "buy 10 10.00")), "150 39") == ["150=0 39=0", "150=F 39=2"]
    for session in ("CL1", "CL2"):  # the same participant's other session too
        assert picked(venue.send(session, "D", order("X1", "buy 10 10.00")), "150 39 103 11") == [
            "150=8 39=8 103=6 11=X1"
        ]
    venue.send("CL1", "D", order("X2", "buy 5 9.00"))
    assert picked(venue.send("CL1", "G", replace("X2", "X2", "buy 6 9.00")), "35 39 102 434") == [
        "35=9 39=0 102=6 434=2"
    ]
    assert picked(venue.send("CL1", "F", cancel("X2", "X2")), "35 39 102 434") == ["35=9 39=0 102=6 434=1"]
    assert picked(venue.send("CL3", "D", order("X1", "sell 1 11.00")), "150 39 32") == [
        "150=F 39=1 32=10",  # the only trade
        "150=0 39=0",
    ]


def test_rejected_cl_ord_id_cannot_be_reused() -> None:
    venue = SansIoVenue()
    assert picked(venue.send("CL1", "D", order("X1", "buy 1001 9.90")), "150 103") == ["150=8 103=3"]
    assert picked(venue.send("CL1", "D", order("X1", "buy 1000 9.90")), "150 103") == ["150=8 103=6"]
    assert picked(venue.send("CL1", "D", order("X2", "buy 1000 9.90")), "150") == ["150=0"]


def four_of_ten_sold() -> SansIoVenue:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("A1", "sell 10 10.00"))
    venue.send("CL3", "D", order("B1", "buy 4 10.00"))
    venue.receive("CL1")
    return venue


def test_quantity_of_a_replacement_is_the_new_total() -> None:
    venue = four_of_ten_sold()
    for cl_ord_id, orig_cl_ord_id, terms, leaves in (("A2", "A1", "10 10.10", 6), ("A3", "A2", "6 10.10", 2)):
        quantity = terms.split()[0]
        assert picked(venue.send("CL1", "G", replace(cl_ord_id, orig_cl_ord_id, f"sell {terms}")), STATE) == [
            f"35=8 150=5 39=1 11={cl_ord_id} 41={orig_cl_ord_id} 38={quantity} 14=4 151={leaves}"
        ]
    # A quantity at or below CumQty ends the order as filled, because trades cannot be undone.
    assert picked(venue.send("CL1", "G", replace("A4", "A3", "sell 4 10.10")), STATE) == [
        "35=8 150=5 39=2 11=A4 41=A3 38=4 14=4 151=0"
    ]
    assert picked(venue.send("CL3", "D", order("B9", "buy 20 10.10")), "150") == ["150=0"], "nothing is left to sell"
    assert picked(four_of_ten_sold().send("CL1", "G", replace("A2", "A1", "sell 3 10.00")), STATE) == [
        "35=8 150=5 39=2 11=A2 41=A1 38=4 14=4 151=0"
    ]


def test_time_priority_survives_a_fill_or_decrease_but_not_an_increase() -> None:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("P1", "buy 10 5.00"))
    venue.send("CL2", "D", order("P2", "buy 10 5.00"))
    venue.send("CL1", "D", order("P3", "buy 10 5.00"))
    venue.receive("CL1")
    venue.send("CL3", "D", order("S1", "sell 4 5.00"))
    venue.send("CL3", "D", order("S2", "sell 8 5.00"))
    assert picked(venue.receive("CL1"), "11 32") == ["11=P1 32=4", "11=P1 32=6"]
    assert picked(venue.receive("CL2"), "11 32") == ["11=P2 32=2"]
    assert picked(venue.send("CL2", "G", replace("P4", "P2", "buy 7 5.00")), "11 151 638") == ["11=P4 151=5 638=0"]
    venue.send("CL3", "D", order("S3", "sell 1 5.00"))
    assert (picked(venue.receive("CL1"), "11"), picked(venue.receive("CL2"), "11 32")) == ([], ["11=P4 32=1"])
    assert picked(venue.send("CL2", "G", replace("P5", "P4", "buy 20 5.00")), "11 151 638") == ["11=P5 151=17 638=1"]
    venue.send("CL3", "D", order("S4", "sell 1 5.00"))
    assert (picked(venue.receive("CL1"), "11 32"), venue.receive("CL2")) == (["11=P3 32=1"], [])


def test_crossing_replace_is_acknowledged_before_its_fill() -> None:
    venue = SansIoVenue()
    venue.send("CL3", "D", order("B1", "sell 1 20.00"))
    venue.send("CL1", "D", order("A1", "buy 1 10.00"))
    assert picked(venue.send("CL1", "G", replace("A2", "A1", "buy 1 20.00")), f"{STATE} 31 638") == [
        "35=8 150=5 39=0 11=A2 41=A1 38=1 14=0 151=1 638=1",
        "35=8 150=F 39=2 11=A2 38=1 14=1 151=0 31=20.00",
    ]
    assert picked(venue.receive("CL3"), "150 39") == ["150=F 39=2"]


def test_a_fill_or_kill_order_trades_whole_or_not_at_all() -> None:
    venue = SansIoVenue()
    venue.send("CL3", "D", order("B1", "sell 5 10.00"))
    venue.send("CL3", "D", order("B2", "sell 5 10.10"))
    assert picked(venue.send("CL1", "D", order("A1", "buy 6 10.00", "59=4|")), f"{STATE} 378 58") == [
        "35=8 150=0 39=0 11=A1 38=6 14=0 151=6",
        "35=8 150=4 39=4 11=A1 38=6 14=0 151=0 378=99 58=FILL_OR_KILL: the whole quantity could not trade at once",
    ]
    assert picked(venue.send("CL1", "D", order("A2", "buy 6 10.10", "59=4|")), "150 39 32 151") == [
        "150=0 39=0 151=6", "150=F 39=1 32=5 151=1", "150=F 39=2 32=1 151=0",
    ]  # fmt: skip


def test_operator_cancel_and_expiry_are_reported_to_the_entering_session() -> None:
    venue = SansIoVenue()
    venue.send("CL1", "D", order("A1", "buy 5 10.00"))
    venue.send("CL2", "D", order("A2", "buy 5 10.00", ""))
    venue.cancel_on_behalf(7)
    assert picked(venue.receive("CL1"), f"{STATE} 378 58") == [
        "35=8 150=4 39=4 11=A1 38=5 14=0 151=0 378=8 58=OPERATOR: canceled by the operator of the venue"
    ]
    venue.end_day()
    assert picked(venue.receive("CL2"), STATE) == ["35=8 150=C 39=C 11=A2 38=5 14=0 151=0"]
    assert venue.receive("CL1") == []
    assert picked(venue.send("CL1", "H", "11=A2|55=ABC|54=1|790=Q1|"), f"17 790 {STATE}") == [
        "17=0 790=Q1 35=8 150=I 39=C 11=A2 38=5 14=0 151=0"
    ]
    assert picked(venue.send("CL1", "F", cancel("C1", "A2")), "35 39 102") == ["35=9 39=C 102=0"]


sessions = st.sampled_from(["CL1", "CL2", "CL3"])
ids = st.integers(1, 12).map("I{}".format)
sides = st.sampled_from(["buy", "sell"])
numbers = st.tuples(st.sampled_from(["1", "5", "9", "0", "1001"]), st.sampled_from(["9.90", "10.00", "10.10", "x"]))
requests = st.one_of(
    st.builds(
        lambda own, side, terms, time: ("D", order(own, f"{side} {' '.join(terms)}", time)),
        ids, sides, numbers, st.sampled_from(["", "59=1|", "59=3|", "59=4|", "59=6|"]),
    ),
    st.builds(
        lambda own, of, side, terms: ("G", replace(own, of, f"{side} {' '.join(terms)}")), ids, ids, sides, numbers
    ),
    st.builds(lambda own, of, side: ("F", cancel(own, of, side)), ids, ids, st.integers(1, 2)),
    st.builds(lambda own, side, symbol: ("H", f"11={own}|55={symbol}|54={side}|"), ids, st.integers(1, 3),
              st.sampled_from(["ABC", "XYZ", "NONE"])),
)  # fmt: skip


@pytest.mark.long
@settings(max_examples=150)
@given(st.lists(st.tuples(sessions, requests), max_size=40))
def test_every_request_has_one_response_and_consistent_quantities(dialogue: list[tuple[str, tuple[str, str]]]) -> None:
    venue = SansIoVenue()
    for name, (msg_type, body) in dialogue:
        reports = venue.send(name, msg_type, body)
        assert reports
        assert venue.unanswered == {"CL1": 0, "CL2": 0, "CL3": 0}
        for other in venue.unanswered:
            reports += venue.receive(other)
        for report in reports:
            check_quantities(report)


def check_quantities(report: str) -> None:
    """Assert that OrderQty = CumQty + LeavesQty for a live order, and LeavesQty = 0 for a terminal one."""
    fields = split_tags(report)
    assert "" not in fields.values()
    if fields["35"] == "8" and fields["39"] != "8":
        ordered, filled, left = (int(fields[tag]) for tag in ("38", "14", "151"))
        assert left == (ordered - filled if fields["39"] in "01" else 0)
        assert (filled == ordered) == (fields["39"] == "2")
        assert int(fields.get("32", "1")) > 0
