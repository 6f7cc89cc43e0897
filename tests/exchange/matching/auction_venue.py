"""A matcher with one instrument and a schedule, whose tape is read as short texts."""

from typing import Any

from exchange.records.trading.order_entry import (
    OrderOptions,
    Side,
)
from exchange.records.trading.phases import UTC, Schedule, TradingPhase
from exchange.records.trading.trade_tape import (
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
from tests.kit.records import (
    UNITS,
    calendar_set,
    cancel_order,
    instrument_set,
    new_order,
    participant_set,
    phase_set,
    replace_order,
)
from tests.kit.symbol_partition import DAY, EmptyPartition, time_of

HOUR = 3600
MONDAY = 1_750_032_000
"""2025-06-16, in seconds UTC."""
SCHEDULE = Schedule(
    opening_auction=9 * HOUR, continuous=10 * HOUR, closing_auction=15 * HOUR, close=16 * HOUR, zone=UTC
)


class Venue(EmptyPartition):
    """One instrument. Methods return the tape records as short texts.

    Orders with upper-case names are ACME's, and the others BOLT's.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__()
        self.restarts = True
        self.send("refdata", participant_set("BOLT"))
        self.send("refdata", instrument_set("ALFA", UNITS, 2**62, **options))
        self.send("refdata", participant_set("ACME"))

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
        order = new_order(
            name,
            side,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            options=options,
        )
        return self.send(stream_of(name), order)

    def cancel(self, name: str, side: int) -> list[str]:
        return self.send(stream_of(name), cancel_order(f"{name}-", orig_cl_ord_id=name, side=side))

    def replace(
        self, name: str, side: int, order_type: int, time_in_force: int, quantity: int, price: int | None, **terms: Any
    ) -> list[str]:
        options = OrderOptions(**terms) if terms else None
        request = replace_order(
            f"{name}+",
            orig_cl_ord_id=name,
            side=side,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            options=options,
        )
        return self.send(stream_of(name), request)

    def set_phase(self, name: str, duration_s: int = 0, symbol: str | None = "ALFA") -> list[str]:
        return self.send("operator", phase_set(TradingPhase[name], symbol=symbol, duration_s=duration_s, who="ana"))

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
    return f"{type(record).__name__.removeprefix('Order')} {getattr(record, 'cl_ord_id', '')}".strip()


def scheduled_venue(day_end: int = 17 * HOUR) -> Venue:
    venue = Venue()
    venue.tick_at(1)
    assert venue.send("refdata", calendar_set(day_end, initial=True, schedule=SCHEDULE)) == ["CLOSED"]
    return venue
