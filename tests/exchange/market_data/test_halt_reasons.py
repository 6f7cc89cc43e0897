"""The public reason why an instrument is not trading."""

import pytest

from exchange.market_data.decoder import MarketDataDecoder
from exchange.records.codec import encode
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES
from exchange.records.trading.trade_tape import InstrumentStateChanged
from tests.exchange.market_data.market import Market
from tests.kit.records import instrument_set, participant_set, records_lost


def open_market(rules: int = LATEST_RULES, **keys: object) -> Market:
    market = Market(rules)
    for record in (instrument_set("ALFA", **keys), participant_set("ACME")):
        market.put("refdata", record)
    return market


def read_reason(market: Market) -> str | None:
    market.publish()
    return market.state.instruments["ALFA"].status_reason


@pytest.mark.parametrize(
    ("why", "expected"),
    [
        ("Пауза", "Пауза"),
        ("", "Halted by the operator"),
        ("news\r\npending\x01", "news pending"),
        ("suspended (by the regulator)", "suspended (by the regulator)"),
        ("by SEC Order", "by SEC Order"),
        ("by order of the regulator", "by order of the regulator"),
        ("x" * 5_000, "x" * 200),
    ],
    ids=range(7),
)
def test_a_halt_shows_its_reason_until_it_ends(why: str, expected: str) -> None:
    market = open_market()
    market.put("emergency/operator", InstrumentHalted("ALFA", "jane", why))
    market.put("emergency/operator", InstrumentHalted("ALFA", "jane", "rejected, because it is halted already"))
    assert read_reason(market) == expected
    market.put("operator", InstrumentResumed("ALFA", "jane", "internal"))
    assert read_reason(market) is None
    market.put("operator", InstrumentHalted("ALFA", "jane", ""))
    assert read_reason(market) == "Halted by the operator"


def test_a_note_from_before_the_new_rules_stays_internal() -> None:
    market = open_market(rules=1)
    market.put("emergency/operator", InstrumentHalted("ALFA", "jane", "we suspect ACME"))
    market.put("refdata", LimitSet("rules", 2))
    assert read_reason(market) == "Halted by the operator"


def test_a_snapshot_between_a_halt_and_its_outcome_keeps_the_reason() -> None:
    market = open_market()
    market.decode("operator", encode(InstrumentHalted("ALFA", "jane", "news pending")))
    parts = {part.name: part.encode() for part in market.decoder.snapshot()}
    market.decoder = MarketDataDecoder("sym-1")
    market.decoder.restore(parts)
    halted = InstrumentStateChanged(
        cause=market.next_position, ordinal=0, transact_time=market.now, symbol="ALFA", phase=TradingPhase.HALTED
    )
    market.unread += market.decode("tape", encode(halted))
    assert read_reason(market) == "news pending"


def test_automatic_stops_have_reasons() -> None:
    market = open_market(price_band_bps=100, volatility_auction_s=60)
    for side, price in ((Side.SELL, 1000), (Side.SELL, 1100), (Side.BUY, 1000), (Side.BUY, 1100)):
        market.order(side, 1, price)
    assert read_reason(market) == "An order would have traded outside the price band"
    market.put("operator", records_lost(first=1, next_id=99, who="jane", why="internal"))
    assert read_reason(market) == "The venue has lost data, and has canceled all orders"
    market.put("refdata", instrument_set("ALFA", cash_settled=True, closes_at="2020-01-01T00:00:00Z"))
    assert read_reason(market) == "The contract has closed"
