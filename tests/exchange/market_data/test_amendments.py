"""The effect of busts and corrections on recent trades, statistics and candles."""

import random

import pytest
from msgspec.structs import astuple, replace

from exchange.market_data.state import RECENT_TRADES, InstrumentState
from exchange.records.trading.market_data import InstrumentDefined, PublicTrade, PublicTradeAmended

UNITS = (1, 2, 1, 0)
SECOND = 10**9


def traded(*trades: PublicTrade) -> InstrumentState:
    instrument = InstrumentState("sym-1", InstrumentDefined("ALFA", UNITS, 1_000, None, "ALFA", "USD"))
    for trade in trades:
        instrument.add_trade(trade)
    return instrument


def amend(instrument: InstrumentState, trade: PublicTrade, price: int, quantity: int) -> PublicTrade:
    amended = replace(trade, price=price, quantity=quantity)
    instrument.amend_trade(PublicTradeAmended("ALFA", 0, 0, UNITS, amended, trade.quantity))
    return amended


def day_of(instrument: InstrumentState) -> tuple[int, ...] | None:
    """Return the open, high, low, last, volume and number of trades."""
    return instrument.statistics and astuple(instrument.statistics)[1:]


@pytest.mark.parametrize("seed", range(3))
def test_amending_recent_trades_gives_the_state_of_the_trades_that_stand(seed: int) -> None:
    choice, time, trades = random.Random(seed), 0, []
    for cause in range(3 * RECENT_TRADES):
        time += choice.choice((0, SECOND, 20 * SECOND))
        trades.append(PublicTrade(cause, 1, time, choice.randrange(1, 10**6), choice.randrange(1, 9), None))
    instrument = traded(*trades)
    for at in choice.sample(range(-400, 0), 150):
        trades[at] = amend(instrument, trades[at], choice.randrange(1, 10**6), choice.randrange(trades[at].quantity))
    expected = traded(*(trade for trade in trades if trade.quantity))
    assert day_of(instrument) == day_of(expected)
    assert instrument.trades == expected.trades[-len(instrument.trades) :]
    for seconds, candles in instrument.candles.items():
        assert candles == expected.candles[seconds][-len(candles) :]


@pytest.mark.parametrize(("second", "high"), [(0, 100), (1, 900)])
def test_old_trade_leaves_the_high_only_if_it_was_alone_in_its_second(second: int, high: int) -> None:
    outlier = PublicTrade(0, 1, second * SECOND, 900, 7, None)
    instrument = traded(outlier, *(PublicTrade(cause, 1, SECOND, 100, 1, None) for cause in range(1, 601)))
    amend(instrument, outlier, 900, 0)
    assert day_of(instrument) == (high, high, 100, 100, 600, 600)


def test_trade_of_an_earlier_day_changes_only_its_candles() -> None:
    old = PublicTrade(1, 1, SECOND, 900, 7, None)
    instrument = traded(old)
    instrument.statistics = None
    instrument.add_trade(PublicTrade(2, 1, 2 * SECOND, 100, 1, None))
    amend(instrument, old, 900, 0)
    assert day_of(instrument) == (100, 100, 100, 100, 1, 1)
    assert list(map(astuple, instrument.candles[60])) == [(0, 100, 100, 100, 100, 1, 1)]


def test_amendment_is_converted_from_the_units_of_its_trade() -> None:
    trade = PublicTrade(1, 1, SECOND, 900, 7, None)
    instrument = traded(trade)
    instrument.redefine(replace(instrument.definition, units=(1, 3, 1, 1)))
    trade = amend(instrument, trade, 800, 5)
    assert day_of(instrument) == (8_000, 8_000, 8_000, 8_000, 50, 1)
    amend(instrument, trade, 800, 0)
    assert (day_of(instrument), instrument.trades, instrument.candles[1]) == (None, [], [])
