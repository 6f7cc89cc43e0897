"""Gateways slow down for a ledger that lags, and for no other. The venue is a model of queues in simulated time."""

from collections import deque
from dataclasses import dataclass, field

import pytest
from msgspec.structs import asdict

from exchange.records.codec import encode
from exchange.records.ledger.operations import Deposit
from exchange.records.ledger.trades import TradeExecuted
from exchange.records.ledger.transactions import Status, Transaction
from exchange.records.trading.user_stream import FeedHeartbeat, Fill
from exchange.streams.api import StreamSample
from gateway.transport.ledger_backpressure import LEDGER_CHECK_MS, LedgerBackpressure
from tests.kit.records import half

MS = 1_000_000
STEP_MS = 20
STEPS_PER_S = 1_000 // STEP_MS
MATCHER_STEPS = 5
"""The time from an order to its fills."""


def encode_fill(time: int) -> bytes:
    order = asdict(half("ACME", None))
    return encode(Fill(1, 1, time, **order, units=(1, 2, 1, 0), last_px=1, last_qty=1, liquidity=1, trade_number=1))


def encode_transaction(time: int, is_trade: bool, forwarding_ms: int = 0) -> bytes:
    trade = TradeExecuted(
        cause=1,
        number=1,
        transact_time=time,
        symbol="ALFA",
        base="ALFA",
        quote="USD",
        price=1,
        price_decimals=2,
        quantity=1,
        quantity_decimals=0,
        buyer="ACME",
        seller="BOLT",
        buyer_is_maker=True,
    )
    operation = trade if is_trade else Deposit("ACME", "USD", 1)
    return encode(
        Transaction(
            id=1,
            time=time + forwarding_ms * MS,
            source="",
            source_position=0,
            reference="",
            submitter="",
            operation=operation,
            status=Status.OK,
        )
    )


@dataclass
class Work:
    """Trades or operations that have joined the ledger's queue in one step. `time` is venue time."""

    step: int
    time: int
    count: int
    is_trade: bool = True


@dataclass
class Second:
    """The orders that each gateway has taken in, and the ledger's longest lag."""

    orders: list[int]
    lag_ms: int = 0


@dataclass
class Model:
    """Rates are per second. `orders` has those that the members of each gateway offer."""

    orders: list[int]
    ledger_rate: int = 2_500
    orders_per_trade: int = 2
    operations: int = 0
    clock_offset: int = 10**18
    delivery_interval_ms: int = 50
    is_readable: bool = True
    fill_weight: int = 1
    """Each gateway receives one in this many fills."""
    step: int = 0
    queue: deque[Work] = field(default_factory=deque)

    def __post_init__(self) -> None:
        self.gateways = [LedgerBackpressure(self.delivery_interval_ms) for _ in self.orders]
        for backpressure in self.gateways:
            backpressure.is_enabled, backpressure.fill_weight = True, self.fill_weight
        self.samples = 0
        self._in_flight = deque([0] * MATCHER_STEPS)
        self._transactions = self._delivered_step = 0
        self._latest = Work(0, 0, 0)

    def run(self, seconds: int) -> list[Second]:
        results = [Second([0] * len(self.orders)) for _ in range(seconds)]
        for second in results:
            for _ in range(STEPS_PER_S):
                self.step += 1
                self._in_flight.append(sum(self._take_in(number, second) for number in range(len(self.orders))))
                self.trade(self._in_flight.popleft() // self.orders_per_trade)
                self.submit(self.operations // STEPS_PER_S)
                self._book()
                if self.queue:
                    second.lag_ms = max(second.lag_ms, (self.step - self.queue[0].step) * STEP_MS)
        return results

    @property
    def _time(self) -> int:
        return self.clock_offset + self.step * STEP_MS * MS

    def _take_in(self, number: int, second: Second) -> int:
        backpressure, now = self.gateways[number], self.step * STEP_MS * MS
        if (self.step + number) % (LEDGER_CHECK_MS // STEP_MS) == 0:
            backpressure.check(now)
            if backpressure.needs_sample(now) and self.is_readable:
                self.samples += 1
                payload = encode_transaction(self._latest.time, self._latest.is_trade)
                backpressure.on_sample(StreamSample(self._transactions, payload), now)
        count = 0 if backpressure.must_pause else self.orders[number] // STEPS_PER_S
        backpressure.requests += count
        second.orders[number] += count
        return count

    def trade(self, count: int) -> None:
        if count:
            self.queue.append(Work(self.step, self._time, count))
            for backpressure in self.gateways:
                fills = [encode_fill(self._time)] * (2 * count // self.fill_weight)
                backpressure.on_reports([*fills, encode(FeedHeartbeat(1, self._time))])

    def submit(self, count: int) -> None:
        if count:
            self.queue.append(Work(self.step, self._time, count, is_trade=False))

    def _book(self) -> None:
        if (self.step - self._delivered_step) * STEP_MS >= self.delivery_interval_ms:
            self._delivered_step = self.step
        left = self.ledger_rate // STEPS_PER_S
        while left and self.queue and self.queue[0].step < self._delivered_step:
            work = self._latest = self.queue[0]
            done = min(left, work.count)
            work.count, left, self._transactions = work.count - done, left - done, self._transactions + done
            if not work.count:
                self.queue.popleft()


def list_rates(seconds: list[Second]) -> list[int]:
    return [sum(second.orders) for second in seconds]


@pytest.mark.parametrize(
    ("orders", "fill_weight"),
    [
        pytest.param([10_000], 1, id="twice"),
        pytest.param([20_000], 1, id="four times"),
        pytest.param([5_000] * 4, 1, id="four gateways"),
        pytest.param([5_000] * 4, 4, id="each gateway reads a quarter"),
    ],
)
def test_rush_keeps_the_ledger_busy_and_its_lag_short(orders: list[int], fill_weight: int) -> None:
    seconds = Model(orders, fill_weight=fill_weight).run(15)
    later = seconds[5:]
    assert max(second.lag_ms for second in seconds) < 2_500
    assert max(second.lag_ms for second in later) < 1_500
    assert 4_500 < sum(list_rates(later)) / len(later) < 5_500
    for number in range(len(orders)):
        assert sum(second.orders[number] for second in later) / len(later) > 5_000 / len(orders) / 2


@pytest.mark.parametrize(
    "model",
    [
        pytest.param({"orders": [4_500]}, id="ledger nearly saturated"),
        pytest.param({"orders": [2_000], "delivery_interval_ms": 1_000}, id="long delivery interval"),
        pytest.param({"orders": [20_000], "orders_per_trade": 10**6, "ledger_rate": 0}, id="no trades"),
        pytest.param({"orders": [10_000], "orders_per_trade": 50, "ledger_rate": 50}, id="few trades, slow ledger"),
        pytest.param({"orders": [2_000], "operations": 2_500}, id="flood of operations"),
        pytest.param({"orders": [10_000], "is_readable": False}, id="ledger cannot be read"),
    ],
)
def test_no_order_waits(model: dict) -> None:
    assert list_rates(Model(**model).run(8)) == model["orders"] * 8


def test_quiet_venue_hardly_asks_the_ledger() -> None:
    model = Model([100])
    model.run(12)
    assert model.samples == 2


def test_stopped_ledger_is_not_waited_for_and_catches_up_while_members_trade() -> None:
    model = Model([4_000])
    model.run(2)
    model.ledger_rate, samples = 0, model.samples
    stopped = list_rates(model.run(8))
    assert (min(stopped) >= 400, stopped[4:]) == (True, [4_000] * 4)
    assert model.samples - samples < 45
    model.ledger_rate = 2_500
    seconds = model.run(25)
    assert min(list_rates(seconds[1:])) >= 2_000
    assert (seconds[-1].orders, seconds[-1].lag_ms < 200) == ([4_000], True)


def test_deposit_does_not_count_for_the_trades_that_a_slow_clearing_partitioner_still_holds() -> None:
    backpressure = LedgerBackpressure(0)
    backpressure.is_enabled = True
    for time in (9_000 * MS, 10_000 * MS):
        backpressure.on_reports([encode_fill(time)] * 1_000)
        backpressure.check(time)
    backpressure.on_sample(StreamSample(1, encode_transaction(8_000 * MS, True, forwarding_ms=2_000)), 10_000 * MS)
    backpressure.on_sample(StreamSample(2, encode_transaction(10_100 * MS, False)), 10_100 * MS)
    assert backpressure.has_many_unbooked_fills
    backpressure.on_sample(StreamSample(3, encode_transaction(12_000 * MS, False)), 12_000 * MS)
    assert not backpressure.has_many_unbooked_fills


def test_quiet_gateway_stops_asking_a_stopped_ledger() -> None:
    model = Model([4_000], ledger_rate=0)
    model.run(2)
    model.orders = [0]
    model.run(5)
    samples = model.samples
    model.run(5)
    assert model.samples == samples


def test_input_resumes_if_the_samples_end_during_a_pause() -> None:
    model = Model([10_000])
    model.run(3)
    model.is_readable = False
    assert list_rates(model.run(3))[2] == 10_000


def test_members_trade_while_a_large_auction_is_booked() -> None:
    model = Model([4_000])
    model.trade(15_000)
    seconds = model.run(25)
    assert min(list_rates(seconds)) >= 2_000
    assert seconds[-1].lag_ms < 200


def test_gateway_keeps_its_guaranteed_rate_beside_one_without_backpressure() -> None:
    model = Model([10_000, 2_000])
    model.gateways[0].is_enabled = False
    for second in model.run(6)[2:]:
        assert 250 <= second.orders[1] <= 600


def test_backpressure_goes_on_working_after_venue_time_is_set_back() -> None:
    model = Model([10_000])
    model.run(3)
    model.clock_offset -= 3_600_000 * MS
    later = model.run(10)[5:]
    assert max(second.lag_ms for second in later) < 1_200
    assert sum(list_rates(later)) / len(later) > 4_500
