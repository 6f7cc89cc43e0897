"""Statistics, closing prices, candles and recent trades follow the trades that stand."""

import random
from collections import defaultdict
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest
from msgspec.structs import astuple

from exchange.decoding import trade_window
from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.state import restore_state
from exchange.market_data.summary import CANDLES_KEPT, RECENT_TRADES, Candle, TradeSummary
from exchange.records.codec import MAX_INT, encode
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.clock import MatcherHeartbeat
from exchange.records.trading.entities import Units
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.phases import UTC, TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.trade_tape import Trade, TradeAmended
from tests.exchange.market_data.market import STREAM, Market
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    UNITS,
    amend,
    amend_trade,
    bust_trade,
    calendar_set,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
    public_trade,
)
from tests.kit.symbol_partition import BUY, GTC, SELL, EmptyPartition

SECOND = 10**9
DAY_NS = 86_400 * SECOND


class Venue(Market):
    """ALFA and BETA trade, and trading days end at midnight because no day end is set."""

    def __init__(self, window: int = 100_000) -> None:
        super().__init__()
        for symbol in ("ALFA", "BETA"):
            self.put("refdata", instrument_set(symbol, UNITS, MAX_INT))
        self.put("refdata", participant_set("ACME"))
        self.put("refdata", LimitSet("remembered_trades", window))

    def trade(self, price: int, quantity: int = 1, symbol: str = "ALFA") -> Any:
        """Enter a sell and a buy order, and return the last tape record."""
        for side in (SELL, BUY):
            order = new_order(
                f"C{self.next_position}", side, quantity=quantity, price=price, symbol=symbol, time_in_force=GTC
            )
            tape = self.put(STREAM, amend(order, units=self.matcher.instruments[symbol].units))
        return tape[-1]

    def amend(self, trade: Trade, price: str | None = None, quantity: str | None = None) -> Any:
        return self.put(
            "operator", amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity)
        )[0]

    def bust(self, trade: Trade) -> None:
        assert self.amend(trade, quantity="0").quantity == 0

    def enter(self, phase: TradingPhase) -> list[Any]:
        return self.put("operator", phase_set(phase))

    def wait(self, duration_ns: int) -> None:
        self.time_offset += duration_ns
        self.put("clock", None)

    def restart(self) -> None:
        """Restart the matcher, the decoder and the reader from snapshots."""
        super().restart()
        self.publish()
        assert self.state == self.decoder.state
        snapshot = encode_snapshot(self.decoder.snapshot())
        self.decoder = MarketDataDecoder("sym-1")
        self.decoder.restore(decode_snapshot(snapshot))
        assert encode_snapshot(self.decoder.snapshot()) == snapshot
        self.state = restore_state(decode_snapshot(snapshot))

    def summary(self, symbol: str = "ALFA") -> TradeSummary:
        self.publish()
        return self.state.instruments[symbol].summary

    def day(self) -> tuple[int, ...] | None:
        """Return ALFA's open, high, low, last, volume and number of trades."""
        statistics = self.summary().statistics
        return statistics and astuple(statistics)[1:]

    def closes(self) -> tuple[int | None, int | None]:
        """Return ALFA's previous close and close after a restart."""
        self.restart()
        previous, close = self.summary().previous_close, self.summary().close
        return previous and previous.price, close and close.price


def test_busted_low_leaves_the_statistics_after_more_trades_than_are_recent() -> None:
    venue = Venue()
    outlier = venue.trade(100, 7)
    for _ in range(RECENT_TRADES + 100):
        venue.trade(1_000)
    venue.restart()
    venue.bust(outlier)
    assert venue.day() == (1_000, 1_000, 1_000, 1_000, 600, 600)
    assert [candles[0].low for candles in venue.summary().candles.values()] == [1_000, 1_000, 1_000]


def test_bust_of_the_only_trade_leaves_nothing() -> None:
    venue = Venue()
    venue.bust(venue.trade(100))
    assert venue.summary() == TradeSummary(UNITS)


def test_correction_is_exact_across_a_change_of_units_and_beyond_64_bits() -> None:
    venue = Venue()
    first = venue.trade(900, 7)
    venue.trade(MAX_INT, MAX_INT)
    venue.put("refdata", instrument_set("ALFA", (5, 3, 1, 1), 1_000))
    venue.put("operator", InstrumentResumed("ALFA", "", ""))
    venue.trade(2_001, 3)
    venue.amend(first, "8", "5")
    assert venue.summary().units == (1, 3, 1, 1)
    assert venue.day() == (8_000, 10 * MAX_INT, 8_000, 10_005, 10 * MAX_INT + 53, 3)


def test_bust_is_followed_although_a_lower_limit_precedes_its_tape_record() -> None:
    venue = Venue()
    outlier = venue.trade(1)
    for _ in range(trade_window.PAGE + 10):
        venue.trade(100)
    bust = encode(bust_trade(outlier.cause))
    ((_, tape_record),) = EmptyPartition.put_bytes(venue, "operator", bust)
    venue.put("refdata", LimitSet("remembered_trades", 1))
    venue.unread += venue.decode("tape", tape_record)
    assert venue.day() == (100, 100, 100, 100, 522, 522)


def test_closing_price_is_that_of_the_closing_auction_and_follows_its_amendments() -> None:
    venue = Venue()
    venue.trade(100)
    venue.enter(TradingPhase.CLOSING_AUCTION)
    venue.trade(103)
    assert venue.closes() == (None, None)
    auction_trade = venue.enter(TradingPhase.CLOSED)[0]
    assert venue.closes() == (None, 103)
    venue.amend(auction_trade, "1.02")
    assert venue.closes() == (None, 102)
    venue.wait(DAY_NS)
    assert venue.closes() == (102, None)
    venue.bust(auction_trade)
    assert venue.closes() == (100, None)


def test_closing_price_survives_a_halt_but_not_a_reopening() -> None:
    venue = Venue()
    venue.trade(100)
    venue.enter(TradingPhase.CLOSED)
    venue.put("operator", InstrumentHalted("ALFA", "jane", ""))
    assert venue.closes() == (None, 100)
    venue.put("operator", InstrumentResumed("ALFA", "jane", ""))
    assert venue.closes() == (None, None)


@pytest.mark.parametrize("has_calendar", [False, True])
def test_previous_close_is_the_last_trade_of_the_last_day_that_has_one(has_calendar: bool) -> None:
    venue = Venue()
    if has_calendar:
        venue.put("refdata", calendar_set(None, UTC, True))
    first = venue.trade(100)
    venue.wait(DAY_NS)
    venue.wait(DAY_NS)
    assert venue.closes() == (100, None)
    second = venue.trade(110)
    venue.wait(DAY_NS)
    venue.trade(120)
    assert venue.closes() == (110, None)
    venue.bust(second)
    assert venue.closes() == (100, None)
    venue.bust(first)
    assert (venue.closes(), venue.day()) == ((None, None), (120, 120, 120, 120, 1, 1))


def test_trade_belongs_to_its_day_although_the_next_heartbeat_overtakes_it() -> None:
    venue = Venue()
    venue.trade(100)
    venue.time_offset += DAY_NS
    venue.unread += venue.decode("heartbeat", encode(MatcherHeartbeat(1, venue.now)))
    venue.time_offset -= DAY_NS
    late = venue.trade(101)
    assert (venue.closes(), venue.day()) == ((101, None), None)
    venue.time_offset += DAY_NS
    venue.trade(102)
    venue.bust(late)
    assert (venue.closes(), venue.day()) == ((100, None), (102, 102, 102, 102, 1, 1))


def test_days_end_as_usual_after_time_is_set_back() -> None:
    venue = Venue()
    venue.wait(0)
    venue.wait(5 * DAY_NS)
    previous_time, venue.time_offset = venue.now, 0
    venue.put("_time", ClockAccepted(previous_time, "jane", ""))
    venue.trade(100)
    assert venue.day() == (100, 100, 100, 100, 1, 1)
    venue.wait(DAY_NS)
    assert (venue.closes(), venue.day()) == ((100, None), None)


def test_candles_continue_after_time_is_set_back() -> None:
    summary, year = TradeSummary(), 365 * 86_400
    for cause, second in enumerate((*range(year, year + CANDLES_KEPT[1]), 5, 6, 6)):
        summary.add([public_trade(cause=cause, time=second * SECOND, price=100, quantity=1)])
    assert [(candle.start // SECOND, candle.trades) for candle in summary.candles[1][:3]] == [(5, 1), (6, 2), (year, 1)]
    assert len(summary.candles[1]) == CANDLES_KEPT[1]


@dataclass
class ExpectedTrade:
    """A trade with its current price and quantity. `day` counts trading days."""

    record: Trade
    day: int
    price: Decimal
    quantity: Decimal


def to_decimals(terms: Any, units: Units) -> tuple[Decimal, Decimal]:
    return Decimal(terms.price * units[0]).scaleb(-units[1]), Decimal(terms.quantity * units[2]).scaleb(-units[3])


def summarize(trades: list[ExpectedTrade]) -> tuple[Any, ...]:
    prices = [trade.price for trade in trades]
    return prices[0], max(prices), min(prices), prices[-1], sum(trade.quantity for trade in trades), len(trades)


def assert_summarizes(summary: TradeSummary, standing: list[ExpectedTrade], day: int) -> None:
    def read(candle: Candle) -> tuple[Any, ...]:
        prices = (Decimal(it).scaleb(-summary.units[1]) for it in (candle.open, candle.high, candle.low, candle.close))
        return *prices, Decimal(candle.volume).scaleb(-summary.units[3]), candle.trades

    today = [trade for trade in standing if trade.day == day]
    assert (summary.statistics and read(summary.statistics)) == (summarize(today) if today else None)
    close, earlier = summary.previous_close, [trade.price for trade in standing if trade.day < day]
    assert ([to_decimals(close, close.units)[0]] if close else []) == earlier[-1:]
    assert [(it.cause, *to_decimals(it, it.units)) for it in summary.trades] == [
        (it.record.cause, it.price, it.quantity) for it in standing[-RECENT_TRADES:]
    ]
    for seconds, candles in summary.candles.items():
        periods = defaultdict(list)
        for trade in standing:
            periods[trade.record.transact_time // (seconds * SECOND) * seconds * SECOND].append(trade)
        assert [(it.start, read(it)) for it in candles] == [(start, summarize(it)) for start, it in periods.items()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "page", "window", "steps"), [*((seed, 4, 2 + 3 * seed, 400) for seed in range(6)), (6, 512, 900, 2_500)]
)
def test_summary_equals_that_of_the_trades_that_stand(
    seed: int, page: int, window: int, steps: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trade_window, "PAGE", page)
    venue, choice, trades = Venue(window), random.Random(seed), []
    for step in range(steps):
        kind = choice.random()
        if kind < 0.08:
            venue.wait(choice.choice((SECOND,) * 4 + (40 * SECOND, 2_000 * SECOND, DAY_NS // 2)))
        elif kind < 0.09:
            units = choice.choice((UNITS, (5, 3, 1, 1), (1, 1, 10, 0)))
            venue.put("refdata", instrument_set("BETA", units, 1_000))
            venue.put("operator", InstrumentResumed("BETA", "", ""))
        elif kind < 0.11 and page < 512:
            venue.put("refdata", LimitSet("remembered_trades", choice.randint(1, 2 * window)))
            venue.restart()
        elif kind < (0.5 if page < 512 else 0.16) and trades:
            trade = choice.choice(trades[-choice.choice((2, window)) :])
            terms = choice.choice(((None, "0"), (None, "0"), (str(choice.randint(1, 12)), None), ("3", "1")))
            if isinstance(amended := venue.amend(trade.record, *terms), TradeAmended):
                trade.price, trade.quantity = to_decimals(amended, amended.units)
        else:
            record = venue.trade(
                choice.randint(1, 1_000), choice.randint(1, 9), choice.choice(("ALFA",) * 4 + ("BETA",))
            )
            trades.append(ExpectedTrade(record, record.transact_time // DAY_NS, *to_decimals(record, record.units)))
        if page < 512 or step % 50 == 49:
            for symbol in ("ALFA", "BETA"):
                standing = [trade for trade in trades if trade.quantity and trade.record.symbol == symbol]
                assert_summarizes(venue.summary(symbol), standing, venue.now // DAY_NS)
                if symbol == "ALFA":
                    last_price = venue.matcher.instruments[symbol].reference.last_trade_price
                    assert last_price == (100 * standing[-1].price if standing else None)


def test_trading_day_and_candles_return_from_a_false_future() -> None:
    venue = Venue()
    venue.trade(100)
    venue.wait(5 * DAY_NS)
    venue.trade(101)
    previous_time, venue.time_offset = venue.now, 0
    venue.put("_time", ClockAccepted(previous_time, "jane", ""))
    venue.trade(102)
    venue.restart()
    summary = venue.state.instruments["ALFA"].summary
    assert [(candle.open, candle.close) for candle in summary.candles[3_600]] == [(100, 102)]
    venue.wait(DAY_NS)
    venue.restart()
    summary = venue.state.instruments["ALFA"].summary
    assert (summary.statistics, summary.previous_close.price) == (None, 102)


def set_back(venue: Venue, duration_ns: int) -> None:
    previous_time = venue.now
    venue.time_offset -= duration_ns
    venue.put("_time", ClockAccepted(previous_time, "jane", ""))


@pytest.mark.parametrize("window", [2, 100])
@pytest.mark.parametrize("false_days", [1, 3])
def test_a_day_that_a_wrong_clock_ended_continues(
    false_days: int, window: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trade_window, "PAGE", 1)
    venue = Venue(window)
    venue.trade(90)
    venue.wait(DAY_NS)
    for price in (100, 120, 80, 110):
        venue.trade(price)
    for _ in range(false_days):
        venue.wait(DAY_NS)
        venue.trade(111)
    venue.restart()
    set_back(venue, false_days * DAY_NS)
    count = 4 + false_days
    assert (venue.closes(), venue.day()) == ((90, None), (100, 120, 80, 111, count, count))
    venue.bust(venue.trade(500))
    assert (venue.closes(), venue.day()) == ((90, None), (100, 120, 80, 111, count, count))
    venue.wait(DAY_NS)
    assert (venue.closes(), venue.day()) == ((111, None), None)


def test_a_day_that_has_truly_ended_stays_ended_after_time_is_set_back() -> None:
    venue = Venue()
    venue.trade(100)
    venue.wait(5 * DAY_NS)
    venue.trade(101)
    set_back(venue, 4 * DAY_NS)
    assert (venue.closes(), venue.day()) == ((100, None), (101, 101, 101, 101, 1, 1))


def test_the_closing_price_returns_with_its_day() -> None:
    venue = Venue()
    venue.trade(100)
    venue.enter(TradingPhase.CLOSED)
    venue.wait(DAY_NS)
    assert venue.closes() == (100, None)
    set_back(venue, DAY_NS)
    assert venue.closes() == (None, 100)


@pytest.mark.parametrize("window", [2, 4, 100])
def test_a_bust_brings_no_trade_of_a_false_future_into_a_candle(window: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trade_window, "PAGE", 1)
    venue = Venue(window)
    venue.wait(DAY_NS)
    for _ in range(4):
        venue.trade(500)
    set_back(venue, DAY_NS)
    venue.restart()
    venue.wait(DAY_NS)
    venue.trade(100)
    venue.bust(venue.trade(101))
    assert [(candle.high, candle.trades) for candle in venue.summary().candles[3_600]] == [(100, 1)]
