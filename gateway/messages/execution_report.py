"""Records of a user feed as FIX: ExecutionReport(8) and OrderCancelReject(9), rendered once for whoever gets them.

A body is everything behind the header. Its bytes depend on the record alone, except where a session has canceled or
replaced an order of another: whoever asked is answered, and the session that entered the order is told who asked. Ids
are functions of the sequence: OrderID `<symbol partition>-<position>`, ExecID `<symbol partition>-<cause>-<ordinal>`,
trade id (527) `<symbol partition>-<cause>-T<number>`. Values are those of the strict FIX 4.4 tables: a stock engine
takes them.
"""

from collections.abc import Callable
from typing import Any, Final

from exchange.records.codec import Notional
from exchange.records.decimal_text import decimal_text
from exchange.records.kinds import Kind
from exchange.records.trading.cancel_reasons import CancelReason
from exchange.records.trading.order_entry import SIDE_CODES
from exchange.records.trading.reference_data import Units
from exchange.records.trading.reject_reasons import REJECTED_AT_THE_GATE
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
from gateway.messages.order_rejects import REJECT_MAPPINGS, UNKNOWN_ORDER, request_rejection_text

# ExecRestatementReason(378): 8 is an act of the market; for a remainder there is none but "other" (FIX 4.4 vol. 2).
_ENDS: Final[dict[int, bytes]] = {
    CancelReason.IMMEDIATE_REMAINDER: b"378=99\x0158=IMMEDIATE_REMAINDER: "
    b"what an immediate or cancel order could not trade at once\x01",
    CancelReason.MARKET_REMAINDER: b"378=99\x0158=MARKET_REMAINDER: what a market order could not trade at once\x01",
    CancelReason.FILL_OR_KILL: b"378=99\x0158=FILL_OR_KILL: the whole quantity could not trade at once\x01",
    CancelReason.OPERATOR: b"378=8\x0158=OPERATOR: canceled by the operator of the venue\x01",
    CancelReason.CANCEL_ON_DISCONNECT: b"378=99\x0158=CANCEL_ON_DISCONNECT: "
    b"the session that entered the order was disconnected\x01",
}
"""Why an order ended that no member has canceled."""

AVG_PX_DECIMALS: Final = 8
"""AvgPx(6) is rounded once, half up, to at most so many decimals, or to as many as the tick has if that is more."""

_TEXTS_KEPT: Final = 16_384
_SESSION: Final = 5
_REPLACE_REJECTED: Final = int(Kind.REPLACE_REJECTED)
_ORDER_LISTED: Final = int(Kind.ORDER_LISTED)
_MASS_CANCEL: Final = int(CancelReason.MASS_CANCEL)


class _Texts(dict[Any, bytes]):
    """What a number or a few terms look like on the wire: made when first asked for, forgotten when it is full."""

    def __init__(self, make: Callable[[Any], bytes]) -> None:
        super().__init__()
        self._make = make

    def __missing__(self, key: Any) -> bytes:
        if len(self) >= _TEXTS_KEPT:
            self.clear()
        text = self[key] = self._make(key)
        return text


class _UnitTexts:
    """The texts of one instrument's numbers: quantities by lots, prices and averages by ticks.

    `price_fields` are whole fields 44, empty for the None of a market order.
    """

    __slots__ = ("averages", "price_fields", "prices", "quantities")

    def __init__(self, units: Units) -> None:
        tick_mantissa, tick_decimals, lot_mantissa, lot_decimals = units
        self.quantities = _Texts(lambda lots: decimal_text(lots * lot_mantissa, lot_decimals))
        self.prices = _Texts(lambda ticks: decimal_text(ticks * tick_mantissa, tick_decimals))
        self.price_fields = _Texts(lambda ticks: b"" if ticks is None else b"44=%b\x01" % self.prices[ticks])
        self.averages = _Texts(lambda ticks: average_price(ticks, 1, units))


class _TextsByUnits(dict[Units, _UnitTexts]):
    """Units are the instruments' own, from the reference data: as few as those."""

    def __missing__(self, units: Units) -> _UnitTexts:
        texts = self[units] = _UnitTexts(units)
        return texts


def render(fields: tuple[Any, ...], symbol_partition: bytes, session: str) -> tuple[bytes, bytes]:
    """(MsgType, body) of a user-feed record, kind first, as `session` gets it, with its way back if it has one.

    Raises ValueError for a kind that is not reported.
    """
    fields, route = split_route(fields)
    renderer = RENDERERS.get(fields[0])
    if renderer is None:
        raise ValueError(f"records of kind {fields[0]} are not reported")
    msg_type, body = renderer(fields, symbol_partition, session)
    # The way is that of the order's own session, not of another one that has changed the order.
    return msg_type, route + body if route and session == fields[_SESSION] else body


def _accepted(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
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


def _filled(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    (
        _, cause, ordinal, transact_time, _, _, order_position, cl_ord_id,
        account, symbol, units, side, order_type, time_in_force, quantity, price,
        cumulative, leaves, notional, last_price, last_quantity, liquidity, number,
    ) = fields  # fmt: skip
    texts = _texts[units]
    quantities = texts.quantities
    ticks, between = divmod(int(notional), cumulative)
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01527=%b-%d-T%d\x01150=F\x0139=%d\x0111=%b\x01"
        b"%b38=%b\x01%b"
        b"32=%b\x0131=%b\x01851=%d\x01151=%b\x0114=%b\x016=%b\x0160=%b\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, partition, cause, number, 1 if leaves else 2,
        cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], quantities[quantity], texts.price_fields[price],
        quantities[last_quantity], texts.prices[last_price], liquidity, quantities[leaves], quantities[cumulative],
        average_price(notional, cumulative, units) if between else texts.averages[ticks], _time_texts[transact_time],
    )  # fmt: skip


def _canceled(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, requester, _, _, cl_ord_id, order_position, order_cl_ord_id = fields[:12]
    account, symbol, units, side, order_type, time_in_force, quantity, price = fields[12:20]
    cumulative, notional, reason = fields[20:]
    texts = _texts[units]
    order_id = order_cl_ord_id.encode("latin-1")
    if reason == _MASS_CANCEL:
        # Its ClOrdID is one for many orders: each keeps its own last id, and the text names the request.
        ids, why = b"11=%b\x01" % order_id, b"378=99\x0158=MASS_CANCEL %b\x01" % cl_ord_id.encode("latin-1")
    elif requester == session and cl_ord_id is not None:
        ids, why = b"11=%b\x0141=%b\x01" % (cl_ord_id.encode("latin-1"), order_id), b""
    else:
        # Nobody on this session asked: no OrigClOrdID, and the text says who or what did (order-state matrices, D).
        ids, why = b"11=%b\x01" % order_id, _why_canceled(requester, reason)
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=4\x0139=4\x01%b"
        b"%b38=%b\x01%b151=0\x0114=%b\x016=%b\x0160=%b\x01%b"
    ) % (
        partition, order_position, partition, cause, ordinal, ids,
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[cumulative], average_price(notional, cumulative, units),
        _time_texts[transact_time], why,
    )  # fmt: skip


def _why_canceled(requester: str | None, reason: int) -> bytes:
    return _ENDS[reason] if requester is None else b"378=99\x01" + _asked_by(b"canceled", requester)


def _asked_by(change: bytes, requester: str) -> bytes:
    return b"58=REQUESTED: %b by session %b\x01" % (change, requester.encode("latin-1", "replace"))


def _replaced(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, requester, _, _, cl_ord_id, orig_cl_ord_id, order_position = fields[:12]
    account, symbol, units, side, order_type, time_in_force, quantity, price = fields[12:20]
    cumulative, leaves, notional, keeps_priority = fields[20:]
    texts = _texts[units]
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=5\x0139=%d\x0111=%b\x0141=%b\x01"
        b"%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x01638=%d\x0160=%b\x01%b"
    ) % (
        partition, order_position, partition, cause, ordinal, _live_state(cumulative, leaves),
        cl_ord_id.encode("latin-1"), orig_cl_ord_id.encode("latin-1"),
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), 0 if keeps_priority else 1, _time_texts[transact_time],
        # Whoever entered the order has to learn its new id, so that 41 stays also where nobody asked.
        b"" if requester == session else _asked_by(b"replaced", requester),
    )  # fmt: skip


def _live_state(cumulative: int, leaves: int) -> int:
    """OrdStatus(39): of several states that hold the highest, and Filled outranks the rest (FIX 4.4 vol. 4)."""
    if not leaves:
        return 2
    return 1 if cumulative else 0


def _expired(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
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


def _restated(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, order_position, cl_ord_id, account, symbol, units = fields[:11]
    side, order_type, time_in_force, quantity, price, cumulative, leaves, notional = fields[11:]
    texts = _texts[units]
    # ExecRestatementReason(378)=1: a good-till order is renewed, without a corporate action (FIX 4.4 vol. 6).
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=D\x0139=%d\x0111=%b\x01%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x0160=%b\x01378=1\x01"
    ) % (
        partition, order_position, partition, cause, ordinal, _live_state(cumulative, leaves),
        cl_ord_id.encode("latin-1"), _kind_texts[account, symbol, side, order_type, time_in_force],
        texts.quantities[quantity], texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), _time_texts[transact_time],
    )  # fmt: skip


def _status(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    kind, _, _, transact_time, _, _, _, _, request_id, order_position, cl_ord_id, account, symbol, units = fields[:14]
    side, order_type, time_in_force, quantity, price, cumulative, leaves, notional, ord_status = fields[14:]
    texts = _texts[units]
    # ExecID is 0 where nothing has been executed (FIX 4.4 vol. 4, ExecutionReport).
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=0\x01150=I\x0139=%X\x0111=%b\x01%b%b38=%b\x01%b151=%b\x0114=%b\x016=%b\x0160=%b\x01"
    ) % (
        partition, order_position, ord_status, cl_ord_id.encode("latin-1"),
        b"584=%b\x01" % request_id.encode("latin-1") if kind == _ORDER_LISTED else _request_id_field(request_id),
        _kind_texts[account, symbol, side, order_type, time_in_force], texts.quantities[quantity],
        texts.price_fields[price], texts.quantities[leaves], texts.quantities[cumulative],
        average_price(notional, cumulative, units), _time_texts[transact_time],
    )  # fmt: skip


def _status_unknown(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, _, _, transact_time, _, _, _, _, request_id, cl_ord_id, symbol, side, reject_reason = fields
    return EXECUTION_REPORT, (
        b"37=NONE\x0117=0\x01150=I\x0139=8\x01103=%d\x0111=%b\x01%b55=%b\x0154=%b\x01151=0\x0114=0\x016=0\x01"
        b"60=%b\x0158=%b\x01"
    ) % (
        UNKNOWN_ORDER, cl_ord_id.encode("latin-1"), _request_id_field(request_id), symbol.encode("latin-1"),
        _side_code(side), _time_texts[transact_time], _rejection_text(reject_reason, ""),
    )  # fmt: skip


def _side_code(side: int) -> bytes:
    # A quarantined record can hold any number, which is reported as undisclosed.
    return SIDE_CODES.get(side, b"7")


def _request_id_field(request_id: str | None) -> bytes:
    return b"" if request_id is None else b"790=%b\x01" % request_id.encode("latin-1")


def _rejected(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    _, cause, ordinal, transact_time, _, _, _, _, cl_ord_id, account, symbol, units, side = fields[:13]
    order_type, time_in_force, quantity, price, reject_reason, detail = fields[13:]
    if reject_reason in REJECTED_AT_THE_GATE:
        return _rejected_at_the_gate(NEW_ORDER_SINGLE, fields, reject_reason, detail)
    reason = REJECT_MAPPINGS[reject_reason].ord_rej_reason
    if units is None:
        terms = b"%b55=%b\x0154=%b\x01" % (_account_field(account), symbol.encode("latin-1"), _side_code(side))
    else:
        kind = _kind_texts[account, symbol, side, order_type, time_in_force]
        terms = b"%b38=%b\x01%b" % (kind, _texts[units].quantities[quantity], _texts[units].price_fields[price])
    return EXECUTION_REPORT, (
        b"37=%b-%d\x0117=%b-%d-%d\x01150=8\x0139=8\x01103=%d\x0111=%b\x01%b151=0\x0114=0\x016=0\x0160=%b\x0158=%b\x01"
    ) % (
        partition, cause, partition, cause, ordinal, OTHER if reason is None else reason, cl_ord_id.encode("latin-1"),
        terms, _time_texts[transact_time], _rejection_text(reject_reason, detail),
    )  # fmt: skip


def _request_rejected(fields: tuple[Any, ...], partition: bytes, session: str) -> tuple[bytes, bytes]:
    (
        kind, _, _, transact_time, _, _, _, _, cl_ord_id, orig_cl_ord_id, order_position, ord_status, account, reject_reason,
        detail,
    ) = fields  # fmt: skip
    if reject_reason in REJECTED_AT_THE_GATE:
        msg_type = ORDER_CANCEL_REPLACE_REQUEST if kind == _REPLACE_REJECTED else ORDER_CANCEL_REQUEST
        return _rejected_at_the_gate(msg_type, fields, reject_reason, detail)
    reason = REJECT_MAPPINGS[reject_reason].cxl_rej_reason
    # An unknown order has OrderID NONE and OrdStatus 8 (FIX 4.4 vol. 4, OrderCancelReject). OrigClOrdID is required
    # there, also in the answer to a request that had only an OrderID.
    return ORDER_CANCEL_REJECT, b"37=%b\x0111=%b\x0141=%b\x0139=%X\x01%b434=%d\x01102=%d\x0160=%b\x0158=%b\x01" % (
        b"NONE" if order_position is None else b"%b-%d" % (partition, order_position), cl_ord_id.encode("latin-1"),
        orig_cl_ord_id.encode("latin-1") or b"NONE", 8 if ord_status is None else ord_status,
        _account_field(account), 2 if kind == _REPLACE_REJECTED else 1, OTHER if reason is None else reason,
        _time_texts[transact_time], _rejection_text(reject_reason, detail),
    )  # fmt: skip


def _rejected_at_the_gate(
    msg_type: bytes, fields: tuple[Any, ...], reject_reason: int, detail: str
) -> tuple[bytes, bytes]:
    """What never came to be an order, or a replacement, is no news of one: the message is rejected, and its id is free.

    BusinessRejectReason(380) is "other": FIX 4.4 has none for a throttle.
    """
    msg_seq_num, cl_ord_id = fields[7:9]
    return BUSINESS_MESSAGE_REJECT, b"45=%d\x01372=%b\x01379=%b\x01380=0\x0158=%b\x01" % (
        msg_seq_num,
        msg_type,
        cl_ord_id.encode("latin-1"),
        _rejection_text(reject_reason, detail),
    )


def _kind_text(kind: tuple[str | None, str, int, int, int]) -> bytes:
    """What many orders have in common: Account(1) if there is one, Symbol(55), Side, OrdType and TimeInForce."""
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
    """AvgPx(6): notional * tick / cumulative, exact, rounded once half up, without trailing zeros.

    `notional` in ticks times lots, `cumulative` in lots; 0 while nothing is filled.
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
_kind_texts = _Texts(_kind_text)
_time_texts = _Texts(timestamp_text)
"""TransactTime(60): the reports of one block share it."""


def _rejection_text(reject_reason: int, detail: str) -> bytes:
    return request_rejection_text(reject_reason, detail).encode("latin-1", "replace").replace(b"\x01", b" ")


RENDERERS: Final[dict[int, Callable[[tuple[Any, ...], bytes, str], tuple[bytes, bytes]]]] = {
    int(Kind.ORDER_ACCEPTED): _accepted,
    int(Kind.FILL): _filled,
    int(Kind.ORDER_CANCELED): _canceled,
    int(Kind.ORDER_REJECTED): _rejected,
    int(Kind.ORDER_REPLACED): _replaced,
    int(Kind.ORDER_EXPIRED): _expired,
    int(Kind.ORDER_RESTATED): _restated,
    int(Kind.CANCEL_REJECTED): _request_rejected,
    _REPLACE_REJECTED: _request_rejected,
    int(Kind.ORDER_STATUS): _status,
    _ORDER_LISTED: _status,
    int(Kind.STATUS_UNKNOWN): _status_unknown,
}
"""By kind of record: what makes (MsgType, body) of its fields, the symbol partition's name and the session's.

Of the fields that the record's class names: a record that has a route is for `render`.
"""
