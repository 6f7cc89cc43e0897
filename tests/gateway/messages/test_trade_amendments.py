"""Busts and corrections as members see them. The first two tests follow the FIX order state matrices J.1.a and J.1.b.

Unlike the matrices, a bust gives no quantity back to the order.
"""

import pytest

from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from gateway.fix.dictionary.tags import BY_BEGIN_STRING
from tests.kit.dictionaries import validate_report
from tests.kit.records import amend_trade, instrument_set
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import stamp

VERSIONS = ["FIX.4.2", "FIX.4.4", "FIXT.1.1"]


class Venue(SansIoVenue):
    def __init__(self, begin_string: str) -> None:
        super().__init__(begin_string=begin_string)
        self.sequence("sym-1", "refdata", encode(instrument_set("BIG", (1, 0, 1, 0), 10_000)))
        self.sequence("sym-1", "refdata", encode(LimitSet("remembered_trades", 10)))

    def order(self, name: str, cl_ord_id: str, side: int, quantity: int, price: int) -> list[str]:
        return self.send(
            name, "D", f"11={cl_ord_id}|21=1|55=BIG|54={side}|60={stamp(0)}|38={quantity}|40=2|44={price}|"
        )

    def amend(self, fill: str, price: str | None, quantity: str | None) -> str:
        """Amend the trade of one of CL1's fills. Return CL1's report, once it has passed the stock dictionary."""
        cause, number = map(int, pick(fill, 527 if "|527=" in fill else 17).replace("T", "").split("-")[2:])
        if "|527=" not in fill:  # FIX 4.2 has no trade ID. The taker's fills have the ordinals 2, 4 and so on.
            number //= 2
        command = amend_trade(cause, trade_number=number, price=price, quantity=quantity, who="ops", why="test")
        self.sequence("sym-1", "operator", encode(command))
        (report,) = self.receive("CL1")
        validate_report(report, BY_BEGIN_STRING[self._begin_string])
        return report


def pick(report: str, *tags: int) -> str:
    fields = dict(field.split("=", 1) for field in report.split("|") if field)
    return " ".join(fields.get(str(tag), "-") for tag in tags)


@pytest.mark.parametrize("version", VERSIONS)
def test_bust_and_corrections_of_a_filled_order(version: str) -> None:
    venue = Venue(version)
    venue.order("CL3", "S1", 2, 1000, 100)
    venue.order("CL3", "S2", 2, 9000, 110)
    _, first, second = venue.order("CL1", "X", 1, 10_000, 110)
    assert pick(second, 39, 14, 151, 6) == "2 10000 0 109"
    reports = [venue.amend(first, None, "0"), venue.amend(second, "100", None), venue.amend(second, "120", None)]
    assert [pick(report, 39, 38, 14, 151, 6, 32, 31) for report in reports] == [
        "4 10000 9000 0 110 " + ("0 0" if version == "FIX.4.2" else "1000 100"),
        "4 10000 9000 0 100 9000 100",
        "4 10000 9000 0 120 9000 120",
    ]
    assert [pick(report, 19) for report in reports] == [pick(earlier, 17) for earlier in (first, second, reports[1])]
    assert [pick(report, 527) for report in reports] == [pick(fill, 527) for fill in (first, second, second)]
    kinds = ["1 1", "1 2", "1 2"] if version == "FIX.4.2" else ["H -", "G -", "G -"]
    assert [pick(report, 150, 20) for report in reports] == kinds
    assert [pick(report, 11, 39, 14, 6) for report in venue.receive("CL3")[2:]] == [
        "S1 4 0 0",
        "S2 2 9000 100",
        "S2 2 9000 120",
    ]
    (status,) = venue.send("CL1", "H", "11=X|55=BIG|54=1|")
    assert pick(status, 39, 14, 151, 6) == "4 9000 0 120"


@pytest.mark.parametrize("version", VERSIONS)
def test_bust_after_a_cancel(version: str) -> None:
    venue = Venue(version)
    venue.order("CL3", "S", 2, 5000, 50)
    _, fill = venue.order("CL1", "X", 1, 10_000, 50)
    (canceled,) = venue.send("CL1", "F", f"41=X|11=Y|55=BIG|54=1|60={stamp(0)}|38=10000|")
    assert pick(canceled, 150, 39, 14, 151, 6) == "4 4 5000 0 50"
    bust = venue.amend(fill, None, "0")
    assert pick(bust, 19, 39, 14, 151, 6) == f"{pick(fill, 17)} 4 0 0 0"
    assert pick(bust, 150, 20) == ("1 1" if version == "FIX.4.2" else "H -")


def test_bust_lowers_the_quantity_of_a_live_order() -> None:
    venue = Venue("FIX.4.4")
    venue.order("CL3", "S", 2, 40, 50)
    _, fill = venue.order("CL1", "X", 1, 100, 50)
    assert pick(venue.amend(fill, None, "0"), 150, 39, 38, 14, 151, 6, 851) == "H 0 60 0 60 0 2"
