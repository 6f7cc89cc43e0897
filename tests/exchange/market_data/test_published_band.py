"""The band and the auction's end that a reader of market data has are those that the matcher applies."""

import random
from typing import Any

import pytest

from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.state import InstrumentState
from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.platform.epochs import EpochBegan
from exchange.records.trading.bands import BandRejects
from exchange.records.trading.market_data import BandChanged
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.order_entry import Side
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import Rules
from exchange.records.trading.scripts import COUNTERPARTY
from exchange.records.trading.scripts import STREAM as SCRIPTS
from exchange.records.trading.trade_tape import OrderAccepted, OrderRejected, decode_tape
from tests.exchange.market_data.market import Market
from tests.exchange.matching.auction_venue import HOUR, SCHEDULE, at
from tests.exchange.matching.oracle import SECOND, SlowMatcher
from tests.exchange.matching.random_programs import RandomProgram
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    amend_trade,
    bust_trade,
    calendar_set,
    day_end_at,
    fill_order,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
    rules_set,
)
from tests.kit.symbol_partition import GTC
from tests.soak import soak_after

_PRICE_REJECTS = RejectReason.PRICE_OUTSIDE_BAND, RejectReason.PRICE_ABOVE_MAXIMUM


def probe(market: Market, symbol: str, side: Side, price: int) -> RejectReason | None:
    """Return why a copy of the matcher rejects a new participant's order for one lot, or None if it accepts it."""
    matcher, now = Matcher("sym-1"), market.now - 1_000
    matcher.restore(decode_snapshot(encode_snapshot(market.matcher.snapshot())))
    matcher.apply(market.next_position, "refdata", 0, now, now, encode(participant_set("PROBE")))
    order = encode(
        new_order(
            "P",
            side,
            quantity=1,
            price=price,
            symbol=symbol,
            time_in_force=GTC,
            units=matcher.instruments[symbol].units,
        )
    )
    outputs = matcher.apply(market.next_position + 1, "orders/PROBE/P", 0, now, now, order)
    records = [decode_tape(payload) for _, payload in outputs]
    response = next(it for it in records if isinstance(it, OrderAccepted | OrderRejected))
    return response.reject_reason if isinstance(response, OrderRejected) else None


def restart(market: Market) -> None:
    market.restart()
    snapshot = decode_snapshot(encode_snapshot(market.decoder.snapshot()))
    market.decoder = MarketDataDecoder("sym-1")
    market.decoder.restore(snapshot)


def read(market: Market) -> InstrumentState:
    restart(market)
    market.publish()
    assert market.state == market.decoder.state
    return market.state.instruments["ALFA"]


def read_band(market: Market) -> tuple[int, int, str] | None:
    """Return ALFA's published band, after trying orders at its limits and one tick beyond."""
    band = read(market).band
    if band is None:
        return None
    for side in (Side.BUY, Side.SELL):
        prices = band.lowest - 1, band.lowest, band.highest, band.highest + 1
        is_through = side is Side.SELL, False, False, side is Side.BUY
        expected = {"OUTSIDE": (True, False, False, True), "THROUGH": is_through, "NOTHING": (False,) * 4}
        reasons = [RejectReason.PRICE_OUTSIDE_BAND if it else None for it in expected[band.rejects.name]]
        assert [probe(market, "ALFA", side, price) for price in prices] == reasons
    return band.lowest, band.highest, band.rejects.name


def read_end(market: Market, start: int) -> tuple[int, bool] | None:
    """Return the seconds from `start` to the published end of ALFA's auction, and whether it is extended."""
    end = read(market).auction_end
    return None if end is None else (round((end.time - start) / SECOND), end.is_extended)


def open_market(rules: int = Rules.RELEASE_2_0, **keys: Any) -> Market:
    market = Market(rules)
    market.put("refdata", participant_set("ACME"))
    change(market, **keys)
    return market


def change(market: Market, **keys: Any) -> None:
    market.put("refdata", instrument_set("ALFA", **{"price_band": "5", "reference_price": "100"} | keys))


def trade(market: Market, price: int) -> int:
    market.order(Side.SELL, 1, price)
    return market.order(Side.BUY, 1, price)


def set_phase(market: Market, phase: TradingPhase, duration_s: int = 0) -> None:
    market.put("operator", phase_set(phase, duration_s=duration_s, who="ana"))


def wait(market: Market, seconds: int) -> None:
    market.time_offset += seconds * SECOND
    market.put("clock", None)


def test_band_follows_trades_corrections_and_busts() -> None:
    market = open_market()
    assert read_band(market) == (8_000, 12_000, "THROUGH")
    first = trade(market, 10_000)
    assert read_band(market) == (9_500, 10_500, "OUTSIDE")
    second = trade(market, 10_399)
    assert read_band(market) == (9_880, 10_918, "OUTSIDE")
    market.put("operator", amend_trade(second, price="102", who="ana"))
    assert read_band(market) == (9_690, 10_710, "OUTSIDE")
    market.put("operator", bust_trade(first, who="ana"))
    assert read_band(market) == (9_690, 10_710, "OUTSIDE")
    market.put("operator", bust_trade(second, who="ana"))
    assert read_band(market) == (8_000, 12_000, "THROUGH")


@pytest.mark.parametrize("keys", [{}, {"volatility_auction_s": 60}])
def test_trade_that_only_moves_the_band_adds_no_record(keys: dict[str, Any]) -> None:
    market = open_market(**keys)
    trade(market, 10_000)
    market.publish()
    for price in (10_100, 10_200, 10_000):
        trade(market, price)
    assert not any(isinstance(record, BandChanged) for record in market.unread)


def test_operators_price_stays_until_a_trade_confirms_it() -> None:
    market = open_market()
    trade(market, 10_000)
    market.order(Side.SELL, 1, 10_000)
    change(market, reference_price="125")
    assert read_band(market) == (10_000, 15_000, "THROUGH")
    market.order(Side.BUY, 1, 10_000)  # takes the forgotten order
    assert read_band(market) == (10_000, 15_000, "THROUGH")
    trade(market, 12_600)
    assert read_band(market) == (11_970, 13_230, "OUTSIDE")


def test_band_through_a_day_end_a_halt_and_an_auction() -> None:
    market = open_market()
    market.put("refdata", day_end_at(0))
    trade(market, 10_200)
    wait(market, 86_400)
    assert read_band(market) == (9_690, 10_710, "OUTSIDE")
    market.put("operator", InstrumentHalted("ALFA", "ana", ""))
    assert read_band(market) is None
    market.put("operator", InstrumentResumed("ALFA", "ana", ""))
    assert read_band(market) == (8_160, 12_240, "THROUGH")
    set_phase(market, TradingPhase.REOPENING_AUCTION)
    trade(market, 11_000)
    assert read_band(market) == (8_160, 12_240, "THROUGH")
    set_phase(market, TradingPhase.CONTINUOUS)
    assert read_band(market) == (10_450, 11_550, "OUTSIDE")


def test_band_follows_a_redefinition() -> None:
    market = open_market()
    trade(market, 10_000)
    change(market, price_band="2")
    assert read_band(market) == (9_800, 10_200, "OUTSIDE")
    change(market, volatility_auction_s=60)
    assert read_band(market) == (9_500, 10_500, "NOTHING")
    change(market, price_band=None)
    assert read_band(market) is None
    change(market, units=(1, 1, 1, 0))
    market.put("operator", InstrumentResumed("ALFA", "ana", ""))
    assert read_band(market) == (800, 1_200, "THROUGH")


def test_merged_update_has_a_later_change_of_the_band() -> None:
    market = open_market()
    market.publish()
    market.order(Side.BUY, 1, 10_000)
    first = market.publish()["ALFA"]
    change(market, reference_price="125")
    assert (first.is_new_band, first.merge([market.publish()["ALFA"]]).is_new_band) == (False, True)


def test_fill_of_a_sandbox_does_not_move_the_band() -> None:
    market = open_market()
    trade(market, 10_000)
    market.put("refdata", participant_set(COUNTERPARTY))
    position = market.order(Side.BUY, 1, 9_600)
    market.put(SCRIPTS, fill_order("ACME", order_position=position, quantity=1, price=9_600))
    assert read(market).summary.trades[-1].price == 9_600
    assert read_band(market) == (9_500, 10_500, "OUTSIDE")


def test_band_is_published_from_the_rules_record_on() -> None:
    market = open_market(Rules.RELEASE_1_5)
    trade(market, 10_000)
    assert not any(isinstance(record, BandChanged) for record in market.unread)
    assert b"band_record" not in encode_snapshot(market.decoder.snapshot())
    market.put("refdata", rules_set(Rules.RELEASE_2_0))
    assert read_band(market) == (9_500, 10_500, "OUTSIDE")


def test_end_of_a_volatility_auction_and_of_its_extension() -> None:
    market = open_market(volatility_auction_s=60)
    trade(market, 10_000)
    start = market.now
    trade(market, 12_500)
    assert (read_band(market), read_end(market, start)) == ((8_000, 12_000, "NOTHING"), (60, False))
    wait(market, 60)
    assert read_end(market, start) == (120, True)
    wait(market, 10)
    market.put("epochs", EpochBegan("sym-1", 2, 0, ()))
    assert read_end(market, start) == (130, True)
    wait(market, 59)
    assert read(market).phase is TradingPhase.VOLATILITY_AUCTION
    wait(market, 1)
    assert (read_band(market), read_end(market, start)) == ((11_875, 13_125, "NOTHING"), None)


def test_end_of_an_auction_is_no_later_than_the_schedules_next_phase() -> None:
    market = open_market(price_band=None)
    market.time_offset += at(14.5) - market.now
    start = market.now
    set_phase(market, TradingPhase.REOPENING_AUCTION, HOUR)
    assert read_end(market, start) == (3_600, False)
    market.put("refdata", calendar_set(17 * HOUR, schedule=SCHEDULE))
    assert read_end(market, start) == (1_800, False)
    set_phase(market, TradingPhase.REOPENING_AUCTION)
    assert read_end(market, start) is None


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(3, range(43, 73)))
def test_published_band_is_that_of_the_reference_matcher(seed: int) -> None:
    choice, market, slow = random.Random(seed), Market(), SlowMatcher()
    program = RandomProgram(choice, slow)
    initial = list(program.initial_steps())
    for _ in range(1_000):
        elapsed, stream, request = initial.pop(0) if initial else program.step(market.next_position, market.now)
        market.time_offset += elapsed
        slow.apply(market.next_position, market.now, market.now, stream, request)
        market.put(stream, request)
        assert market.matcher.find_violation() is None
        if choice.random() < 0.02:
            restart(market)
        market.publish()
        for symbol, instrument in market.state.instruments.items():
            band, end, expected = instrument.band, instrument.auction_end, slow.instruments[symbol]
            assert (end is None) == (expected.ends_at is None)
            assert end is None or (end.time <= expected.ends_at and end.is_extended == bool(expected.due_phase))
            if expected.band is None or not (expected.phase.is_auction or expected.phase is TradingPhase.CONTINUOUS):
                assert band is None
                continue
            assert band is not None
            assert band.lowest == expected.band[0]
            assert band.highest == min(expected.band[-1], expected.max_price or 2**63)
            if choice.random() < 0.03:
                assert probe(market, symbol, Side.BUY, band.highest) not in _PRICE_REJECTS
                assert probe(market, symbol, Side.SELL, band.lowest) not in _PRICE_REJECTS
                if band.rejects is not BandRejects.NOTHING and band.highest < 2**63 - 1:
                    assert probe(market, symbol, Side.BUY, band.highest + 1) is not None
