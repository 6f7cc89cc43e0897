"""Orders that meet a change of units, a delisting or a move, from FIX text to FIX text."""

import pytest

from exchange.records.codec import encode
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import InstrumentResumed
from exchange.records.trading.reference_data import InstrumentDelisted
from tests.kit.records import instrument_set
from tests.kit.sans_io_venue import CENT, SansIoVenue
from tests.kit.wire import split_tags, stamp

NICKEL: Units = (5, 2, 1, 0)
FLAGS = ("", f"43=Y|122={stamp(0)}|", "97=Y|")
"""No flag, PossDupFlag and PossResend."""


def pick(messages: list[str], *tags: int) -> list[str]:
    """Return some fields of each message, with only the code of Text(58)."""
    parsed = (split_tags(message) for message in messages)
    return [" ".join(fields.get(str(tag), "-").partition(":")[0] for tag in tags) for fields in parsed]


def order(venue: SansIoVenue, cl_ord_id: str, price: str, flags: str = "", side: int = 1) -> list[str]:
    body = f"{flags}11={cl_ord_id}|55=ABC|54={side}|60={stamp(0)}|38=10|40=2|44={price}|59=1|"
    return venue.send("CL1" if side == 1 else "CL3", "D", body)


def change_units(venue: SansIoVenue, units: Units) -> None:
    venue.sequence("sym-1", "refdata", encode(instrument_set("ABC", units, 1_000)))
    venue.sequence("sym-1", "operator", encode(InstrumentResumed("ABC", "ops", "")))


@pytest.fixture
def venue() -> SansIoVenue:
    """A venue in which ACME's order FILLED has traded 10 ABC at 9.91, and its order OPEN bids 9.90."""
    venue = SansIoVenue()
    order(venue, "FILLED", "9.91")
    order(venue, "S1", "9.91", side=2)
    order(venue, "OPEN", "9.90")
    return venue


def test_tick_change_cancels_orders_and_history_keeps_its_units(venue: SansIoVenue) -> None:
    change_units(venue, (5, 2, 10, 0))
    assert pick(venue.receive("CL1"), 11, 150, 38, 44, 378, 58) == ["OPEN 4 10 9.90 8 INSTRUMENT_CHANGED"]
    assert pick(venue.send("CL1", "H", "11=FILLED|55=ABC|54=1|"), 39, 38, 44, 14, 6) == ["2 10 9.91 10 9.91"]
    assert pick(order(venue, "FILLED", "9.91", "97=Y|"), 150, 39, 44) == ["I 2 9.91"]
    assert pick(order(venue, "N1", "9.91") + order(venue, "N2", "9.95"), 150, 38, 44, 58) == [
        "8 10 9.91 PRICE_OFF_TICK",
        "0 10 9.95 -",
    ]


@pytest.mark.parametrize("flags", FLAGS)
@pytest.mark.parametrize("old", [CENT, (2, 2, 1, 0)])
def test_order_converted_with_the_old_units_is_rejected(venue: SansIoVenue, old: Units, flags: str) -> None:
    change_units(venue, old)
    order(venue, "WARM", "9.00")
    venue.lags_on = ("sym-1",)
    change_units(venue, NICKEL)
    venue.receive("CL1")
    rejected = order(venue, "LATE", "9.90", flags)
    assert pick(rejected, 150, 38, 44) == ["8 10 9.90"]
    assert rejected[0].endswith(
        "|58=UNITS_CHANGED: the tick size or lot size changed while the request was in transit "
        "(tick size 0.05, lot size 1)|"
    )
    replace = f"11=R1|41=OPEN|55=ABC|54=1|60={stamp(0)}|40=2|44=9.80|"
    assert pick(venue.send("CL1", "G", replace), 35, 58) == ["9 UNITS_CHANGED"]
    venue.lags_on = ()
    assert pick(order(venue, "NEXT", "9.90"), 150, 44) == ["0 9.90"]


def test_delisted_instrument_rejects_orders_and_answers_status_requests(venue: SansIoVenue) -> None:
    venue.sequence("sym-1", "refdata", encode(InstrumentDelisted("ABC")))
    assert pick(venue.receive("CL1"), 11, 150, 58) == ["OPEN 4 DELISTED"]
    assert pick(order(venue, "N1", "9.90") + order(venue, "N2", "9.901"), 103, 58) == ["1 INSTRUMENT_DELISTED"] * 2
    assert pick(venue.send("CL1", "H", "11=OPEN|55=ABC|54=1|"), 39, 44) == ["4 9.90"]


@pytest.mark.parametrize("flags", FLAGS)
@pytest.mark.parametrize("units", [CENT, NICKEL])
def test_order_resent_across_a_move_never_executes_again(venue: SansIoVenue, units: Units, flags: str) -> None:
    venue.move("ABC", "sym-1", "sym-2", units)
    assert pick(venue.receive("CL1"), 11, 150, 58) == ["OPEN 4 INSTRUMENT_MOVED"]
    assert order(venue, "S2", "9.90", side=2)[-1].startswith("35=8|37=sym-2-")
    resent = order(venue, "FILLED", "9.91", flags) + order(venue, "OPEN", "9.90", flags)
    assert pick(resent, 150, 58) == ["8 DUPLICATE_CL_ORD_ID"] * 2
    assert pick(order(venue, "NEW", "9.90", flags), 150) == ["0", "F"]


def test_order_from_before_a_move_has_a_status(venue: SansIoVenue) -> None:
    (order_id,) = pick(venue.send("CL1", "H", "11=FILLED|55=ABC|54=1|"), 37)
    venue.move("ABC", "sym-1", "sym-2", NICKEL)
    venue.receive("CL1")
    assert pick(venue.send("CL1", "H", f"37={order_id}|11=FILLED|55=ABC|54=1|"), 39, 44) == ["2 9.91"]
    assert pick(venue.send("CL1", "H", "11=FILLED|55=ABC|54=1|"), 58) == ["ORDER_MOVED"]


def test_orders_of_both_partitions_stay_duplicates_after_a_move_back(venue: SansIoVenue) -> None:
    venue.move("ABC", "sym-1", "sym-2")
    order(venue, "AWAY", "9.90")
    venue.move("ABC", "sym-2", "sym-1", NICKEL)
    venue.receive("CL1")
    assert pick(order(venue, "AWAY", "9.90") + order(venue, "OPEN", "9.90"), 58) == ["DUPLICATE_CL_ORD_ID"] * 2
    assert order(venue, "BACK", "9.95")[0].startswith("35=8|37=sym-1-")


@pytest.mark.parametrize("unread", [("sym-1",), ("sym-2",), ("sym-1", "sym-2")])
def test_gateway_that_has_read_only_part_of_a_move_gets_a_reject(venue: SansIoVenue, unread: tuple[str, ...]) -> None:
    venue.lags_on = unread
    venue.move("ABC", "sym-1", "sym-2")
    venue.receive("CL1")
    assert pick(order(venue, "N1", "9.90") + order(venue, "OPEN", "9.90"), 58) == [
        "INSTRUMENT_DELISTED",
        "DUPLICATE_CL_ORD_ID",
    ]
    venue.lags_on = ()
    assert order(venue, "N2", "9.90")[0].startswith("35=8|37=sym-2-")
