"""Parses TradeCaptureReportRequest(AD), and builds its acknowledgement (AQ) and TradeCaptureReports(AE)."""

import re
from collections.abc import Sequence
from enum import Enum, unique
from typing import Final, NamedTuple

from ordinal.exchange.records.trading.user_feed import Fill, FillAmended
from ordinal.gateway.fix.codec.fields import TIMESTAMP_UNITS, Fields, group_entries, parse_timestamp
from ordinal.gateway.fix.codec.messages import Message
from ordinal.gateway.fix.dictionary.tags import HEADER_TAGS, TRADE_CAPTURE_REPORT, TRADE_CAPTURE_REPORT_REQUEST_ACK, Tag
from ordinal.gateway.fix.reject_reasons import OTHER
from ordinal.gateway.messages.execution_report import derive_ord_status
from ordinal.gateway.messages.value_texts import (
    ORDER_TYPE_CODES,
    TIME_TEXTS,
    UNIT_TEXTS,
    UTC_DATES,
    TradeDates,
    average_price,
    format_optional,
)

FOREVER: Final = 2**63
"""A time later than that of any record, in nanoseconds UTC."""

_CRITERIA = frozenset((b"568", b"569", b"263", b"17", b"880", b"55", Tag.NO_DATES, b"58", b"354", b"355"))
_ACCEPTED, _COMPLETED, _REJECTED = 0, 1, 2
_SUCCESSFUL = 0
_EXEC_ID = re.compile(rb"([^\x01]+)-(\d{1,18})-(\d{1,18})").fullmatch
_TRADE_ID = re.compile(rb"([^\x01]+)-(\d{1,18})-T(\d{1,18})").fullmatch


@unique
class TradeRejectReason(Enum):
    """A reason for rejecting a request: (TradeRequestResult(749), sentence). The name is the code in Text(58)."""

    UNSUPPORTED_TRADE_REQUEST_TYPE = (8, "TradeRequestType(569) must be 0 or 1")
    NO_SUBSCRIPTION = (OTHER, "SubscriptionRequestType(263) must be 0 or absent; live trades need no subscription")
    UNSUPPORTED_CRITERION = (OTHER, "the supported filters are tags 580 (with 60 or 75), 17, 880 and 55")
    MALFORMED_DATES = (OTHER, "NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75")
    MALFORMED_ID = (OTHER, "ExecID(17) or TrdMatchID(880) is malformed, or both are given")
    REPLAY_UNDER_WAY = (OTHER, "trades are being sent for an earlier request")
    HISTORY_REMOVED = (OTHER, "the venue's history was removed while it was read")

    def __init__(self, result: int, sentence: str) -> None:
        self.result = result
        self.sentence = sentence


class TradeRequest(NamedTuple):
    """The filters of a trade request. A filter of None matches every trade.

    The time range is [since, until), in nanoseconds UTC. An ExecID sets `symbol_partition`, `cause` and `ordinal`. A
    trade ID sets `symbol_partition`, `cause` and `number`.
    """

    request_id: bytes
    request_type: bytes
    since: int = 0
    until: int = FOREVER
    symbol: str | None = None
    symbol_partition: str | None = None
    cause: int | None = None
    ordinal: int | None = None
    number: int | None = None

    def matches(self, fill: Fill | FillAmended) -> bool:
        """Whether a fill, bust or correction from `symbol_partition` matches the filters.

        A bust or correction has its own time and ExecID, and the ID of its trade.
        """
        cause = fill.trade_cause if type(fill) is FillAmended and self.number is not None else fill.cause
        return (
            self.since <= fill.transact_time < self.until
            and self.cause in (None, cause)
            and self.ordinal in (None, fill.ordinal)
            and self.symbol in (None, fill.attributes.symbol)
            and self.number in (None, fill.trade_number)
        )


def parse_trade_request(fields: Fields, dates: TradeDates) -> TradeRequest | TradeRejectReason:
    """Parse an AD that has its required tags. Return the request or the reject reason."""
    request = TradeRequest(fields[b"568"], fields[b"569"])
    if request.request_type not in (b"0", b"1"):
        return TradeRejectReason.UNSUPPORTED_TRADE_REQUEST_TYPE
    if fields.get(b"263", b"0") != b"0":
        return TradeRejectReason.NO_SUBSCRIPTION
    # Ignoring a filter would return trades that the client did not request.
    if not (_CRITERIA | HEADER_TAGS).issuperset(fields):
        return TradeRejectReason.UNSUPPORTED_CRITERION
    if Tag.NO_DATES in fields:
        span = _parse_time_range(group_entries(fields, Tag.NO_DATES), dates)
        if span is None:
            return TradeRejectReason.MALFORMED_DATES
        request = request._replace(since=span[0], until=span[1])
    if b"55" in fields:
        request = request._replace(symbol=fields[b"55"].decode("latin-1"))
    if b"17" in fields or b"880" in fields:
        return _add_id_filter(request, fields.get(b"17"), fields.get(b"880"))
    return request


def _parse_time_range(entries: Sequence[Fields], dates: TradeDates) -> tuple[int, int] | None:
    """Parse a NoDates group into [since, until), in nanoseconds; None if it is malformed.

    Each value spans its own resolution, such as a microsecond, a second or a trading day. A single date selects that
    day, and a single time selects everything from then on.
    """
    spans: list[tuple[int, int]] = []
    previous = b""
    for tag, value in (field for entry in entries for field in entry.items()):
        begin = parse_timestamp(value + b"-00:00:00" if tag == b"75" else value)
        if begin < 0:
            return None
        span = dates.find_span(begin) if tag == b"75" else (begin, begin + TIMESTAMP_UNITS[len(value)])
        if tag == b"60" and previous == b"75":
            spans[-1] = span  # the time narrows the date in the same entry
        else:
            spans.append(span)
        previous = tag
    if len(spans) == 1 and previous == b"60":
        return spans[0][0], FOREVER
    return (spans[0][0], spans[-1][1]) if 1 <= len(spans) <= 2 else None


def _add_id_filter(
    request: TradeRequest, exec_id: bytes | None, trade_id: bytes | None
) -> TradeRequest | TradeRejectReason:
    """Restrict a request to an ExecID `<symbol partition>-<cause>-<ordinal>` or a trade ID `...-T<number>`."""
    match = None
    if trade_id is None:
        match = _EXEC_ID(exec_id or b"")
    elif exec_id is None:
        match = _TRADE_ID(trade_id)
    if match is None:
        return TradeRejectReason.MALFORMED_ID
    partition, cause, last = match.groups()
    request = request._replace(symbol_partition=partition.decode("latin-1"), cause=int(cause))
    return request._replace(ordinal=int(last)) if trade_id is None else request._replace(number=int(last))


def build_request_reject(request: TradeRequest, reject_reason: TradeRejectReason) -> Message:
    """Build the (MsgType, body) of an AQ that rejects a request."""
    text = f"{reject_reason.name}: {reject_reason.sentence}"
    return _acknowledgement(request, reject_reason.result, _REJECTED, b"", text)


def build_request_ack(request: TradeRequest, trades: int, text: str) -> Message:
    """Build the (MsgType, body) of the AQ that precedes `trades` reports. `text` may be empty."""
    status = _ACCEPTED if trades else _COMPLETED
    return _acknowledgement(request, _SUCCESSFUL, status, b"748=%d\x01" % trades, text)


def _acknowledgement(request: TradeRequest, result: int, status: int, total: bytes, text: str) -> Message:
    return TRADE_CAPTURE_REPORT_REQUEST_ACK, b"568=%b\x01569=%b\x01%b749=%d\x01750=%d\x01%b" % (
        request.request_id, request.request_type, total, result, status,
        b"58=%b\x01" % text.encode("latin-1") if text else b"",
    )  # fmt: skip


def trade_capture_report(
    fill: Fill | FillAmended,
    partition: str,
    request: TradeRequest,
    trades: int,
    is_last: bool,
    dates: TradeDates = UTC_DATES,
) -> Message:
    """Build the (MsgType, body) of an AE for a fill, bust or correction. `trades` is the total in the reply.

    The IDs and values equal those in the fill's ExecutionReport.
    """
    attributes, texts, time = fill.attributes, UNIT_TEXTS[fill.units], TIME_TEXTS[fill.transact_time]
    if isinstance(fill, Fill):
        trans_type, exec_type, reference, ord_status = "0", "F", "", derive_ord_status(fill)
        trade_cause, trade_time, price = fill.cause, fill.transact_time, fill.last_px
    else:
        trans_type, exec_type = ("2", "G") if fill.quantity else ("1", "H")
        reference, ord_status = f"572={partition}-{fill.ref_cause}-{fill.ref_ordinal}\x01", f"{fill.ord_status:X}"
        trade_cause, trade_time, price = fill.trade_cause, fill.trade_time, fill.price
    exec_id, trade_id = f"{partition}-{fill.cause}-{fill.ordinal}", f"{partition}-{trade_cause}-T{fill.trade_number}"
    trade_date = dates.format(trade_time)
    avg_px = average_price(fill.notional, fill.cum_qty, fill.units) if fill.cum_qty else "0"
    last = "912=Y\x01" if is_last else ""
    # FIX 4.4 has no LastLiquidityInd in an AE, so the side's Text(58) carries it.
    return TRADE_CAPTURE_REPORT, (
        f"571={exec_id}\x01487={trans_type}\x01568={request.request_id.decode('latin-1')}\x01"
        f"150={exec_type}\x01748={trades}\x01{last}{reference}"
        f"880={trade_id}\x0117={exec_id}\x0139={ord_status}\x01527={trade_id}\x01570=Y\x01"
        f"55={attributes.symbol}\x0138={texts.quantities[attributes.quantity]}\x01"
        f"32={texts.quantities[fill.last_qty]}\x0131={texts.prices[price]}\x0175={trade_date}\x01"
        f"6={avg_px}\x0160={time}\x01"
        f"552=1\x0154={attributes.side}\x0137={partition}-{fill.order_position}\x0111={fill.cl_ord_id}\x01"
        f"{format_optional('1', attributes.account)}40={ORDER_TYPE_CODES[attributes.order_type]}\x01"
        f"58=LIQUIDITY_{fill.liquidity.name}\x01"
    ).encode("latin-1")
