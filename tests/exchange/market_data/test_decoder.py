"""The market data decoder and the conflation of its records, driven by the real matcher."""

import random

import pytest

from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.state import DisplayedLevel
from exchange.market_data.summary import CANDLES_KEPT, RECENT_TRADES, Candle
from exchange.records.codec import MAX_INT, encode
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.market_data import (
    BookChanged,
    InputSkipped,
    MarketHeartbeat,
    TradingDayStarted,
    decode_market_data,
)
from exchange.records.trading.operator_commands import (
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
)
from exchange.records.trading.phases import TradingPhase, ZoneOffsets
from exchange.records.trading.reference_data import LimitSet
from tests.exchange.market_data.market import STREAM, Market
from tests.exchange.market_data.subscriber import SubscriberBook, book_of
from tests.exchange.matching.oracle import SECOND, SlowMatcher
from tests.exchange.matching.random_programs import RandomProgram
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    UNITS,
    amend,
    calendar_set,
    day_end_at,
    instrument_set,
    kill_switch_set,
    mass_cancel,
    new_order,
    participant_set,
)
from tests.kit.symbol_partition import BUY, GTC, IOC, SELL, EmptyPartition
from tests.laws.programs import program
from tests.soak import soak_after


@pytest.fixture
def market() -> Market:
    market = Market()
    market.put("refdata", instrument_set("ALFA", UNITS, MAX_INT))
    market.put("refdata", participant_set("ACME"))
    market.put("refdata", day_end_at(0))
    market.publish()
    return market


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(3, range(8)))
def test_subscribers_at_every_depth_hold_the_matchers_book(seed: int) -> None:
    choice, market, slow = random.Random(seed), Market(), SlowMatcher()
    steps = RandomProgram(choice, slow)
    initial = list(steps.initial_steps())
    subscribers: list[tuple[str, SubscriberBook]] = []
    for _ in range(1_000):
        elapsed, stream, request = initial.pop(0) if initial else steps.step(market.next_position, market.now)
        market.time_offset += elapsed
        slow.apply(market.next_position, market.now, market.now, stream, request)
        market.put(stream, request)
        assert not market.decoder.state.is_mid_event
        if choice.random() < 0.02:
            snapshot = decode_snapshot(encode_snapshot(market.decoder.snapshot()))
            market.decoder = MarketDataDecoder("sym-1")
            market.decoder.restore(snapshot)
        if choice.random() < 0.6:
            continue
        updates = market.publish()
        assert market.state == market.decoder.state
        for symbol, subscriber in subscribers:
            if symbol in updates:
                subscriber.apply(updates[symbol])
            assert subscriber.book == book_of(market.matcher, symbol, subscriber.depth)
        for symbol, instrument in market.state.instruments.items():
            assert instrument.phase is market.matcher.instruments[symbol].phase
            if choice.random() < 0.02:
                subscribers.append((symbol, SubscriberBook(instrument, len(subscribers) % 5)))
    assert {subscriber.depth for _, subscriber in subscribers} >= {0, 1}


def test_aggressive_order_is_one_event_and_only_its_remainder_enters_the_book(market: Market) -> None:
    market.order(SELL, 10, 100)
    market.order(SELL, 20, 101)
    market.publish()
    market.order(BUY, 50, 102)
    assert [(record.levels, record.ends_event) for record in market.unread] == [
        (((SELL, 100, 0, 0),), False),
        (((SELL, 101, 0, 0), (BUY, 102, 20, 1)), True),
    ]
    update = market.publish()["ALFA"]
    assert [
        (update.instrument.format_trade_id(each), each.price, each.quantity, each.aggressor) for each in update.trades
    ] == [
        ("sym-1-5-T1", 100, 10, BUY),
        ("sym-1-5-T2", 101, 20, BUY),
    ]
    assert (update.instrument.sequence, market.state.position) == (4, 6)


def test_orders_that_never_rest_are_not_published(market: Market) -> None:
    market.order(BUY, 10, 100, IOC)
    market.order(BUY, 10, 100, min_qty=5)
    market.order(BUY, 0, 100)
    assert market.unread == []


def test_heartbeat_between_the_trades_of_an_order_does_not_end_its_event(market: Market) -> None:
    market.order(SELL, 10, 100)
    market.order(SELL, 10, 101)
    order = new_order("B", BUY, quantity=20, price=101, msg_seq_num=9)
    accepted, first, second = (payload for _, payload in EmptyPartition.put_bytes(market, STREAM, encode(order)))
    market.decode("tape", accepted)
    market.decode("tape", first)
    assert market.decode("heartbeat", encode(MatcherHeartbeat(10, market.now))) == []
    assert [record.ends_event for record in market.decode("tape", second)] == [True]


def test_mass_cancel_is_one_event(market: Market) -> None:
    market.order(BUY, 10, 99)
    market.order(SELL, 10, 101)
    market.publish()
    market.put(STREAM, mass_cancel("M", msg_seq_num=9))
    first, second, end = market.unread
    assert (first.ends_event, second.ends_event, type(end)) == (False, False, MarketHeartbeat)


def test_kill_switch_is_one_event(market: Market) -> None:
    market.order(BUY, 10, 99)
    market.order(SELL, 10, 101)
    market.publish()
    market.put("operator", kill_switch_set(KillScope.VENUE))
    first, second, end = market.unread
    assert (first.ends_event, second.ends_event, type(end)) == (False, False, MarketHeartbeat)
    assert market.changes() == [("DELETE", "BUY", 99, 0, 0), ("DELETE", "SELL", 101, 0, 0)]


def test_statistics_restart_at_the_local_day_end(market: Market) -> None:
    market.time_offset += -market.now % (86_400 * SECOND) + 3600 * SECOND  # 01:00 UTC
    market.put("refdata", calendar_set(17 * 3600, ZoneOffsets("America/New_York", -5 * 3600)))
    started = []
    for hours in (0, 20, 1):  # the first tick ends the previous day
        market.time_offset += hours * 3600 * SECOND
        market.put("clock", None)
        started.append(any(isinstance(record, TradingDayStarted) for record in market.unread))
        market.publish()
    assert started == [True, False, True]


def test_level_that_moves_into_a_limited_view_is_sent(market: Market) -> None:
    best, *_, fifth = (market.order(BUY, 10, price) for price in (100, 99, 98, 97, 96))
    market.publish()
    market.operator_cancel(best)
    assert market.changes(3) == [("DELETE", "BUY", 100, 0, 0), ("NEW", "BUY", 97, 10, 1)]
    market.order(BUY, 5, 101)
    assert market.changes(3) == [("DELETE", "BUY", 97, 0, 0), ("NEW", "BUY", 101, 5, 1)]
    market.operator_cancel(fifth)
    assert market.changes(3) == []
    market.order(BUY, 7, 99)
    assert market.changes(1) == []


def test_changes_to_a_level_are_netted(market: Market) -> None:
    market.order(BUY, 10, 100)
    market.publish()
    market.operator_cancel(market.order(SELL, 5, 105))
    market.order(BUY, 1, 100)
    market.order(BUY, 2, 100)
    assert market.changes() == [("CHANGE", "BUY", 100, 13, 3)]


def test_level_quantity_can_exceed_64_bits(market: Market) -> None:
    for _ in range(3):
        market.order(SELL, MAX_INT, 1)
    assert market.changes() == [("NEW", "SELL", 1, 27_670_116_110_564_327_421, 3)]
    restored = MarketDataDecoder("sym-1")
    restored.restore(decode_snapshot(encode_snapshot(market.decoder.snapshot())))
    assert restored.state == market.state


def trade(market: Market, quantity: int, price: int) -> None:
    market.order(SELL, quantity, price)
    market.order(BUY, quantity, price)


def test_statistics_and_candles_summarize_trades(market: Market) -> None:
    for quantity, price in ((1, 100), (2, 104), (3, 98)):
        trade(market, quantity, price)
    market.time_offset += 2 * SECOND
    trade(market, 4, 101)
    summary = market.publish()["ALFA"].instrument.summary
    assert summary.statistics == Candle(
        start=1_750_000_000_000_004_000, open=100, high=104, low=98, close=101, volume=10, trades=4
    )
    assert summary.candles[1] == [
        Candle(start=1_750_000_000 * SECOND, open=100, high=104, low=98, close=98, volume=6, trades=3),
        Candle(start=1_750_000_002 * SECOND, open=101, high=101, low=101, close=101, volume=4, trades=1),
    ]
    assert summary.candles[60] == [
        Candle(start=1_749_999_960 * SECOND, open=100, high=104, low=98, close=101, volume=10, trades=4)
    ]


def test_trade_history_is_bounded(market: Market) -> None:
    for _ in range(CANDLES_KEPT[1] + 5):
        market.time_offset += SECOND
        trade(market, 1, 100)
    summary = market.publish()["ALFA"].instrument.summary
    assert (len(summary.trades), len(summary.candles[1])) == (RECENT_TRADES, CANDLES_KEPT[1])


def test_end_of_day_resets_statistics_and_removes_day_orders(market: Market) -> None:
    trade(market, 5, 100)
    market.order(BUY, 10, 99)
    market.order(BUY, 10, 98, GTC)
    market.publish()
    market.time_offset += 86_400 * SECOND
    market.put("clock", None)
    update = market.publish()["ALFA"]
    assert (update.is_new_day, update.instrument.summary.statistics, market.state.is_mid_event) == (True, None, False)
    assert update.instrument.bids.top() == [DisplayedLevel(98, 10, 1)]


def test_halt_is_published(market: Market) -> None:
    market.put("operator", InstrumentHalted("ALFA", "jane", "news"))
    update = market.publish()["ALFA"]
    assert (update.is_new_phase, update.instrument.phase, update.instrument.sequence) == (True, TradingPhase.HALTED, 1)


def test_heartbeat_is_written_for_every_tenth_tick(market: Market) -> None:
    for _ in range(21):
        market.put("clock", None)
    assert [type(record) for record in market.unread] == [MarketHeartbeat] * 3


@pytest.mark.parametrize(("interval_ms", "heartbeats"), [(500, 5), (1000, 10)])
def test_restored_decoder_writes_a_heartbeat_per_second_at_any_tick_interval(interval_ms: int, heartbeats: int) -> None:
    original, restored = MarketDataDecoder("sym-1"), MarketDataDecoder("sym-1")
    original.apply(0, "refdata", 0, 0, 0, encode(LimitSet("tick_interval_ms", interval_ms)))
    restored.restore({part.name: part.encode() for part in original.snapshot()})
    outputs = [restored.apply(1 + k, "heartbeat", k, 0, 0, encode(MatcherHeartbeat(k, 0))) for k in range(10)]
    assert sum(map(len, outputs)) == heartbeats


def test_malformed_tape_record_is_reported(market: Market) -> None:
    assert market.decode("tape", b"\xc1") == [InputSkipped(3)]


def test_output_names_no_participant() -> None:
    decoder = MarketDataDecoder("sym-1")
    outputs = [
        output for record in program(0, 600) if decoder.reads(record.stream) for _, output in decoder.apply(*record)
    ]
    assert any(isinstance(each, BookChanged) and each.trade for each in map(decode_market_data, outputs))
    public = b"".join(outputs) + next(decoder.snapshot()).encode()
    assert [name for name in (b"ACME", b"BOLT", b"CRUX", b"HOUSE") if name in public] == []


def test_history_stays_exact_across_changes_of_units(market: Market) -> None:
    trade(market, 3, 1001)
    market.put("refdata", instrument_set("ALFA", (25, 3, 10, 0), 100))
    market.put("operator", InstrumentResumed("ALFA", "", ""))
    for side in (BUY, SELL):  # 20 at 10.025
        order = new_order(f"U{side}", side, quantity=2, price=401)
        market.put(STREAM, amend(order, units=(25, 3, 10, 0)))
    restored = MarketDataDecoder("sym-1")
    restored.restore(decode_snapshot(encode_snapshot(market.decoder.snapshot())))
    alfa = restored.state.instruments["ALFA"].summary
    assert alfa.units == (1, 3, 1, 0)
    assert [(it.price, it.quantity, it.units) for it in alfa.trades] == [(1001, 3, UNITS), (401, 2, (25, 3, 10, 0))]
    for candle in (alfa.statistics, *(candles[-1] for candles in alfa.candles.values())):
        assert (candle.open, candle.high, candle.low, candle.close, candle.volume) == (10010, 10025, 10010, 10025, 23)


def test_barred_participants_bid_above_the_band_is_published_while_it_rests() -> None:
    market = Market()
    options = {"price_band_bps": 500, "volatility_auction_s": 1}
    market.put("refdata", instrument_set("ALFA", UNITS, MAX_INT, **options))
    market.put("refdata", participant_set("ACME"))
    market.order(SELL, 1, 100)
    market.order(BUY, 1, 100)
    for position in (market.order(SELL, 1, 110), market.order(BUY, 1, 110)):
        market.operator_cancel(position)
    market.time_offset += 2 * SECOND
    market.put("clock", None)
    market.publish()
    market.order(BUY, 900, 200)
    assert market.changes() == [("NEW", "BUY", 200, 900, 1)]
    market.order(SELL, 5, 101)
    assert sorted(change[:3] for change in market.changes()) == [
        ("DELETE", "BUY", 200), ("NEW", "SELL", 101),
    ]  # fmt: skip
