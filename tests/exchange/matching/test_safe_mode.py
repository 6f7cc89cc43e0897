"""Nothing trades in safe mode, and leaving it applies what has waited. The matcher is restored after every record."""

import pytest

from exchange.records.trading.operator_commands import (
    InstrumentHalted,
    InstrumentResumed,
    KillScope,
)
from exchange.records.trading.order_entry import TimeInForce
from exchange.records.trading.reference_data import SafeModeSet
from exchange.records.trading.reject_reasons import RejectReason
from tests.exchange.matching.auction_venue import HOUR, Venue, at, scheduled_venue
from tests.kit.records import calendar_set, kill_switch_set
from tests.kit.symbol_partition import BUY, DAY, GTC, LIMIT, SELL, CreditPartition, trades

ENTER, LEAVE = SafeModeSet(True), SafeModeSet(False)
HALT, RESUME = InstrumentHalted("ALFA", "ana", ""), InstrumentResumed("ALFA", "ana", "")
UNCROSS = "AuctionTrade b/A 1@100"


def cross_in_auction(hours: float) -> Venue:
    venue = scheduled_venue()
    venue.tick_at(hours)
    venue.order("A", SELL, 1, 100, GTC)
    venue.order("b", BUY, 1, 100, GTC)
    venue.tick_at(hours)
    return venue


def test_orders_and_replaces_are_rejected_and_resting_orders_stay() -> None:
    venue = Venue()
    venue.order("A", SELL, 1, 100)
    venue.order("B", SELL, 1, 101)
    assert venue.send("refdata", ENTER) == []
    assert venue.order("c", BUY, 1, 100) == ["SAFE_MODE"]
    assert venue.replace("A", SELL, LIMIT, DAY, 1, 99) == ["SAFE_MODE"]
    assert venue.cancel("B", SELL) == ["REQUESTED B"]
    assert venue.send("refdata", LEAVE) == []
    assert venue.order("d", BUY, 1, 100) == ["Accepted d", "Trade A/d 1@100"]


@pytest.mark.parametrize(("hours", "phase"), [(9, "CONTINUOUS"), (15, "CLOSED")])
def test_overdue_uncross_waits_until_safe_mode_ends(hours: int, phase: str) -> None:
    venue = cross_in_auction(hours)
    venue.set_time(hours + 1.5)
    assert venue.send("refdata", ENTER) + venue.tick_at(hours + 1.6) == []
    assert venue.send("refdata", LEAVE) == [UNCROSS, phase]


def test_time_limit_of_an_auction_waits() -> None:
    venue = cross_in_auction(9)
    venue.set_phase("REOPENING_AUCTION", 60)
    venue.tick_at(9)
    assert venue.send("refdata", ENTER) + venue.tick_at(9.5) == []
    assert venue.send("refdata", LEAVE) == [UNCROSS, "CONTINUOUS"]


def test_new_schedule_uncrosses_nothing() -> None:
    venue = cross_in_auction(9)
    assert venue.send("refdata", ENTER) + venue.send("refdata", calendar_set(17 * HOUR)) == []
    assert venue.send("refdata", LEAVE) == [UNCROSS, "CONTINUOUS"]


def test_leaving_skips_the_phases_that_have_passed() -> None:
    venue = cross_in_auction(9)
    venue.send("refdata", ENTER)
    venue.tick_at(11)
    venue.set_time(15.5)
    assert venue.send("refdata", LEAVE) == ["CLOSING_AUCTION"]


def test_operator_can_change_a_phase_only_if_nothing_trades() -> None:
    venue = cross_in_auction(9)
    venue.send("refdata", ENTER)
    assert venue.set_phase("CONTINUOUS") + venue.set_phase("CLOSED", symbol=None) == ["SAFE_MODE"] * 2
    assert venue.send("operator", HALT) + venue.tick_at(11) == ["HALTED"]
    assert venue.send("operator", RESUME) == ["SAFE_MODE"]
    venue.cancel("b", BUY)
    assert venue.send("operator", RESUME) == ["CONTINUOUS"]


def test_phase_that_the_operator_sets_replaces_a_missed_transition() -> None:
    venue = scheduled_venue()
    venue.send("refdata", ENTER)
    assert venue.tick_at(11) + venue.set_phase("CLOSED") == ["CLOSED"]
    assert venue.send("refdata", LEAVE) == []


def test_leaving_lifts_no_halt_and_no_kill_switch() -> None:
    venue = cross_in_auction(9)
    venue.send("refdata", ENTER)
    venue.tick_at(11)
    venue.send("operator", HALT)
    assert venue.send("operator", kill_switch_set(KillScope.SESSION, "BOLT-1", who="ana"))[0] == "KILL_SWITCH b"
    assert venue.send("refdata", LEAVE) == []
    assert venue.order("C", BUY, 1, 100) + venue.order("d", BUY, 1, 100) == ["INSTRUMENT_HALTED", "KILL_SWITCH"]


def test_orders_expire_as_usual() -> None:
    venue = scheduled_venue()
    venue.tick_at(11)
    venue.order("A", SELL, 1, 100, TimeInForce.GOOD_TILL_DATE, expire_time=at(12))
    venue.order("B", SELL, 1, 100)
    venue.send("refdata", ENTER)
    assert [venue.tick_at(12), venue.tick_at(17)] == [["Expired A"], ["Expired B"]]


def test_triggered_stop_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("exchange.matching.handlers.stops.MAX_STOPS_PER_RECORD", 1)
    venue = Venue()
    venue.order("A", SELL, 3, 100, GTC)
    for name in "st":
        venue.order(name, BUY, 1, None, GTC, stop_price=100)
    assert venue.order("b", BUY, 1, 100)[-1] == "Trade A/s 1@100"
    assert venue.send("refdata", ENTER) + venue.send("clock", None) == []
    assert venue.send("refdata", LEAVE) + venue.send("clock", None) == ["Triggered t", "Trade A/t 1@100"]


def test_order_that_waited_for_funds_is_rejected_when_they_arrive() -> None:
    partition = CreditPartition()
    partition.order("ACME-1", "A", SELL, 200, 100)
    assert partition.order("DUNE-1", "D", BUY, 200, 100) == []
    request = partition.next_position - 1
    partition.put("refdata", ENTER)
    records = partition.grant(50_000, request=request)
    assert (trades(records), [record.reject_reason for record in records]) == ([], [RejectReason.SAFE_MODE])
