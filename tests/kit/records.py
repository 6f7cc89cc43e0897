"""Builders and samples of trading records."""

from typing import Any

from msgspec.structs import replace

from ordinal.exchange.records.trading.order_entry import NewOrder, OrderAttributes, Side
from ordinal.exchange.records.trading.phases import UTC
from ordinal.exchange.records.trading.reference_data import (
    CalendarSet,
    InstrumentAdded,
    LimitSet,
    ParticipantAdded,
    RefdataRecord,
    Units,
)
from ordinal.exchange.records.trading.trade_tape import Trade, TradeHalf

UNITS: Units = (1, 2, 1, 0)
"""A tick of 0.01 and a lot of 1."""


def new_order(
    sequence_index: int, msg_seq_num: int, cl_ord_id: str, *attributes: Any, units: Units = UNITS
) -> NewOrder:
    """Build a NewOrder without a route. `attributes` are the fields of OrderAttributes."""
    return NewOrder(sequence_index, msg_seq_num, b"", cl_ord_id, OrderAttributes(*attributes), units)


def amend(record: Any, **changes: Any) -> Any:
    """Return a copy of a record with changed fields. A name that the record lacks changes its OrderAttributes."""
    nested = {name: changes.pop(name) for name in list(changes) if name not in record.__struct_fields__}
    if nested:
        changes["attributes"] = replace(record.attributes, **nested)
    return replace(record, **changes)


def day_end_at(time_of_day: int) -> CalendarSet:
    """Build the initial calendar of a venue in UTC whose days end `time_of_day` seconds after midnight."""
    return CalendarSet(time_of_day, UTC, initial=True)


def half(participant: str, account: str | None) -> TradeHalf:
    attributes = OrderAttributes(account, "ALFA", Side.BUY, 2, 0, 100, 990)
    return TradeHalf(participant, f"{participant}-1", b"", 5, "C1", attributes, 100, 0, 99_000)


TRADE = Trade(9, 1, 7, 3, UNITS, 990, 100, half("ACME", None), half("BOLT", "HOUSE"))
SYM_1_REFDATA: list[RefdataRecord] = [
    LimitSet("remembered_orders", 100_000),
    day_end_at(0),
    InstrumentAdded("ALFA", (1, 2, 1, 0), 1_000_000),
    InstrumentAdded("BETA", (1, 2, 1, 0), 1_000_000),
    ParticipantAdded("ACME", "user-1"),
    ParticipantAdded("BOLT", "user-2"),
    ParticipantAdded("CRUX", "user-1"),
]
