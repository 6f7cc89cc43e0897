"""Order-entry requests, and their encoding in FIX 4.4. Prices and quantities are decimal text."""

from enum import Enum

from msgspec import Struct

from ordinal.gateway.fix.codec.fields import Fields, timestamp_text
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
)

TERMINAL_STATUSES = (b"2", b"4", b"8", b"C")
"""The values of OrdStatus(39) for a filled, canceled, rejected and expired order."""


class FixSide(Enum):
    """The values of Side(54)."""

    BUY = "1"
    SELL = "2"

    @property
    def sign(self) -> int:
        """The effect of a fill on a net position: 1 or -1."""
        return 1 if self is FixSide.BUY else -1

    @property
    def opposite(self) -> "FixSide":
        """The side that this one trades with."""
        return FixSide.SELL if self is FixSide.BUY else FixSide.BUY


class FixTimeInForce(Enum):
    """The values of TimeInForce(59)."""

    DAY = "0"
    GTC = "1"
    IOC = "3"
    FOK = "4"


class NewOrderSingle(Struct, frozen=True):
    """A NewOrderSingle(D). Without a price, it is a market order."""

    cl_ord_id: str
    symbol: str
    side: FixSide
    quantity: str
    price: str
    time_in_force: FixTimeInForce = FixTimeInForce.DAY


class Replace(Struct, frozen=True):
    """An OrderCancelReplaceRequest(G). `quantity` is the new total, including the filled quantity."""

    cl_ord_id: str
    orig_cl_ord_id: str
    symbol: str
    side: FixSide
    quantity: str
    price: str


class Cancel(Struct, frozen=True):
    """An OrderCancelRequest(F)."""

    cl_ord_id: str
    orig_cl_ord_id: str
    symbol: str
    side: FixSide


class OrderStatusRequest(Struct, frozen=True):
    """An OrderStatusRequest(H) for the order `orig_cl_ord_id`. `cl_ord_id` is sent as OrdStatusReqID(790)."""

    cl_ord_id: str
    orig_cl_ord_id: str
    symbol: str
    side: FixSide


class CancelAll(Struct, frozen=True):
    """An OrderMassCancelRequest(q) for all of the session's orders."""

    cl_ord_id: str


Request = NewOrderSingle | Replace | Cancel | OrderStatusRequest | CancelAll


def encode_request(request: Request, wall: int) -> Message:
    """Return the MsgType and body of a request. `wall` is TransactTime(60), in nanoseconds."""
    fields = {11: request.cl_ord_id, 60: timestamp_text(wall).decode()}
    if not isinstance(request, CancelAll):
        fields |= {55: request.symbol, 54: request.side.value}
    match request:
        case NewOrderSingle():
            msg_type, ord_type = NEW_ORDER_SINGLE, "2" if request.price else "1"
            fields |= {38: request.quantity, 40: ord_type, 44: request.price, 59: request.time_in_force.value}
        case Replace():
            msg_type = ORDER_CANCEL_REPLACE_REQUEST
            fields |= {41: request.orig_cl_ord_id, 38: request.quantity, 40: "2", 44: request.price}
        case Cancel():
            msg_type, fields[41] = ORDER_CANCEL_REQUEST, request.orig_cl_ord_id
        case OrderStatusRequest():
            msg_type = ORDER_STATUS_REQUEST
            fields |= {790: request.cl_ord_id, 11: request.orig_cl_ord_id, 60: ""}
        case _:
            msg_type, fields[530] = ORDER_MASS_CANCEL_REQUEST, "7"
    return msg_type, "".join(f"{tag}={value}\x01" for tag, value in fields.items() if value).encode()


def read_text(fields: Fields, tag: bytes) -> str:
    """Return the value of a tag as text, or "" if it is absent."""
    return fields.get(tag, b"").decode("latin-1")


def read_reject_code(fields: Fields) -> str:
    """Return the reject code with which Text(58) begins, such as INSTRUMENT_HALTED."""
    return read_text(fields, b"58").partition(":")[0]
