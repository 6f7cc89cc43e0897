"""Random programs: the matcher says what the slow matcher says, after every record, and keeps every invariant.

`make oracle STEPS=N SEED=S` runs as many long programs as make N steps, from seed S on, and N / 100 that shrink.
"""

import os
import random
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.trade_tape import OrderCanceled
from exchange.symbol_partition.book import order_book
from exchange.symbol_partition.matching import connection_tracker
from tests.exchange.symbol_partition.matching import oracle
from tests.exchange.symbol_partition.matching.invariants import Reports, check_book
from tests.exchange.symbol_partition.matching.oracle import SECOND, SlowMatcher
from tests.exchange.symbol_partition.matching.random_programs import RandomProgram, Step
from tests.exchange.symbol_partition.tape import BUY, SELL, EmptyPartition
from tests.laws.programs import small_pages

STEPS = int(os.environ.get("ORACLE_STEPS", "4000"))
SEED = int(os.environ.get("ORACLE_SEED", "0"))
PROGRAM = 400


class Comparison:
    """A matcher and its slow replica on one sequence."""

    def __init__(self, choice: random.Random) -> None:
        self.choice = choice
        self.partition = EmptyPartition()
        self.slow = SlowMatcher()
        self.reports = Reports()
        self.kinds: set[Kind] = set()
        self.reasons: set[int] = set()

    def run(self, steps: int) -> None:
        """A whole program, with a restart from a snapshot now and then."""
        program = RandomProgram(self.choice, self.slow)
        for step in program.beginning():
            self.take(step)
        for _ in range(steps):
            self.take(program.step(self.partition.next_position, self.partition.now))
            if self.choice.randrange(40) == 0:
                self.partition.restart()

    def take(self, step: Step) -> None:
        """One input through both: the same tape, the same book."""
        passing, stream, request = step
        self.partition.passed += passing
        self.partition.delay = self.choice.choice((0, 0, SECOND, -1))
        now = self.partition.now
        expected = self.slow.take(self.partition.next_position, now - self.partition.delay, now, stream, request)
        tape = self.partition.put(stream, request)
        assert tape == expected, request
        self.kinds.update(Kind(record.kind) for record in tape)
        self.reasons.update(record.reason for record in tape if isinstance(record, OrderCanceled))
        self.reports.follow(tape)
        check_book(self.partition.matcher, self.reports)
        for symbol, instrument in self.partition.matcher.instruments.items():
            for side, resting in ((BUY, instrument.book.bids), (SELL, instrument.book.asks)):
                queue = [order.position for order in self.slow.queue(symbol, side)]
                assert [order.terms[2] for order in resting.orders()] == queue, "priority"


@pytest.fixture(autouse=True, scope="module")
def pages_fill() -> Iterator[None]:
    """What a restarted matcher knows of ended orders comes from pages."""
    with small_pages():
        yield


def test_long_programs_say_what_the_oracle_says(monkeypatch: pytest.MonkeyPatch) -> None:
    """Deep queues and long histories, which strategies that shrink seldom build."""
    kinds: set[Kind] = set()
    reasons: set[int] = set()
    for seed in range(SEED, SEED + max(1, STEPS // PROGRAM)):
        for module in (order_book, oracle):  # no program fills a thousand prices
            monkeypatch.setattr(module, "FILL_OR_KILL_LEVELS", 2 if seed % 2 else 1_000)
        for module in (
            connection_tracker,
            oracle,
        ):  # nor falls a gateway silent for long, or a session come back so often
            monkeypatch.setattr(module, "GATEWAY_LAPSE_TICKS", 5)
            monkeypatch.setattr(module, "PRESENCES_REMEMBERED", 2 if seed % 2 else 16)
        comparison = Comparison(random.Random(seed))
        try:
            comparison.run(PROGRAM)
        except AssertionError as error:
            error.add_note(f"ORACLE_SEED={seed}, position {comparison.partition.next_position - 1}")
            raise
        kinds |= comparison.kinds
        reasons |= comparison.reasons
    everything = {kind for kind in Kind if Kind.ORDER_ACCEPTED <= kind <= Kind.ORDER_RESTATED}
    assert kinds == everything - {Kind.INPUT_REJECTED}
    assert reasons == set(CancelReason)


@given(st.randoms(use_true_random=False), st.integers(0, 50))
@settings(max_examples=max(100, STEPS // 100), deadline=None)
def test_the_matcher_says_what_the_oracle_says(choice: random.Random, steps: int) -> None:
    Comparison(choice).run(steps)
