"""Parses TradeCaptureReportRequest(AD), and builds its acknowledgement (AQ), TradeCaptureReports(AE) and notices."""

from collections.abc import Sequence
from enum import Enum, unique
from typing import Final, NamedTuple

from exchange.records.trading.ids import (
    format_exec_id,
    format_order_id,
    format_trade_id,
    split_exec_id,
    split_trade_id,
)
from exchange.records.trading.trade_tape import ContractSettled
from exchange.records.trading.user_stream import Fill, FillAmended
from exchange.runtime.times import UtcNs
from gateway.fix.codec.fields import TIMESTAMP_UNITS, Fields, encode_fields, group_entries, parse_timestamp
from gateway.fix.codec.messages import Message
from gateway.fix.dictionary.tags import HEADER_TAGS, TRADE_CAPTURE_REPORT, TRADE_CAPTURE_REPORT_REQUEST_ACK, Tag
from gateway.fix.reject_reasons import OTHER
from gateway.messages.execution_report import derive_ord_status
from gateway.messages.news import news
from gateway.messages.value_texts import (
    ORDER_TYPE_CODES,
    TIME_TEXTS,
    UNIT_TEXTS,
    UTC_DATES,
    TradeDates,
    average_price,
    format_fee,
    format_optional,
)

FOREVER: Final = 2**63
"""A time later than that of any record."""

SNAPSHOT, SUBSCRIBE, UNSUBSCRIBE = b"0", b"1", b"2"
"""The values of SubscriptionRequestType(263). The session layer rejects any other."""

UNREPORTED = b"3"
"""The TradeRequestType(569) that only counts the trades from before the scope."""

_CRITERIA = frozenset(
    (
        Tag.TRADE_REQUEST_ID,
        Tag.TRADE_REQUEST_TYPE,
        Tag.SUBSCRIPTION_REQUEST_TYPE,
        Tag.EXEC_ID,
        Tag.TRD_MATCH_ID,
        Tag.SYMBOL,
        Tag.NO_DATES,
        Tag.TEXT,
        Tag.ENCODED_TEXT_LEN,
        Tag.ENCODED_TEXT,
    )
)
_ACCEPTED, _COMPLETED, _REJECTED = 0, 1, 2
_SUCCESSFUL = 0


@unique
class TradeRejectReason(Enum):
    """A reason for rejecting a request.

    The value is a pair of TradeRequestResult(749) and an explanation. Text(58) has the name of the reason, followed by
    the explanation.
    """

    UNSUPPORTED_TRADE_REQUEST_TYPE = (8, "TradeRequestType(569) must be 0 or 1, or 3 in a snapshot")
    UNSUPPORTED_CRITERION = (OTHER, "the supported filters are tags 580 (with 60 or 75), 17, 880 and 55")
    MALFORMED_DATES = (OTHER, "NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75")
    MALFORMED_ID = (OTHER, "ExecID(17) or TrdMatchID(880) is malformed, or both are given")
    REPLAY_UNDER_WAY = (OTHER, "trades are being sent for an earlier request")
    HISTORY_REMOVED = (OTHER, "the venue's history was removed while it was read")
    DUPLICATE_TRADE_REQUEST_ID = (OTHER, "a subscription has this TradeRequestID(568), and continues; use another ID")
    UNKNOWN_TRADE_REQUEST_ID = (OTHER, "no subscription since the last Logon has this TradeRequestID(568)")
    TOO_MANY_SUBSCRIPTIONS = (OTHER, "the session has the maximum number of subscriptions; end one with 263=2")

    def __init__(self, result: int, sentence: str) -> None:
        self.result = result
        self.sentence = sentence


class TradeRequest(NamedTuple):
    """A parsed TradeCaptureReportRequest(AD). A filter of None matches every trade.

    The time range is [since, until). A filter by ExecID is split into `symbol_partition`, `cause` and `ordinal`. A
    filter by trade ID is split into `symbol_partition`, `cause` and `number`.
    """

    request_id: bytes
    request_type: bytes
    since: UtcNs = 0
    until: UtcNs = FOREVER
    symbol: str | None = None
    symbol_partition: str | None = None
    cause: int | None = None
    ordinal: int | None = None
    number: int | None = None
    subscription_type: bytes = SNAPSHOT

    def matches(self, fill: Fill | FillAmended) -> bool:
        """Whether a fill, bust or correction matches the filters. The caller must check `symbol_partition`.

        For a bust or correction, the filters by time and by ExecID apply to the bust or correction itself. A filter by
        trade ID applies to the original trade.
        """
        cause = fill.trade_cause if type(fill) is FillAmended and self.number is not None else fill.cause
        return (
            self.since <= fill.transact_time < self.until
            and self.cause in (None, cause)
            and self.ordinal in (None, fill.ordinal)
            and self.symbol in (None, fill.attributes.symbol)
            and self.number in (None, fill.trade_number)
        )

    def includes(self, settlement: ContractSettled) -> bool:
        """Whether a contract's settlement matches the filters. It never matches a filter by ExecID or trade ID."""
        is_in_period = self.since <= settlement.transact_time < self.until
        return is_in_period and self.cause is None and self.symbol in (None, settlement.symbol)


def identify_request(fields: Fields) -> TradeRequest:
    """Return a request with only the fields that its acknowledgement repeats: the ID and the types, but no filters."""
    subscription_type = fields.get(Tag.SUBSCRIPTION_REQUEST_TYPE, SNAPSHOT)
    return TradeRequest(
        fields[Tag.TRADE_REQUEST_ID], fields[Tag.TRADE_REQUEST_TYPE], subscription_type=subscription_type
    )


def parse_trade_request(fields: Fields, dates: TradeDates) -> TradeRequest | TradeRejectReason:
    """Parse a TradeCaptureReportRequest(AD) that has its required tags. Return it, or the reason to reject it."""
    request = identify_request(fields)
    is_count = (request.request_type, request.subscription_type) == (UNREPORTED, SNAPSHOT)
    if request.request_type not in (b"0", b"1") and not is_count:
        return TradeRejectReason.UNSUPPORTED_TRADE_REQUEST_TYPE
    # Reject an unknown tag. It may be a filter, and ignoring that would return trades that were not requested.
    if not (_CRITERIA | HEADER_TAGS).issuperset(fields):
        return TradeRejectReason.UNSUPPORTED_CRITERION
    if Tag.NO_DATES in fields:
        span = _parse_time_range(group_entries(fields, Tag.NO_DATES), dates)
        if span is None:
            return TradeRejectReason.MALFORMED_DATES
        since, until = span
        request = request._replace(since=since, until=until)
    if Tag.SYMBOL in fields:
        request = request._replace(symbol=fields[Tag.SYMBOL].decode("latin-1"))
    if Tag.EXEC_ID in fields or Tag.TRD_MATCH_ID in fields:
        return _add_id_filter(request, fields.get(Tag.EXEC_ID), fields.get(Tag.TRD_MATCH_ID))
    return request


def _parse_time_range(entries: Sequence[Fields], dates: TradeDates) -> tuple[UtcNs, UtcNs] | None:
    """Parse a NoDates(580) group into [since, until), in nanoseconds; None if it is malformed.

    Two entries give the start and the inclusive end. Each value covers its whole unit, so an end of 12:00:00 includes
    12:00:00.999, and an end date includes that whole trading day. A single date selects that day. A single time selects
    everything from then on.
    """
    spans: list[tuple[int, int]] = []
    previous = b""
    for tag, value in (field for entry in entries for field in entry.items()):
        begin = parse_timestamp(value + b"-00:00:00" if tag == Tag.TRADE_DATE else value)
        if begin < 0:
            return None
        span = dates.find_span(begin) if tag == Tag.TRADE_DATE else (begin, begin + TIMESTAMP_UNITS[len(value)])
        if tag == Tag.TRANSACT_TIME and previous == Tag.TRADE_DATE:
            spans[-1] = span  # this entry has both a date and a time; the time is more exact
        else:
            spans.append(span)
        previous = tag
    if len(spans) == 1 and previous == Tag.TRANSACT_TIME:
        return spans[0][0], FOREVER
    return (spans[0][0], spans[-1][1]) if 1 <= len(spans) <= 2 else None


def _add_id_filter(
    request: TradeRequest, exec_id: bytes | None, trade_id: bytes | None
) -> TradeRequest | TradeRejectReason:
    """Restrict a request to either an ExecID or a trade ID."""
    if exec_id and not trade_id and (parts := split_exec_id(exec_id.decode("latin-1"))):
        partition, cause, ordinal = parts
        return request._replace(symbol_partition=partition, cause=cause, ordinal=ordinal)
    if trade_id and not exec_id and (parts := split_trade_id(trade_id.decode("latin-1"))):
        partition, cause, number = parts
        return request._replace(symbol_partition=partition, cause=cause, number=number)
    return TradeRejectReason.MALFORMED_ID


def build_request_reject(request: TradeRequest, reject_reason: TradeRejectReason) -> Message:
    """Build the TradeCaptureReportRequestAck(AQ) that rejects a request."""
    text = f"{reject_reason.name}: {reject_reason.sentence}"
    return _acknowledgement(request, reject_reason.result, _REJECTED, None, text)


def build_request_ack(request: TradeRequest, trades: int, text: str) -> Message:
    """Build the TradeCaptureReportRequestAck(AQ) which says that `trades` reports follow. `text` may be empty."""
    status = _ACCEPTED if trades or request.subscription_type == SUBSCRIBE else _COMPLETED
    return _acknowledgement(request, _SUCCESSFUL, status, trades, text)


def build_unsubscribe_ack(request: TradeRequest) -> Message:
    """Build the TradeCaptureReportRequestAck(AQ) that confirms the end of a subscription."""
    return _acknowledgement(request, _SUCCESSFUL, _COMPLETED, None, "")


def is_subscription_ack(msg_type: bytes, body: bytes) -> bool:
    """Return whether an outbound message acknowledges a request to start or end a subscription to trades."""
    return msg_type == TRADE_CAPTURE_REPORT_REQUEST_ACK and b"\x01263=" in body


def subscription_ended_news(request_id: bytes) -> Message:
    """Build the News which tells a client, after its Logon, that an earlier subscription has ended."""
    return news("SUBSCRIPTION_ENDED", (request_id.decode("latin-1"),))


def period_ended_news(request_id: bytes) -> Message:
    """Build the News which says that a subscription's time range has passed.

    It is sent once, in place of the first trade that is too late for the range.
    """
    return news("SUBSCRIPTION_PERIOD_ENDED", (request_id.decode("latin-1"),))


def _acknowledgement(request: TradeRequest, result: int, status: int, trades: int | None, text: str) -> Message:
    return TRADE_CAPTURE_REPORT_REQUEST_ACK, encode_fields(
        (Tag.TRADE_REQUEST_ID, request.request_id),
        (Tag.TRADE_REQUEST_TYPE, request.request_type),
        (Tag.SUBSCRIPTION_REQUEST_TYPE, None if request.subscription_type == SNAPSHOT else request.subscription_type),
        (Tag.TOT_NUM_TRADE_REPORTS, trades),
        (Tag.TRADE_REQUEST_RESULT, result),
        (Tag.TRADE_REQUEST_STATUS, status),
        (Tag.TEXT, text.encode("latin-1")),
    )


def trade_capture_report(
    fill: Fill | FillAmended,
    partition: str,
    request: TradeRequest,
    trades: int,
    is_last: bool,
    dates: TradeDates = UTC_DATES,
) -> Message:
    """Build one TradeCaptureReport(AE) of a snapshot. `trades` is the number of reports in the snapshot."""
    last = "912=Y\x01" if is_last else ""
    return _build_report(fill, partition, request, f"748={trades}\x01{last}", "Y", dates)


def trade_capture_update(fill: Fill | FillAmended, partition: str, request: TradeRequest, dates: TradeDates) -> Message:
    """Build a live TradeCaptureReport(AE) for a subscription. It has UnsolicitedIndicator(325)=Y."""
    return _build_report(fill, partition, request, "325=Y\x01", "N", dates)


def _build_report(
    fill: Fill | FillAmended,
    partition: str,
    request: TradeRequest,
    reply_fields: str,
    previously_reported: str,
    dates: TradeDates,
) -> Message:
    """Build the TradeCaptureReport(AE) of a fill, bust or correction, with the same values as its ExecutionReport."""
    attributes, texts, time = fill.attributes, UNIT_TEXTS[fill.units], TIME_TEXTS[fill.transact_time]
    if isinstance(fill, Fill):
        trans_type, exec_type, reference, ord_status = "0", "F", "", derive_ord_status(fill)
        trade_cause, trade_time, price = fill.cause, fill.transact_time, fill.last_px
    else:
        trans_type, exec_type = ("2", "G") if fill.quantity else ("1", "H")
        reference = f"572={format_exec_id(partition, fill.ref_cause, fill.ref_ordinal)}\x01"
        ord_status = f"{fill.ord_status:X}"
        trade_cause, trade_time, price = fill.trade_cause, fill.trade_time, fill.price
    order_id = format_order_id(partition, fill.order_position)
    exec_id = format_exec_id(partition, fill.cause, fill.ordinal)
    trade_id = format_trade_id(partition, trade_cause, fill.trade_number)
    trade_date = dates.format(trade_time)
    avg_px = average_price(fill.notional, fill.cum_qty, fill.units) if fill.cum_qty else "0"
    # FIX 4.4 has no LastLiquidityInd(851) in a TradeCaptureReport, so the side's Text(58) carries the liquidity.
    return TRADE_CAPTURE_REPORT, (
        f"571={exec_id}\x01487={trans_type}\x01568={request.request_id.decode('latin-1')}\x01"
        f"150={exec_type}\x01{reply_fields}{reference}"
        f"880={trade_id}\x0117={exec_id}\x0139={ord_status}\x01527={trade_id}\x01570={previously_reported}\x01"
        f"55={attributes.symbol}\x0138={texts.quantities[attributes.quantity]}\x01"
        f"32={texts.quantities[fill.last_qty]}\x0131={texts.prices[price]}\x0175={trade_date}\x01"
        f"6={avg_px}\x0160={time}\x01"
        f"552=1\x0154={attributes.side}\x0137={order_id}\x0111={fill.cl_ord_id}\x01"
        f"{format_optional(Tag.ACCOUNT, attributes.account)}40={ORDER_TYPE_CODES[attributes.order_type]}\x01"
        f"{format_fee(fill.fee)}58=LIQUIDITY_{fill.liquidity.name}\x01"
    ).encode("latin-1")
