"""Trades asked for again: TradeCaptureReportRequest(AD) in, its answer (AQ) and TradeCaptureReport(AE) out.

The values of an AE are taken from the ExecutionReport on the same fill, so that both always agree.
"""

import re
from enum import Enum, unique
from typing import Any, Final, NamedTuple

from gateway.fix.codec.fields import SOH, TIMESTAMP_UNITS, Fields, parse_timestamp
from gateway.fix.dictionary.tags import DATES, HEADER_TAGS, TRADE_CAPTURE_REPORT, TRADE_CAPTURE_REPORT_REQUEST_ACK
from gateway.fix.instant import NANOSECONDS_PER_SECOND
from gateway.fix.reject_reasons import OTHER

FOREVER: Final = 2**63
"""Later than any time of a record, in nanoseconds UTC."""

_DAY = 86_400 * NANOSECONDS_PER_SECOND
_CRITERIA = frozenset((b"568", b"569", b"263", b"17", b"880", b"55", DATES, b"58", b"354", b"355"))
_ACCEPTED, _COMPLETED, _REJECTED = 0, 1, 2
_SUCCESSFUL = 0
_EXEC_ID = re.compile(rb"([^\x01]+)-(\d{1,18})-(\d{1,18})").fullmatch
_TRADE_ID = re.compile(rb"([^\x01]+)-(\d{1,18})-T(\d{1,18})").fullmatch
_LIQUIDITY = {b"1": b"LIQUIDITY_ADDED", b"2": b"LIQUIDITY_REMOVED"}


@unique
class TradeRequestRejection(Enum):
    """Why no trades are sent: (TradeRequestResult(749), sentence). The name is the code at the front of Text(58)."""

    UNSUPPORTED_TRADE_REQUEST_TYPE = (8, "TradeRequestType(569) must be 0 or 1")
    NO_SUBSCRIPTION = (OTHER, "SubscriptionRequestType(263) must be 0 or absent, as new trades come by themselves")
    UNSUPPORTED_CRITERION = (OTHER, "trades are chosen by 580 with 60 or 75, by 17 or 880, and by 55")
    MALFORMED_DATES = (OTHER, "NoDates(580) must be 1 or 2, each with a time in 60 or a date in 75")
    MALFORMED_ID = (OTHER, "ExecID(17) or TrdMatchID(880) is none of this venue, or both are given")
    REPLAY_UNDER_WAY = (OTHER, "trades are being sent for an earlier request")
    HISTORY_REMOVED = (OTHER, "the venue's history was removed while it was read")

    def __init__(self, result: int, sentence: str) -> None:
        self.result = result
        self.sentence = sentence


class TradeRequest(NamedTuple):
    """Which trades are asked for; what is None chooses none out.

    `since` and `until` in nanoseconds UTC, the end not included. An ExecID gives `symbol_partition`, `cause` and
    `ordinal`, a trade id the first two and `number`.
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

    def takes(self, fill: tuple[Any, ...]) -> bool:
        """Whether the fields of a Fill, kind first, of `symbol_partition` are asked for."""
        return (
            self.since <= fill[3] < self.until
            and self.cause in (None, fill[1])
            and self.ordinal in (None, fill[2])
            and self.symbol in (None, fill[9])
            and self.number in (None, fill[22])
        )


def parse_trade_request(fields: Fields) -> TradeRequest | TradeRequestRejection:
    """What an AD with its required tags asks for, or why it is rejected."""
    request = TradeRequest(fields[b"568"], fields[b"569"])
    if request.request_type not in (b"0", b"1"):
        return TradeRequestRejection.UNSUPPORTED_TRADE_REQUEST_TYPE
    if fields.get(b"263", b"0") != b"0":
        return TradeRequestRejection.NO_SUBSCRIPTION
    # A criterion that is passed over would bring trades that nobody has asked for.
    if not (_CRITERIA | HEADER_TAGS).issuperset(fields):
        return TradeRequestRejection.UNSUPPORTED_CRITERION
    if DATES in fields:
        span = _time_span(fields[DATES])
        if span is None:
            return TradeRequestRejection.MALFORMED_DATES
        request = request._replace(since=span[0], until=span[1])
    if b"55" in fields:
        request = request._replace(symbol=fields[b"55"].decode("latin-1"))
    if b"17" in fields or b"880" in fields:
        named = _named(fields.get(b"17"), fields.get(b"880"))
        return TradeRequestRejection.MALFORMED_ID if named is None else request._replace(**named)
    return request


def _time_span(dates: bytes) -> tuple[int, int] | None:
    """[since, until) of the entries of a DATES group, in nanoseconds; None when a value is no time.

    A time or a date stands for the whole of its last digit: a second, a microsecond, a day. One date is that day, one
    time all from then on.
    """
    spans: list[tuple[int, int]] = []
    previous = b""
    for field in dates.split(SOH)[1:-1]:
        tag, _, value = field.partition(b"=")
        begin = parse_timestamp(value + b"-00:00:00" if tag == b"75" else value)
        if begin < 0:
            return None
        span = begin, begin + (_DAY if tag == b"75" else TIMESTAMP_UNITS[len(value)])
        if tag == b"60" and previous == b"75":
            spans[-1] = span  # the time of that date
        else:
            spans.append(span)
        previous = tag
    if len(spans) == 1 and previous == b"60":
        return spans[0][0], FOREVER
    return (spans[0][0], spans[-1][1]) if 1 <= len(spans) <= 2 else None


def _named(exec_id: bytes | None, trade_id: bytes | None) -> dict[str, Any] | None:
    """What an ExecID `<symbol partition>-<cause>-<ordinal>` or a trade id `...-T<number>` names; None for no such."""
    match = None
    if trade_id is None:
        match = _EXEC_ID(exec_id or b"")
    elif exec_id is None:
        match = _TRADE_ID(trade_id)
    if match is None:
        return None
    partition, cause, last = match.groups()
    named = {"symbol_partition": partition.decode("latin-1"), "cause": int(cause)}
    return {**named, "ordinal" if trade_id is None else "number": int(last)}


def request_rejected(request: TradeRequest, reject_reason: TradeRequestRejection) -> tuple[bytes, bytes]:
    """(MsgType, body) of the AQ that rejects a request."""
    text = f"{reject_reason.name}: {reject_reason.sentence}"
    return _acknowledgement(request, reject_reason.result, _REJECTED, b"", text)


def request_accepted(request: TradeRequest, trades: int, text: str) -> tuple[bytes, bytes]:
    """(MsgType, body) of the AQ before `trades` reports; `text` may be empty."""
    status = _ACCEPTED if trades else _COMPLETED
    return _acknowledgement(request, _SUCCESSFUL, status, b"748=%d\x01" % trades, text)


def _acknowledgement(request: TradeRequest, result: int, status: int, total: bytes, text: str) -> tuple[bytes, bytes]:
    return TRADE_CAPTURE_REPORT_REQUEST_ACK, b"568=%b\x01569=%b\x01%b749=%d\x01750=%d\x01%b" % (
        request.request_id, request.request_type, total, result, status,
        b"58=%b\x01" % text.encode("latin-1") if text else b"",
    )  # fmt: skip


def trade_capture_report(
    execution_report: bytes, request: TradeRequest, trades: int, is_last: bool
) -> tuple[bytes, bytes]:
    """(MsgType, body) of an AE for the fill that this body of an ExecutionReport tells of, one of `trades` in all."""
    of = dict(field.split(b"=", 1) for field in execution_report.split(SOH)[:-1])
    account = b"1=%b\x01" % of[b"1"] if b"1" in of else b""
    # FIX 4.4 has no LastLiquidityInd in an AE: the text of the side says it.
    return TRADE_CAPTURE_REPORT, (
        b"571=%b\x01487=0\x01568=%b\x01150=F\x01748=%d\x01%b880=%b\x0117=%b\x0139=%b\x01527=%b\x01570=Y\x01"
        b"55=%b\x0138=%b\x0132=%b\x0131=%b\x0175=%b\x016=%b\x0160=%b\x01"
        b"552=1\x0154=%b\x0137=%b\x0111=%b\x01%b40=%b\x0158=%b\x01"
    ) % (
        of[b"17"], request.request_id, trades, b"912=Y\x01" if is_last else b"", of[b"527"], of[b"17"], of[b"39"],
        of[b"527"], of[b"55"], of[b"38"], of[b"32"], of[b"31"], of[b"60"][:8], of[b"6"], of[b"60"],
        of[b"54"], of[b"37"], of[b"11"], account, of[b"40"], _LIQUIDITY[of[b"851"]],
    )  # fmt: skip
