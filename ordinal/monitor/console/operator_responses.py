"""The JSON responses of the operator endpoints. Prices and amounts are decimal text, and times are ISO 8601 UTC.

Text from members has its non-printable characters escaped. Docstrings appear in the OpenAPI document.
"""

from msgspec import Struct

from ordinal.gateway.public_api.messages import Level, Status


class SessionRow(Struct, frozen=True):
    """A FIX session. `gateway` is the one that it is connected to. `next_in` and `next_out` are MsgSeqNums."""

    name: str
    participant: str
    purpose: str
    gateway: str | None
    next_in: int | None
    next_out: int | None
    in_flight: int
    disabled: bool


class RejectedLogonRow(Struct, frozen=True):
    """The recent Logons that were rejected for one session and reason. `time` is that of the latest."""

    time: str
    count: int
    session: str | None
    reason: str


class SessionList(Struct, frozen=True):
    """The sessions of the gateways that respond, and their rejected Logons, newest first."""

    sessions: list[SessionRow]
    rejected_logons: list[RejectedLogonRow]


class OrderRow(Struct, frozen=True):
    """An accepted order. `price` is null without a limit. `terms` describes its type, time in force and options."""

    order_id: str
    time: str
    session: str
    cl_ord_id: str
    symbol: str
    side: str
    quantity: str
    price: str | None
    terms: str


class OrderList(Struct, frozen=True):
    """Recently accepted orders, newest first."""

    orders: list[OrderRow]


class TraceRow(Struct, frozen=True):
    """A record that an order caused. `session` and `msg_seq_num` identify the FIX request behind it."""

    partition: str
    position: int
    stream: str
    time: str
    kind: str
    exec_id: str | None
    session: str | None
    msg_seq_num: int | None
    details: dict[str, str]


class Trace(Struct, frozen=True):
    """The settled records about an order, in sequencing order. `omitted` counts those after the first 1,000."""

    order_id: str
    records: list[TraceRow]
    omitted: int


class PastBook(Struct, frozen=True):
    """The book after the records below `position`, the last of which was sequenced at `time`. Best prices first.

    `end` is the settled end of the partition, which is the largest position allowed.
    """

    symbol: str
    partition: str
    position: int
    end: int
    time: str | None
    status: Status
    bids: list[Level]
    asks: list[Level]
