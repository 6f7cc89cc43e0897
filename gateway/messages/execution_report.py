"""Renders user-feed records as ExecutionReport(8) and OrderCancelReject(9), once for all recipients.

A body is everything after the header. It depends only on the record, unless one session cancels or replaces another's
order: the requester then gets a reply, and the order's own session gets a report that names the requester.

IDs derive from log positions: OrderID is `<symbol partition>-<position>`, ExecID is `<symbol
partition>-<cause>-<ordinal>`, and the trade ID (527) is `<symbol partition>-<cause>-T<number>`. All values are valid in
a stock FIX 4.4 dictionary.
"""

from collections.abc import Callable
from typing import Any, Final

from exchange.records.codec import Notional
from exchange.records.decimal_text import decimal_text
from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.order_entry import SIDE_CODES
from exchange.records.trading.reference_data import Units
from exchange.records.trading.reject_reasons import ADMISSION_REJECTS
from exchange.records.trading.routes import split_route
from gateway.fix.codec.fields import timestamp_text
from gateway.fix.dictionary.tags import (
    BUSINESS_MESSAGE_REJECT,
    EXECUTION_REPORT,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REJECT,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
)
from gateway.fix.reject_reasons import OTHER
from gateway.messages.order_rejects import REJECT_MAPPINGS, UNKNOWN_ORDER, format_request_reject

# ExecRestatementReason(378): 8 is Market Option. Only 99, Other, fits an unfilled remainder (FIX 4.4 vol. 2).
_CANCEL_REASON_FIELDS: Final[dict[int, bytes]] = {
    CancelReason.IMMEDIATE_REMAINDER: b"378=99\x0158=IMMEDIATE_REMAINDER: "
    b"unfilled quantity of an immediate-or-cancel order\x01",
    CancelReason.MARKET_REMAINDER: b"378=99\x0158=MARKET_REMAINDER: unfilled quantity of a market order\x01",
    CancelReason.FILL_OR_KILL: b"378=99\x0158=FILL_OR_KILL: the whole quantity could not trade at once\x01",
    CancelReason.OPERATOR: b"378=8\x0158=OPERATOR: canceled by the operator of the venue\x01",
    CancelReason.CANCEL_ON_DISCONNECT: b"378=99\x0158=CANCEL_ON_DISCONNECT: "
    b"the session that entered the order was disconnected\x01",
}
"""Tags 378 and 58 for each kind of unsolicited cancel."""

AVG_PX_DECIMALS: Final = 8
"""AvgPx(6) is rounded once, half up, to this many decimals, or to those of the tick size if it has more."""

_CACHE_SIZE: Final = 16_384
_SESSION: Final = 5
_REPLACE_REJECTED: Final = int(Kind.REPLACE_REJECTED)
_ORDER_LISTED: Final = int(Kind.ORDER_LISTED)
_MASS_CANCEL: Final = int(CancelReason.MASS_CANCEL)


class _TextCache(dict[Any, bytes]):
    """A cache of encoded values, populated on demand and cleared when full."""

    def __init__(self, make: Callable[[Any], bytes]) -> None:
        super().__init__()
        self._make = make

    def __missing__(self, key: Any) -> bytes:
        if len(self) >= _CACHE_SIZE:
            self.clear()
        text = self[key] = self._make(key)
        return text


class _UnitTexts:
    """Caches of an instrument's encoded quantities (keyed by lots), and prices and averages (keyed by ticks).

    `price_fields` holds complete Price(44) fields. The entry for None, a market order, is empty.
    """

    __slots__ = ("averages", "price_fields", "prices", "quantities")

    def __init__(self, units: Units) -> None:
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
        self.quantities = _TextCache(lambda lots: decimal_text(lots * lot_mantissa, lot_decimals))
        self.prices = _TextCache(lambda ticks: decimal_text(ticks * tick_mantissa, tick_decimals))
        self.price_fields = _TextCache(lambda ticks: b"" if ticks is None else b"44=%b\x01" % self.prices[ticks])
        self.averages = _TextCache(lambda ticks: average_price(ticks, 1, units))


class _TextsByUnits(dict[Units, _UnitTexts]):
    """The caches for each tick and lot size. The number of instruments bounds its size."""

    def __missing__(self, units: Units) -> _UnitTexts:
        texts = self[units] = _UnitTexts(units)
        return texts


def render(fields: tuple[Any, ...], symbol_partition: bytes, session: str) -> tuple[bytes, bytes]:
    """Render a user-feed record (kind first) as (MsgType, body) for `session`, with any reply routing fields.

    Raises ValueError for a record kind that is not reported.
    """
    fields, route = split_route(fields)
    renderer = RENDERERS.get(fields[0])
    if renderer is None:
        raise ValueError(f"records of kind {fields[0]} are not reported")
    msg_type, body = renderer(fields, symbol_partition, session)
    # The routing fields belong to the order's own session, not to another session that changed the order.
    return msg_type, route + body if route and session == fields[_SESSION] else body


def _render_accepted(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    (
        _, cause, ordinal, transact_time, _, _, _, _, order_position, cl_ord_id,
        account, symbol, units, side, order_type, time_in_force, quantity, price,
    ) = fields  # fmt: skip
    texts = _texts[units]
    order_quantity = texts.quantities[quantity]
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=0\x0139=0\x0111=%b\x01"
        b"%b38=%b\x01%b151=%b\x0114=0\x016=0\x0160=%b\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], order_quantity, texts.price_fields[price],
        order_quantity, _time_texts[transact_time],
    )  # fmt: skip


def _render_filled(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    (
        _, cause, ordinal, transact_time, _, _, order_position, cl_ord_id,
        account, symbol, units, side, order_type, time_in_force, quantity, price,
        cumulative, leaves, notional, last_price, last_quantity, liquidity, number,
    ) = fields  # fmt: skip
    texts = _texts[units]
    quantities = texts.quantities
    ticks, remainder = divmod(int(notional), cumulative)
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01527=%b-%d-T%d\x01150=F\x0139=%d\x0111=%b\x01"
        b"%b38=%b\x01%b"
        b"32=%b\x0131=%b\x01851=%d\x01151=%b\x0114=%b\x016=%b\x0160=%b\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, partition, cause, number, 1 if leaves else 2,
        cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], quantities[quantity], texts.price_fields[price],
        quantities[last_quantity], texts.prices[last_price], liquidity, quantities[leaves], quantities[cumulative],
        average_price(notional, cumulative, units) if remainder else texts.averages[ticks], _time_texts[transact_time],
    )  # fmt: skip


def _render_canceled(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, requester, _, _, cl_ord_id, order_position, order_cl_ord_id = fields[:12]
    account, symbol, units, side, order_type, time_in_force, quantity, price = fields[12:20]
    cumulative, notional, reason = fields[20:]
    texts = _texts[units]
    order_id = order_cl_ord_id.encode("latin-1")
    if reason == _MASS_CANCEL:
        # A mass cancel has one ClOrdID for many orders, so each order keeps its own and Text(58) names the request.
        ids, reason_fields = b"11=%b\x01" % order_id, b"378=99\x0158=MASS_CANCEL %b\x01" % cl_ord_id.encode("latin-1")
    elif requester == session and cl_ord_id is not None:
        ids, reason_fields = b"11=%b\x0141=%b\x01" % (cl_ord_id.encode("latin-1"), order_id), b""
    else:
        # An unsolicited cancel has no OrigClOrdID, and Text(58) gives the cause (order-state matrices, D).
        ids, reason_fields = b"11=%b\x01" % order_id, _encode_cancel_reason(requester, reason)
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=4\x0139=4\x01%b"
        b"%b38=%b\x01%b151=0\x0114=%b\x016=%b\x0160=%b\x01%b"
    ) % (
        partition, order_position, partition, cause, ordinal, ids,
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[cumulative], average_price(notional, cumulative, units),
        _time_texts[transact_time], reason_fields,
    )  # fmt: skip


def _encode_cancel_reason(requester: str | None, reason: int) -> bytes:
    return (
        _CANCEL_REASON_FIELDS[reason]
        if requester is None
        else b"378=99\x01" + _encode_requester(b"canceled", requester)
    )


def _encode_requester(change: bytes, requester: str) -> bytes:
    return b"58=REQUESTED: %b by session %b\x01" % (change, requester.encode("latin-1", "replace"))


def _render_replaced(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, requester, _, _, cl_ord_id, orig_cl_ord_id, order_position = fields[:12]
    account, symbol, units, side, order_type, time_in_force, quantity, price = fields[12:20]
    cumulative, leaves, notional, keeps_priority = fields[20:]
    texts = _texts[units]
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=5\x0139=%d\x0111=%b\x0141=%b\x01"
        b"%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x01638=%d\x0160=%b\x01%b"
    ) % (
        partition, order_position, partition, cause, ordinal, _derive_ord_status(cumulative, leaves),
        cl_ord_id.encode("latin-1"), orig_cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), 0 if keeps_priority else 1, _time_texts[transact_time],
        # Tag 41 is sent even if unsolicited, so that the order's own session can link the new ClOrdID to the old.
        b"" if requester == session else _encode_requester(b"replaced", requester),
    )  # fmt: skip


def _derive_ord_status(cumulative: int, leaves: int) -> int:
    """Return the OrdStatus(39) with the highest precedence: Filled, Partially filled, New (FIX 4.4 vol. 4)."""
    if not leaves:
        return 2
    return 1 if cumulative else 0


def _render_expired(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, order_position, cl_ord_id, account, symbol, units = fields[:11]
    side, order_type, time_in_force, quantity, price, cumulative, notional = fields[11:]
    texts = _texts[units]
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=C\x0139=C\x0111=%b\x01%b38=%b\x01%b151=0\x0114=%b\x016=%b\x0160=%b\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[cumulative], average_price(notional, cumulative, units),
        _time_texts[transact_time],
    )  # fmt: skip


def _render_restated(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, order_position, cl_ord_id, account, symbol, units = fields[:11]
    side, order_type, time_in_force, quantity, price, cumulative, leaves, notional = fields[11:]
    texts = _texts[units]
    # ExecRestatementReason(378)=1: a good-till order is renewed, without a corporate action (FIX 4.4 vol. 6).
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=D\x0139=%d\x0111=%b\x01%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x0160=%b\x01378=1\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, _derive_ord_status(cumulative, leaves),
        cl_ord_id.encode("latin-1"), _kind_texts[account, symbol, side, order_type, time_in_force],
        texts.quantities[quantity], texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), _time_texts[transact_time],
    )  # fmt: skip


def _render_status(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    kind, _, _, transact_time, _, _, _, _, request_id, order_position, cl_ord_id, account, symbol, units = fields[:14]
    side, order_type, time_in_force, quantity, price, cumulative, leaves, notional, ord_status = fields[14:]
    texts = _texts[units]
    # ExecID is 0 in a status report (FIX 4.4 vol. 4, ExecutionReport).
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=0\x01150=I\x0139=%X\x0111=%b\x01%b%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x0160=%b\x01"
    ) % (
        partition, order_position, ord_status, cl_ord_id.encode("latin-1"),
        b"584=%b\x01" % request_id.encode("latin-1") if kind == _ORDER_LISTED else _request_id_field(request_id),
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), _time_texts[transact_time],
    )  # fmt: skip


def _render_status_unknown(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, _, _, transact_time, _, _, _, _, request_id, cl_ord_id, symbol, side, reject_reason = fields
    return EXECUTION_REPORT, (
        b"37=NONE\x0117=0\x01150=I\x0139=8\x01103=%d\x0111=%b\x01%b55=%b\x0154=%b\x01151=0\x0114=0\x016=0\x01"
        b"60=%b\x0158=%b\x01"
    ) % (
        UNKNOWN_ORDER, cl_ord_id.encode("latin-1"), _request_id_field(request_id), symbol.encode("latin-1"),
        _side_code(side), _time_texts[transact_time], _reject_text(reject_reason, ""),
    )  # fmt: skip


def _side_code(side: int) -> bytes:
    # A quarantined record can hold any number, which is reported as undisclosed.
    return SIDE_CODES.get(side, b"7")


def _request_id_field(request_id: str | None) -> bytes:
    return b"" if request_id is None else b"790=%b\x01" % request_id.encode("latin-1")


def _render_rejected(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, _, _, cl_ord_id, account, symbol, units, side = fields[:13]
    order_type, time_in_force, quantity, price, reject_reason, detail = fields[13:]
    if reject_reason in ADMISSION_REJECTS:
        return _render_admission_reject(NEW_ORDER_SINGLE, fields, reject_reason, detail)
    reason = REJECT_MAPPINGS[reject_reason].ord_rej_reason
    if units is None:
        attributes = b"%b55=%b\x0154=%b\x01" % (_account_field(account), symbol.encode("latin-1"), _side_code(side))
    else:
        kind = _kind_texts[account, symbol, side, order_type, time_in_force]
        attributes = b"%b38=%b\x01%b" % (kind, _texts[units].quantities[quantity], _texts[units].price_fields[price])
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=8\x0139=8\x01103=%d\x0111=%b\x01%b151=0\x0114=0\x016=0\x0160=%b\x0158=%b\x01"
    ) % (
        partition, cause, partition, cause, ordinal, OTHER if reason is None else reason, cl_ord_id.encode("latin-1"),
        attributes, _time_texts[transact_time], _reject_text(reject_reason, detail),
    )  # fmt: skip


def _render_request_rejected(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    (
        kind, _, _, transact_time, _, _, _, _, cl_ord_id, orig_cl_ord_id, order_position, ord_status, account,
        reject_reason, detail,
    ) = fields  # fmt: skip
    if reject_reason in ADMISSION_REJECTS:
        msg_type = ORDER_CANCEL_REPLACE_REQUEST if kind == _REPLACE_REJECTED else ORDER_CANCEL_REQUEST
        return _render_admission_reject(msg_type, fields, reject_reason, detail)
    reason = REJECT_MAPPINGS[reject_reason].cxl_rej_reason
    # An unknown order has OrderID NONE and OrdStatus 8 (FIX 4.4 vol. 4, OrderCancelReject). OrigClOrdID is required
    # there, also in the answer to a request that had only an OrderID.
    return ORDER_CANCEL_REJECT, b"37=%b\x0111=%b\x0141=%b\x0139=%X\x01%b434=%d\x01102=%d\x0160=%b\x0158=%b\x01" % (
        b"NONE" if order_position is None else b"%b-%d" % (partition, order_position), cl_ord_id.encode("latin-1"),
        orig_cl_ord_id.encode("latin-1") or b"NONE", 8 if ord_status is None else ord_status,
        _account_field(account), 2 if kind == _REPLACE_REJECTED else 1, OTHER if reason is None else reason,
        _time_texts[transact_time], _reject_text(reject_reason, detail),
    )  # fmt: skip


def _render_admission_reject(
    msg_type: bytes, fields: tuple[Any, ...], reject_reason: int, detail: str
) -> tuple[bytes, bytes]:
    """Render a BusinessMessageReject(j) for a request that failed admission. Its ClOrdID remains unused.

    BusinessRejectReason(380) is Other, because FIX 4.4 has no value for throttling.
    """
    msg_seq_num, cl_ord_id = fields[7:9]
    return BUSINESS_MESSAGE_REJECT, b"45=%d\x01372=%b\x01379=%b\x01380=0\x0158=%b\x01" % (
        msg_seq_num,
        msg_type,
        cl_ord_id.encode("latin-1"),
        _reject_text(reject_reason, detail),
    )


def _kind_text(kind: tuple[str | None, str, int, int, int]) -> bytes:
    """Encode the fields that many orders share: Account(1) if present, Symbol(55), Side, OrdType and TimeInForce."""
    account, symbol, side, order_type, time_in_force = kind
    return b"%b55=%b\x0154=%d\x0140=%d\x0159=%d\x01" % (
        _account_field(account),
        symbol.encode("latin-1"),
        side,
        order_type,
        time_in_force,
    )


def _account_field(account: str | None) -> bytes:
    return b"" if account is None else b"1=%b\x01" % account.encode("latin-1")


def average_price(notional: Notional, cumulative: int, units: Units) -> bytes:
    """Format AvgPx(6) as notional * tick size / cumulative, rounded once half up, without trailing zeros.

    `notional` is in ticks times lots, and `cumulative` in lots. The result is 0 for an order without fills.
    """
    if not cumulative:
        return b"0"
    mantissa, decimals, _, _ = units
    places = AVG_PX_DECIMALS if decimals <= AVG_PX_DECIMALS else decimals
    numerator = int(notional) * mantissa * 10**places
    denominator = cumulative * 10**decimals
    text = decimal_text((2 * numerator + denominator) // (2 * denominator), places)
    return text.rstrip(b"0").rstrip(b".")


_texts = _TextsByUnits()
_kind_texts = _TextCache(_kind_text)
_time_texts = _TextCache(timestamp_text)
"""Cache of TransactTime(60), which all reports of a block share."""


def _reject_text(reject_reason: int, detail: str) -> bytes:
    return format_request_reject(reject_reason, detail).encode("latin-1", "replace").replace(b"\x01", b" ")


RENDERERS: Final[dict[int, Callable[[tuple[Any, ...], bytes, str], tuple[bytes, bytes]]]] = {
    int(Kind.ORDER_ACCEPTED): _render_accepted,
    int(Kind.FILL): _render_filled,
    int(Kind.ORDER_CANCELED): _render_canceled,
    int(Kind.ORDER_REJECTED): _render_rejected,
    int(Kind.ORDER_REPLACED): _render_replaced,
    int(Kind.ORDER_EXPIRED): _render_expired,
    int(Kind.ORDER_RESTATED): _render_restated,
    int(Kind.CANCEL_REJECTED): _render_request_rejected,
    _REPLACE_REJECTED: _render_request_rejected,
    int(Kind.ORDER_STATUS): _render_status,
    _ORDER_LISTED: _render_status,
    int(Kind.STATUS_UNKNOWN): _render_status_unknown,
}
"""The renderer for each record kind: (fields, symbol partition name, session name) to (MsgType, body).

Renderers accept only a record's declared fields. Use `render` for a record with reply routing fields.
"""
