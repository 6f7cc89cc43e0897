"""Short sales, partial replaces and ClOrdID chains, from FIX request to FIX report."""

import pytest

from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import split_tags

ABC = "55=ABC|60=20260105-09:00:00|"


def select(reports: list[str], *tags: int) -> list[str]:
    """Reduce each report to those of the given tags that it has."""
    parsed = [split_tags(report) for report in reports]
    return ["|".join(f"{tag}={fields[str(tag)]}" for tag in tags if str(tag) in fields) for fields in parsed]


def venue_with_sells() -> SansIoVenue:
    cores = SansIoVenue()
    for side in (5, 2, 6):
        cores.send("CL1", "D", f"11=S{side}|{ABC}54={side}|38=10|40=2|44=10|")
    return cores


def test_short_sales_share_the_sell_queue_and_keep_their_side() -> None:
    cores = venue_with_sells()
    cores.send("CL3", "D", f"11=B|{ABC}54=1|38=25|40=2|44=10|")
    cores.end_day()
    assert select(cores.receive("CL1"), 150, 54, 14) == [
        "150=F|54=5|14=10", "150=F|54=2|14=10", "150=F|54=6|14=5", "150=C|54=6|14=5",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("msg_type", "body", "expected"),
    [
        ("F", f"11=X|41=S5|{ABC}54=5|", "35=8|39=4|54=5"),
        ("F", f"11=X|41=S5|{ABC}54=2|", "35=8|39=4|54=5"),
        ("F", f"11=X|41=S5|{ABC}54=1|", "35=9|39=0"),
        ("H", "11=S6|55=ABC|54=2|", "35=8|39=0|54=6"),
        ("G", f"11=X|41=S2|{ABC}54=5|38=10|40=2|44=10|", "35=8|39=0|54=5|638=0"),
        ("G", f"11=X|41=S5|{ABC}54=1|38=10|40=2|44=10|", "35=9|39=0"),
    ],
)
def test_sell_sides_are_interchangeable_in_requests(msg_type: str, body: str, expected: str) -> None:
    assert select(venue_with_sells().send("CL1", msg_type, body), 35, 39, 54, 638) == [expected]


@pytest.mark.parametrize(("side", "expected"), [(1, []), (2, ["54=5", "54=2", "54=6"]), (5, ["54=5"]), (6, ["54=6"])])
def test_mass_requests_for_sells_include_short_sales(side: int, expected: list[str]) -> None:
    cores = venue_with_sells()
    assert select(cores.send("CL1", "AF", f"584=Q|585=7|54={side}|"), 54) == [*expected, f"54={side}"]
    assert select(cores.send("CL1", "q", f"11=Q|530=1|{ABC}54={side}|"), 54) == [*expected, f"54={side}"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("44=10.01|", "150=5|38=10|44=10.01|59=0|151=6|638=1"),
        ("38=7|", "150=5|38=7|44=10.00|59=0|151=3|638=0"),
        ("38=12|", "150=5|38=12|44=10.00|59=0|151=8|638=1"),
        ("59=1|", "150=5|38=10|44=10.00|59=1|151=6|638=0"),
    ],
)
def test_replace_of_a_partly_filled_order_keeps_omitted_values(change: str, expected: str) -> None:
    cores = SansIoVenue()
    cores.send("CL3", "D", f"11=S|{ABC}54=2|38=4|40=2|44=10|")
    cores.send("CL1", "D", f"11=A|{ABC}54=1|38=10|40=2|44=10|")
    assert select(cores.send("CL1", "G", f"11=B|41=A|{ABC}54=1|40=2|{change}"), 150, 38, 44, 59, 151, 638) == [expected]


@pytest.mark.parametrize(("cl_ord_id", "reported_id"), [("A", "B"), ("B", "B"), ("C", "C")])
def test_every_cl_ord_id_of_the_chain_finds_a_canceled_order(cl_ord_id: str, reported_id: str) -> None:
    cores = SansIoVenue()
    cores.send("CL1", "D", f"11=A|{ABC}54=1|38=10|40=2|44=10|")
    cores.send("CL1", "G", f"11=B|41=A|{ABC}54=1|38=9|40=2|44=10|")
    cores.send("CL1", "F", f"11=C|41=B|{ABC}54=1|")
    replies = cores.send("CL1", "H", f"11={cl_ord_id}|55=ABC|54=1|")
    replies += cores.send("CL1", "F", f"11=X|41={cl_ord_id}|{ABC}54=1|")
    replies += cores.send("CL1", "G", f"11=Y|41={cl_ord_id}|{ABC}54=1|38=8|40=2|44=10|")
    assert select(replies, 35, 11, 39, 102) == [
        f"35=8|11={reported_id}|39=4", "35=9|11=X|39=4|102=0", "35=9|11=Y|39=4|102=0",
    ]  # fmt: skip
