"""Builders of trading records for tests."""

from typing import Any

from msgspec.structs import replace

from exchange.records.trading.order_entry import NewOrder, OrderAttributes


def new_order(sequence_index: int, msg_seq_num: int, cl_ord_id: str, *attributes: Any) -> NewOrder:
    """Build a NewOrder without a route. `attributes` are the fields of OrderAttributes."""
    return NewOrder(sequence_index, msg_seq_num, b"", cl_ord_id, OrderAttributes(*attributes))


def amend(record: Any, **changes: Any) -> Any:
    """Return a copy of a record with changed fields. A name that the record lacks changes its OrderAttributes."""
    nested = {name: changes.pop(name) for name in list(changes) if name not in record.__struct_fields__}
    if nested:
        changes["attributes"] = replace(record.attributes, **nested)
    return replace(record, **changes)
