"""The JSON responses of the operator endpoints. Prices and amounts are decimal text, and times are ISO 8601 UTC.

Text from members has its non-printable characters escaped. Docstrings appear in the OpenAPI document.
"""

from msgspec import Struct

from exchange.records.trading.entities import InstrumentDefaults, TokenRole
from exchange.telemetry.status import KillSwitchStatus
from ordinal.api.ledger.responses import Balance
from ordinal.api.public_messages import Level, Status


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
    unread_ms: int | None = None
    """For a drop copy: the age of the oldest report that its client is not known to have received."""
    is_overdue: bool = False
    """Whether that report is old enough to need attention."""
    rejected_reports: int = 0
    """The number of reports that its client has rejected since the gateways started."""


class RejectedLogonRow(Struct, frozen=True):
    """The recent rejected Logons, or garbled messages, of one session and reason. `time` is that of the latest."""

    time: str
    count: int
    session: str | None
    reason: str


class SessionList(Struct, frozen=True):
    """The sessions of the gateways that respond, and their rejected Logons and garbled messages, newest first.

    `total` counts the matching sessions on all pages, and `connected` the connected sessions of the whole venue.
    """

    sessions: list[SessionRow]
    rejected_logons: list[RejectedLogonRow]
    total: int
    connected: int
    garbled_messages: list[RejectedLogonRow]


class InstrumentRow(Struct, frozen=True):
    """A listed instrument. `status` is its trading phase, or `unknown` while no matcher reports one.

    `announced_price` is a contract's result that will be paid at `settles_at`. That is null while the payment is held.
    `settling_role` is the role that a new result needs.
    """

    symbol: str
    name: str | None
    description: str | None
    partition: str
    cash_settled: bool
    status: str
    quote: str
    max_price: str | None
    closes_at: str | None
    min_settlement_delay_s: int
    announced_price: str | None
    settles_at: str | None
    settling_role: TokenRole


class InstrumentRows(Struct, frozen=True):
    """A page of instruments. `total` counts the matches on all pages. A new one gets `defaults`."""

    instruments: list[InstrumentRow]
    total: int
    defaults: InstrumentDefaults


class Unready(Struct, frozen=True):
    """The participants that cannot open a position in a collateralized contract. `members` counts all participants."""

    members: int
    unchecked: list[str]
    without_cash: list[str]


class OwnRole(Struct, frozen=True):
    """The role of the request's token."""

    role: TokenRole


class KillSwitches(Struct, frozen=True):
    """The active kill switches, each once."""

    kill_switches: list[KillSwitchStatus]


class AccountRow(Struct, frozen=True, omit_defaults=True):
    """A page of an account's balances, by asset. `total` counts the matching assets on all pages."""

    account: str
    balances: dict[str, Balance]
    frozen: bool
    total: int
    overdrawn: dict[str, str]
    """The amounts by which a credit-checked participant is beyond its lines."""
    omitted: int = 0
    """The number of settled contracts that the parameter `settled` has left out."""


class MessageRow(Struct, frozen=True):
    """An entry of the FIX message log. `kind` is in, out or event. `text` is as in `ordinal messages`."""

    time: str
    gateway: str
    kind: str
    text: str


class MessageList(Struct, frozen=True):
    """A page of FIX messages, newest first. `total` counts the matches on all pages.

    `notes` say which messages the log lacks.
    """

    messages: list[MessageRow]
    total: int
    notes: list[str]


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


class MatchRow(Struct, frozen=True):
    """An order that has the identifier searched for."""

    order_id: str
    session: str
    time: str


class Trace(Struct, frozen=True):
    """The durable records about an order, in sequencing order. `omitted` counts those after the first 1,000.

    If a search finds several orders, this is the latest, and `matches` has the latest 100, newest first.
    `notes` say what else is missing.
    """

    order_id: str
    records: list[TraceRow]
    omitted: int
    matches: list[MatchRow]
    notes: list[str]


class PastBook(Struct, frozen=True):
    """The book after the records below `position`, the last of which was sequenced at `time`. Best prices first.

    `end` is the durable end of the partition, which is the largest position allowed. `first_time` and `end_time`
    are those of its first retained record and its last durable one.
    """

    symbol: str
    partition: str
    position: int
    end: int
    time: str | None
    first_time: str | None
    end_time: str | None
    status: Status
    bids: list[Level]
    asks: list[Level]
