"""Differential tests: after every random input, the matcher agrees with the oracle and satisfies the invariants.

`make oracle STEPS=N SEED=S` runs long programs totaling N steps, starting at seed S, plus N / 100 shrinkable ones.
"""

import os
import random
from collections import Counter
from collections.abc import Iterator
from fractions import Fraction

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.matching import connection_tracker, executor, self_trade
from exchange.matching.handlers import credit, stops
from exchange.records.kinds import Kind
from exchange.records.platform.venue_time import MAX_CLOCK_STEP_NS
from exchange.records.trading.credit import (
    BudgetReturned,
    BudgetsClosed,
)
from exchange.records.trading.order_entry import SelfTradeMode
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import CancelReason
from tests.exchange.matching import oracle, oracle_credit, oracle_trading
from tests.exchange.matching.oracle import SlowMatcher
from tests.exchange.matching.oracle_books import SECOND
from tests.exchange.matching.random_programs import RandomProgram, Step
from tests.exchange.matching.report_checker import ReportChecker, check_book
from tests.kit.symbol_partition import BUY, SELL, EmptyPartition
from tests.laws.programs import small_pages

STEPS = int(os.environ.get("ORACLE_STEPS", "8000"))
SEED = int(os.environ.get("ORACLE_SEED", "0"))
PROGRAM_STEPS = 400
SEEDS = range(SEED, SEED + STEPS // PROGRAM_STEPS)
SPARE_PROGRAMS = 100
"""Further programs, which run only until every expected outcome has occurred."""
BOUNDS = [
    (module, name, getattr(module, name), getattr(oracle_trading, name))
    for module, name in (
        (self_trade, "FILL_OR_KILL_LEVELS"),
        (executor, "FILL_OR_KILL_ORDERS"),
        (executor, "MAX_REFILLS"),
        (stops, "MAX_STOPS_PER_RECORD"),
    )
]
KINDS = (
    *(kind for kind in Kind if Kind.ORDER_ACCEPTED <= kind <= Kind.ORDER_RESTATED and kind != Kind.INPUT_REJECTED),
    Kind.LISTING_CHANGED, Kind.KILL_SWITCH_CHANGED, Kind.ORDER_TRIGGERED, Kind.ORDER_REDUCED, Kind.ORDER_DISPLAYED,
    Kind.AUCTION_INDICATED, Kind.TRADE_AMENDED, Kind.CONTRACT_SETTLED, Kind.ORDER_CAPPED, Kind.ORDER_RESTRICTED,
    Kind.ORDER_RETREATED,
)  # fmt: skip
REJECTS = (
    *(reason for reason in RejectReason if RejectReason.INVALID_EXPIRY <= reason <= RejectReason.TOO_MANY_OPEN_ORDERS),
    RejectReason.CREDIT_UNAVAILABLE, RejectReason.INSUFFICIENT_CREDIT, RejectReason.TRADE_TOO_OLD,
    RejectReason.UNKNOWN_TRADE, RejectReason.TRADE_BUSTED, RejectReason.PRICE_ABOVE_MAXIMUM,
    RejectReason.POSITION_LIMIT, RejectReason.CREDIT_CHECK_REQUIRED, RejectReason.CONTRACT_CLOSED,
)  # fmt: skip
CANCELS = sorted(
    set(CancelReason) - {CancelReason.DATA_LOST, CancelReason.THROTTLED, CancelReason.SCRIPTED, CancelReason.TAKEN_OVER}
)
"""test_poss_dup.py covers a loss, test_quotas.py the quota, and the sandbox's tests a scripted cancel."""
REFUSALS = sorted({*oracle.REFUSALS, *oracle.STATES_AND_LIMITS} - {RejectReason.KILL_SWITCH})
"""A kill switch leaves only the orders of other sessions to replace. test_refused_replaces.py covers that."""
EXPECTED_OUTCOMES = (
    *map(repr, (*KINDS, *REJECTS, *CANCELS, *TradingPhase)),
    *(mode.name for mode in SelfTradeMode),
    "refill", "minimum with prevention", "price bound", "level bound", "order bound", "refill bound", "stop bound",
    "market order joins", "bounded order joins", "released order", "released replace", "parked order ends",
    "too many parked", "uncovered", "funds used up", "unfunded in an auction", "carried fee", "carried rebate",
    "released stop", "collateralized fill", "collateralized auction", "collateralized self-trade",
    "order that needs no cash", "uncovered in a contract", "a seller's funds used up", "old ids forgotten",
    *(f"refused with {reason.name}" for reason in REFUSALS),
    "state that hides a fault", "post-only order crosses in an auction",
    *(f"refusal cancels: {cause}" for cause in ("filled total", "unknown terms", "price", "expiry", "minimum")),
    "refusal cancels: waiting order", "refusal that changes nothing", "lowered stop", "lowered order",
    "earlier replace refused", "cancel by a rejected replace", "replace by a rejected replace",
    "new reference price", "trade that leaves the reference price", "outside the wide band",
    "resting stop outside the band", "cascade starts an auction", "band waits for a tick", "band waits for funds",
    "auction price is moved", "extended auction", "extended close", "auction instead of a resumption",
    "extension ends", "extension cut short", "shortened extension", "no time for an extension",
    "last price in a new tick", "last price moves in", "earlier request is bound",
    *(f"prevention in an auction, after {place}" for place in ("INCOMING", "AWAITING_CLOSE")),
)  # fmt: skip


class Comparison:
    """Runs the matcher and the oracle on the same inputs."""

    def __init__(self, choice: random.Random) -> None:
        self.choice = choice
        self.partition = EmptyPartition()
        self.slow = SlowMatcher()
        self.reports = ReportChecker()
        self.outcomes: Counter[str] = Counter()
        """The names of the record kinds, reasons and phases on the tape."""
        self.reserved: dict[tuple[str, str], int] = {}
        """The last reported reservation, by participant and asset."""

    def run(self, steps: int) -> None:
        """Run one program, with occasional restarts from a snapshot."""
        program = RandomProgram(self.choice, self.slow)
        for step in program.initial_steps():
            self.apply(step)
        for _ in range(steps):
            self.apply(program.step(self.partition.next_position, self.partition.now))
            if self.choice.randrange(40) == 0:
                self.partition.restart()

    def apply(self, step: Step) -> None:
        """Apply one input to both, and compare their tapes and books."""
        elapsed, stream, request = step
        self.partition.time_offset += elapsed
        self.partition.delay = self.choice.choice((0, 0, SECOND, -1))
        if self.partition.next_position % 31 == 0 and stream.startswith("orders/"):
            self.partition.delay = -MAX_CLOCK_STEP_NS - 1
        now = self.partition.now
        expected = self.slow.apply(self.partition.next_position, now - self.partition.delay, now, stream, request)
        tape = self.partition.put(stream, request)
        tape = [it for it in tape if it.kind not in (Kind.TERMS_SET, Kind.OPEN_INTEREST_COUNTED)]
        assert tape == expected, request
        for record in tape:
            values = (getattr(record, name, None) for name in ("reason", "reject_reason", "phase"))
            self.outcomes.update(repr(value) for value in (Kind(record.kind), *values) if value is not None)
        self.reports.apply(tape)
        check_book(self.partition.matcher, self.reports)
        for symbol, instrument in self.partition.matcher.instruments.items():
            for side, resting in ((BUY, instrument.book.bids), (SELL, instrument.book.asks)):
                queue = [order.position for order in self.slow.queue(symbol, side)]
                assert [order.position for order in resting.orders()] == queue, "priority"
            live = [order.position for order in self.slow.all_live(symbol)]
            assert [order.position for order in instrument.orders()] == live
            if stream == "clock" and instrument.terms.cash_settled and not self.slow.instruments[symbol].delisted:
                longs = sum(max(0, self.slow.position_in(symbol, participant)) for participant in self.slow.used)
                assert instrument.terms.settlement_price or Fraction(instrument.open_interest) == longs
            for participant in self.slow.used:
                position = self.partition.matcher._market.positions.net[symbol].get(participant, 0)
                assert position == self.slow.position_in(symbol, participant) * oracle_credit.EXACT
        self.check_budgets(stream)

    def check_budgets(self, stream: str) -> None:
        """Compare the budgets. After a clock tick, the ledger must know each reservation."""
        for report in self.partition.reports:
            if isinstance(report, BudgetReturned):
                self.reserved[report.account, report.asset] = int(report.reserved)
            elif isinstance(report, BudgetsClosed):
                self.reserved = {key: amount for key, amount in self.reserved.items() if key[0] != report.account}
        assert list(self.partition.matcher._market.credit) == list(self.slow.checked)
        for participant, state in self.partition.matcher._market.credit.items():
            assert list(state.parked) == [parked.position for parked in self.slow.parked_of(participant)]
            for asset, budget in state.budgets.items():
                assert budget.amount == self.slow.checked[participant].budgets[asset].amount * oracle_credit.EXACT
                assert budget.unused == self.slow.unused(participant, asset) * oracle_credit.EXACT
                assert stream != "clock" or budget.reserved == self.reserved.get((participant, asset), 0)
            if stream == "clock" and (state.parked or state.parked_stops):
                assert any(budget.requested_at for budget in state.budgets.values()), "it waits for nothing"


@pytest.fixture(autouse=True, scope="module")
def use_small_pages() -> Iterator[None]:
    """Use small pages, so that a restarted matcher restores terminal orders from them."""
    with small_pages():
        yield


@pytest.fixture(scope="module")
def outcomes_by_seed() -> dict[int, Counter[str]]:
    """The outcomes of the long programs that have run."""
    return {}


def run_long_program(seed: int, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Compare one program, and return its outcomes."""
    for module, name, bound, specified in BOUNDS:  # random programs never reach the real bounds
        assert bound == specified
        for each in (module, oracle_trading):
            monkeypatch.setattr(each, name, 2 if seed % 2 else bound)
    for module in (connection_tracker, oracle):
        monkeypatch.setattr(module, "GATEWAY_TIMEOUT_TICKS", 5)
        monkeypatch.setattr(module, "MAX_TRACKED_CONNECTIONS", 2 if seed % 2 else 16)
    for module in (credit, oracle_credit):
        monkeypatch.setattr(module, "MAX_PARKED", 4 if seed % 2 else 2_000)
    comparison = Comparison(random.Random(seed))
    try:
        comparison.run(PROGRAM_STEPS)
    except AssertionError as error:
        error.add_note(f"ORACLE_SEED={seed}, position {comparison.partition.next_position - 1}")
        raise
    return comparison.outcomes + comparison.slow.reached


@pytest.mark.parametrize("seed", [SEED, *(pytest.param(seed, marks=pytest.mark.long) for seed in SEEDS[1:])])
def test_long_programs_match_the_oracle(
    seed: int, outcomes_by_seed: dict[int, Counter[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cover deep queues and long histories, which Hypothesis rarely generates."""
    outcomes_by_seed[seed] = run_long_program(seed, monkeypatch)


@pytest.mark.long
def test_long_programs_reach_every_outcome(
    outcomes_by_seed: dict[int, Counter[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    missing = list(EXPECTED_OUTCOMES)
    for seed in range(SEED, SEEDS.stop + SPARE_PROGRAMS):
        if missing:
            outcomes = outcomes_by_seed.get(seed) or run_long_program(seed, monkeypatch)
            missing = [outcome for outcome in missing if not outcomes[outcome]]
    assert missing == []


@pytest.mark.long
@given(st.randoms(use_true_random=False), st.integers(0, 50))
@settings(max_examples=max(100, STEPS // 100))
def test_short_programs_match_the_oracle(choice: random.Random, steps: int) -> None:
    Comparison(choice).run(steps)
