"""The mark, from the real matcher and market data decoder. Prices are in cents."""

from typing import Any

import pytest

from exchange.market_data.decoder import MarketDataDecoder
from exchange.market_data.state import restore_state
from exchange.records.codec import MAX_INT
from exchange.records.trading.market_data import MarkChanged
from exchange.records.trading.operator_commands import InstrumentResumed
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import InstrumentDelisted, LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from exchange.records.trading.trade_tape import Trade
from exchange.runtime.times import SECOND_NS
from tests.exchange.market_data.market import Market
from tests.kit.decoders import decode_snapshot, encode_snapshot
from tests.kit.records import (
    UNITS,
    amend_trade,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
)
from tests.kit.symbol_partition import BUY, GTC, SELL

ABSURD = 500_000_000


class Venue(Market):
    """BOLT buys ALFA from ACME, unless a test names another buyer."""

    def __init__(self, rules: int = LATEST_RULES) -> None:
        super().__init__(rules)
        self.put("refdata", instrument_set("ALFA", UNITS, MAX_INT))
        self.put("refdata", LimitSet("remembered_trades", 1_000))
        self.put("refdata", LimitSet("tick_interval_ms", 1_000))  # so that every tick has a heartbeat
        for name in ("ACME", "BOLT"):
            self.put("refdata", participant_set(name))

    def trade(self, lots: int, price: int, buyer: str = "BOLT") -> Any:
        """Enter both orders, each from its own session and account, and return the last tape record."""
        for name, side in (("ACME", SELL), (buyer, BUY)):
            order = new_order(
                f"C{self.next_position}",
                side,
                quantity=lots,
                price=price,
                time_in_force=GTC,
                account=f"account-{side}",
                units=self.matcher.instruments["ALFA"].units,
            )
            tape = self.put(f"orders/{name}/{name}-{side}", order)
        return tape[-1]

    def amend(self, trade: Trade, price: str | None = None, quantity: str | None = None) -> None:
        self.put("operator", amend_trade(trade.cause, trade_number=trade.number, price=price, quantity=quantity))

    def wait(self, seconds: int) -> None:
        self.time_offset += seconds * SECOND_NS
        self.put("clock", None)

    def read_mark(self) -> str | None:
        """Restart the decoder, and return the mark after the next heartbeat. An old and a new reader must agree."""
        snapshot = decode_snapshot(encode_snapshot(self.decoder.snapshot()))
        self.decoder = MarketDataDecoder("sym-1")
        self.decoder.restore(snapshot)
        self.wait(1)
        self.publish()
        assert self.state == restore_state(decode_snapshot(encode_snapshot(self.decoder.snapshot())))
        mark = self.state.instruments["ALFA"].mark
        return mark and mark.price


@pytest.fixture
def venue() -> Venue:
    """20 lots have traded at 7.00."""
    venue = Venue()
    venue.trade(20, 700)
    return venue


def test_the_first_mark_is_published_at_once_and_an_idle_tick_publishes_none(venue: Venue) -> None:
    assert [it.price for it in venue.unread if isinstance(it, MarkChanged)] == ["7.00"]
    venue.publish()
    venue.wait(1)
    assert not any(isinstance(it, MarkChanged) for it in venue.unread)


def test_self_trades_do_not_count_even_in_an_auction() -> None:
    venue = Venue()
    first = venue.trade(1, ABSURD, "ACME")
    assert venue.read_mark() is None
    venue.trade(1, 700)
    venue.trade(1_000, ABSURD, "ACME")
    venue.put("operator", phase_set(TradingPhase.CLOSING_AUCTION))
    venue.trade(1_000, ABSURD, "ACME")
    uncrossed, *_ = venue.put("operator", phase_set(TradingPhase.CLOSED))
    assert (uncrossed.is_auction, venue.read_mark()) == (True, "7.00")
    for trade in (first, uncrossed):
        venue.amend(trade, "9")
    assert venue.read_mark() == "7.00"


@pytest.mark.parametrize("quiet_s", [0, 3_600, 3 * 86_400])
def test_one_lot_between_colluders_moves_nothing_however_quiet_the_market(venue: Venue, quiet_s: int) -> None:
    venue.wait(quiet_s)
    venue.trade(1, ABSURD)
    assert venue.read_mark() == "7.00"


@pytest.mark.parametrize(("trades", "interval_s"), [(600, 0), (150, 61)])
def test_many_small_trades_do_not_push_out_real_volume(venue: Venue, trades: int, interval_s: int) -> None:
    venue.trade(980, 700)
    for number in range(trades):
        venue.wait(interval_s)
        venue.trade(1, ABSURD + number)
    assert venue.read_mark() == "7.00"


def test_the_mark_moves_with_the_majority_of_the_volume(venue: Venue) -> None:
    venue.trade(20, 600)
    assert venue.read_mark() == "7.00"
    venue.trade(1, 650)
    assert venue.read_mark() == "6.50"


def test_a_steady_market_is_followed_within_two_minutes_however_long_its_history(venue: Venue) -> None:
    marks = []
    for price in [700] * 100 + [800] * 2:
        venue.wait(60)
        venue.trade(20, price)
        marks.append(venue.read_mark())
    assert marks[-3:] == ["7.00", "7.00", "8.00"]


def test_busts_and_corrections_restate_the_mark() -> None:
    venue = Venue()
    first = venue.trade(20, 700)
    venue.wait(600)
    second = venue.trade(1_000, 900)
    venue.amend(second, "8")
    assert venue.read_mark() == "8.00"
    venue.amend(second, quantity="19")
    assert venue.read_mark() == "7.00"
    venue.amend(first, quantity="0")
    assert venue.read_mark() == "8.00"
    venue.amend(second, quantity="0")
    assert venue.read_mark() is None


def test_the_mark_outlasts_a_relisting_in_other_units(venue: Venue) -> None:
    venue.put("refdata", InstrumentDelisted("ALFA"))
    venue.put("refdata", instrument_set("ALFA", (1, 3, 1, 1), MAX_INT))
    venue.put("operator", InstrumentResumed("ALFA", "jane", ""))
    venue.trade(199, 9_005)
    assert venue.read_mark() == "7.00"
    venue.trade(2, 9_005)
    assert (venue.read_mark(), venue.state.instruments["ALFA"].mark.traded) == ("9.005", "20.1")


def test_marks_begin_with_the_new_rules_from_the_public_trades() -> None:
    venue = Venue(Rules.RELEASE_1_0)
    venue.trade(20, 700)
    own = venue.trade(30, 900, "ACME")
    assert venue.read_mark() is None
    venue.put("refdata", LimitSet(RULES, LATEST_RULES))
    assert venue.read_mark() == "9.00"
    venue.amend(own, quantity="0")
    assert venue.read_mark() == "7.00"


def test_an_idle_tick_changes_only_the_time_in_a_snapshot() -> None:
    venue = Venue()
    venue.trade(1, 100)
    snapshots = []
    for _ in range(2):
        venue.read_mark()
        snapshots.append({(part.name, part.encode()) for part in venue.decoder.snapshot()})
    assert [name for name, _ in snapshots[1] - snapshots[0]] == ["time"]
