"""Phases, the schedule and auctions in the matcher. The matcher is restored from a snapshot after every record."""

from collections.abc import Sequence
from typing import Any

from msgspec import structs

from ordinal.exchange.records.trading.operator_commands import InstrumentHalted, InstrumentResumed, PhaseSet
from ordinal.exchange.records.trading.order_entry import (
    CancelOrder,
    NewOrder,
    OrderAttributes,
    OrderOptions,
    ReplaceOrder,
    Side,
    TimeInForce,
)
from ordinal.exchange.records.trading.phases import UTC, Schedule, TradingPhase
from ordinal.exchange.records.trading.reference_data import (
    InstrumentAdded,
    InstrumentChanged,
    InstrumentOptions,
    ParticipantAdded,
    ScheduleSet,
)
from ordinal.exchange.records.trading.trade_tape import (
    AuctionIndicated,
    CancelReason,
    CommandRejected,
    InstrumentStateChanged,
    OrderCanceled,
    OrderDisplayed,
    OrderRejected,
    RequestRejected,
    Trade,
)
from tests.kit.records import day_end_at
from tests.kit.symbol_partition import (
    BUY,
    DAY,
    GTC,
    SELL,
    UNITS,
    EmptyPartition,
    SymbolPartition,
    time_of,
)

HOUR = 3600
MONDAY = 1_750_032_000
"""2025-06-16, in seconds UTC."""
SCHEDULE = Schedule(9 * HOUR, 10 * HOUR, 15 * HOUR, 16 * HOUR, UTC)
OPENING, CLOSE = TimeInForce.AT_THE_OPENING, TimeInForce.AT_THE_CLOSE


class Venue(EmptyPartition):
    """One instrument. Methods return the tape records as short texts.

    Orders with upper-case names are ACME's, and the others BOLT's.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__()
        self.restarts = True
        self.send("refdata", ParticipantAdded("BOLT", "user-1"))
        self.send("refdata", InstrumentAdded("ALFA", UNITS, 2**62, options=InstrumentOptions(**options)))
        self.send("refdata", ParticipantAdded("ACME", "user-1"))

    def send(self, stream: str, record: Any) -> list[str]:
        records = self.put(stream, record)
        if self.restarts:
            self.restart()
        return [*map(describe, records)]

    def order(
        self, name: str, side: int, quantity: int, price: int | None, time_in_force: int = DAY, **terms: Any
    ) -> list[str]:
        order_type = (2 if price else 1) + (2 if "stop_price" in terms else 0)
        options = OrderOptions(**terms) if terms else None
        fields: Sequence[Any] = None, "ALFA", side, order_type, time_in_force, quantity, price, options
        return self.send(stream_of(name), NewOrder(1, 1, b"", name, OrderAttributes(*fields), UNITS))

    def cancel(self, name: str, side: int) -> list[str]:
        return self.send(stream_of(name), CancelOrder(1, 1, b"", f"{name}-", name, None, "ALFA", side))

    def replace(
        self, name: str, side: int, order_type: int, time_in_force: int, quantity: int, price: int | None, **terms: Any
    ) -> list[str]:
        fields: Sequence[Any] = (
            side,
            order_type,
            time_in_force,
            quantity,
            price,
            UNITS,
            OrderOptions(**terms) if terms else None,
        )
        return self.send(stream_of(name), ReplaceOrder(1, 1, b"", f"{name}+", name, None, "ALFA", None, *fields))

    def set_phase(self, name: str, duration_s: int = 0, symbol: str | None = "ALFA") -> list[str]:
        return self.send("operator", PhaseSet(symbol, TradingPhase[name], duration_s, "ana", ""))

    def set_time(self, hours: float) -> None:
        self.time_offset = at(hours) - time_of(self.next_position)

    def tick_at(self, hours: float) -> list[str]:
        self.set_time(hours)
        return self.send("clock", None)


def stream_of(name: str) -> str:
    return "orders/ACME/ACME-1" if name.isupper() else "orders/BOLT/BOLT-1"


def at(hours: float) -> int:
    """Return a time after Monday's midnight, in nanoseconds UTC."""
    return int(MONDAY + hours * HOUR) * 10**9


def describe(record: Any) -> str:
    match record:
        case Trade():
            orders = f"{record.maker.cl_ord_id}/{record.taker.cl_ord_id}"
            return f"{'AuctionTrade' if record.is_auction else 'Trade'} {orders} {record.quantity}@{record.price}"
        case InstrumentStateChanged():
            return record.phase.name
        case OrderDisplayed():
            return f"displayed {record.quantity}@{record.price}"
        case AuctionIndicated():
            side = "none" if record.surplus_side is None else Side(record.surplus_side).name
            return f"indicated {int(record.volume)}@{record.price} {side} {int(record.surplus)}"
        case OrderCanceled():
            return f"{CancelReason(record.reason).name} {record.cl_ord_id}"
        case OrderRejected() | RequestRejected() | CommandRejected():
            return record.reject_reason.name
    return f"{type(record).__name__.removeprefix('Order')} {record.cl_ord_id}"


def scheduled_venue(day_end: int = 17 * HOUR) -> Venue:
    venue = Venue()
    venue.tick_at(1)
    venue.send("refdata", day_end_at(day_end))
    assert venue.send("refdata", ScheduleSet(SCHEDULE)) == ["CLOSED"]
    return venue


def test_scheduled_day() -> None:
    venue = scheduled_venue()
    assert venue.order("A", BUY, 1, 100) == ["MARKET_CLOSED"]
    assert venue.tick_at(9) == ["OPENING_AUCTION"]
    assert venue.order("B", BUY, 10, 101, max_floor=2) == ["Accepted B"]
    assert venue.order("C", BUY, 2, None) == ["Accepted C"]
    venue.order("D", SELL, 7, 99, OPENING)
    venue.order("E", SELL, 1, 105, OPENING)
    venue.order("F", SELL, 1, None, stop_price=101)
    assert venue.order("G", SELL, 9, 101, CLOSE) == ["Accepted G"]
    assert venue.tick_at(9.5) == ["indicated 7@101 BUY 5"]
    assert venue.tick_at(9.6) == []
    assert venue.tick_at(10) == [
        "AuctionTrade C/D 2@101", "AuctionTrade B/D 5@101", "AUCTION_REMAINDER E", "CONTINUOUS",
        "Triggered F", "Trade B/F 1@101",
    ]  # fmt: skip
    assert venue.tick_at(15) == ["CLOSING_AUCTION", "displayed 9@101", "indicated 4@101 SELL 5"]
    assert venue.tick_at(16) == ["AuctionTrade B/G 4@101", "AUCTION_REMAINDER G", "CLOSED"]


def test_day_orders_expire_before_the_opening_after_an_outage() -> None:
    venue = scheduled_venue()
    venue.tick_at(9)
    venue.order("A", BUY, 1, 100)
    venue.order("B", SELL, 1, 100, GTC)
    assert venue.tick_at(24 + 11) == ["Expired A", "Restated B", "CONTINUOUS"]


def test_halt_outlasts_transitions_and_resume_uncrosses() -> None:
    venue = scheduled_venue()
    venue.tick_at(9)
    venue.order("A", BUY, 2, 100, OPENING)
    venue.order("B", SELL, 1, 100)
    venue.put("operator", InstrumentHalted("ALFA", "ana", ""))
    assert venue.tick_at(10) == []
    assert venue.set_phase("CLOSED", symbol=None) == ["NOTHING_TO_DO"]
    resumed = venue.send("operator", InstrumentResumed("ALFA", "ana", ""))
    assert resumed == ["AuctionTrade A/B 1@100", "AUCTION_REMAINDER A", "CONTINUOUS"]


def test_schedule_applies_to_new_instruments_and_can_be_removed() -> None:
    venue = scheduled_venue()
    assert venue.send("refdata", InstrumentAdded("BETA", UNITS, 10)) == ["CLOSED"]
    assert venue.set_phase("CONTINUOUS") == ["CONTINUOUS"]
    assert venue.send("refdata", ScheduleSet(structs.replace(SCHEDULE, close=17 * HOUR))) == []
    assert venue.send("refdata", ScheduleSet(None)) == ["CONTINUOUS"]
    assert venue.tick_at(20) == []


def test_auction_ends_at_its_time_limit_and_cancels_orders_for_another_auction() -> None:
    venue = Venue()
    venue.tick_at(1)
    venue.set_phase("OPENING_AUCTION", 60)
    venue.order("A", BUY, 1, None, OPENING)
    assert venue.set_phase("CLOSING_AUCTION", 2 * HOUR) == ["AUCTION_REMAINDER A", "CLOSING_AUCTION"]
    assert venue.tick_at(2) == []
    assert venue.tick_at(3.1) == ["CLOSED"]


def test_indication_follows_replaces_cancels_and_the_reference_price() -> None:
    partition = SymbolPartition()
    partition.put("operator", PhaseSet(None, TradingPhase.REOPENING_AUCTION, 0, "ana", ""))
    assert partition.tick() == []
    partition.order("ACME-1", "A", BUY, 5, 110)
    partition.order("BOLT-1", "B", SELL, 4, 100)
    assert [*map(describe, partition.tick())] == ["indicated 4@110 BUY 1"]
    partition.replace("ACME-1", "A2", "A", BUY, 4, 110)
    assert [*map(describe, partition.tick())] == ["indicated 4@105 none 0"]
    partition.put("refdata", InstrumentChanged("ALFA", UNITS, 10, options=InstrumentOptions(reference_price=102)))
    assert [*map(describe, partition.tick())] == ["indicated 4@102 none 0"]
    partition.cancel("BOLT-1", "B2", "B", SELL)
    assert [*map(describe, partition.tick())] == ["indicated 0@None none 0"]


def test_replace_cannot_add_a_minimum_that_the_uncross_would_ignore() -> None:
    venue = Venue()
    venue.set_phase("OPENING_AUCTION")
    venue.order("A", BUY, 5, None)
    assert venue.replace("A", BUY, 1, DAY, 5, None, min_qty=5) == ["UNSUPPORTED_TERM"]


def test_indicated_volume_can_exceed_64_bits() -> None:
    venue = Venue()
    venue.set_phase("OPENING_AUCTION")
    for number in range(10):
        venue.order(str(number), (BUY, SELL)[number % 2], 2**62, 1)
    assert venue.tick_at(1) == [f"indicated {5 * 2**62}@1 none 0"]
