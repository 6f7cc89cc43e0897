"""The steps of a sandbox's scripts. The matcher is restored from a snapshot after every record."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrdStatus,
)
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import RULES, Rules
from exchange.records.trading.scripts import (
    LATEST_ORDER,
    AmendFill,
    EndOrder,
    FillOrder,
    ReleaseRequest,
    RestateOrder,
)
from tests.exchange.matching.credit_market import CreditMarket, texts
from tests.kit.records import (
    amend,
    amend_trade,
    bust_trade,
    cancel_order,
    fill_order,
    instrument_set,
    invalid_order,
    kill_switch_set,
    mass_cancel,
    mass_status_request,
    new_order,
    participant_set,
    poss_dup_request,
    release_request,
    replace_order,
    status_request,
)
from tests.kit.symbol_partition import BUY, SELL
from tests.laws.programs import small_pages

NEW_ORDER = new_order("B", BUY, quantity=1, price=900)


class ScriptedMarket(CreditMarket):
    """DUNE has entered the order A, which is scripted unless `terms` say otherwise."""

    def __init__(self, side: int = BUY, price: int | None = 1000, **terms: Any) -> None:
        super().__init__()
        self.put("refdata", participant_set("HOUSE"))
        self.position = self.next_position
        assert self.enter("A", side, 5, price, **{"is_scripted": True} | terms) == ["Accepted A"]

    def step(self, schema: type, *fields: Any, status: OrdStatus | None = None, overrides: bytes = b"") -> list[Any]:
        return self.put("script", schema("DUNE", self.position, overrides, status, *fields))

    def bust(self, trade: Any, status: OrdStatus | None = None) -> Any:
        (amended,) = self.step(AmendFill, bust_trade(trade.cause, who="sandbox"), status=status)
        return amended

    def query(self) -> Any:
        return self.status("DUNE-1", "", BUY, order_position=self.position)

    def state(self) -> tuple[str, int, int, int, int]:
        """Return OrdStatus, OrderQty, CumQty, LeavesQty and the notional of the order A."""
        report = self.query()
        return report.ord_status.name, report.attributes.quantity, report.cum_qty, report.leaves_qty, report.notional


@pytest.fixture(autouse=True)
def use_small_pages() -> Iterator[None]:
    with small_pages():
        yield


@pytest.mark.parametrize(("side", "other_side"), [(BUY, SELL), (SELL, BUY), (5, BUY)])
def test_fill_is_a_trade_with_the_house(side: int, other_side: int) -> None:
    market = ScriptedMarket(side)
    (trade,) = market.step(FillOrder, 2, 900)
    house = trade.taker
    assert (house.participant, house.attributes.side) == ("HOUSE", other_side)
    assert (house.cum_qty, house.leaves_qty, house.notional) == (2, 0, 1800)
    assert market.state() == ("PARTLY_FILLED", 5, 2, 3, 1800)
    assert texts(market.step(FillOrder, 4, 900)) == ["QUANTITY_TOO_LARGE"]
    market.step(FillOrder, 3, 1000)
    assert market.state() == ("FILLED", 5, 5, 0, 4800)


def test_fill_spends_the_budget_and_the_makers_fee() -> None:
    market = ScriptedMarket()
    market.put("refdata", instrument_set("ALFA", maker_fee="1", taker_fee="2"))
    market.step(FillOrder, 2, 900)
    assert market.budget() == (10_000 - 1818, 3060)


def test_step_can_be_about_the_latest_order_without_its_position() -> None:
    market = ScriptedMarket()
    market.put("refdata", LimitSet(RULES, Rules.RELEASE_1_1))
    fill = fill_order("DUNE", order_position=LATEST_ORDER, quantity=1, price=900)
    release = release_request("DUNE", session="DUNE-1", request=NEW_ORDER)
    assert texts(market.put("script", release)) == ["Accepted B"]
    (trade,) = market.put("script", fill)
    assert trade.maker.cl_ord_id == "B"
    assert texts(market.put("script", release)) == ["DUPLICATE_CL_ORD_ID"]
    assert texts(market.put("script", fill)) == ["UNKNOWN_ORDER"]


def test_only_a_late_fill_applies_to_an_ended_order() -> None:
    market = ScriptedMarket()
    market.step(FillOrder, 1, 1000)
    market.step(EndOrder)
    assert texts(market.step(FillOrder, 2, 900) + market.step(RestateOrder)) == ["ORDER_ENDED"] * 2
    (trade,) = market.step(FillOrder, 2, 900, True)
    assert (trade.number, trade.price, trade.quantity, trade.ends_event) == (1, 900, 2, True)
    assert (trade.maker.cum_qty, trade.maker.leaves_qty) == (3, 0)
    assert market.state() == ("CANCELED", 5, 3, 0, 2800)
    market.bust(trade)
    assert market.state() == ("CANCELED", 5, 1, 0, 1000)


@pytest.mark.parametrize(
    ("status", "report"), [(None, "SCRIPTED A"), (OrdStatus.EXPIRED, "Expired A"), (OrdStatus.REJECTED, "SCRIPTED A")]
)
def test_order_ends_with_the_status_of_the_step(status: OrdStatus | None, report: str) -> None:
    market = ScriptedMarket()
    records = market.step(EndOrder, status=status)
    assert (texts(records), records[0].ends_event) == ([report], True)
    assert market.state() == ((status or OrdStatus.CANCELED).name, 5, 0, 0, 0)


def test_overrides_apply_to_one_report_and_the_status_until_the_next_step() -> None:
    market = ScriptedMarket()
    (report,) = market.step(RestateOrder, status=OrdStatus.PENDING_CANCEL, overrides=b"58=x\x01")
    assert report.attributes.options.overrides == b"58=x\x01"
    assert (market.state()[0], market.query().attributes.options.overrides) == ("PENDING_CANCEL", b"")
    market.step(EndOrder, overrides=b"58=y\x01")
    assert market.query().attributes.options == OrderOptions(is_scripted=True)


@pytest.mark.parametrize(
    ("quantity", "price", "state", "reserved"),
    [(8, None, (8, 2, 6), 6000), (3, None, (3, 2, 1), 1000), (None, 500, (5, 2, 3), 1500), (2, 500, (5, 2, 3), 3000)],
)
def test_restatement_changes_the_quantity_above_the_fills_or_the_price(
    quantity: int | None, price: int | None, state: tuple[int, int, int], reserved: int
) -> None:
    market = ScriptedMarket()
    market.step(FillOrder, 2, 1000)
    expected = "QUANTITY_MALFORMED" if quantity == 2 else "Restated A"
    assert texts(market.step(RestateOrder, quantity, price)) == [expected]
    assert (market.state()[1:4], market.budget()) == (state, (8000, reserved))


def test_restatement_changes_no_order_in_the_book_and_gives_no_market_order_a_price() -> None:
    assert texts(ScriptedMarket(is_scripted=False).step(RestateOrder, 8)) == ["UNSUPPORTED_TERM"]
    market = ScriptedMarket(SELL, None)
    tape = market.step(RestateOrder, None, 900) + market.step(RestateOrder, 8)
    assert texts(tape) == ["UNSUPPORTED_TERM", "Restated A"]


@pytest.mark.parametrize("lots", [2, 5])
def test_bust_gives_the_quantity_back_and_the_order_can_end_again(lots: int) -> None:
    market = ScriptedMarket()
    (trade,) = market.step(FillOrder, lots, 1000)
    market.cancel("DUNE-1", "X", "NONE", BUY)  # closes the page with a filled order's terminal record
    market.step(AmendFill, amend_trade(trade.cause, price="9", who="sandbox"))
    amended = market.bust(trade, OrdStatus.PENDING_NEW)
    assert (amended.maker_status.name, amended.maker.leaves_qty) == ("PENDING_NEW", 5)
    assert market.budget() == (10_000 - 1000 * lots, 5000)
    market.step(EndOrder)
    assert market.state() == ("CANCELED", 5, 0, 0, 0)


def forget(market: ScriptedMarket) -> None:
    market.put("refdata", LimitSet("remembered_orders", 1))
    for name in "XY":
        market.cancel("DUNE-1", name, "NONE", BUY)


@pytest.mark.parametrize(
    "change",
    [
        forget,
        lambda market: market.put("refdata", instrument_set("ALFA", (5, 2, 1, 0))),
        lambda market: market.put("refdata", InstrumentDelisted("ALFA")),
    ],
)
def test_bust_does_not_revive_an_order_that_is_no_longer_valid(change: Callable[[ScriptedMarket], object]) -> None:
    market = ScriptedMarket()
    market.put("refdata", LimitSet("remembered_trades", 10))
    (trade,) = market.step(FillOrder, 5, 1000)
    change(market)
    assert (market.bust(trade).maker_status.name, market.matcher.count_resting_orders()) == ("CANCELED", 0)


@pytest.mark.parametrize(
    ("request_", "expected"),
    [
        (NEW_ORDER, ["Accepted B"]),
        (poss_dup_request(NEW_ORDER, sending_time=0), ["Accepted B"]),
        (cancel_order("B", orig_cl_ord_id="A"), ["REQUESTED A"]),
        (replace_order("B", orig_cl_ord_id="A", quantity=4), ["Replaced B"]),
        (status_request("A"), ["Status A"]),
        (mass_cancel("M", targets=()), ["MASS_CANCEL A", "MassCanceled"]),
        (mass_status_request("M", targets=()), ["Listed A", "MassStatusReported"]),
        (invalid_order("B", RejectReason.PRICE_OFF_TICK), ["PRICE_OFF_TICK"]),
    ],
)
def test_released_request_is_executed(request_: Any, expected: list[str]) -> None:
    assert texts(ScriptedMarket().step(ReleaseRequest, "DUNE-1", None, request_)) == expected


def test_scripted_reject_precedes_a_kill_switch() -> None:
    market = ScriptedMarket()
    market.put("operator", kill_switch_set(KillScope.VENUE))
    (reject,) = market.step(ReleaseRequest, "DUNE-1", None, NEW_ORDER, True, overrides=b"58=no\x01")
    assert (reject.reject_reason.name, reject.detail) == ("SCRIPTED", "58=no\x01")


def test_step_needs_an_order_a_counterparty_and_a_valid_record() -> None:
    market = CreditMarket()
    position = market.next_position
    market.enter("a", BUY, 5, 1000, is_scripted=True)
    steps = (
        fill_order("ECHO", order_position=99, quantity=1, price=1),
        fill_order("ACME", order_position=position, quantity=1, price=1),
        NEW_ORDER,
    )
    tape = [texts(market.put("script", step)) for step in steps]
    assert tape == [["UNKNOWN_ORDER"], ["UNKNOWN_PARTICIPANT"], ["InputRejected"]]


def test_step_leaves_no_options_on_a_plain_order() -> None:
    market = ScriptedMarket(is_scripted=False)
    market.step(RestateOrder, overrides=b"58=x\x01")
    assert market.query().attributes.options is None


def test_step_that_enters_an_order_clears_its_overrides_after_the_report() -> None:
    market = ScriptedMarket()
    order = amend(NEW_ORDER, options=OrderOptions(overrides=b"58=x\x01"))
    market.put("script", release_request("DUNE", session="DUNE-1", request=order))
    assert market.status("DUNE-1", "B", BUY).attributes.options is None


def test_scripted_order_ignores_the_book_but_not_a_halt() -> None:
    market = ScriptedMarket()
    market.enter("a", SELL, 1, 900)
    assert market.enter("b", BUY, 1, 900, is_scripted=True, post_only=True) == ["Accepted b"]
    market.halt()
    assert market.enter("c", BUY, 1, 900, is_scripted=True) == ["INSTRUMENT_HALTED"]
