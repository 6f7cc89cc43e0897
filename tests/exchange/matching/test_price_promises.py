"""Two promises to members, checked in random flows with mistyped prices, delays, auctions, halts, stops and restores.

The checks know only what was sent and what the venue has reported or published. They use neither the reference matcher
nor the matcher's state.

1. After a replace is rejected, its order trades no more than the replace allows, and at no worse a price. A stop that
   has not executed keeps its prices. After a cancel, it does not trade at all.
2. No fill is outside the wide band of the reference price before it. With volatility auctions, a record's continuous
   fills also stay within the band that its first order found. There are two exceptions:
   - An extended auction may end at any price, because a real move must get through.
   - With a plain band, a stop-limit order is not checked in an auction or after a halt. It can then meet a bid or an
     offer that is itself far from the market.

The instrument has price protection, because the band does not limit market orders.
"""

import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import pytest

from exchange.records.trading.operator_commands import (
    OPERATOR_PHASES,
    InstrumentHalted,
    InstrumentResumed,
    PhaseSet,
)
from exchange.records.trading.order_entry import (
    OrderOptions,
    OrderType,
    TimeInForce,
    order_stream,
)
from exchange.records.trading.phases import TradingPhase
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.rules import LATEST_RULES, Rules
from exchange.records.trading.trade_tape import (
    InstrumentStateChanged,
    OrderAccepted,
    OrderCanceled,
    OrderReplaced,
    OrderTriggered,
    ReplaceRejected,
    Trade,
    TradeHalf,
)
from exchange.runtime.times import SECOND_NS
from tests.kit.records import (
    cancel_order,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
    poss_dup_request,
    refuse,
    replace_order,
    without_terms,
)
from tests.kit.symbol_partition import BUY, DAY, IOC, LIMIT, MARKET, SELL, SEQ_INDEX, EmptyPartition

FAIR_PRICE = 10_000
"""In ticks. Members mean to trade within 3 % of it."""
BAND_PERCENT = 5
AUCTION_S = 3
STEPS = 400
MEMBERS = ("ACME", "BOLT", "CRUX")
GATEWAY_REFUSALS = (RejectReason.STALE_ORDER, RejectReason.THROTTLED, RejectReason.GATE_CLOSED)


@dataclass
class SentOrder:
    """An order as its member knows it. The ClOrdID, total and price are the last that it sent, accepted or not."""

    member: str
    cl_ord_id: str
    side: int
    order_type: int
    total: int
    price: int | None
    has_mistyped_price: bool = False
    """Whether any of its prices was mistyped."""
    is_waiting_stop: bool = False
    traded: int = 0
    allowed_totals: list[int] = field(default_factory=list)
    allowed_prices: list[int] = field(default_factory=list)
    """The totals and prices of the replaces that were refused since the last one was accepted."""
    was_canceled: bool = False


class PromiseChecker:
    """Follows the venue's reports, and counts the fills that break each promise."""

    def __init__(self, has_volatility_auctions: bool) -> None:
        self.has_volatility_auctions = has_volatility_auctions
        self.broken: Counter[str] = Counter()
        self.reached: Counter[str] = Counter()
        self.orders: dict[int, SentOrder] = {}
        """The accepted orders, by OrderID."""
        self.open: dict[int, SentOrder] = {}
        self.phase = TradingPhase.CONTINUOUS
        self.reference = FAIR_PRICE
        self.is_band_wide = True
        self.is_extended = False
        self.worst_move = 1.0
        """The largest factor between a fill and the reference price before its record or uncross."""

    def apply(self, request: Any, order: SentOrder | None, tape: list[Any]) -> None:
        """Check the reports that a request has caused. `order` is the order that it concerns."""
        center, was_wide = self.reference, self.is_band_wide
        for record in tape:
            match record:
                case OrderAccepted():
                    self.orders[record.order_position] = self.open[record.order_position] = order
                case OrderCanceled():
                    del self.open[record.order_position]
                case OrderTriggered():
                    self.orders[record.order_position].is_waiting_stop = False
                case OrderReplaced():
                    order.allowed_totals, order.allowed_prices = [], []
                case ReplaceRejected():  # for any reason, because every replace here is well-formed
                    self.reached[record.reject_reason.name] += 1
                    order.allowed_totals.append(order.total)
                    if order.price is not None and not order.is_waiting_stop:
                        order.allowed_prices.append(order.price)
                case InstrumentStateChanged():
                    self.follow_phase(record.phase, request)
                    center, was_wide = self.reference, self.is_band_wide
                case Trade():
                    self.check_terms(record, record.maker)
                    self.check_terms(record, record.taker)
                    self.check_price(record, center, was_wide)
                    self.reference, self.is_band_wide = record.price, False

    def follow_phase(self, phase: TradingPhase, request: Any) -> None:
        """Recognize an extension: an auction is published where an uncross was due, and nobody has asked for one."""
        was_asked_for = isinstance(request, PhaseSet) and request.phase is phase
        self.is_extended = phase.is_auction and not was_asked_for and self.phase is not TradingPhase.CONTINUOUS
        self.reached["extension"] += self.is_extended
        self.is_band_wide |= phase is TradingPhase.HALTED
        self.phase = phase

    def check_terms(self, trade: Trade, half: TradeHalf) -> None:
        order = self.orders[half.order_position]
        order.traded += trade.quantity
        if not half.leaves_qty:
            self.open.pop(half.order_position, None)
        sign = 1 if order.side == BUY else -1
        self.reached["fill after a refusal"] += bool(order.allowed_totals)
        self.broken["quantity"] += any(order.traded > total for total in order.allowed_totals)
        self.broken["limit"] += any(sign * trade.price > sign * price for price in order.allowed_prices)
        self.broken["cancel"] += order.was_canceled

    def check_price(self, trade: Trade, center: int, was_wide: bool) -> None:
        self.worst_move = max(self.worst_move, trade.price / center, center / trade.price)
        bands = abs(trade.price - center) / max(1, center * BAND_PERCENT // 100)
        self.reached["auction fill" if trade.is_auction else "continuous fill"] += 1
        if self.has_volatility_auctions and not trade.is_auction and not was_wide:
            self.broken["cascade"] += bands > 1
        elif bands > 4 and trade.is_auction and self.is_extended:
            self.reached["move after an extension"] += 1
        elif bands > 4 and not self.has_volatility_auctions and self.meets_unchecked_stop(trade, was_wide):
            self.reached["unchecked stop"] += 1
        else:
            self.broken["wide band"] += bands > 4

    def meets_unchecked_stop(self, trade: Trade, was_wide: bool) -> bool:
        orders = [self.orders[half.order_position] for half in (trade.maker, trade.taker)]
        has_stop = any(order.order_type == OrderType.STOP_LIMIT for order in orders)
        return (was_wide or trade.is_auction) and has_stop and all(order.has_mistyped_price for order in orders)


class Flow:
    """Random members and an operator. Odd seeds have volatility auctions.

    In half of those, the members cancel their mistyped orders when an auction is extended.
    """

    def __init__(self, seed: int, rules: int = LATEST_RULES) -> None:
        self.choice, self.rules = random.Random(seed), rules
        self.has_volatility_auctions, self.responds = seed % 2 == 1, seed % 4 == 1
        self.checker = PromiseChecker(self.has_volatility_auctions)
        self.partition = EmptyPartition()
        self.partition.set_rules(rules)
        listing = instrument_set(
            "ALFA",
            price_band_bps=100 * BAND_PERCENT,
            reference_ticks=FAIR_PRICE,
            price_protection="5%",
            volatility_auction_s=AUCTION_S if self.has_volatility_auctions else None,
        )
        limits = LimitSet("stall_timeout_ms", 1000), LimitSet("records_per_s", 5)
        for record in (listing, *limits, *map(participant_set, (*MEMBERS, "DUNE"))):
            self.partition.put("refdata", record)

    def run(self) -> PromiseChecker:
        steps = {
            self.enter: 50,
            self.replace: 30,
            self.cancel: 6,
            self.withdraw: 2,
            self.tick: 14,
            self.command: 5,
            self.partition.restart: 0.5,
            self.build_ladder: 0.5 if self.has_volatility_auctions else 0,
        }
        for _ in range(STEPS):
            self.choice.choices(list(steps), list(steps.values()))[0]()
            if self.is_alert():
                for order in [it for it in self.checker.open.values() if it.has_mistyped_price]:
                    self.cancel(order)
            if self.checker.reached["unchecked stop"]:
                break  # the band now measures from that price, until the operator steps in
        return self.checker

    def is_alert(self) -> bool:
        return self.responds and self.checker.is_extended

    def one_in(self, number: int) -> bool:
        return self.choice.randrange(number) == 0

    def send(self, order: SentOrder, request: Any) -> None:
        tape = self.partition.put(order_stream(order.member, f"{order.member}-1"), request)
        self.checker.apply(request, order, tape)

    def next_id(self) -> str:
        return f"N{self.partition.next_position}"

    def draw_price(self) -> int:
        return FAIR_PRICE + self.choice.randrange(-300, 301, 50)

    def type_price(self, order: SentOrder) -> None:
        """Give an order a new limit price, sometimes with the decimal point in the wrong place."""
        order.price = self.draw_price()
        if self.one_in(8) and not self.is_alert():
            order.price = self.choice.choice((order.price // 100, order.price // 10, order.price * 10))
            order.has_mistyped_price = True

    def enter(self) -> None:
        order_type = self.choice.choices((LIMIT, MARKET, OrderType.STOP, OrderType.STOP_LIMIT), (12, 1, 1, 3))[0]
        member, side = self.choice.choice(MEMBERS), self.choice.choice((BUY, SELL))
        order = SentOrder(member, self.next_id(), side, order_type, self.choice.choice((5, 10, 20, 200)), None)
        if order_type in (LIMIT, OrderType.STOP_LIMIT):
            self.type_price(order)
        if order.has_mistyped_price and self.one_in(2):
            order.total = FAIR_PRICE  # the price went into the field for the quantity
        if order_type not in (LIMIT, MARKET):
            self.send_order(order, DAY, self.draw_price())
            return
        is_opening = self.checker.phase is TradingPhase.OPENING_AUCTION
        others = TimeInForce.AT_THE_CLOSE, TimeInForce.AT_THE_OPENING if is_opening else IOC
        self.send_order(order, self.choice.choice(others) if self.one_in(4) else DAY)

    def send_order(self, order: SentOrder, time_in_force: int, stop_price: int = 0) -> None:
        order.is_waiting_stop = stop_price > 0
        options = OrderOptions(stop_price=stop_price) if stop_price else None
        request = new_order(
            order.cl_ord_id,
            order.side,
            quantity=order.total,
            price=order.price,
            order_type=order.order_type,
            time_in_force=time_in_force,
            options=options,
            sequence_index=SEQ_INDEX,
        )
        self.send(order, request)

    def build_ladder(self) -> None:
        """Enter bids and sell stops 3 % apart, so that each stop sets off the next."""
        for percent in range(97, 84, -3):
            price = FAIR_PRICE * percent // 100
            self.partition.time_offset += SECOND_NS  # for the quota
            self.send_order(SentOrder("DUNE", self.next_id(), BUY, LIMIT, 20, price), DAY)
            self.send_order(SentOrder("DUNE", self.next_id(), SELL, OrderType.STOP, 200, None), DAY, price)

    def pick_order(self) -> SentOrder | None:
        orders = [order for order in self.checker.open.values() if not order.was_canceled]
        return self.choice.choice(orders[-10:]) if orders else None

    def replace(self) -> None:
        """Replace an order by the ClOrdID that was last sent. Every other replace is delayed or not admitted."""
        if (order := self.pick_order()) is None:
            return
        orig_cl_ord_id = order.cl_ord_id
        order.cl_ord_id, order.total = self.next_id(), self.choice.choice((1, order.total // 2 + 1, order.total + 5))
        if order.price is not None and self.one_in(2):
            self.type_price(order)
        request = replace_order(
            order.cl_ord_id,
            orig_cl_ord_id=orig_cl_ord_id,
            side=order.side,
            quantity=order.total,
            price=order.price,
            order_type=order.order_type,
            sequence_index=SEQ_INDEX,
        )
        match self.choice.randrange(6):
            case 0:
                self.partition.delay = 2 * SECOND_NS
            case 1:
                now = self.partition.now
                request = poss_dup_request(
                    request, orig_sending_time=now - 9 * SECOND_NS, sending_time=now, stale_after=SECOND_NS
                )
            case 2:
                refusal = refuse(request, self.choice.choice(GATEWAY_REFUSALS))
                has_terms = self.rules >= Rules.RELEASE_1_5
                request = refusal if has_terms else without_terms(refusal)
        self.send(order, request)
        self.partition.delay = 0

    def cancel(self, order: SentOrder | None = None) -> None:
        if order := order or self.pick_order():
            order.was_canceled = True
            self.send(
                order,
                cancel_order(self.next_id(), orig_cl_ord_id=order.cl_ord_id, side=order.side, sequence_index=SEQ_INDEX),
            )

    def withdraw(self) -> None:
        """Cancel most orders, because a mistyped price does its harm in a thin book."""
        for order in list(self.checker.open.values()):
            if not order.was_canceled and not self.one_in(8):
                self.cancel(order)

    def tick(self) -> None:
        self.partition.time_offset += SECOND_NS
        self.checker.apply(None, None, self.partition.put("clock", None))

    def command(self) -> None:
        """Halt, resume or change the phase. The operator lets an extension run its time."""
        if self.checker.is_extended:
            return
        if self.checker.phase is TradingPhase.HALTED and self.one_in(2):
            command = InstrumentResumed("ALFA", "jane", "")
        elif self.one_in(5):
            command = InstrumentHalted("ALFA", "jane", "")
        elif self.checker.phase is not TradingPhase.CONTINUOUS and self.one_in(2):
            command = phase_set(TradingPhase.CONTINUOUS)
        else:
            phase = self.choice.choice(OPERATOR_PHASES)
            command = phase_set(phase, duration_s=AUCTION_S if phase.is_auction else 0)
        self.tick()  # so that no deadline passes in the command's record
        self.checker.apply(command, None, self.partition.put("operator", command))


def check_flows(seeds: range) -> Counter[str]:
    """Assert both promises for each seed, and return what the flows have reached."""
    reached: Counter[str] = Counter()
    for seed in seeds:
        checker = Flow(seed).run()
        assert +checker.broken == {}, f"seed {seed}"
        if seed % 4 == 1:
            assert checker.worst_move < 1.25, f"seed {seed}: the members have canceled their mistakes in time"
        reached += checker.reached
    return reached


def test_orders_trade_only_on_their_latest_terms_and_at_no_mistyped_price() -> None:
    reached = check_flows(range(4))
    expected = {"fill after a refusal", "auction fill", "continuous fill", "extension", "LATE_ORDER"}
    expected |= {"PRICE_OUTSIDE_BAND", "INSTRUMENT_HALTED"}
    assert expected | {reason.name for reason in GATEWAY_REFUSALS} <= set(reached)


def test_the_rules_of_release_1_4_break_both_promises() -> None:
    plain, with_auctions = (Flow(seed, Rules.RELEASE_1_4).run().broken for seed in (0, 5))
    assert set(+plain) == {"quantity", "limit", "cancel", "wide band"}
    assert set(+with_auctions) == {"quantity", "limit", "cancel", "wide band", "cascade"}


def test_the_rules_of_release_1_5_break_the_first_promise() -> None:
    assert set(+Flow(0, Rules.RELEASE_1_5).run().broken) == {"limit"}


@pytest.mark.long
def test_the_promises_hold_in_further_flows() -> None:
    check_flows(range(4, 24))


@pytest.mark.soak
def test_the_promises_hold_in_many_flows() -> None:
    assert check_flows(range(24, 300))["move after an extension"] > 0
