"""Order-entry requests, and their encoding in FIX 4.4. Prices and quantities are decimal text."""

from enum import Enum

from msgspec import Struct

from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import Fields, timestamp_text
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import (
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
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
    def opposite(self) -> FixSide:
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


def encode_request(request: Request, wall: UtcNs) -> Message:
    """Return the MsgType and body of a request. `wall` is TransactTime(60), in nanoseconds."""
    fields = {Tag.CL_ORD_ID: request.cl_ord_id, Tag.TRANSACT_TIME: timestamp_text(wall).decode()}
    if not isinstance(request, CancelAll):
        fields |= {Tag.SYMBOL: request.symbol, Tag.SIDE: request.side.value}
    match request:
        case NewOrderSingle():
            msg_type, ord_type = NEW_ORDER_SINGLE, "2" if request.price else "1"
            fields |= {Tag.ORDER_QTY: request.quantity, Tag.ORD_TYPE: ord_type, Tag.PRICE: request.price}
            fields[Tag.TIME_IN_FORCE] = request.time_in_force.value
        case Replace():
            msg_type = ORDER_CANCEL_REPLACE_REQUEST
            fields[Tag.ORIG_CL_ORD_ID] = request.orig_cl_ord_id
            fields |= {Tag.ORDER_QTY: request.quantity, Tag.ORD_TYPE: "2", Tag.PRICE: request.price}
        case Cancel():
            msg_type, fields[Tag.ORIG_CL_ORD_ID] = ORDER_CANCEL_REQUEST, request.orig_cl_ord_id
        case OrderStatusRequest():
            msg_type = ORDER_STATUS_REQUEST
            fields |= {Tag.ORD_STATUS_REQ_ID: request.cl_ord_id, Tag.CL_ORD_ID: request.orig_cl_ord_id}
            del fields[Tag.TRANSACT_TIME]
        case _:
            msg_type, fields[Tag.MASS_CANCEL_REQUEST_TYPE] = ORDER_MASS_CANCEL_REQUEST, "7"
    return msg_type, "".join(f"{tag.decode()}={value}\x01" for tag, value in fields.items() if value).encode()


def read_text(fields: Fields, tag: bytes) -> str:
    """Return the value of a tag as text, or "" if it is absent."""
    return fields.get(tag, b"").decode("latin-1")


def read_reject_code(fields: Fields) -> str:
    """Return the reject code with which Text(58) begins, such as INSTRUMENT_HALTED."""
    return read_text(fields, Tag.TEXT).partition(":")[0]
