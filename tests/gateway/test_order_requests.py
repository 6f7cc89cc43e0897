"""Short sales, partial replaces and ClOrdID chains, from FIX request to FIX report."""

import pytest

from tests.gateway.venue_of_cores import VenueOfCores

ABC = "55=ABC|60=20260105-09:00:00|"


def select(reports: list[str], *tags: int) -> list[str]:
    """Reduce each report to those of the given tags that it has."""
    parsed = [dict(field.split("=", 1) for field in report.split("|")[:-1]) for report in reports]
    return ["|".join(f"{tag}={fields[str(tag)]}" for tag in tags if str(tag) in fields) for fields in parsed]


def venue_with_sells() -> VenueOfCores:
    cores = VenueOfCores()
    for side in (5, 2, 6):
        cores.send("CL1", "D", f"11=S{side}|{ABC}54={side}|38=10|40=2|44=10|")
    return cores


def test_short_sales_share_the_sell_queue_and_keep_their_side() -> None:
    cores = venue_with_sells()
    cores.send("CL3", "D", f"11=B|{ABC}54=1|38=25|40=2|44=10|")
    cores.end_day()
    assert select(cores.told("CL1"), 150, 54, 14) == [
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
