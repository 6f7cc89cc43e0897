"""The messages, tags and values that the venue reads and writes.

The tables are based on the stock dictionary of each version. The extended dialect adds FIX 5.0 SP2 tags and messages to
FIX 4.4 (docs/drop-copy/drop-copy.md).

A suffix restricts a message, tag or value to certain versions and dialects:
- `~2` is FIX 4.2, `~4` is FIX 4.4, and `~5` is FIX 5.0 SP2 over FIXT.1.1. `~45` is both FIX 4.4 and FIX 5.0 SP2.
- A `+` adds the extended dialect of FIX 4.4 and FIX 5.0 SP2. So `~5+` is FIX 5.0 SP2, and also extended FIX 4.4.
- A `-` excludes the dialects quickfixj and quickfixn.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.field_table import FIELDS, split_rows
from gateway.messages.dictionary.wire_format import Dialect


class Field(NamedTuple):
    """A field definition. `values` maps each valid value to its name, and is empty if any value is valid.

    `fallback` is sent in place of a value that this version does not define. If it is None, the tag is omitted instead.
    `outbound_only` has the values that the venue may send, but does not accept.
    """

    number: int
    name: str
    type: str
    values: Mapping[str, str]
    fallback: str | None = None
    outbound_only: frozenset[str] = frozenset()


class MessagePart(NamedTuple):
    """A member of a message or group. For a group's count tag, `parts` lists the members of an entry."""

    tag: int
    required: bool
    parts: tuple[MessagePart, ...] = ()


class Message(NamedTuple):
    """A message definition. `is_admin` marks session-level messages."""

    msg_type: str
    name: str
    is_admin: bool
    parts: tuple[MessagePart, ...]


class Port(StrEnum):
    """A kind of gateway port."""

    ORDER_ENTRY = "order_entry"
    DROP_COPY = "drop_copy"
    MARKET_DATA = "market_data"


class Derived(NamedTuple):
    """A rule that computes `tag` from the tag `source`, for a version or dialect that differs from FIX 4.4.

    `values` maps the source's value to the value of `tag`. The key `*` is the default, and an empty result removes the
    tag. If `values` is empty, the source's value is copied.

    `only` can restrict the rule to messages in which `tag` has one of the listed values. The value `-` stands for an
    absent tag. If `only` is empty, the rule always applies.
    """

    tag: str
    source: str
    values: Mapping[str, str]
    only: frozenset[str]


_VALUES: Final = """
13 3=ABSOLUTE
18 1=NOT_HELD 5=HELD 6=POST_ONLY
20 0=NEW 1=CANCEL 2=CORRECT 3=STATUS
39 0=NEW 1=PARTIALLY_FILLED 2=FILLED 4=CANCELED 8=REJECTED A=PENDING_NEW C=EXPIRED
40 1?=MARKET 2=LIMIT 3=STOP 4=STOP_LIMIT 5~2=MARKET_ON_CLOSE B~2=LIMIT_ON_CLOSE K~45=MARKET_TO_LIMIT
54 1=BUY 2=SELL 3!=BUY_MINUS 4!=SELL_PLUS 5=SELL_SHORT 6=SELL_SHORT_EXEMPT 7?!=UNDISCLOSED 8!=CROSS 9!=CROSS_SHORT
  A~45!=CROSS_SHORT_EXEMPT B~45!=AS_DEFINED C~45!=OPPOSITE D~45!=SUBSCRIBE E~45!=REDEEM F~45!=LEND G~45!=BORROW
59 0=DAY 1=GOOD_TILL_CANCEL 2=AT_THE_OPENING 3=IMMEDIATE_OR_CANCEL 4=FILL_OR_KILL 6=GOOD_TILL_DATE 7~45=AT_THE_CLOSE
98 0=NONE
102 0=TOO_LATE_TO_CANCEL 1=UNKNOWN_ORDER 2?=BROKER_OPTION 6~45=DUPLICATE_CLORDID 99~45=OTHER
103 0?=BROKER_OPTION 1=UNKNOWN_SYMBOL 2=EXCHANGE_CLOSED 3=ORDER_EXCEEDS_LIMIT 5=UNKNOWN_ORDER 6=DUPLICATE_ORDER
  8=STALE_ORDER 11~45=UNSUPPORTED_ORDER 13~45=INCORRECT_QUANTITY 15~45=UNKNOWN_ACCOUNT 99~45=OTHER
150 0=NEW 1~2=PARTIAL_FILL 2~2=FILL 4=CANCELED 5=REPLACED 8=REJECTED A=PENDING_NEW C=EXPIRED D=RESTATED F~45=TRADE
  I~45=ORDER_STATUS G~45=TRADE_CORRECT H~45=TRADE_CANCEL L~5+=TRIGGERED
216 1=TARGET_FIRM
263 0=SNAPSHOT 1=SUBSCRIBE 2=UNSUBSCRIBE
265 0=FULL_REFRESH 1=INCREMENTAL_REFRESH
269 0=BID 1=OFFER 2=TRADE 4=OPENING_PRICE 5=CLOSING_PRICE 6=SETTLEMENT_PRICE 7=HIGH_PRICE 8=LOW_PRICE A~45=IMBALANCE
  B~45=TRADE_VOLUME C~45=OPEN_INTEREST Q~5=AUCTION_CLEARING_PRICE
277 P=IMBALANCE_MORE_BUYERS Q=IMBALANCE_MORE_SELLERS
279 0=NEW 1=CHANGE 2=DELETE
281 0=UNKNOWN_SYMBOL 1=DUPLICATE_MDREQID 2=INSUFFICIENT_BANDWIDTH 4=UNSUPPORTED_REQUEST_TYPE 5=UNSUPPORTED_DEPTH
  6=UNSUPPORTED_UPDATE_TYPE 7=UNSUPPORTED_AGGREGATED_BOOK 8=UNSUPPORTED_ENTRY_TYPE
286 0=DAILY_CLOSE 2=FINAL_SETTLEMENT 3~45=EXPECTED 4~45=PREVIOUS_BUSINESS_DAY
326 2=TRADING_HALT 5~2=PRICE_INDICATION 17=READY_TO_TRADE 18=NOT_AVAILABLE_FOR_TRADING 21~45=PRE_OPEN
340 1=HALTED 2=OPEN 3=CLOSED 4=PRE_OPEN 5=PRE_CLOSE
373 0=INVALID_TAG_NUMBER 1=REQUIRED_TAG_MISSING 2=TAG_NOT_DEFINED_FOR_THIS_MESSAGE_TYPE 4=TAG_SPECIFIED_WITHOUT_A_VALUE
  5=VALUE_IS_INCORRECT 6=INCORRECT_DATA_FORMAT 9=COMPID_PROBLEM 10=SENDINGTIME_ACCURACY_PROBLEM 11=INVALID_MSGTYPE
  13~45=TAG_APPEARS_MORE_THAN_ONCE 14~45=TAG_SPECIFIED_OUT_OF_REQUIRED_ORDER 15~45=REPEATING_GROUP_FIELDS_OUT_OF_ORDER
  16~45=INCORRECT_NUMINGROUP_COUNT 18~5=INVALID_UNSUPPORTED_APPLICATION_VERSION 99~45=OTHER
378 1=GT_RENEWAL 4=BROKER_OPTION 5=PARTIAL_DECLINE 8~45=MARKET_OPTION 99~45=OTHER
380 0?=OTHER 1=UNKNOWN_ID 2=UNKNOWN_SECURITY 3=UNSUPPORTED_MESSAGE_TYPE 6~45=NOT_AUTHORIZED
434 1=ORDER_CANCEL_REQUEST 2=ORDER_CANCEL_REPLACE_REQUEST
487 0=NEW 1=CANCEL 2=REPLACE
530 1=SECURITY 2!=UNDERLYING 3!=PRODUCT 4!=CFI_CODE 5!=SECURITY_TYPE 6!=TRADING_SESSION 7=ALL_ORDERS 8~5!=MARKET
  9~5!=MARKET_SEGMENT A~5!=SECURITY_GROUP B~5!=ISSUER C~5!=UNDERLYING_ISSUER
531 0=REJECTED 1=SECURITY 7=ALL_ORDERS
532 0=NOT_SUPPORTED 1=UNKNOWN_SECURITY 99=OTHER
559 0=SYMBOL 4=ALL_SECURITIES
560 0=VALID_REQUEST 1=UNSUPPORTED_REQUEST 2=NO_INSTRUMENTS_FOUND 4=TEMPORARILY_UNAVAILABLE
585 1=SECURITY 7=ALL_ORDERS
625 2=OPENING_AUCTION 4=CLOSING_AUCTION 6=INTRADAY_AUCTION 7=QUIESCENT
638 0=PRIORITY_UNCHANGED 1=LOST_PRIORITY
750 0=ACCEPTED 1=COMPLETED 2=REJECTED
851 1=ADDED_LIQUIDITY 2=REMOVED_LIQUIDITY 4~5+=AUCTION
1128 9=FIX50SP2
1137 9=FIX50SP2
1348 0=PROCESSED 1=NO_SUCH_APPLICATION 2=NOT_AVAILABLE
1354 0=NO_SUCH_APPLICATION 1=NOT_AVAILABLE
1426 2=STILL_ALIVE 3=RESEND_COMPLETED
2446 1=BUY 2=SELL
2964 1=CANCEL_NEWEST 2=CANCEL_OLDEST 3=CANCEL_BOTH 100~+=DECREMENT
"""
"""The values of each enumerated tag that the venue supports.

`?` marks the fallback, which is sent in place of any value that the session's version does not define. `!` marks a
value that the venue may send but does not accept, such as an unsupported value that a reject repeats.
"""

HEADER: Final = (
    "8* 9* 35* 1128~5 49* 56* 34* 52* 43 97 122 50 142 57 143 115 116 144 128 129 145 347 369 627~45(628* 630)"
)
TRAILER: Final = "10*"

_SESSION: Final = """
0 Heartbeat 112
1 TestRequest 112*
2 ResendRequest 7* 16*
3 Reject 45* 371 372 373 58
4 SequenceReset 123 36*
5 Logout 58
A Logon 98* 108* 141 383 464 553 554 925 789~45 8013 1137~5*
"""
"""Administrative messages, which both sides send."""
_INBOUND: Final = """
D NewOrderSingle 11* 1 54* 55 48 22 60* 38 40* 44 59 110 99 111 1138~5 18 126 432 2362~5+ 2964~5+
  526~45 453~45(448 447 452 802(523 803))
F OrderCancelRequest 41 37 11* 1 55 48 22 54* 60* 38
G OrderCancelReplaceRequest 41 37 11* 1 55 48 22 54* 60* 38 40* 44 59 110 99 111 1138~5 18 126 432
  2362~5+ 2964~5+ 526~45 453~45(448 447 452 802(523 803))
H OrderStatusRequest 37 11* 790 1 55 48 22 54*
q~45 OrderMassCancelRequest 11* 530* 55 48 22 54 60*
AD~45 TradeCaptureReportRequest 568* 569* 263 17 880 55 580(75 60)
AF~45 OrderMassStatusRequest 584* 585* 55 48 22 54
V MarketDataRequest 262* 263 264 265 266 267(269*) 146(55*)
e SecurityStatusRequest 324* 55 263
g TradingSessionStatusRequest 335* 336 263
x~45 SecurityListRequest 320* 559* 55 263
"""
"""Requests, with the tags that the venue acts on. To accept another order tag, add it to rows D and G."""
_OUTBOUND: Final = """
8 ExecutionReport 37* 17* 20~2* 527~45 150* 39* 103 11 41 790~45 584~45 911~45 912~45 1 55* 54* 40 59 110 99 111
  1138~5 18 126 432 636~45 38 44 32 31 851~45 151* 14* 6* 638~45 75 60 12 13 479~45 19 378 58 797~45
  2362~5+ 526~45 453~45(448 447 452 2376~5+ 802(523 803))
9 OrderCancelReject 37* 11* 41* 39* 1 434* 102 60 58
B News 42 215(216 217) 148* 358 359 33*(58* 354 355)
j BusinessMessageReject 45 372* 379 380* 58
r~45 OrderMassCancelReport 37* 1369~5* 11 530* 531* 532 533 55 54 60 58
AE~45 TradeCaptureReport 571* 487 568 150 748 912 325 572 880 17 39~4 527 570* 55* 38~4 32* 31* 75* 6 60*
  552*(54* 37~4* 11~4 1 40~4 12 13 479 58 37~5* 11~5 40~5) 797
AQ~45 TradeCaptureReportRequestAck 568* 569* 263 748 749* 750* 58
W MarketDataSnapshotFullRefresh 1180~5+ 1181~5+ 262 55* 779~5-* 387~2
  268*(269* 278~5+ 270 271 272 273 277~45 286 346 58 2446~+)
X MarketDataIncrementalRefresh 1180~5+ 1181~5+ 1350~5+ 262
  268*(279* 269 278 55 270 271 272 273 277~45 286 346 387~2 58 2446~+)
Y MarketDataRequestReject 262* 281 58
f SecurityStatus 324 55* 200~2 205~2 107~2 336 625~45 325 326 330 331 31 58~45
h TradingSessionStatus 335 336* 325 340*
y~45 SecurityList 320* 322* 560* 393 893 146(55 48 22 454(455 456) 541 1079~5+ 969~5+ 107 1149~5+ 1140~5+ 561 58)
"""
_INBOUND_EXTENDED: Final = """
BW~45 ApplicationMessageRequest 1346* 1347* 1351(1355* 1182 1183)
"""
_OUTBOUND_EXTENDED: Final = """
BX~45 ApplicationMessageRequestAck 1353* 1346 1347 1348 1349 1351(1355* 1182 1183 1357 1354) 58
BY~45 ApplicationMessageReport 1356* 1346 1426 1351(1355* 1357) 58
"""
_EXTENDED_PARTS: Final = {
    "8": " 880~45 1003~45 1057~45 1180~45 1181~45 1352~45",
    "9": " 1180~45 1181~45 1352~45",
    "r": " 1180~45 1181~45 1352~45",
    "AE": " 1180~45 1181~45 1352~45",
    "B": " 1180~45 1181~45 1352~45",
}
"""Tags that the extended dialect adds, by MsgType. ApplID and ApplSeqNum appear on drop copies."""

APPLICATION_MESSAGES: Final = {
    Port.ORDER_ENTRY: frozenset(["8", "9", "r", "j", "B", "D", "F", "G", "H", "q", "AF"]),
    Port.DROP_COPY: frozenset(["8", "9", "r", "j", "H", "AF", "B", "AD", "AE", "AQ", "BW", "BX", "BY"]),
    Port.MARKET_DATA: frozenset(["j", "B", "V", "W", "X", "Y", "e", "f", "g", "h", "x", "y"]),
}
"""The application message types sent or accepted on each port."""

_DERIVED: Final = """
2 8 20 150 H=1 G=2 I=3 *=0
2 8 150:F 39 1=1 2=2
2 8 150:F 151 0=2 *=1
2 8 150:I 39
2 8 150:G,H 39 2=2 *=1
2 8 38:- 150 *=0
2 8 32 20 1=0
2 8 31 20 1=0
2 8 32:- 20 *=0
2 8 31:- 20 *=0
2 8 40:K 44 *=2
2 8 40:1 59 7=5
2 8 40:2 59 7=B
2 8 378:99 150 D=4
5 8 1138 111
5 8 150:D 636 Y=L
5 8 851 58 LIQUIDITY_AUCTION=4
5 r 1369 37
quickfixj4 r 532:99 531 *=0
quickfixn4 r 532:99 531 *=0
quickfixn4 8 378:99 150 D=8 *=
quickfixn4 AQ 749:99 750 *=2
extended4 8 150:D 636 Y=L
extended4 8 851 58 LIQUIDITY_AUCTION=4
extended45 8 880 527
extended45 8 1003 527
extended45 8 1057 851 1=N 2=Y
"""
"""The rules that translate a FIX 4.4 message to other versions and dialects. See Derived.

Each line has the versions, MsgType, target tag, source tag and value mapping. The versions are the digits of the `~`
suffixes, and may follow a dialect's name. Values after a colon in the target tag are `Derived.only`.

For example, `2 8 150:F 39 1=1 2=2` applies to an ExecutionReport in FIX 4.2 whose ExecType(150) is F. ExecType becomes
1 if OrdStatus(39) is 1, and 2 if OrdStatus is 2.

FIX 4.2 requires OrderQty(38) in every ExecutionReport. It also requires LastShares(32) and LastPx(31) of 0 in a report
without an execution, including a bust (FIX 4.2, ExecutionReport and order state matrix D34).

The FIX 4.4 dictionary of QuickFIX/n rejects 99, Other, in tags 378, 532 and 749. Another value is sent instead, and
Text(58) still has the exact reason.
"""

_DIGITS: Final = {Version.FIX_4_2: "2", Version.FIX_4_4: "4", Version.FIX_5_0_SP2: "5"}
_PART = re.compile(r"(\d+)(?:~([\d+-]+))?(\*?)(?:\(((?:[^()]|\([^)]*\))*)\))?")
_VALUE = re.compile(r"([^~?!=]+)(?:~([\d+]+))?([?!]*)=(\w+)")


def fields(version: Version, dialect: Dialect) -> Iterator[Field]:
    """Yield the fields of a version and dialect, in tag order."""
    used = {tag for message in messages(version, dialect) for tag in walk_tags(message.parts)}
    used |= set(walk_tags((*parts(HEADER, version), *parts(TRAILER, version))))
    values = {int(tag): texts for tag, *texts in split_rows(_apply_dialect(_VALUES, dialect))}
    for number in sorted(used):
        field = FIELDS[b"%d" % number]
        yield Field(number, field.name, field.type, *_values(values.get(number, ()), version))


def _values(texts: Iterable[str], version: Version) -> tuple[dict[str, str], str | None, frozenset[str]]:
    values, fallback, outbound_only = {}, None, set()
    for text in texts:
        match = _VALUE.fullmatch(text)
        assert match is not None, text
        value, versions, flags, name = match.groups()
        if _is_in(versions, version):
            values[value] = name
            fallback = value if "?" in flags else fallback
            outbound_only |= {value} if "!" in flags else set()
    return values, fallback, frozenset(outbound_only)


def _is_in(versions: str | None, version: Version) -> bool:
    return versions is None or _DIGITS[version] in versions


def messages(version: Version, dialect: Dialect) -> Iterator[Message]:
    """Yield all messages of a version and dialect."""
    yield from inbound_messages(version, dialect)
    extra = _EXTENDED_PARTS if dialect is Dialect.EXTENDED else {}
    for line in _lines(_apply_dialect(_OUTBOUND, dialect)):
        yield from _messages((line + extra.get(re.split("[ ~]", line, maxsplit=1)[0], ""),), version)
    if dialect is Dialect.EXTENDED:
        yield from _messages(_lines(_OUTBOUND_EXTENDED), version)


def inbound_messages(version: Version, dialect: Dialect) -> Iterator[Message]:
    """Yield the messages that the venue accepts."""
    yield from _messages(_lines(_SESSION), version, is_admin=True)
    yield from _messages(_lines(_apply_dialect(_INBOUND, dialect)), version)
    if dialect is Dialect.EXTENDED:
        yield from _messages(_lines(_INBOUND_EXTENDED), version)


def derived(version: Version, dialect: Dialect) -> Iterator[tuple[str, Derived]]:
    """Yield (MsgType, rule) for each derived tag of a version and dialect."""
    for line in _lines(_DERIVED):
        where, msg_type, target, source, *values = line.split()
        if _DIGITS[version] in where and (where.isdigit() or where.startswith(dialect)):
            tag, _, only = target.partition(":")
            mapping = dict(value.split("=") for value in values)
            yield msg_type, Derived(tag, source, mapping, frozenset(only.split(",")) if only else frozenset())


def _apply_dialect(table: str, dialect: Dialect) -> str:
    if dialect in (Dialect.QUICKFIXJ, Dialect.QUICKFIXN):
        return re.sub(r"~\d*-", "~-", table)
    return re.sub(r"~\d*\+", "~45", table) if dialect is Dialect.EXTENDED else table


def _lines(table: str) -> list[str]:
    return [" ".join(row) for row in split_rows(table)]


def _messages(lines: Iterable[str], version: Version, is_admin: bool = False) -> Iterator[Message]:
    for line in lines:
        head, name, rest = line.split(" ", 2)
        msg_type, _, versions = head.partition("~")
        if _is_in(versions or None, version):
            yield Message(msg_type, name, is_admin, parts(rest, version))


def parts(text: str, version: Version) -> tuple[MessagePart, ...]:
    """Parse a list of tags, and leave out those whose `~` suffix excludes `version`.

    `*` marks a required tag, and parentheses enclose the members of a group.
    """
    return tuple(
        MessagePart(int(tag), bool(star), parts(inner or "", version))
        for tag, versions, star, inner in _PART.findall(text)
        if _is_in(versions or None, version)
    )


def walk_tags(members: tuple[MessagePart, ...]) -> Iterator[int]:
    """Yield the tags of the members, including those inside groups."""
    for member in members:
        yield member.tag
        yield from walk_tags(member.parts)
