"""The end of trading in a contract, at its closing time or its result, and what market data shows of it."""

from typing import Any

import pytest

from exchange.matching.matcher import Matcher
from exchange.record_text import time_text
from exchange.records.platform import venue_time
from exchange.records.platform.venue_time import ClockAccepted
from exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed
from exchange.records.trading.phases import UTC, Schedule, TradingPhase
from exchange.records.trading.reference_data import (
    InstrumentDelisted,
    LimitSet,
    PaymentHeld,
    ResultAnnounced,
    ResultWithdrawn,
)
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules
from exchange.records.trading.terms import Terms
from exchange.runtime.times import DAY_NS, SECOND_NS
from tests.exchange.market_data.market import Market
from tests.kit.records import (
    bust_trade,
    calendar_set,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
)
from tests.kit.symbol_partition import BUY, LIMIT, MARKET, SELL, time_of

CLOSE = time_of(0) + 60 * SECOND_NS
"""2025-06-15 15:07:40 UTC."""
CANCELED, REACHED = "canceled CONTRACT_CLOSED", "CONTRACT_CLOSED: ALFA has reached its closing time"
RESUME = InstrumentResumed("ALFA", "ada", "")


class Contract(Market):
    """The contract ALFA closes after a minute. Each method returns a description of the tape records."""

    def __init__(self, rules: Rules = LATEST_RULES, **keys: Any) -> None:
        super().__init__()
        self.matcher = Matcher("sym-1")
        self.put("refdata", LimitSet(RULES, rules))
        for name in ("ACME", "BOLT"):
            self.put("refdata", participant_set(name))
        self.change(**({"closes_at": time_text(CLOSE)} if rules == LATEST_RULES else {}), **keys)

    def apply(self, stream: str, record: Any) -> list[str]:
        return describe(self.put(stream, record))

    def change(self, **keys: Any) -> list[str]:
        return self.apply("refdata", instrument_set("ALFA", cash_settled=True, **keys))

    def send(self, side: int, price: int | None, lots: int = 5) -> list[str]:
        order = new_order(
            f"C{self.next_position}",
            side,
            quantity=lots,
            price=price,
            order_type=LIMIT if price else MARKET,
            msg_seq_num=self.next_position,
        )
        stream = "orders/ACME/ACME-1" if side == BUY else "orders/BOLT/BOLT-1"
        return self.apply(stream, order)

    def tick(self) -> list[Any]:
        return self.put("clock", None)

    def set_time(self, time: int) -> None:
        self.time_offset += time - self.now

    def tick_at(self, time: int) -> list[str]:
        self.set_time(time)
        return describe(self.tick())

    def trade(self, lots: int) -> int:
        """Let ACME buy from BOLT, and return the cause of the trade."""
        self.send(SELL, 40, lots)
        assert self.send(BUY, 40, lots) == ["OrderAccepted", "Trade"]
        return self.next_position - 1

    def read_public(self) -> tuple[str, Terms, str | None]:
        self.publish()
        state = self.state.instruments["ALFA"]
        return state.phase.name, state.terms, state.open_interest


def describe(records: list[Any]) -> list[str]:
    def describe_one(record: Any) -> str:
        if hasattr(record, "reject_reason"):
            return f"{record.reject_reason.name}: {record.detail}"
        if hasattr(record, "reason"):
            return f"canceled {record.reason.name}"
        return record.phase.name if type(record).__name__ == "InstrumentStateChanged" else type(record).__name__

    return [*map(describe_one, records)]


def test_tick_at_the_closing_time_cancels_the_orders_and_ends_trading() -> None:
    contract = Contract()
    contract.send(BUY, 40)
    assert contract.tick_at(CLOSE - 1) == []
    contract.restart()
    assert contract.tick_at(CLOSE) == [CANCELED, "CLOSED"]
    contract.restart()
    assert (contract.tick_at(CLOSE + SECOND_NS), contract.send(SELL, 40)) == ([], [REACHED])
    assert contract.read_public() == ("CLOSED", Terms(cash_settled=True, closes_at=CLOSE), "0")


@pytest.mark.parametrize("restarts", [False, True])
def test_order_does_not_overtake_the_closing_time(restarts: bool) -> None:
    contract = Contract()
    contract.send(BUY, 40)
    if restarts:
        contract.restart()
    contract.set_time(CLOSE)
    assert contract.send(SELL, 40) == [CANCELED, "CLOSED", REACHED]


@pytest.mark.parametrize("phase", [TradingPhase.REOPENING_AUCTION, TradingPhase.CLOSING_AUCTION])
def test_auction_that_is_overdue_at_the_closing_time_has_no_uncross(phase: TradingPhase) -> None:
    contract = Contract()
    contract.put("operator", phase_set(phase, duration_s=30, who="ada"))
    contract.send(BUY, None)
    contract.send(SELL, 40)
    assert contract.tick_at(CLOSE + DAY_NS) == [CANCELED, CANCELED, "CLOSED"]


def test_no_volatility_auction_starts_that_the_closing_time_would_cut_short() -> None:
    contract = Contract(price_band_bps=1000, volatility_auction_s=30)
    contract.trade(1)
    contract.send(SELL, 60)
    contract.set_time(CLOSE - 30 * SECOND_NS)
    assert contract.send(BUY, 60) == ["OrderAccepted", "canceled AUCTION_NOT_STARTED"]


def test_neither_the_schedule_nor_a_command_reopens_a_closed_contract() -> None:
    contract = Contract()
    contract.put(
        "refdata",
        calendar_set(
            schedule=Schedule(
                opening_auction=None,
                continuous=3_600,
                closing_auction=None,
                close=72_000,
                zone=UTC,
                weekdays=tuple(range(7)),
                holidays=(),
            )
        ),
    )
    contract.put("operator", InstrumentHalted("ALFA", "ada", ""))
    contract.set_time(CLOSE)
    rejected = [f"{REACHED}; to reopen it, first postpone or remove closes_at"]
    assert contract.apply("operator", RESUME) == rejected
    assert contract.tick_at(CLOSE + 1) == ["CLOSED"]
    assert contract.tick_at(CLOSE + DAY_NS // 4) + contract.tick_at(CLOSE + DAY_NS) == []
    assert contract.apply("operator", phase_set(TradingPhase.OPENING_AUCTION, who="ada")) == rejected
    assert contract.apply("operator", phase_set(TradingPhase.CONTINUOUS, symbol=None, who="ada"))[0].startswith(
        "NOTHING"
    )
    assert contract.apply("operator", InstrumentHalted("ALFA", "ada", "")) == ["HALTED"]  # as a move needs
    assert contract.send(BUY, 40) == [REACHED]


@pytest.mark.parametrize("keys", [{}, {"closes_at": time_text(CLOSE + DAY_NS)}], ids=["removed", "postponed"])
def test_contract_that_has_closed_is_halted_by_a_later_time(keys: dict[str, str]) -> None:
    contract = Contract()
    contract.send(BUY, 40)
    contract.set_time(CLOSE)
    assert contract.change(**keys) == [CANCELED, "CLOSED", "ListingChanged", "HALTED", "TermsSet"]
    assert contract.apply("operator", RESUME) == ["CONTINUOUS"]
    assert contract.tick_at(CLOSE + DAY_NS) == (["CLOSED"] if keys else [])


def test_closing_time_moves_without_a_break_and_applies_at_once_if_it_has_passed() -> None:
    contract = Contract()
    contract.send(BUY, 40)
    assert contract.change(closes_at=time_text(CLOSE + DAY_NS)) == ["ListingChanged", "TermsSet"]
    assert contract.tick_at(CLOSE) == []
    assert contract.change(closes_at=time_text(CLOSE)) == ["ListingChanged", CANCELED, "CLOSED", "TermsSet"]


def test_clock_that_is_set_back_leaves_a_closed_contract_halted() -> None:
    contract = Contract()
    contract.tick_at(CLOSE + DAY_NS)
    contract.set_time(CLOSE - SECOND_NS)
    assert contract.apply(venue_time.STREAM, ClockAccepted(CLOSE + DAY_NS, "ada", "")) == ["HALTED"]
    assert contract.tick_at(CLOSE) == ["CLOSED"]


@pytest.mark.parametrize("description", ["It does not rain", None])
def test_new_description_cancels_the_orders_and_trading_goes_on(description: str | None) -> None:
    contract = Contract(description="It rains")
    contract.send(BUY, 30)
    contract.restart()
    assert "canceled DESCRIPTION_CHANGED" not in contract.change(description="It rains", max_position="50")
    assert contract.change(description=description) == ["canceled DESCRIPTION_CHANGED", "ListingChanged", "TermsSet"]
    assert contract.send(SELL, 30) == ["OrderAccepted"]


@pytest.mark.parametrize(("rules", "cash_settled"), [(Rules.RELEASE_1_1, True), (LATEST_RULES, False)])
def test_new_description_keeps_orders_under_earlier_rules_and_for_delivery(rules: Rules, cash_settled: bool) -> None:
    contract = Contract(rules)
    contract.put("refdata", instrument_set("ALFA", cash_settled=cash_settled))
    contract.send(BUY, 30)
    changed = contract.apply("refdata", instrument_set("ALFA", cash_settled=cash_settled, description="New"))
    assert changed == ["ListingChanged", "TermsSet"]


def test_announcement_ends_trading_and_is_public_until_the_payment() -> None:
    contract = Contract(description="Rain at noon")
    contract.trade(3)
    contract.send(BUY, 30)
    assert contract.apply("refdata", ResultAnnounced("ALFA", "0", CLOSE)) == [CANCELED, "CLOSED", "TermsSet"]
    contract.restart()
    assert contract.apply("refdata", ResultAnnounced("ALFA", "1", CLOSE + 1)) == ["TermsSet"]
    assert contract.change(description="Rain") == ["ListingChanged", "TermsSet", "OpenInterestCounted"]
    rejected = ["CONTRACT_CLOSED: the result of ALFA has been announced"]
    assert (contract.send(BUY, 40), contract.apply("operator", RESUME)) == (rejected, rejected)
    assert contract.tick_at(CLOSE + DAY_NS) == []  # the matcher never pays by itself
    assert contract.read_public() == ("CLOSED", Terms(True, "Rain", announced_price="1", settles_at=CLOSE + 1), "3")
    contract.put("refdata", InstrumentDelisted("ALFA", settlement_price="1"))
    assert contract.read_public() == ("DELISTED", Terms(True, "Rain", settlement_price="1"), "0")


def test_held_result_stays_public_without_a_time() -> None:
    contract = Contract()
    contract.put("refdata", ResultAnnounced("ALFA", "1", CLOSE))
    assert contract.apply("refdata", PaymentHeld("ALFA", "1", CLOSE)) == ["TermsSet"]
    contract.restart()
    contract.change(description="Rain")
    assert contract.read_public() == ("CLOSED", Terms(True, "Rain", announced_price="1"), "0")


def test_withdrawn_result_leaves_the_contract_halted_until_it_is_resumed() -> None:
    contract = Contract()
    contract.put("refdata", ResultAnnounced("ALFA", "1", CLOSE))
    assert contract.apply("refdata", ResultWithdrawn("ALFA", "1", CLOSE)) == ["HALTED", "TermsSet"]
    contract.restart()
    contract.change(closes_at=time_text(CLOSE), description="Rain")
    assert contract.read_public() == ("HALTED", Terms(True, "Rain", closes_at=CLOSE), "0")
    assert contract.apply("operator", RESUME) == ["CONTINUOUS"]
    contract.trade(3)
    assert contract.apply("refdata", ResultWithdrawn("ALFA", "0", CLOSE)) == ["HALTED"]  # of an unseen announcement


def test_withdrawn_result_does_not_reopen_a_contract_after_its_closing_time() -> None:
    contract = Contract()
    contract.put("refdata", ResultAnnounced("ALFA", "1", CLOSE))
    contract.set_time(CLOSE)
    assert contract.apply("refdata", ResultWithdrawn("ALFA", "1", CLOSE)) == ["TermsSet"]
    assert contract.apply("operator", RESUME)[0].startswith(REACHED)
    assert "HALTED" in contract.change()


@pytest.mark.parametrize("is_announced", [False, True])
def test_contract_that_has_ended_arrives_closed(is_announced: bool) -> None:
    contract = Contract()
    contract.put("refdata", InstrumentDelisted("ALFA", moved_to="sym-2"))
    if is_announced:
        assert contract.apply("refdata", ResultAnnounced("ALFA", "1", CLOSE)) == []
    else:
        assert contract.tick_at(CLOSE) == []
    contract.restart()
    assert contract.change(halted=True, closes_at=time_text(CLOSE))[:2] == ["ListingChanged", "CLOSED"]


def test_open_interest_is_published_at_a_tick_if_it_has_changed() -> None:
    contract = Contract()
    first = contract.trade(3)
    contract.trade(4)
    contract.restart()
    assert (describe(contract.tick()), contract.read_public()[2]) == (["OpenInterestCounted"], "7")
    assert contract.tick() == []
    contract.put("operator", bust_trade(first, who="ada"))
    contract.tick()
    assert contract.read_public()[2] == "4"


@pytest.mark.parametrize(("rules", "expected"), [(LATEST_RULES, "5"), (Rules.RELEASE_1_0, None)])
def test_open_interest_follows_a_move_and_is_unknown_after_an_upgrade(rules: Rules, expected: str | None) -> None:
    source, target = Contract(rules), Contract()
    source.trade(3)
    source.put("refdata", LimitSet(RULES, LATEST_RULES))
    source.trade(2)
    source.change(name="Rain")
    source.restart()
    assert source.read_public()[2] == expected
    target.put("moved-orders", source.matcher.export_positions("ALFA"))
    target.tick()
    assert target.read_public()[2] == expected
