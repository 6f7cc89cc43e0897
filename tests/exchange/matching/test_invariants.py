"""Each invariant detects a damaged state, and none objects to a legal one."""

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec import structs

from exchange.matching.market import Market
from exchange.matching.matcher import Matcher
from exchange.matching.order_book import Order
from exchange.records.positions import Record
from exchange.records.trading.order_entry import OrderOptions, OrderType
from exchange.records.trading.phases import TradingPhase
from tests.exchange.matching.credit_market import CreditMarket
from tests.golden.recordings import CASES, DIRECTORY, QUARANTINE_INTERVAL, load_inputs
from tests.kit.records import instrument_set
from tests.kit.symbol_partition import BUY, SELL

BID = "order 9 of DUNE in ALFA"


def change(order: Order, **attributes: object) -> None:
    order.attributes = structs.replace(order.attributes, **attributes)


def hide(_: Market, bid: Order) -> None:
    change(bid, options=OrderOptions(max_floor=1))
    bid.peak = 0


DAMAGE: dict[str, Callable[[Market, Order], object]] = {
    "the level of ALFA at 100 ticks has 5 lots, but its orders have 6": lambda _, bid: setattr(bid, "leaves", 6),
    "the level of ALFA at 99 ticks precedes that at 100": lambda _, bid: bid.level.side._ladder.last_run.reverse(),
    f"{BID} is live, but in no queue of that instrument": lambda _, bid: bid.level.side.remove(bid),
    f"{BID} is queued, but not live": lambda market, bid: market.participants["DUNE"].remove_live(bid),
    f"{BID} cannot be found by its ClOrdID": lambda _, bid: setattr(bid, "cl_ord_id", "OTHER"),
    "DUNE has 3 live ClOrdIDs for 2 orders": lambda market, bid: market.participants["DUNE"].live.update(OLD=bid),
    f"{BID} has 5 of 4 lots open": lambda _, bid: change(bid, quantity=4),
    f"{BID} is on the wrong side": lambda _, bid: change(bid, side=SELL),
    f"{BID} has a limit of 101 ticks, but rests at 100": lambda _, bid: change(bid, price=101),
    f"{BID} is in the book before its trigger": lambda _, bid: change(bid, order_type=OrderType.STOP_LIMIT),
    f"{BID} displays nothing": hide,
    f"{BID} is a market order": lambda _, bid: change(bid, order_type=OrderType.MARKET),
    f"{BID} is still live": lambda market, _: market.instruments["ALFA"].enter_phase(TradingPhase.DELISTED),
    "order 11 of DUNE in ALFA waits, but no funds would release it": lambda market, _: market.credit["DUNE"].unpark(11),
    "order 9 of DUNE is listed as parked, but does not wait": lambda market, _: market.credit[
        "DUNE"
    ].parked_stops.setdefault(9),
    "DUNE has reserved 4 USD, but its orders need 5": lambda market, bid: market.funds.reserve(bid, 4),
    "the buys of DUNE in ALFA count as 4 lots, but have 5": lambda market, bid: market.open_lots["ALFA"].set(bid, 4),
}


@pytest.fixture
def venue() -> CreditMarket:
    venue = CreditMarket()
    venue.put("refdata", instrument_set("ALFA", max_position=10_000))
    venue.enter("BID", BUY, 5, 100)
    venue.enter("lower", BUY, 5, 99)
    venue.enter("PARKED", BUY, 500, 100)
    return venue


@pytest.mark.parametrize("counterexample", DAMAGE)
def test_damage_is_described(venue: CreditMarket, counterexample: str) -> None:
    market = venue.matcher._market
    DAMAGE[counterexample](market, market.participants["DUNE"].live["BID"])
    assert str(venue.matcher.find_violation()).startswith(f"{counterexample} (invariant: ")


def test_book_may_be_crossed_only_outside_continuous_trading(venue: CreditMarket) -> None:
    venue.set_phase("OPENING_AUCTION")
    venue.enter("offer", SELL, 5, 100)
    venue.halt()
    venue.set_phase("CLOSED")
    assert venue.matcher.find_violation() is None
    venue.matcher.instruments["ALFA"].enter_phase(TradingPhase.CONTINUOUS)
    assert venue.matcher.find_violation() == (
        "ALFA has a bid at 100 ticks and an offer at 100 "
        "(invariant: in continuous trading, no book is crossed and no market order rests)"
    )


def test_orders_may_exceed_a_lowered_budget_and_lowered_limits(venue: CreditMarket) -> None:
    venue.revoke(9_900)
    venue.put("refdata", instrument_set("ALFA", max_position=1, largest_order=1))
    assert (venue.budget(), venue.matcher.find_violation()) == ((100, 500), None)


@pytest.mark.long
@pytest.mark.parametrize("directory", [DIRECTORY, DIRECTORY / "releases/1.0.0"], ids=lambda path: path.name)
@pytest.mark.parametrize("quarantines", [False, True])
def test_invariants_hold_after_each_golden_input(directory: Path, quarantines: bool) -> None:
    inputs = load_inputs(directory)
    for source in (source for name, (source, _) in CASES.items() if name.startswith("matcher") and source in inputs):
        matcher = Matcher("sym-1")
        records = (Record(*row) for row in inputs[source])
        for number, record in enumerate((it for it in records if matcher.reads(it.stream)), 1):
            is_quarantined = quarantines and number % QUARANTINE_INTERVAL == 0
            (matcher.reject_quarantined if is_quarantined else matcher.apply)(*record)
            assert matcher.find_violation() is None, f"{source}, position {record.position}"
