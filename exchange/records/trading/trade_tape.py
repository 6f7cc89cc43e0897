"""Records of the `tape` stream: the output of a symbol partition's matcher.

A Report is forwarded to its participant unchanged. A Trade becomes one Fill for each side.

The tape states every change of the displayed book, so that its readers need not know the order types (decision 57).
Three kinds of record change the book: an OrderChange, a Trade and an OrderDisplayed. Each states the price and quantity
that the affected orders display after the change.

An *event* is everything that one order, command or uncross changes. The book is consistent only between events. An
event continues after an OrderChange or a Trade whose `ends_event` is false. Any other record ends it.
"""

from collections.abc import Callable
from enum import IntEnum

import msgspec

from exchange.records.codec import Payload
from exchange.records.kinds import Kind
from exchange.records.trading.bands import AuctionEnd, Band
from exchange.records.trading.credit import BudgetReport
from exchange.records.trading.entities import NO_IDENTIFIERS, Identifiers, Units
from exchange.records.trading.fees import Fee as Fee
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.order_entry import OrderAttributes, OrdStatus, ReplyRoute, Side
from exchange.records.trading.phases import TradingPhase as TradingPhase
from exchange.records.trading.reference_data import ValidUnits
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.terms import Terms
from exchange.runtime.times import UtcNs

STREAM = "tape"

Notional = int | str
"""The sum of price times quantity over an order's fills, in ticks times lots. Read it with `int()`.

MessagePack integers end at 2**64 - 1, so a larger notional is stored as decimal digits.
"""

Display = tuple[int, int]
"""The price in ticks and the quantity in lots that an order displays in the book."""


class CancelReason(IntEnum):
    """Why an order was canceled."""

    REQUESTED = 1
    """A member's cancel request."""
    IMMEDIATE_REMAINDER = 2
    """The unfilled remainder of an immediate-or-cancel order."""
    MARKET_REMAINDER = 3
    """The unfilled remainder of a market order. Market orders rest only in an auction."""
    FILL_OR_KILL = 4
    """A fill-or-kill order that could not be filled completely. It has no fills."""
    OPERATOR = 5
    """The operator canceled the order on behalf of the member."""
    MASS_CANCEL = 6
    """A member's mass cancel."""
    CANCEL_ON_DISCONNECT = 7
    """The session that entered the order disconnected and did not log on again within its grace period."""
    MIN_QTY_NOT_MET = 8
    """Less than MinQty(110) could trade on entry. The order has no fills."""
    SELF_TRADE = 9
    """Self-trade prevention canceled the order, or decremented it to nothing."""
    AUCTION_REMAINDER = 10
    """The order was valid only for an auction, which has ended."""
    STOP_OUTSIDE_BAND = 11
    """The limit price of a stop-limit order was outside the price band when the order was triggered."""
    AUCTION_NOT_STARTED = 12
    """The rest of the order would have traded outside the band, but was not allowed to start a volatility auction."""
    THROUGH_BAND = 13
    """The order was a resting bid above the price band, or a resting offer below it.

    Such an order can trade only in an auction. The matcher cancels it when an incoming order reaches it, unless the two
    orders can start a volatility auction.
    """
    NOTIONAL_TOO_LARGE = 14
    """An order that has waited for a trigger or an auction would now exceed its participant's `max_notional`."""
    REPLACE_REFUSED = 15
    """A replace was refused, and the unchanged order would have carried more risk than the replace asked for."""
    INSUFFICIENT_CREDIT = 33
    """A credit-checked participant lacks the funds for the rest of a market order, or for an open order."""
    INSUFFICIENT_CREDIT_IN_PARTITION = 34
    """A market buy used up its budget in this partition, and could not wait for the ledger to grant more funds."""
    BUDGETS_SUSPENDED = 35
    """A record about the participant's credit was quarantined, or the operator has reset its budgets."""
    CREDIT_CHECK_ENDED = 36
    """The order was in a collateralized contract, and the operator has turned off its participant's credit check."""
    CONTRACT_CLOSED = 37
    """The instrument reached its closing time, or its result was announced."""
    THROTTLED = 51
    """Matching the order needed a long search of the book, and the participant had used up its quota for searches."""
    INSTRUMENT_CHANGED = 60
    """The operator changed the instrument's tick size, lot size or assets."""
    DELISTED = 61
    """The operator delisted the instrument."""
    INSTRUMENT_MOVED = 62
    """The operator moved the instrument to another symbol partition."""
    DESCRIPTION_CHANGED = 63
    """The operator changed the contract's description."""
    KILL_SWITCH = 65
    """The operator activated the kill switch of the order's session, of its participant or of the venue."""
    DATA_LOST = 70
    """The venue lost its latest records, and canceled every order. A lost record may already have ended this order."""
    SCRIPTED = 200
    """A rule or a command of the sandbox ended the order."""
    TAKEN_OVER = 201
    """A sandbox has taken the order over from the matcher. No FIX session gets a report of this cancel."""


def pack_notional(notional: int) -> Notional:
    """Return the stored form of a notional."""
    return notional if notional < 2**64 else str(notional)


class TapeRecord(Payload, frozen=True):
    """The base of all tape records.

    `cause` is the partition position of the input record. `ordinal` is the index of this report among the reports of
    that cause, from 0. Together they form the ExecID. `transact_time` is the cause's sequencing time.
    """

    cause: int
    ordinal: int
    transact_time: UtcNs


class Report(TapeRecord, frozen=True):
    """The base of the records that are addressed to one session of a participant."""

    participant: str
    session: str
    route: ReplyRoute


class Response(Report, frozen=True):
    """The base of the responses that are not an OrderReport.

    `session`, `route`, `sequence_index` and `msg_seq_num` are copied from the request.
    """

    sequence_index: int
    msg_seq_num: int


class OrderReport(Report, frozen=True):
    """The base of the reports that carry an order's state after the reported event.

    `order_position` is the position of the record that entered the order, and forms the OrderID. `cl_ord_id` is the
    order's latest ClOrdID. `cum_qty` and `leaves_qty` are in lots; `leaves_qty` is 0 if the order is terminal.
    """

    order_position: int
    cl_ord_id: str
    attributes: OrderAttributes
    units: Units
    cum_qty: int
    leaves_qty: int
    notional: Notional


class OrderChange(OrderReport, frozen=True, kw_only=True):
    """The base of the reports that can change the book.

    `display` is the price and quantity that the order displays after this record. It is None if the order is not in the
    book: it has ended, it waits outside the book, or it is an incoming order that has yet to match.

    `ends_event` is whether this is the last record of its event. The book is consistent, and may be published, only
    after such a record.
    """

    display: Display | None = None
    ends_event: bool = False


class Requester(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """Identifies the request that canceled or replaced an order. Any session of the participant may have sent it."""

    session: str
    sequence_index: int
    msg_seq_num: int
    cl_ord_id: str


class OrderAccepted(OrderChange, frozen=True, tag=Kind.ORDER_ACCEPTED.value):
    """An order was accepted. Any immediate fills, and the cancel of a remainder, follow in later records."""

    sequence_index: int
    msg_seq_num: int


class OrderRejected(Response, frozen=True, tag=Kind.ORDER_REJECTED.value):
    """An order was rejected. It still has an OrderID.

    `attributes` and `units` are None if the gateway could not convert the order or the partition lacks the symbol. If
    the request was an InvalidOrder, `amounts` has its FIX fields that the reject must echo. `parked_at` is set only if
    the order had waited for funds. It is then the position of the record that entered the order.
    """

    cl_ord_id: str
    account: str | None
    symbol: str
    side: int
    attributes: OrderAttributes | None
    units: Units | None
    reject_reason: RejectReason
    detail: str
    amounts: bytes = b""
    parked_at: int | None = None

    @property
    def order_position(self) -> int:
        """The position of the record that entered the order, which forms the OrderID."""
        return self.cause if self.parked_at is None else self.parked_at


class TradeHalf(msgspec.Struct, array_like=True, frozen=True, gc=False, forbid_unknown_fields=True):
    """One order's side of a trade, with the order's state after it. See OrderReport for the fields.

    `fee` is None if no rate applies. In a correction it is the new fee, and in a bust the fee that is reversed.
    """

    participant: str
    session: str
    route: ReplyRoute
    order_position: int
    cl_ord_id: str
    attributes: OrderAttributes
    cum_qty: int
    leaves_qty: int
    notional: Notional
    fee: Fee | None = None


class Trade(TapeRecord, frozen=True, tag=Kind.TRADE.value):
    """Two orders traded `quantity` lots at `price` ticks. `number` numbers the trades of one cause, from 1.

    In continuous trading, `maker` rested and set the price, and `taker` is the aggressor. An auction has no aggressor:
    `maker` is the buy order and `taker` the sell order. The maker's report has the index `ordinal`, and the taker's has
    `ordinal + 1`.

    `maker_display` and `taker_display` are what each order displays in the book after the trade. If the trade used up
    an iceberg's peak, that is the next peak. `ends_event` is whether this is the last record of its event.
    """

    number: int
    units: Units
    price: int
    quantity: int
    maker: TradeHalf
    taker: TradeHalf
    is_auction: bool = False
    maker_display: Display | None = None
    taker_display: Display | None = None
    ends_event: bool = False

    @property
    def symbol(self) -> str:
        """The instrument that traded."""
        return self.maker.attributes.symbol


class TradeAmended(TapeRecord, frozen=True, tag=Kind.TRADE_AMENDED.value):
    """The operator busted or corrected a trade.

    - The maker's report has the index `ordinal`, and the taker's has `ordinal + 1`.
    - `trade_cause`, `trade_number` and `trade_time` are those of the original Trade.
    - `ref_cause` and `ref_ordinal` identify the maker's previous report of the trade: the fill or an earlier
      correction.
    - `price` and `quantity` replace `old_price` and `old_quantity`. A bust keeps the price and has quantity 0.
    - `maker` and `taker` have the state of each order after the amendment.
    """

    trade_cause: int
    trade_number: int
    trade_time: UtcNs
    ref_cause: int
    ref_ordinal: int
    is_auction: bool
    units: Units
    old_price: int
    old_quantity: int
    price: int
    quantity: int
    maker: TradeHalf
    taker: TradeHalf
    maker_status: OrdStatus
    taker_status: OrdStatus

    @property
    def symbol(self) -> str:
        """The instrument that traded."""
        return self.maker.attributes.symbol


class OrderCanceled(OrderChange, frozen=True, tag=Kind.ORDER_CANCELED.value):
    """An order was canceled before it was completely filled.

    `session` is the session that entered the order. `requester` is None for an unsolicited cancel (see `reason`). If
    the reason is MASS_CANCEL, this record is not the response to the request: a MassCanceled follows the last cancel.
    """

    requester: Requester | None
    reason: CancelReason


class RequestRejected(Response, frozen=True):
    """A cancel or replace was rejected.

    `order_position`, `ord_status` and `account` describe the order, and are None if it is unknown.
    """

    cl_ord_id: str
    orig_cl_ord_id: str
    order_position: int | None
    ord_status: OrdStatus | None
    account: str | None
    reject_reason: RejectReason
    detail: str


class CancelRejected(RequestRejected, frozen=True, tag=Kind.CANCEL_REJECTED.value):
    """A cancel was rejected."""


class ReplaceRejected(RequestRejected, frozen=True, tag=Kind.REPLACE_REJECTED.value):
    """A replace was rejected."""


class OrderReplaced(OrderChange, frozen=True, tag=Kind.ORDER_REPLACED.value):
    """An order was replaced. The fields hold its new attributes and ClOrdID; any resulting trades follow.

    `session` is the session that entered the order. `orig_cl_ord_id` is the previous ClOrdID. `keeps_priority` is
    whether the order kept its time priority. If the replace asked for a total below `cum_qty`, the order's quantity is
    `cum_qty`, and the order is filled.
    """

    requester: Requester
    orig_cl_ord_id: str
    keeps_priority: bool


class OrderExpired(OrderChange, frozen=True, tag=Kind.ORDER_EXPIRED.value):
    """An order reached its ExpireTime or the end of its last day.

    The cause is the input record at which the matcher noticed that: a clock tick, or a request or command that came
    before the next tick. In a sandbox, a step can also expire an order.
    """


class OrderRestated(OrderReport, frozen=True, tag=Kind.ORDER_RESTATED.value):
    """A GTC or GTD order carries over unchanged to the next trading day.

    The cause is the input record that ended the day, usually a clock tick. Restatements follow all of that day's
    expiries. In a sandbox, a step can also restate an order, and may change its price or quantity.
    """


class OrderTriggered(OrderChange, frozen=True, tag=Kind.ORDER_TRIGGERED.value):
    """A stop order has become a market order, or a stop-limit order a limit order. Any fills follow."""


class OrderReduced(OrderChange, frozen=True, tag=Kind.ORDER_REDUCED.value):
    """Self-trade prevention has decremented an order's quantity. The order is still live, with its time priority."""


class OrderCapped(OrderChange, frozen=True, tag=Kind.ORDER_CAPPED.value):
    """A stop or at-the-close order was reduced just before it entered the book, because it exceeded `max_notional`.

    An order that closes a position gets a more lenient check against `max_notional`. But while this order waited, other
    orders may have closed part of that position. The order is therefore reduced to the position that is left.
    """


class OrderRestricted(OrderChange, frozen=True, tag=Kind.ORDER_RESTRICTED.value):
    """An order was reduced to the quantity that a refused replace asked for. It keeps its ClOrdID and time priority."""


class OrderRetreated(OrderChange, frozen=True, tag=Kind.ORDER_RETREATED.value):
    """An order has taken the stricter limit or the lower quantity of a replace that waits for funds.

    It keeps its ClOrdID. With a new limit, it loses its time priority.
    """


class OrderDisplayed(TapeRecord, frozen=True, tag=Kind.ORDER_DISPLAYED.value):
    """An order joins the book, and displays `quantity` lots. This record ends the event.

    Usually the order's own report or its last trade states what the order displays. This record is needed only if the
    preceding record is about another order. It is not a report, and does not use up an `ordinal`.
    """

    order_position: int
    symbol: str
    side: Side
    price: int
    quantity: int


class StatusReport(OrderReport, frozen=True):
    """The base of the responses that report an unchanged order. `session` and `route` are those of the request."""

    sequence_index: int
    msg_seq_num: int
    request_id: str | None
    ord_status: OrdStatus


class OrderStatus(StatusReport, frozen=True, tag=Kind.ORDER_STATUS.value):
    """The response to a StatusRequest. `request_id` is the OrdStatusReqID(790)."""


class StatusUnknown(Response, frozen=True, tag=Kind.STATUS_UNKNOWN.value):
    """A status request matched none of the participant's live or remembered orders. The fields echo the request."""

    request_id: str | None
    cl_ord_id: str
    symbol: str
    side: int
    reject_reason: RejectReason


class OrderListed(StatusReport, frozen=True, tag=Kind.ORDER_LISTED.value):
    """One live order that matches a MassStatusRequest. `request_id` is the MassStatusReqID(584)."""


class MassResponse(Response, frozen=True):
    """Ends this partition's response to a mass request. The per-order reports precede it.

    The fields from `sequence_index` to `targets` echo the request, so any one response identifies the request and the
    other partitions that will respond. `orders` is the number of orders that this partition canceled or listed.
    """

    request_id: str
    scope: int
    symbol: str | None
    side: Side | None
    whole_participant: bool
    targets: tuple[str, ...]
    orders: int
    reject_reason: RejectReason | None
    detail: str


class MassCanceled(MassResponse, frozen=True, tag=Kind.MASS_CANCELED.value):
    """The response to a MassCancel."""


class MassStatusReported(MassResponse, frozen=True, tag=Kind.MASS_STATUS_REPORTED.value):
    """The response to a MassStatusRequest."""


class ConnectionStateReported(Report, frozen=True, tag=Kind.CONNECTION_STATE_REPORTED.value):
    """This partition's view of a session's connection.

    The matcher writes it after each connection state record, and after each cancel on disconnect.

    `fencing_token` identifies the session's latest known connection. `canceled_for` is the token of the latest
    connection for which cancel on disconnect ran here, or 0. `good_till_cancel` is whether that cancel included GTC
    orders.
    """

    fencing_token: int
    canceled_for: int
    good_till_cancel: bool


class ScriptedMessage(Report, frozen=True, tag=Kind.SCRIPTED_MESSAGE.value):
    """A FIX message that a sandbox has written. `message` holds the encoded fields, starting with MsgType(35).

    If `is_verbatim` is set, the message is sent as it is. Otherwise it is in FIX 4.4, and is converted to each
    session's FIX version. `overrides` has FIX fields that replace those of the message after the conversion. If
    `is_copied` is set, drop copies get the message too.
    """

    message: bytes
    overrides: bytes
    is_verbatim: bool
    is_copied: bool


class InstrumentStateChanged(TapeRecord, frozen=True, tag=Kind.INSTRUMENT_STATE_CHANGED.value):
    """An instrument entered a new trading phase."""

    symbol: str
    phase: TradingPhase


class AuctionIndicated(TapeRecord, frozen=True, tag=Kind.AUCTION_INDICATED.value):
    """The outcome that an instrument's auction would have now, in ticks and lots.

    `price` is None if nothing would trade. `surplus` is the quantity that would be left over on `surplus_side`. The
    record does not use up an `ordinal`.
    """

    symbol: str
    price: int | None
    volume: Notional
    surplus: Notional
    surplus_side: Side | None


class ListingChanged(TapeRecord, frozen=True, tag=Kind.LISTING_CHANGED.value):
    """An instrument was changed, relisted, or first listed as halted.

    Later records about its live orders and trades use the tick size and lot size in `units`.
    """

    symbol: str
    phase: TradingPhase
    units: ValidUnits
    max_order_qty: int
    price_band_bps: int | None
    base_asset: str
    quote_asset: str
    min_notional: tuple[int, int] | None = None
    name: str | None = None
    identifiers: Identifiers = NO_IDENTIFIERS


class TermsSet(TapeRecord, frozen=True, tag=Kind.TERMS_SET.value):
    """An instrument has new terms. The record does not use up an `ordinal`.

    A first listing has a TermsSet only if the instrument starts halted. Otherwise market data takes the instrument's
    terms from the InstrumentSet.
    """

    symbol: str
    terms: Terms


class BandSet(TapeRecord, frozen=True, tag=Kind.BAND_SET.value):
    """An instrument's price band and the end time of its auction. The record does not use up an `ordinal`.

    BandSets follow all other records of their cause. `band` is None if the instrument has no band, or if its phase
    accepts no orders. `auction_end` is set only while the instrument is in an auction with a time limit.
    """

    symbol: str
    band: Band | None
    auction_end: AuctionEnd | None


class OpenInterestCounted(TapeRecord, frozen=True, tag=Kind.OPEN_INTEREST_COUNTED.value):
    """The sum of a contract's long positions has changed. The record does not use up an `ordinal`.

    `quantity` is that sum as decimal text. It is None if the sum is unknown, because the contract may have traded
    before the rules of release 1.1 applied.
    """

    symbol: str
    quantity: str | None


class ContractSettled(TapeRecord, frozen=True, tag=Kind.CONTRACT_SETTLED.value):
    """A cash-settled instrument was delisted and settled. `price` is the settlement price, as (mantissa, decimals)."""

    symbol: str
    price: tuple[int, int]


class PositionSettled(TapeRecord, frozen=True, tag=Kind.POSITION_SETTLED.value):
    """The ledger has paid out a participant's position in a settled contract.

    The numbers are decimal text. `position` and `payment` are negative for a short position. `price` and `payment` are
    in the asset `quote`.
    """

    participant: str
    symbol: str
    position: str
    price: str
    payment: str
    quote: str


class BudgetReported(TapeRecord, frozen=True, tag=Kind.BUDGET_REPORTED.value):
    """A report to the ledger about a credit budget. The record does not use up an `ordinal`.

    It is on the tape so that the ledger receives it in order with the trades.
    """

    report: BudgetReport


class KillSwitchChanged(TapeRecord, frozen=True, tag=Kind.KILL_SWITCH_CHANGED.value):
    """A kill switch was activated or lifted. `orders` counts the resulting cancels, which precede this record."""

    scope: KillScope
    name: str
    active: bool
    orders: int


class CommandRejected(TapeRecord, frozen=True, tag=Kind.COMMAND_REJECTED.value):
    """An operator command was rejected with `reject_reason`."""

    reject_reason: RejectReason
    detail: str


class InputRejected(TapeRecord, frozen=True, tag=Kind.INPUT_REJECTED.value):
    """An input record was malformed. This appears on the tape only; no member is notified."""

    stream: str
    detail: str


ReportPayload = (
    OrderAccepted
    | OrderRejected
    | OrderCanceled
    | CancelRejected
    | OrderReplaced
    | ReplaceRejected
    | OrderExpired
    | OrderRestated
    | OrderTriggered
    | OrderReduced
    | OrderCapped
    | OrderRestricted
    | OrderRetreated
    | OrderStatus
    | StatusUnknown
    | OrderListed
    | MassCanceled
    | MassStatusReported
    | ConnectionStateReported
    | ScriptedMessage
)
"""The subclasses of Report. The user partitioner copies these records unchanged from the tape to a user stream."""

TapePayload = (
    ReportPayload
    | Trade
    | TradeAmended
    | OrderDisplayed
    | AuctionIndicated
    | InstrumentStateChanged
    | ListingChanged
    | TermsSet
    | BandSet
    | OpenInterestCounted
    | ContractSettled
    | PositionSettled
    | BudgetReported
    | KillSwitchChanged
    | CommandRejected
    | InputRejected
)

decode_tape: Callable[[bytes], TapePayload] = msgspec.msgpack.Decoder(TapePayload).decode
"""Decode and validate a tape record. Raises one of DECODE_ERRORS if it is malformed."""

_WITH_REQUESTER = (OrderCanceled, OrderReplaced)
_REQUEST_SOURCES = (Requester, Response, OrderAccepted, StatusReport)
"""The classes that identify a request. This is a constant so that `find_request` need not build it in each call."""


def find_request(record: TapeRecord) -> Requester | Response | OrderAccepted | StatusReport | None:
    """Return the object that identifies the request that a record answers, or None if the record is unsolicited.

    For a cancel or a replace, that object is the record's `requester`. Otherwise it is the record itself.
    """
    source = record.requester if isinstance(record, _WITH_REQUESTER) else record
    return source if isinstance(source, _REQUEST_SOURCES) else None
