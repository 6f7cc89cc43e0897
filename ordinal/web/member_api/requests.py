"""Encodes the requests of the member API as FIX messages. Sans-I/O.

Values need no escaping, because the request schemas allow no FIX delimiter in them.
"""

import secrets
from datetime import UTC

from exchange.records.trading.order_entry import ANY_SYMBOL, OrderAttributes, Side
from exchange.runtime.times import SECOND_NS, UtcNs
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary import tags
from gateway.fix.dictionary.tags import Tag
from gateway.messages.value_texts import ORDER_TYPE_CODES
from ordinal.api.member_messages import Amendment, NewOrder
from ordinal.web.member_api.presenter import ORDER_TYPES, SELF_TRADE_MODES, SELL_SIDES, TIMES_IN_FORCE

_SIDES = {None: None, "buy": "1", "sell": "2"}
_SELL_SIDES = {name: str(int(value)) for value, name in SELL_SIDES.items()}
_SELF_TRADE_MODES = {None: None} | {name: str(int(value)) for value, name in SELF_TRADE_MODES.items()}
_ORDER_TYPES = {name: ORDER_TYPE_CODES[value] for value, name in ORDER_TYPES.items()}
_TIMES_IN_FORCE = {None: None} | {name: str(int(value)) for value, name in TIMES_IN_FORCE.items()}
_POST_ONLY = "6"
_ONE_SYMBOL, _ALL_ORDERS = "1", "7"
_STALE_AGE_NS = 60 * SECOND_NS
"""The age that `mark_stale` gives a replace. It exceeds the default `stale_after_s`, which a token's session has."""


def generate_id() -> str:
    """Return a random ID for a request for which the member has given no ClOrdID."""
    return f"api-{secrets.token_hex(10)}"


def _encode(msg_type: bytes, fields: dict[bytes, str | None], wall: UtcNs | None = None) -> Message:
    body = b"".join([b"%b=%b\x01" % (tag, value.encode("latin-1")) for tag, value in fields.items() if value])
    return msg_type, body if wall is None else b"%b%b=%b\x01" % (body, Tag.TRANSACT_TIME, timestamp_text(wall))


def _list_changeable_fields(terms: NewOrder | Amendment) -> dict[bytes, str | None]:
    """Return the fields that an order and a replace share."""
    time, day = terms.expire_time, terms.expire_date
    return {
        Tag.TIME_IN_FORCE: _TIMES_IN_FORCE[terms.time_in_force],
        Tag.ORDER_QTY: terms.quantity,
        Tag.PRICE: terms.price,
        Tag.STOP_PX: terms.stop_price,
        Tag.EXEC_INST: _POST_ONLY if terms.post_only else None,
        Tag.MAX_FLOOR: terms.display_quantity,
        Tag.MIN_QTY: terms.min_quantity,
        Tag.EXPIRE_TIME: None if time is None else f"{time.astimezone(UTC):%Y%m%d-%H:%M:%S.%f}",
        Tag.EXPIRE_DATE: None if day is None else day.isoformat().replace("-", ""),
        Tag.SELF_MATCH_PREVENTION_INSTRUCTION: _SELF_TRADE_MODES[terms.self_trade_prevention],
        Tag.SELF_MATCH_PREVENTION_ID: terms.self_trade_id,
    }


def encode_order(order: NewOrder, wall: UtcNs) -> Message:
    """Encode a NewOrderSingle(D). With PossResend(97), the matcher answers a repeated one with the order's status."""
    fields = {
        Tag.POSS_RESEND: "Y",
        Tag.CL_ORD_ID: order.client_order_id,
        Tag.ACCOUNT: order.account,
        Tag.SYMBOL: order.symbol,
        Tag.SIDE: _SIDES[order.side] if order.short_sale == "no" else _SELL_SIDES[order.short_sale],
        Tag.ORD_TYPE: _ORDER_TYPES[order.type],
    }
    return _encode(tags.NEW_ORDER_SINGLE, fields | _list_changeable_fields(order), wall)


def _identify_order(cl_ord_id: str, order_id: str, order: OrderAttributes) -> dict[bytes, str | None]:
    return {Tag.CL_ORD_ID: cl_ord_id, Tag.ORDER_ID: order_id, Tag.SYMBOL: order.symbol, Tag.SIDE: str(int(order.side))}


def encode_replace(cl_ord_id: str, order_id: str, order: OrderAttributes, new: Amendment, wall: UtcNs) -> Message:
    """Encode an OrderCancelReplaceRequest(G). Terms that the amendment omits are left out, and stay unchanged."""
    fields = _identify_order(cl_ord_id, order_id, order) | {Tag.ORD_TYPE: ORDER_TYPE_CODES[order.order_type]}
    if new.short_sale is not None and order.side is not Side.BUY:
        fields[Tag.SIDE] = _SELL_SIDES[new.short_sale]
    return _encode(tags.ORDER_CANCEL_REPLACE_REQUEST, fields | _list_changeable_fields(new), wall)


def mark_stale(replace: Message, wall: UtcNs) -> Message:
    """Make a replace look like the resend of an old message, so that the matcher rejects it with STALE_ORDER.

    As for any stale cancel/replace, the order is reduced or canceled if it exceeds the new terms.
    """
    msg_type, body = replace
    first_sent = timestamp_text(wall - _STALE_AGE_NS).decode()
    _, header = _encode(msg_type, {Tag.POSS_DUP_FLAG: "Y", Tag.ORIG_SENDING_TIME: first_sent})
    return msg_type, header + body


def encode_cancel(order_id: str, order: OrderAttributes, wall: UtcNs) -> Message:
    """Encode an OrderCancelRequest(F)."""
    return _encode(tags.ORDER_CANCEL_REQUEST, _identify_order(generate_id(), order_id, order), wall)


def encode_mass_cancel(cl_ord_id: str, symbol: str | None, side: str | None, wall: UtcNs) -> Message:
    """Encode an OrderMassCancelRequest(q)."""
    fields = {
        Tag.CL_ORD_ID: cl_ord_id,
        Tag.MASS_CANCEL_REQUEST_TYPE: _ALL_ORDERS if symbol is None else _ONE_SYMBOL,
        Tag.SYMBOL: symbol,
        Tag.SIDE: _SIDES[side],
    }
    return _encode(tags.ORDER_MASS_CANCEL_REQUEST, fields, wall)


def encode_status_request(order_id: str) -> Message:
    """Encode an OrderStatusRequest(H) by OrderID. The other required fields are ignored, so they get dummy values."""
    return _encode(
        tags.ORDER_STATUS_REQUEST, {Tag.ORDER_ID: order_id, Tag.CL_ORD_ID: "-", Tag.SYMBOL: "-", Tag.SIDE: "1"}
    )


def encode_lookup(partition: str, cl_ord_id: str) -> Message:
    """Encode an OrderStatusRequest(H) by ClOrdID alone. Its OrderID names no order, and only selects the partition."""
    return _encode(
        tags.ORDER_STATUS_REQUEST,
        {Tag.ORDER_ID: f"{partition}-", Tag.CL_ORD_ID: cl_ord_id, Tag.SYMBOL: ANY_SYMBOL, Tag.SIDE: "1"},
    )


def encode_list_request(request_id: str) -> Message:
    """Encode an OrderMassStatusRequest(AF) for all orders."""
    fields: dict[bytes, str | None] = {Tag.MASS_STATUS_REQ_ID: request_id, Tag.MASS_STATUS_REQ_TYPE: _ALL_ORDERS}
    return _encode(tags.ORDER_MASS_STATUS_REQUEST, fields)
