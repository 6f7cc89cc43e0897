"""MinQty(110), from the FIX request to the FIX reports."""

import re

import pytest

from gateway.fix.dictionary.tags import Version
from tests.gateway.order_entry.validating_client import Client
from tests.kit.sans_io_venue import SansIoVenue

XYZ = "55=XYZ|60=20260105-09:00:00|"


def buy(fields: str) -> list[str]:
    """Buy 10 against offers of 3 at 10, 2 at 11 and 4 at 12. Return each report's ExecType, MinQty, CumQty and code."""
    venue = SansIoVenue()
    for quantity, price in (3, 10), (2, 11), (4, 12):
        venue.send("CL3", "D", f"11=S{price}|{XYZ}54=2|38={quantity}|40=2|44={price}|")
    reports = venue.send("CL1", "D", f"11=B|{XYZ}54=1|38=10|{fields}")
    return [" ".join(re.findall(r"\|((?:150|110|14|58)=\w+)", report)) for report in reports]


def test_the_minimum_may_be_met_across_price_levels() -> None:
    assert buy("40=2|44=11|59=3|110=5|") == [
        "150=0 110=5 14=0",
        "150=F 110=5 14=3",
        "150=F 110=5 14=5",
        "150=4 110=5 14=5 58=IMMEDIATE_REMAINDER",
    ]


def test_offers_beyond_the_limit_price_do_not_count() -> None:
    assert buy("40=2|44=11|59=3|110=6|") == ["150=0 110=6 14=0", "150=4 110=6 14=0 58=MIN_QTY_NOT_MET"]


def test_a_market_order_may_have_a_minimum() -> None:
    assert buy("40=1|110=9|")[-1] == "150=4 110=9 14=9 58=MARKET_REMAINDER"
    assert buy("40=1|110=10|")[-1] == "150=4 110=10 14=0 58=MIN_QTY_NOT_MET"


def test_a_minimum_does_not_relax_fill_or_kill() -> None:
    assert buy("40=2|44=12|59=4|110=1|")[-1] == "150=4 110=1 14=0 58=FILL_OR_KILL"


def test_zero_means_no_minimum() -> None:
    assert buy("40=2|44=9|110=0.0|") == ["150=0 14=0"]


@pytest.mark.parametrize("value", ["11", "1.5", "-1"])
def test_an_invalid_minimum_is_rejected(value: str) -> None:
    reply = Client(Version.FIX_4_4).send("D", f"38=10|59=3|110={value}|")
    assert "|150=8|" in reply
    assert reply.endswith(f"(MinQty(110)={value}; send a multiple of the lot size, at most OrderQty(38))|")


@pytest.mark.parametrize(("msg_type", "extra"), [("D", ""), ("D", "59=1|"), ("G", "41=X1|")])
def test_a_minimum_is_rejected_on_an_order_that_can_rest(msg_type: str, extra: str) -> None:
    client = Client(Version.FIX_4_4)
    client.send("D")
    reply = client.send(msg_type, f"{extra}110=1|")
    assert reply.endswith("(MinQty(110)=1 on an order that can rest; omit it or send an IOC order)|")


@pytest.mark.parametrize("version", Version)
def test_a_learned_layout_keeps_the_minimum(version: Version) -> None:
    client = Client(version)
    for minimum in range(1, 9):
        assert f"|110={minimum}|" in client.send("D", f"38=10|59=3|110={minimum}|")
