"""Checks the terms of orders and replaces, and compares them, so that a retry is recognized. Sans-I/O.

The gateway and the matcher do most of the validation. This module catches only the mistakes that they would not see,
because FIX has no field for a term, or because they would ignore its value.
"""

from datetime import UTC, datetime
from decimal import Decimal
from typing import NamedTuple

from msgspec.structs import astuple

from exchange.records.trading import trade_tape as tape
from exchange.records.trading.ids import format_order_id
from exchange.records.trading.order_entry import OrderAttributes, OrderType, Side
from ordinal.api.errors import ApiError
from ordinal.api.member_messages import Amendment, NewOrder, Order
from ordinal.web.member_api.presenter import ORDER_TYPES, OrderState, present_order

_TYPES_BEFORE_TRIGGER = {"market": "stop", "limit": "stop_limit"}
_EARLIEST_EXPIRY, _LATEST_EXPIRY = datetime(2000, 1, 1, tzinfo=UTC), datetime(2262, 1, 1, tzinfo=UTC)
_CHANGEABLE = Amendment.__struct_fields__[1:]
"""The names of the fields that a replace can change: all fields of an amendment except `client_order_id`."""
_NOT_INSTRUCTIONS = (
    "client_order_id",
    "require_cancel_on_disconnect",
    "symbol",
    "side",
    "short_sale",
    "account",
    "quantity",
    "price",
    "stop_price",
    "type",
)
_INSTRUCTIONS = tuple(name for name in NewOrder.__struct_fields__ if name not in _NOT_INSTRUCTIONS)
"""The names of an order's instructions, such as its time in force.

They are defined by exclusion, so that a new field of an order is compared by default when a retry is checked.
"""


class Terms(NamedTuple):
    """An order's terms, for comparison. They are grouped because a reject repeats only some of the groups."""

    identity: tuple[object, ...]
    amounts: tuple[Decimal | None, ...]
    type: str | None
    instructions: tuple[object, ...]


def check_order(order: NewOrder) -> None:
    """Raise ApiError unless an order's terms fit its type and side. A missing price does not imply a market order."""
    for name, price, types in (
        ("price", order.price, ("limit", "stop_limit")),
        ("stop_price", order.stop_price, ("stop", "stop_limit")),
    ):
        if price is None and order.type in types:
            raise ApiError("invalid_request", f"{name}: missing; give one, or a `type` other than {order.type}")
        if price is not None and order.type not in types:
            raise ApiError("invalid_request", f"{name}: not allowed with type {order.type}; omit it")
    if order.short_sale != "no" and order.side == "buy":
        raise _build_short_buy(order.short_sale)
    if order.expire_time is not None:
        _check_expire_time(order.expire_time)


def check_amendment(new: Amendment) -> None:
    """Raise ApiError if an amendment is invalid for any order."""
    if all(value is None for value in astuple(new)[1:]):
        raise ApiError("invalid_request", f"nothing to change; give any of {', '.join(_CHANGEABLE)}")
    # Reject zeros here. In FIX a zero can mean "no value", so the venue would ignore the field and execute the rest.
    if _parse_amount(new.stop_price) == 0:
        raise ApiError("invalid_request", f"stop_price: {new.stop_price} is not a price; omit it, or give one")
    if _parse_amount(new.min_quantity) == 0:
        raise _build_removal("min_quantity", new.min_quantity)
    if new.expire_time is not None:
        _check_expire_time(new.expire_time)


def check_change(new: Amendment, order: OrderAttributes) -> None:
    """Raise ApiError if the venue would ignore a part of an amendment of this order."""
    if _parse_amount(new.price) == 0 and order.order_type not in (OrderType.LIMIT, OrderType.STOP_LIMIT):
        remedy = f"omit it for a {ORDER_TYPES[order.order_type]} order"
        raise ApiError("invalid_request", f"price: {new.price} is not a price; {remedy}")
    if new.post_only is False and order.options is not None and order.options.post_only:
        raise _build_removal("post_only", "false")
    if new.short_sale not in (None, "no") and order.side is Side.BUY:
        raise _build_short_buy(new.short_sale)


def _check_expire_time(time: datetime) -> None:
    if not _EARLIEST_EXPIRY <= time < _LATEST_EXPIRY:
        problem = f"expire_time: {time.isoformat()} is not allowed"
        raise ApiError("invalid_request", f"{problem}; give a future time before the year {_LATEST_EXPIRY.year}")


def _build_short_buy(short_sale: str | None) -> ApiError:
    return ApiError("invalid_request", f"short_sale: {short_sale} is not allowed with side buy; omit it")


def _build_removal(name: str, value: str | None) -> ApiError:
    problem = f"{name}: {value} would remove a term, which a replace cannot do"
    return ApiError("invalid_request", f"{problem}; cancel the order, and enter a new one")


def _parse_amount(amount: str | Decimal | None) -> Decimal | None:
    return None if amount is None else Decimal(amount)


def list_terms(order: NewOrder | Order) -> Terms:
    """Return the terms of an order. They are equal for all ways to write the same numbers and times."""
    price = None if order.type == "market_to_limit" else order.price  # the venue sets the price of this type
    return Terms(
        (order.symbol, order.side, order.short_sale, order.account),
        (_parse_amount(order.quantity), _parse_amount(price), _parse_amount(order.stop_price)),
        order.type,
        tuple([_read_instruction(order, name) for name in _INSTRUCTIONS]),
    )


def list_changes(source: Amendment | Order) -> tuple[object, ...]:
    """Return the values of the changeable fields of an amendment or an order. A field that is omitted gives None."""
    return tuple([_read_term(source, name) for name in _CHANGEABLE])


def _read_instruction(order: NewOrder | Order, name: str) -> object:
    value = _read_term(order, name)
    return None if name == "min_quantity" and not value else value  # a minimum of zero is no minimum


def _read_term(source: NewOrder | Amendment | Order, name: str) -> object:
    value = getattr(source, name)
    return _parse_amount(value) if name.endswith(("quantity", "price")) else value


def has_terms(partition: str, record: OrderState, order: NewOrder) -> bool:
    """Return whether a request has the same terms as `record`, the earliest known report of an order.

    A reject may repeat only some of the terms. Only those are compared then.
    """
    known = present_order(partition, record)
    reported, requested = list_terms(known), list_terms(order)
    if known.client_order_id != order.client_order_id:  # the order was replaced, so compare only what cannot change
        return (known.symbol, known.side, known.account) == (order.symbol, order.side, order.account)
    if known.quantity is None:
        return reported.identity == requested.identity
    if known.type is None:
        return reported.identity == requested.identity and reported.amounts == requested.amounts
    if known.stop_price is not None and known.type in _TYPES_BEFORE_TRIGGER:
        reported = reported._replace(type=_TYPES_BEFORE_TRIGGER[known.type])
    return reported == requested


def has_change(partition: str, record: tape.OrderReport | tape.ReplaceRejected, order_id: str, new: Amendment) -> bool:
    """Return whether the report of a replace matches an amendment.

    If the amendment's quantity is below the filled quantity, the report has the filled quantity instead.
    """
    if isinstance(record, tape.ReplaceRejected):  # a reject has no amounts, so only the order can be compared
        return record.order_position is None or format_order_id(partition, record.order_position) == order_id
    replaced = present_order(partition, record)
    quantity = new.quantity and max(Decimal(new.quantity), Decimal(replaced.filled_quantity))
    wanted = (quantity, *list_changes(new)[1:])
    is_equal = all(value in (None, actual) for value, actual in zip(wanted, list_changes(replaced), strict=True))
    return is_equal and replaced.order_id == order_id
