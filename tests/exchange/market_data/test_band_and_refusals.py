"""What subscribers see of a refused replace, a new reference price and an extended auction."""

from copy import deepcopy

from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from tests.exchange.market_data.market import STREAM, Market
from tests.kit.records import instrument_set, participant_set, phase_set, refuse, replace_order


def open_market(**keys: object) -> Market:
    market = Market()
    for record in (instrument_set("ALFA", price_band="5", reference_price="100", **keys), participant_set("ACME")):
        market.put("refdata", record)
    return market


def test_refused_replace_lowers_and_then_removes_the_level() -> None:
    market = open_market()
    position = market.order(Side.SELL, 1_000, 10_000)
    market.publish()
    changes = []
    for price in (10_000, 10_100):
        terms = replace_order(
            "R", orig_cl_ord_id="", order_position=position, side=Side.SELL, quantity=10, price=price, msg_seq_num=9
        )
        market.put(STREAM, refuse(terms))
        changes += market.changes()
    assert changes == [("CHANGE", "SELL", 10_000, 10, 1), ("DELETE", "SELL", 10_000, 0, 0)]


def test_new_reference_price_changes_no_statistic() -> None:
    market = open_market()
    for side in (Side.BUY, Side.SELL):
        market.order(side, 1, 10_000)
    market.publish()
    before = deepcopy(market.state.instruments["ALFA"].summary.statistics)
    market.put("refdata", instrument_set("ALFA", price_band="5", reference_price="50"))
    assert [update.trades for update in market.publish().values() if update.trades] == []
    assert before is not None
    assert market.state.instruments["ALFA"].summary.statistics == before


def test_extended_auction_keeps_its_phase_its_book_and_its_indication() -> None:
    market = open_market(volatility_auction_s=60)
    market.put("operator", phase_set(TradingPhase.OPENING_AUCTION))
    for side in (Side.BUY, Side.SELL):
        market.order(side, 5, 100)
    market.put("clock", None)
    market.publish()
    market.put("operator", phase_set(TradingPhase.CONTINUOUS))
    market.put("clock", None)
    assert market.changes() == []
    instrument = market.state.instruments["ALFA"]
    assert (instrument.phase, instrument.indication.price) == (TradingPhase.OPENING_AUCTION, 100)
