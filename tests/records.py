"""Builders of trading records for tests."""

from typing import Any

from msgspec import structs
from msgspec.structs import replace

from ordinal.exchange.records.trading.order_entry import (
    NewOrder,
    NewOrderInUnits,
    OrderAttributes,
    ReplaceOrder,
    ReplaceOrderInUnits,
)
from ordinal.exchange.records.trading.reference_data import Units


def new_order(sequence_index: int, msg_seq_num: int, cl_ord_id: str, *attributes: Any) -> NewOrder:
    """Build a NewOrder without a route. `attributes` are the fields of OrderAttributes."""
    return NewOrder(sequence_index, msg_seq_num, b"", cl_ord_id, OrderAttributes(*attributes))


def amend(record: Any, **changes: Any) -> Any:
    """Return a copy of a record with changed fields. A name that the record lacks changes its OrderAttributes."""
    nested = {name: changes.pop(name) for name in list(changes) if name not in record.__struct_fields__}
    if nested:
        changes["attributes"] = replace(record.attributes, **nested)
    return replace(record, **changes)


def in_units(request: NewOrder | ReplaceOrder, units: Units) -> NewOrderInUnits | ReplaceOrderInUnits:
    """Return an order or replace that names the units with which it was converted."""
    kind = NewOrderInUnits if isinstance(request, NewOrder) else ReplaceOrderInUnits
    return kind(**structs.asdict(request), units=units)
